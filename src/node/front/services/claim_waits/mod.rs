//! Lets requests wait until a claim could succeed; see docs/internals/requests/claim-wait.md.
//!
//! This file begins the waits, and ends them for their connections. `waking` ends them for items, deadlines and lost
//! permissions.
//!
//! A wait is a long call, and not a request in flight. So it takes no part of the write window, and does not make its
//! connection count as a pipeline.

mod queues;
mod waking;

use super::watches::FrontWatches;
use crate::connections::clients::{Client, Clients, Shared};
use crate::connections::connection::Connection;
use crate::connections::respond;
use crate::flow_control::turn::TurnContext;
use crate::requests::ids::ClaimWaitId;
use crate::waiting::waiter::RequestInfo;
use queues::{Prefixes, Queues, Wait};
use quoin_protocol::api::{self, ClaimPrefixes, ClaimWaitRequest, ClaimWaitResponse, Response};
use quoin_state::apply::{ClaimCursors, Failure};
use quoin_state::auth::AuthState;
use quoin_state::limits;

const NS_PER_MS: u64 = 1_000_000;

/// A queue and its watches hold this many copies of each prefix.
const PREFIX_COPIES: usize = 3;

/// The requests of a front that wait for a claim.
///
/// Invariant: each item that a queue of `queues` has to claim will be found, by an event that is yet to be processed,
/// or by a planned recheck.
#[derive(Default)]
pub struct ClaimWaits {
    queues: Queues,
    cursors: ClaimCursors,
    /// The users and roles of the last root that was read.
    users: AuthState,
    /// While the waits are being checked by `users`, the last one that was.
    reviewed: Option<ClaimWaitId>,
}

/// The response to a wait.
#[derive(Clone, Copy)]
enum Ending {
    /// An item had no mark at this revision.
    Ready(i64),
    NotReady,
    Failed(api::Error),
}

impl ClaimWaits {
    /// Returns the number of requests that wait.
    pub fn count(&self) -> usize {
        self.queues.wait_count()
    }

    /// Returns whether [`ClaimWaits::run`] has work, even if no root was published.
    pub fn has_work(&self, watches: &FrontWatches, now_ns: u64) -> bool {
        watches.has_queue_events()
            || self.reviewed.is_some()
            || self
                .queues
                .next_due_ns()
                .is_some_and(|due_ns| due_ns <= now_ns)
    }

    /// Returns when the next deadline or recheck needs a turn, unless a clock tick surely comes before.
    pub fn timer_ns(&self, now_ns: u64) -> Option<u64> {
        let is_near = |due_ns: &u64| *due_ns <= now_ns + limits::CLAIM_TIMER_MS * NS_PER_MS;
        self.queues.next_due_ns().filter(is_near)
    }

    /// Answers a permitted request, or lets it wait.
    pub fn serve(
        &mut self,
        client: &mut Client<'_>,
        watches: &mut FrontWatches,
        info: &RequestInfo<'_>,
        request: &ClaimWaitRequest<'_>,
        turn: &mut TurnContext<'_>,
    ) -> Result<(), api::Error> {
        // A connection has one wait for each id, even if its client breaks the protocol.
        self.end(client, watches, info.number, Ending::NotReady);
        let revision = self.observe_root(client.shared, turn)?;
        let may_wait = request.wait_ms > 0 && !client.connection.input.has_ended();
        let prefixes = Prefixes::new(request.prefixes);
        // While others wait, any item is about to be claimed by a woken consumer, so a new request takes its turn.
        let joined = self.queues.find(&prefixes).filter(|_| may_wait);
        if joined.is_none() {
            let found = self.can_claim(request.prefixes, turn);
            let is_ready = found.map_err(|failure| client.shared.report_failure(&failure))?;
            if is_ready || !may_wait {
                send_response(client, info.number, revision, is_ready);
                return Ok(());
            }
        }

        // Each wait pays for its queue, because it may be the last one.
        let prefix_bytes = request.prefixes.items.len() + request.prefixes.marks.len();
        let bytes = limits::CLAIM_WAIT_BYTES + PREFIX_COPIES * prefix_bytes;
        client.charge_long_call(bytes)?;
        let now_ns = client.shared.now_ns();
        let queue = match joined {
            Some(queue) => queue,
            None => self
                .queues
                .open(prefixes, watches, revision, now_ns)
                .inspect_err(|_| client.release_long_call(bytes))?,
        };
        let timeout_ms = u32::from(info.timeout_ms);
        let times_out = (1..=request.wait_ms).contains(&timeout_ms);
        let wait_ms = if times_out {
            timeout_ms
        } else {
            request.wait_ms
        };
        let id = self.queues.add(Wait {
            connection: client.id,
            number: info.number,
            queue,
            caller: info.caller.cloned(),
            bytes,
            deadline_ns: now_ns + u64::from(wait_ms) * NS_PER_MS,
            times_out,
            requires_leader: false,
        });
        client.connection.claim_waits.insert(info.number, id);
        Ok(())
    }

