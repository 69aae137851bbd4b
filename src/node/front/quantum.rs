//! The end of a turn: delivers new events to live watches, and then does the bulk work that the `scheduler` chooses.

use super::Front;
use super::front_connection::FrontConnection;
use super::scheduler::Flow;
use quoin_state::limits;

impl Front {
    /// Returns whether a replica on the same worker should sit out this turn, so that watches keep up. A replica needs
    /// less time for a write than the front for its events, and the writers may be on other members.
    pub fn is_turn_for_watches(&self) -> bool {
        self.router.pending.parking.throttle.watches_slow_writers
            && self.router.watches.registry.have_claim_to_turn()
    }

    /// Delivers new events to the live watches, and then runs the turn's quanta. Returns whether bulk work ran.
    pub(super) fn deliver_and_run_quantum(&mut self) -> bool {
        let watches = &mut self.router.watches.registry;
        watches.count_turn(self.clients.shared.now_ns);
        // Overdue watches do not wait for a quantum, because every turn may publish more than one can deliver.
        let laggard_cost = if watches.are_overdue() {
            limits::LONG_QUANTUM
        } else {
            0
        };
        self.router
            .deliver_events(laggard_cost, &mut self.clients, &self.reader);
        let has_laggards = self.router.watches.registry.can_laggards_continue();
        let shared = &mut self.clients.shared;
        if self.router.watches.registry.are_late() {
            // A stream takes only so many bytes in a turn, so it needs many turns.
            shared.scheduler.shorten(shared.now_ns);
        }
        let has_output = shared.has_changed();
        let Some(size) = shared.scheduler.end_turn(has_output, shared.now_ns) else {
            return false;
        };
        let has_backlog = shared.scheduler.has_backlog();
        if has_laggards {
            self.router
                .deliver_events(size, &mut self.clients, &self.reader);
        }
        self.serve_backlog(size);
        has_laggards || has_backlog
    }

    fn serve_backlog(&mut self, size: usize) {
        let mut cost = 0;
        // Each flow may take a whole quantum, so none begins shortly before the end.
        while cost < size * 3 / 4
            && let Some(flow) = self.clients.shared.scheduler.next_flow()
        {
            let (Flow::Requests(id) | Flow::Responses(id)) = flow;
            cost += 1 + self
                .connection(id)
                .map_or(0, |mut connection| connection.serve(flow));
            self.router.park_evicted_reads(&mut self.clients);
        }
    }
}

impl FrontConnection<'_> {
    /// Continues one of the connection's flows; returns the cost.
    fn serve(&mut self, flow: Flow) -> usize {
        let client = &mut self.client;
        if let Flow::Responses(_) = flow {
            return self.router.reads.streams.run_slice(client, self.reader);
        }
        let shared = &mut *client.shared;
        let Some(expected_cost) =
            shared
                .scheduler
                .grant(client.id, &mut client.connection.account, shared.now_ns)
        else {
            return 0;
        };
        if client.connection.is_http() {
            // The requests are still in the runtime's codec.
            client.mark_changed();
            return expected_cost;
        }
        self.resume();
        self.client
            .shared
            .scheduler
            .spent(&self.client.connection.account)
    }
}
