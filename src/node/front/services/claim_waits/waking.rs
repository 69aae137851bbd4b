//! Ends waits in each turn: one for each new item, more if an item remains, and those that are overdue or no longer
//! permitted.

use super::queues::Recheck;
use super::{ClaimWaits, Ending, NS_PER_MS};
use crate::connections::clients::Clients;
use crate::flow_control::turn::TurnContext;
use crate::requests::ids::{ClaimWaitId, QueueId};
use crate::services::watches::FrontWatches;
use crate::services::watches::queue_events::QueueEvent;
use quoin_protocol::api::{self, ClaimPrefixes, ClaimWaitRequest, Request};
use quoin_state::apply::Failure;
use quoin_state::audit::Call;
use quoin_state::limits;
use quoin_storage::mvcc::{self, ScanItem};
use quoin_storage::tree::Reader;
use std::rc::Rc;

/// The most waiters that one recheck wakes. Their responses take less than a quantum.
const CLAIM_WAKES_MAX: usize = 128;

/// A recheck that finds this many recent items stops looking for an older one, and assumes that there is one.
const RECENT_ITEMS_MAX: usize = 256;

/// What a recheck has found.
enum Unclaimed {
    Nothing,
    /// Only items whose consumers have just been woken, or are about to be.
    Recent,
    /// An item whose consumer has had its time.
    Remaining,
}

impl ClaimWaits {
    /// Continues the waits by the newest root, within the limits of a turn. Call this after each delivery to the
    /// watches, and while [`ClaimWaits::has_work`].
    pub fn run(&mut self, clients: &mut Clients, watches: &mut FrontWatches, reader: &Reader) {
        if self.count() == 0 {
            self.reviewed = None;
            return watches.drop_queue_events();
        }
        let mut turn = TurnContext::new(reader, clients.shared.now_ns());
        turn.cost_max = limits::QUANTUM;
        match self.observe_root(&mut clients.shared, &mut turn) {
            Ok(revision) => Waking {
                waits: self,
                clients,
                watches,
                turn,
                revision,
            }
            .run(),
            Err(error) => self.end_all(clients, watches, Ending::Failed(error)),
        }
    }
}

/// The work of one turn.
struct Waking<'f> {
    waits: &'f mut ClaimWaits,
    clients: &'f mut Clients,
    watches: &'f mut FrontWatches,
    turn: TurnContext<'f>,
    /// The revision of the turn's root.
    revision: i64,
}

