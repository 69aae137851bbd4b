//! The requests that wait for a claim, by their queues and their deadlines.

use crate::access::identity::Caller;
use crate::requests::ids::{ClaimWaitId, ConnectionId, QueueId};
use crate::services::watches::FrontWatches;
use crate::watch::StreamId;
use quoin_protocol::api::{self, ClaimPrefixes};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

/// The prefixes that identify a queue.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub struct Prefixes {
    items: Vec<u8>,
    marks: Vec<u8>,
}

impl Prefixes {
    pub fn new(prefixes: ClaimPrefixes<'_>) -> Prefixes {
        Prefixes {
            items: prefixes.items.to_vec(),
            marks: prefixes.marks.to_vec(),
        }
    }

    /// Returns them as a request has them.
    pub fn borrowed(&self) -> ClaimPrefixes<'_> {
        ClaimPrefixes::new(&self.items, &self.marks)
    }
}

/// A request that waits.
pub struct Wait {
    pub connection: ConnectionId,
    /// The client's number for the request.
    pub number: u64,
    pub queue: QueueId,
    pub caller: Option<Rc<Caller>>,
    /// What it has charged to the budget for long calls.
    pub bytes: usize,
    pub deadline_ns: u64,
    /// Whether the deadline is the request's timeout, which is an error, and not the end of its longest wait.
    pub times_out: bool,
    pub requires_leader: bool,
}

/// A planned search for an item that has remained unclaimed.
#[derive(Clone, Copy)]
pub struct Recheck {
    pub at_ns: u64,
    /// Items that were created after this revision have not had their time yet.
    pub revision: i64,
}

/// A queue for which at least one request waits.
pub struct Queue {
    pub prefixes: Rc<Prefixes>,
    /// How many waiters the next recheck wakes if an item remains.
    pub wakes: usize,
    /// Its watches; `None` after they have missed events, until a recheck replaces them.
    stream: Option<StreamId>,
    /// In the order of their arrival.
    waits: BTreeSet<ClaimWaitId>,
    recheck: Option<Recheck>,
}

#[derive(Default)]
pub struct Queues {
    waits: BTreeMap<ClaimWaitId, Wait>,
    deadlines: BTreeSet<(u64, ClaimWaitId)>,
    queues: BTreeMap<QueueId, Queue>,
    by_prefixes: BTreeMap<Rc<Prefixes>, QueueId>,
    rechecks: BTreeSet<(u64, QueueId)>,
    /// The last id of a wait or a queue.
    last_id: u64,
}

impl Queues {
    /// Returns the number of requests that wait.
    pub fn wait_count(&self) -> usize {
        self.waits.len()
    }

    /// Returns the time of the earliest deadline or recheck.
    pub fn next_due_ns(&self) -> Option<u64> {
        // Only a queue with waits has a recheck.
        let (deadline_ns, _) = *self.deadlines.first()?;
        let recheck_ns = self.rechecks.first().map_or(u64::MAX, |(at_ns, _)| *at_ns);
        Some(deadline_ns.min(recheck_ns))
    }

    // ---- queues

    pub fn find(&self, prefixes: &Prefixes) -> Option<QueueId> {
        self.by_prefixes.get(prefixes).copied()
    }

    /// Returns a queue, unless its last wait has ended.
    pub fn queue(&mut self, id: QueueId) -> Option<&mut Queue> {
        self.queues.get_mut(&id)
    }

    /// Adds a queue that has no item to claim at `revision`. The caller has to add its first wait.
    pub fn open(
        &mut self,
        prefixes: Prefixes,
        watches: &mut FrontWatches,
        revision: i64,
        now_ns: u64,
    ) -> Result<QueueId, api::Error> {
        self.last_id += 1;
        let id = QueueId(self.last_id);
        let stream = watches.watch_queue(id, prefixes.borrowed(), revision, now_ns);
        let queue = Queue {
            stream: Some(stream.map_err(|_| api::Error::TooManyRequests)?),
            prefixes: Rc::new(prefixes),
            wakes: 1,
            waits: BTreeSet::new(),
            recheck: None,
        };
        self.by_prefixes.insert(Rc::clone(&queue.prefixes), id);
        self.queues.insert(id, queue);
        Ok(id)
    }