    /// Returns the revision of the turn's root, and begins a review of all waits if its users or roles are new.
    fn observe_root(
        &mut self,
        shared: &mut Shared,
        turn: &mut TurnContext<'_>,
    ) -> Result<i64, api::Error> {
        let users = turn.root().map_err(|it| shared.report_damage(it))?.auth;
        if std::mem::replace(&mut self.users, users) != users {
            self.reviewed = users.is_enabled.then_some(ClaimWaitId::BEFORE_FIRST);
        }
        let view = turn.view().map_err(|it| shared.report_damage(it))?;
        // A wait that ends without an item responds with the newest revision that the front's header has had.
        Ok(shared.header_at(view.horizon().revision).revision)
    }

    fn can_claim(
        &mut self,
        prefixes: ClaimPrefixes<'_>,
        turn: &mut TurnContext<'_>,
    ) -> Result<bool, Failure> {
        let mut reads = 0;
        let found = self.cursors.can_claim(&turn.view()?, prefixes, &mut reads);
        turn.charge_entries(reads as usize);
        found
    }

    /// Records that a request, if it waits, has to end when the cluster has no leader.
    pub fn require_leader(&mut self, client: &Client<'_>, number: u64) {
        if let Some(id) = client.connection.claim_waits.get(&number) {
            self.queues.wait(*id).requires_leader = true;
        }
    }

    // ---- the ends of waits

    /// Removes the wait of a request without a response; returns whether there was one.
    pub fn remove(
        &mut self,
        client: &mut Client<'_>,
        watches: &mut FrontWatches,
        number: u64,
    ) -> bool {
        let Some(id) = client.connection.claim_waits.remove(&number) else {
            return false;
        };
        client.release_long_call(self.queues.remove(id, watches).bytes);
        true
    }

    /// Answers a request if it waits.
    fn end(
        &mut self,
        client: &mut Client<'_>,
        watches: &mut FrontWatches,
        number: u64,
        ending: Ending,
    ) {
        if !self.remove(client, watches, number) {
            return;
        }
        let newest = client.shared.header.revision;
        match ending {
            Ending::Ready(revision) => send_response(client, number, revision, true),
            Ending::NotReady => send_response(client, number, newest, false),
            Ending::Failed(error) => client.refuse(number, error),
        }
    }

    /// Like [`ClaimWaits::end`], for the wait with this id.
    fn end_by_id(
        &mut self,
        clients: &mut Clients,
        watches: &mut FrontWatches,
        id: ClaimWaitId,
        ending: Ending,
    ) {
        let wait = self.queues.wait(id);
        let (connection, number) = (wait.connection, wait.number);
        let mut client = clients.get(connection).expect("its waits end with it");
        self.end(&mut client, watches, number, ending);
    }

    fn end_all(&mut self, clients: &mut Clients, watches: &mut FrontWatches, ending: Ending) {
        while let Some(id) = self.queues.next_after(ClaimWaitId::BEFORE_FIRST) {
            self.end_by_id(clients, watches, id, ending);
        }
    }

    /// Ends all waits early, because the server stops. They get no error: their clients simply wait again, on another
    /// server.
    pub fn stop(&mut self, clients: &mut Clients, watches: &mut FrontWatches) {
        self.end_all(clients, watches, Ending::NotReady);
    }

    /// Ends the waits of a connection early, because it can send no claim any more.
    pub fn end_early(&mut self, client: &mut Client<'_>, watches: &mut FrontWatches) {
        while let Some((&number, _)) = client.connection.claim_waits.first_key_value() {
            self.end(client, watches, number, Ending::NotReady);
        }
    }

    /// Ends the waits of a connection that require a leader, each with an error.
    pub fn end_without_leader(&mut self, client: &mut Client<'_>, watches: &mut FrontWatches) {
        let ending = Ending::Failed(api::Error::NoLeader);
        for (number, id) in client.connection.claim_waits.clone() {
            if self.queues.wait(id).requires_leader {
                self.end(client, watches, number, ending);
            }
        }
    }

    /// Removes the waits of a connection that has closed.
    pub fn forget(
        &mut self,
        connection: &mut Connection,
        clients: &mut Clients,
        watches: &mut FrontWatches,
    ) {
        for id in std::mem::take(&mut connection.claim_waits).into_values() {
            let wait = self.queues.remove(id, watches);
            clients.release_long_call(wait.connection, wait.bytes);
        }
    }
}

fn send_response(client: &mut Client<'_>, number: u64, revision: i64, is_ready: bool) {
    let header = client.shared.header_at(revision);
    let response = Response::ClaimWait(ClaimWaitResponse::new(is_ready));
    client.write(|connection| respond::response(connection, &header, &response, number));
}