impl Waking<'_> {
    fn run(mut self) {
        // No request learns of an item in this root before all are checked by its users and roles.
        while !self.turn.is_over()
            && let Some(reviewed) = self.waits.reviewed
        {
            self.waits.reviewed = self.waits.queues.next_after(reviewed);
            if let Some(id) = self.waits.reviewed {
                self.review(id);
            }
        }
        // Each round does one step of each kind, so that a flood of events delays no deadline.
        let now_ns = self.clients.shared.now_ns();
        while !self.turn.is_over() && self.waits.has_work(self.watches, now_ns) {
            self.turn.cost += 1;
            if let Some((queue, event)) = self.watches.next_queue_event() {
                self.process(queue, event);
            }
            if let Some((queue, recheck)) = self.waits.queues.take_recheck(now_ns) {
                self.recheck(queue, recheck.revision);
            }
            if let Some(id) = self.waits.queues.first_overdue(now_ns) {
                let ending = if self.waits.queues.wait(id).times_out {
                    Ending::Failed(api::Error::Timeout)
                } else {
                    Ending::NotReady
                };
                self.end(id, ending);
            }
        }
    }

    /// Denies a wait whose user has lost the permission.
    fn review(&mut self, id: ClaimWaitId) {
        self.turn.cost += 1;
        let wait = self.waits.queues.wait(id);
        let (number, queue, caller) = (wait.number, wait.queue, wait.caller.clone());
        let client = self.clients.get(wait.connection);
        let mut client = client.expect("its waits end with it");
        let queue = self.waits.queues.queue(queue).expect("it has this wait");
        let prefixes = Rc::clone(&queue.prefixes);
        let request = Request::ClaimWait(ClaimWaitRequest::new(prefixes.borrowed(), 0));
        let call = Call::of(&request);
        let permitted = client.check_or_deny(number, caller.as_ref(), call, &mut self.turn);
        if permitted.is_none() {
            self.waits.remove(&mut client, self.watches, number);
        }
    }

    /// Wakes one waiter if an event has left an item to claim.
    fn process(&mut self, id: QueueId, event: QueueEvent) {
        let Some(queue) = self.waits.queues.queue(id) else {
            return;
        };
        let is_ready = match event {
            QueueEvent::Changed(key) => {
                is_claimable(queue.prefixes.borrowed(), &key, &mut self.turn).ok()
            }
            QueueEvent::Missed => None,
        };
        match is_ready {
            Some(false) => {}
            Some(true) => {
                self.plan_recheck(id);
                self.wake(id, 1, Ending::Ready(self.revision));
            }
            // The queue starts over from the store's state. That recheck also reports any damage that it meets.
            None => {
                queue.unwatch(self.watches);
                queue.wakes = 1;
                let at_once = Recheck {
                    at_ns: 0,
                    revision: i64::MAX,
                };
                self.waits.queues.plan_recheck(id, at_once);
            }
        }
    }

    /// Wakes further waiters if an item that was created up to the revision `created_by` is still unclaimed.
    fn recheck(&mut self, id: QueueId, created_by: i64) {
        let now_ns = self.clients.shared.now_ns();
        let queue = self.waits.queues.queue(id).expect("it has a recheck");
        let is_watched = queue.ensure_watched(id, self.watches, self.revision, now_ns);
        let prefixes = Rc::clone(&queue.prefixes);
        let wakes = std::mem::replace(&mut queue.wakes, 1);
        let ending = match self.find_unclaimed(prefixes.borrowed(), created_by) {
            Ok(Unclaimed::Nothing) if is_watched => return,
            Ok(Unclaimed::Nothing | Unclaimed::Recent) => return self.plan_recheck(id),
            Ok(Unclaimed::Remaining) => Ending::Ready(self.revision),
            Err(failure) => Ending::Failed(self.clients.shared.report_failure(&failure)),
        };
        // A frozen process may have many waiters in a row. Doubling passes them in a few rechecks.
        let queue = self.waits.queues.queue(id).expect("no wait has ended");
        queue.wakes = (2 * wakes).min(CLAIM_WAKES_MAX);
        self.plan_recheck(id);
        self.wake(id, wakes, ending);
    }

    fn find_unclaimed(
        &mut self,
        prefixes: ClaimPrefixes<'_>,
        created_by: i64,
    ) -> Result<Unclaimed, Failure> {
        let (mut items, mut reads) = (0, 0);
        let mut remains = |item: &ScanItem<'_>| {
            items += 1;
            item.latest.create_revision <= created_by || items == RECENT_ITEMS_MAX
        };
        let (cursors, view) = (&mut self.waits.cursors, self.turn.view()?);
        let found = cursors.has_unmarked(&view, prefixes, &mut reads, &mut remains);
        self.turn.charge_entries(reads as usize);
        match found {
            Ok(false) if items == 0 => Ok(Unclaimed::Nothing),
            Ok(false) => Ok(Unclaimed::Recent),
            Ok(true) => Ok(Unclaimed::Remaining),
            // A claim of the first item would not get as far as this failure.
            Err(_) if items > 0 => Ok(Unclaimed::Remaining),
            Err(failure) => Err(failure),
        }
    }

    /// Plans to look for the items of this root again, once their consumers have had time to claim them.
    fn plan_recheck(&mut self, queue: QueueId) {
        let recheck = Recheck {
            at_ns: self.clients.shared.now_ns() + limits::CLAIM_RECHECK_MS * NS_PER_MS,
            revision: self.revision,
        };
        self.waits.queues.plan_recheck(queue, recheck);
    }

    /// Ends the oldest `count` waits of a queue.
    fn wake(&mut self, queue: QueueId, count: usize, ending: Ending) {
        for _ in 0..count {
            let Some(id) = self.waits.queues.first_of(queue) else {
                return;
            };
            self.end(id, ending);
        }
    }

    fn end(&mut self, id: ClaimWaitId, ending: Ending) {
        self.turn.cost += 1;
        self.waits.end_by_id(self.clients, self.watches, id, ending);
    }
}

/// Returns whether the item exists, and has no mark. `key` is that of the item or of its mark.
fn is_claimable(
    prefixes: ClaimPrefixes<'_>,
    key: &[u8],
    turn: &mut TurnContext<'_>,
) -> Result<bool, mvcc::Error> {
    turn.charge_request(key.len());
    let rest = key.strip_prefix(prefixes.items);
    let Some(rest) = rest.or_else(|| key.strip_prefix(prefixes.marks)) else {
        return Ok(false);
    };
    let view = turn.view()?;
    let exists = |prefix: &[u8]| view.latest(&[prefix, rest].concat()).map(|it| it.is_some());
    Ok(exists(prefixes.items)? && !exists(prefixes.marks)?)
}
