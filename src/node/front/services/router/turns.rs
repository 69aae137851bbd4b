//! The work of the services in a turn and in a tick of the clock, and what the front asks about it.

use super::Router;
use crate::connections::clients::{Client, Clients, Shared};
use crate::metrics::counts::FrontCounts;
use crate::services::locks::{Admit, LockContext};
use crate::services::replies;
use quoin_protocol::api;
use quoin_storage::tree::Reader;

/// How often a front whose writers wait looks whether the watches of the others are still far behind.
const WATCH_WINDOW_POLL_NS: u64 = 1_000_000;

/// How far the watches of a front are behind, for lack of its time.
#[derive(Debug, Clone, Copy)]
pub struct WatchLag {
    /// Whether they are falling behind.
    pub is_growing: bool,
    /// Whether they are more than a window behind.
    pub is_large: bool,
    /// Whether a laggard can continue now.
    pub can_shrink: bool,
}

impl Router {
    pub fn has_work(&self, shared: &Shared) -> bool {
        self.pending.has_work()
            || self.auth.has_job()
            || self.store.has_work()
            || self.cluster.has_work()
            || self.locks.has_work()
            || self.watches.has_work()
            || self.claim_waits.has_work(&self.watches, shared.now_ns())
            || self
                .pending
                .parking()
                .has_work(&shared.budgets, &shared.loading, shared.now_ns())
    }

    /// Answers cancelled requests, and continues the locks.
    pub fn begin_turn(&mut self, clients: &mut Clients, admit: Admit<'_>, reader: &Reader) {
        replies::refuse_cancelled(&mut self.pending, self.locks.workflows(), clients);
        self.run_locks(clients, admit, reader);
        let streams = self.store.streams();
        streams
            .jobs()
            .review(self.watches.are_awake(), clients.shared.now_ns());
        self.locks.search(clients, streams.revisions(), reader);
    }

    /// Ends the waits of parked requests that can end, and decides whether the open batch leaves in this turn.
    pub fn end_waits(&mut self, clients: &mut Clients) {
        self.pending.end_waits(clients);
        let shared = &clients.shared;
        self.pending
            .review_open_batch(shared.has_others, shared.now_ns());
    }

    /// Counts a turn for the watches, before their events are delivered.
    pub fn count_turn(&mut self, now_ns: u64) {
        self.watches.end_turn(now_ns);
    }

    /// Returns how far the watches are behind.
    pub fn watch_lag(&self) -> WatchLag {
        let watches = self.watches.matcher();
        WatchLag {
            is_growing: watches.are_falling_behind(),
            is_large: watches.are_far_behind(),
            can_shrink: watches.can_laggards_continue(),
        }
    }

    /// See [`Front::is_turn_for_watches`](crate::Front::is_turn_for_watches).
    pub fn is_turn_for_watches(&self) -> bool {
        self.pending.yields_to_watches() && self.watches.matcher().have_claim_to_turn()
    }

    /// Returns whether a light client of any front has written recently.
    pub fn has_light_writer(&self, now_ns: u64) -> bool {
        self.pending.has_light_writer(now_ns)
    }

    /// Parks the long reads that have met pages which are not in memory.
    pub fn park_evicted(&mut self, clients: &mut Clients) {
        self.reads().park_evicted(clients);
    }

    /// Returns when a timer of the services needs a turn.
    pub fn next_timer_ns(&self, now_ns: u64) -> Option<u64> {
        let timers = [
            self.pending.batch_held_until_ns(),
            self.claim_waits.timer_ns(now_ns),
        ];
        timers.into_iter().flatten().min()
    }

    /// Continues the lock workflows, within the limits of a turn.
    fn run_locks(&mut self, clients: &mut Clients, admit: Admit<'_>, reader: &Reader) {
        self.locks.run(&mut LockContext {
            clients,
            admit,
            pending: &mut self.pending,
            writes: self.store.writes(),
            watches: &mut self.watches,
            reader,
        });
    }

    /// See [`FrontWatches::deliver`]. The locks and the waits for claims whose watches receive events continue at once.
    pub fn deliver_events(
        &mut self,
        laggard_cost: usize,
        clients: &mut Clients,
        admit: Admit<'_>,
        reader: &Reader,
    ) {
        let has_events = self.watches.has_events();
        if has_events {
            let workflows = self.locks.workflows();
            clients.shared.metrics.counts.events +=
                self.watches
                    .deliver(laggard_cost, clients, workflows, reader);
            self.run_locks(clients, admit, reader);
        }
        let now_ns = clients.shared.now_ns();
        if has_events || self.claim_waits.has_work(&self.watches, now_ns) {
            self.claim_waits.run(clients, &mut self.watches, reader);
        }
    }

    /// Opens or closes the throttle for watches that are far behind. Returns when the next turn must look at it again.
    pub fn review_throttle(&mut self, counts: &mut FrontCounts, now_ns: u64) -> Option<u64> {
        let are_far_behind = self.watches.matcher().are_far_behind();
        self.pending.review_throttle(are_far_behind, now_ns);
        let waits = self.pending.parking().waits_for_watches();
        counts.lag_reports += u64::from(are_far_behind);
        counts.paced_turns += u64::from(waits);
        waits.then_some(now_ns + WATCH_WINDOW_POLL_NS)
    }

    /// Runs the services' timers, and answers the requests whose deadline has passed.
    pub fn tick(&mut self, clients: &mut Clients, reader: &Reader) {
        self.watches.tick(clients, self.locks.workflows());
        self.store.tick(reader, clients.shared.now_ns());
        replies::expire(&mut self.pending, self.locks.workflows(), clients);
    }

    /// Like [`Router::tick`], for the work that is needed less often.
    pub fn scan(&mut self, clients: &mut Clients, reader: &Reader) {
        self.pending.drop_abandoned();
        self.locks.tick(clients.shared.now_ns());
        self.cluster.review(clients, &mut self.pending, reader);
    }

    /// Continues a client's long responses, because other clients may have freed the memory that they wait for. Ends
    /// those that the client has stopped reading.
    pub fn scan_responses(&mut self, client: &mut Client<'_>) {
        let streams = self.store.streams();
        streams.queue(client);
        streams.end_stalled(client);
    }

    /// Ends the calls that could wait without a limit, and so would delay the stop of the server.
    pub fn stop(&mut self, clients: &mut Clients, reader: &Reader) {
        self.locks.stop(clients, self.store.streams().revisions());
        self.claim_waits.stop(clients, &mut self.watches);
        self.cluster.stop(clients, &mut self.pending, reader);
    }

    /// Refuses the reads that wait for memory, because the server stops.
    pub fn refuse_reads_without_memory(&mut self, clients: &mut Clients) {
        let (reads, workflows) = (self.pending.reads_without_memory(), self.locks.workflows());
        replies::refuse_parked(
            &mut self.pending,
            workflows,
            reads,
            api::Error::Stopped,
            clients,
        );
    }
}