    fn close(&mut self, id: QueueId, watches: &mut FrontWatches) {
        let mut queue = self.queues.remove(&id).expect("a queue is closed once");
        queue.unwatch(watches);
        self.by_prefixes.remove(&queue.prefixes);
        if let Some(recheck) = queue.recheck {
            self.rechecks.remove(&(recheck.at_ns, id));
        }
    }

    /// Plans a recheck of a queue, unless one is planned for an earlier time.
    pub fn plan_recheck(&mut self, id: QueueId, recheck: Recheck) {
        let queue = self.queues.get_mut(&id).expect("the queue has waits");
        if queue.recheck.is_some_and(|it| it.at_ns <= recheck.at_ns) {
            return;
        }
        if let Some(later) = queue.recheck.replace(recheck) {
            self.rechecks.remove(&(later.at_ns, id));
        }
        self.rechecks.insert((recheck.at_ns, id));
    }

    /// Removes and returns a recheck that is due.
    pub fn take_recheck(&mut self, now_ns: u64) -> Option<(QueueId, Recheck)> {
        let id = first_due(&self.rechecks, now_ns)?;
        self.rechecks.pop_first();
        let recheck = self.queue(id).and_then(|queue| queue.recheck.take());
        Some((id, recheck.expect("it was planned")))
    }

    // ---- waits

    /// Returns a wait that has not ended.
    pub fn wait(&mut self, id: ClaimWaitId) -> &mut Wait {
        self.waits.get_mut(&id).expect("the request waits")
    }

    /// Adds a wait after the others of its queue.
    pub fn add(&mut self, wait: Wait) -> ClaimWaitId {
        self.last_id += 1;
        let id = ClaimWaitId(self.last_id);
        let queue = self.queue(wait.queue).expect("the queue is open");
        queue.waits.insert(id);
        self.deadlines.insert((wait.deadline_ns, id));
        self.waits.insert(id, wait);
        id
    }

    /// Removes a wait, and also its queue if that has no other.
    pub fn remove(&mut self, id: ClaimWaitId, watches: &mut FrontWatches) -> Wait {
        let wait = self.waits.remove(&id).expect("a wait ends once");
        self.deadlines.remove(&(wait.deadline_ns, id));
        let queue = self.queue(wait.queue).expect("the queue has this wait");
        queue.waits.remove(&id);
        if queue.waits.is_empty() {
            self.close(wait.queue, watches);
        }
        wait
    }

    /// Returns the oldest wait of a queue, unless the queue has ended.
    pub fn first_of(&self, queue: QueueId) -> Option<ClaimWaitId> {
        self.queues.get(&queue)?.waits.first().copied()
    }

    /// Returns the oldest wait of any queue that has arrived after this one.
    pub fn next_after(&self, id: ClaimWaitId) -> Option<ClaimWaitId> {
        let mut later = self.waits.range(ClaimWaitId(id.0 + 1)..);
        later.next().map(|(id, _)| *id)
    }

    /// Returns a wait whose deadline has passed.
    pub fn first_overdue(&self, now_ns: u64) -> Option<ClaimWaitId> {
        first_due(&self.deadlines, now_ns)
    }
}

impl Queue {
    /// Ends its watches, if it has any.
    pub fn unwatch(&mut self, watches: &mut FrontWatches) {
        if let Some(stream) = self.stream.take() {
            watches.unwatch_queue(stream);
        }
    }

    /// Tries to begin its watches after `revision`, if it has none. Returns whether it has them now.
    pub fn ensure_watched(
        &mut self,
        id: QueueId,
        watches: &mut FrontWatches,
        revision: i64,
        now_ns: u64,
    ) -> bool {
        if self.stream.is_none() {
            let prefixes = self.prefixes.borrowed();
            self.stream = watches.watch_queue(id, prefixes, revision, now_ns).ok();
        }
        self.stream.is_some()
    }
}

fn first_due<Id: Copy + Ord>(timers: &BTreeSet<(u64, Id)>, now_ns: u64) -> Option<Id> {
    let (at_ns, id) = *timers.first()?;
    (at_ns <= now_ns).then_some(id)
}
