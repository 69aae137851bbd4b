//! The front: it serves the connections of clients, answers reads, and passes writes to the replica.
//!
//! A front uses no sockets and no clock. For each connection, the runtime passes what the client
//! sends to a [`FrontConnection`] or to [`Http2`], and sends the bytes that it returns. Messages from the
//! replica and the worker arrive through [`Front::step`]; messages for the replica leave through
//! [`Front::take_message`]. Reads are served from a pinned root, after a read barrier if they need
//! one. Writes are collected in batches for the replica, usually one in each turn; each reply names the waiter
//! of its write.
//!
//! The front enforces all limits on clients. If a connection exceeds its own limits, the front
//! stops reading from it until its responses have been sent (back-pressure). If it exceeds its share
//! of the front's budgets ([`limits::SharedBudget`]), it waits; a request is refused only if waiting would not help.
//!
//! The directories follow the way of a request: the `protocols` decode it, the `gate` checks it, and one of the
//! `services` answers it, perhaps after `waiting`. All of them work on the `connections`.
//! docs/internals/architecture.md lists the others.

#![forbid(unsafe_code)]

pub mod watch;

mod access;
mod config;
mod connections;
mod flow_control;
mod gate;
mod metrics;
mod protocols;
mod requests;
mod services;
mod waiting;

#[cfg(test)]
mod tests;

use connections::clients::Clients;
use connections::connection::Phase;
use core::net::IpAddr;
use flow_control::scheduler::Flow;
use flow_control::turn::TurnContext;
use gate::Gate;
use protocols::calls::Calls;
use protocols::http_stop::HttpStop;
use protocols::http2::Http2Connections;
use protocols::native_stop::LingeringConnections;
use quoin_etcd::Member;
use quoin_etcd::http::MemberMetrics;
use quoin_node_base::messages::{FrontId, FrontInput, FrontMessage};
use quoin_protocol::api::Alarm;
use quoin_state::apply::{Failure, alarms};
use quoin_state::audit::ClientRecorder;
use quoin_state::limits;
use quoin_storage::tree::Reader;
use requests::operation::Operation;
use services::router::Router;
use std::sync::Arc;

pub use crate::watch::WatchLimits;
pub use access::call_token::CallToken;
pub use access::identity::Credentials;
pub use access::{AuthConfig, login};
pub use config::FrontConfig;
pub use connections::call_response::{CallResponse, CallResponses};
pub use connections::clients::Notice;
pub use connections::connection::{HttpVersion, SocketAction};
pub use connections::response_streams::slice_job::{ReadSlice, SliceJob};
pub use flow_control::scheduler::Allowance;
pub use flow_control::write_window::WriteWindow;
pub use metrics::call_counters::{
    CLIENT_VERSIONS, CallCounters, MethodMetrics, client_version_index,
};
pub use metrics::counts::{AccessCounts, CompressionCounts, FrontCounts};
pub use metrics::logged_request::{Description, LoggedRequest};
pub use metrics::prefix_counts::{CallCounts, PrefixCounts};
pub use metrics::timed_call::{EndedCall, TimedCall};
pub use metrics::timings::{ParentReader, Part, Sample, Timing, Timings};
pub use protocols::connection::FrontConnection;
pub use protocols::http_connection::HttpConnection;
pub use protocols::http2::{Http2, Http2Settings, RouteEvent, RouteState, Services};
pub use requests::ids::ConnectionId;
pub use requests::parked::SnapshotFormat;
pub use services::output::FrontOutput;

/// Serves client connections.
pub struct Front {
    id: FrontId,
    clients: Clients,
    connections_max: usize,
    http2: Http2Connections,
    reader: Reader,
    gate: Gate,
    router: Router,
    /// Present from the beginning of a stop until the front refuses requests.
    http_stop: Option<HttpStop>,
    lingering: LingeringConnections,
    next_scan_ns: u64,
}

impl Front {
    /// Creates a front that reads the store through `reader`.
    pub fn new(config: FrontConfig, reader: Reader, now_ns: u64) -> Front {
        let mut front = Front {
            id: config.front,
            clients: Clients::new(&config, now_ns),
            connections_max: limits::CONNECTIONS_PER_FRONT,
            http2: Http2Connections::default(),
            reader,
            gate: Gate::new(&config),
            router: Router::new(config, now_ns),
            http_stop: None,
            lingering: LingeringConnections::default(),
            next_scan_ns: now_ns,
        };
        front.clients.shared.has_others = front.router.member().has_others();
        front.resize_window();
        front
    }

    /// Returns the number of this front among those of its member.
    pub fn id(&self) -> FrontId {
        self.id
    }

    /// Sets the time of all that follows. A front has no clock, so its driver calls this before it passes anything in.
    #[inline]
    pub fn at(&mut self, now_ns: u64) -> &mut Front {
        self.clients.set_time(now_ns);
        self
    }

    fn resize_window(&mut self) {
        let memory = &self.clients.shared.budgets.limits;
        self.gate
            .resize_window(self.router.member().count(), memory);
    }

    // ---- connections

    /// Lowers the limit on connections to `most`, which follows from the number of file descriptors
    /// that the process may open.
    pub fn limit_connections(&mut self, most: usize) {
        self.connections_max = most.min(self.clients.shared.budgets.limits.connections);
    }

    /// Sets the sizes of the budgets, including those for watches. Call this before the first
    /// connection.
    pub fn limit_memory(&mut self, memory: limits::FrontMemory) {
        self.clients.shared.budgets.limits = memory;
        self.connections_max = memory.connections;
        self.resize_window();
        self.router.limit_watches(WatchLimits::new(&memory));
    }

    /// Registers a new connection; `peer` is the client's address, or `None` for a Unix socket. At
    /// the limit, an idle connection of the address with the most connections is
    /// evicted. If all are in use, one is closed only for a client whose address has fewer
    /// connections. For other clients the result is `None`, and the caller closes the new
    /// connection.
    pub fn connect(&mut self, peer: Option<IpAddr>) -> Option<ConnectionId> {
        self.clients.add(peer, self.connections_max)
    }

    /// Returns a connection, unless it has been removed.
    pub fn connection(&mut self, id: ConnectionId) -> Option<FrontConnection<'_>> {
        Some(FrontConnection {
            client: self.clients.get(id)?,
            gate: &mut self.gate,
            router: &mut self.router,
            lingering: &mut self.lingering,
            reader: &self.reader,
        })
    }

    /// Creates the HTTP/2 state of a connection whose client uses that protocol. The runtime then passes all bytes of
    /// the connection to [`Front::http2`], including those that it has read to identify the protocol.
    pub fn begin_http2(&mut self, id: ConnectionId, settings: Http2Settings) {
        if let Some(client) = self.clients.get(id) {
            self.http2.add(&client, settings);
            self.http_stop.iter_mut().for_each(|stop| stop.add(id));
        }
    }

    /// Returns a connection after [`Front::begin_http2`], unless it has been removed.
    pub fn http2(&mut self, id: ConnectionId) -> Option<Http2<'_>> {
        let front = FrontConnection {
            client: self.clients.get(id)?,
            gate: &mut self.gate,
            router: &mut self.router,
            lingering: &mut self.lingering,
            reader: &self.reader,
        };
        self.http2.get(front)
    }

    /// Removes a connection. The replica refuses those of its writes that it has not proposed yet;
    /// the others may still be applied, but their replies are dropped.
    pub fn disconnect(&mut self, id: ConnectionId) {
        if let Some(mut client) = self.clients.get(id) {
            self.http2.remove(&mut client);
        }
        if let Some(connection) = self.clients.remove(id) {
            self.router.forget(id, connection, &mut self.clients);
        }
        self.check_budgets();
    }

    fn check_budgets(&self) {
        let budgets = &self.clients.shared.budgets;
        self.router.check_budgets(budgets, self.clients.len());
    }

    // ---- turns

    /// Processes a message from the replica or the worker.
    pub fn step(&mut self, input: FrontInput) {
        let now_ns = self.clients.shared.now_ns();
        let shared = &mut self.clients.shared;
        if let FrontInput::RaftStatus(status) = &input {
            shared.header.raft_term = status.term;
            self.gate.admission_mut().set_detached(status.is_detached);
            // This member can publish its addresses only while there is a leader. So the next tick scans at once, and
            // publishes them if the cluster lacks them.
            self.next_scan_ns = now_ns;
        }
        match input {
            FrontInput::Time { unix_ms } => shared.access.set_time(unix_ms, now_ns),
            // This message only has to cause a turn: `end_turn` continues the clients that wait for the window.
            FrontInput::WindowOpened => {}
            FrontInput::Tick => self.tick(),
            FrontInput::Stop => {
                self.gate.admission_mut().stop_began_ns = Some(now_ns);
                self.http_stop = Some(HttpStop::begin(&mut self.clients));
                self.continue_stop();
            }
            input => self.router.step(input, &mut self.clients, &self.reader),
        }
    }

    /// Begins a turn: continues connections that had paused, and ends the waits of parked requests. The
    /// messages for the replica are complete after this.
    pub fn begin_turn(&mut self) {
        self.continue_stop();
        self.gate.begin_turn();
        let admit = |operation: &Operation<'_>| self.gate.admission().admit(operation);
        self.router
            .begin_turn(&mut self.clients, &admit, &self.reader);
        for id in self.clients.shared.take_resumable() {
            if let Some(mut connection) = self.connection(id) {
                connection.resume();
            }
        }
        self.router.end_waits(&mut self.clients);
    }

    /// Returns the next message for the replica; `None` if there are no more.
    pub fn take_message(&mut self) -> Option<FrontMessage> {
        self.router.take_message()
    }

    /// Ends a turn: serves reads that have waited, delivers published events to watches, and does a quantum of bulk
    /// work. Adds what the worker has to do to `out`.
    pub fn end_turn(&mut self, out: &mut Vec<FrontOutput>) {
        let now_ns = self.clients.shared.now_ns();
        self.resume_ready();
        let next_in_window = self.gate.continue_waiting(&self.router, &mut self.clients);
        out.extend(next_in_window.map(FrontOutput::WindowOpened));
        if self.deliver_and_run_quantum() {
            // Bulk work may be left, so the front asks for the next turn at once. The worker polls its sockets before a
            // turn that is requested in this way, so requests that have arrived during the quantum are read before the
            // next quantum. It does not poll before a turn that a connection asks for.
            out.push(FrontOutput::TurnAt(now_ns));
            if self.router.has_light_writer(now_ns) {
                out.push(FrontOutput::Yield);
            }
        }
        self.router.begin_jobs(&mut self.clients, &self.reader, out);
        let next_review_ns = self
            .router
            .review_throttle(&mut self.clients.shared.metrics.counts, now_ns);
        let timers = [next_review_ns, self.router.next_timer_ns(now_ns)];
        let due_ns = timers.into_iter().flatten().min();
        out.extend(due_ns.map(|due_ns| FrontOutput::TurnAt(due_ns.max(now_ns))));
        self.router.report(out);
        self.clients.report(self.gate.is_stopping(), out);
    }

    /// Serves the parked requests that are ready: a quantum for the light clients, and one for the pipelines.
    fn resume_ready(&mut self) {
        let (clients, router) = (&mut self.clients, &mut self.router);
        let now_ns = clients.shared.now_ns();
        let turn = &mut TurnContext::new(&self.reader, now_ns);
        for of_pipelines in [false, true] {
            turn.cost_max = turn.cost + clients.shared.scheduler.quantum(now_ns);
            while !turn.is_over()
                && let Some(ready) = router.next_ready(of_pipelines)
            {
                if let Some(call) = router.resume(ready, clients, turn) {
                    Calls::new(&mut self.gate, router).resume(&call, clients, turn);
                }
            }
        }
    }

    /// Delivers new events to the live watches, and then runs the turn's quanta. Returns whether bulk work ran.
    fn deliver_and_run_quantum(&mut self) -> bool {
        self.router.count_turn(self.clients.shared.now_ns());
        // Laggards normally get only the quantum below, which the scheduler may skip. Each turn may publish more events
        // than that quantum delivers, so watches that are falling behind get a long one in every turn.
        let laggard_cost = if self.router.watch_lag().is_growing {
            limits::LONG_QUANTUM
        } else {
            0
        };
        self.deliver_to_watches(laggard_cost);
        let lag = self.router.watch_lag();
        let has_laggards = lag.can_shrink;
        let shared = &mut self.clients.shared;
        if lag.is_large {
            // A watch stream receives a limited number of bytes in each turn, so it needs many turns to catch up. Short
            // quanta make the turns follow each other sooner.
            shared.scheduler.shorten(shared.now_ns());
        }
        let has_output = shared.has_changed();
        let Some(size) = shared.scheduler.end_turn(has_output, shared.now_ns()) else {
            return false;
        };
        let has_backlog = shared.scheduler.has_backlog();
        if has_laggards {
            self.deliver_to_watches(size);
        }
        self.serve_backlog(size);
        has_laggards || has_backlog
    }

    fn serve_backlog(&mut self, size: usize) {
        let mut cost = 0;
        // A flow that begins may take a whole quantum. So none begins in the last quarter of this one, where it could
        // nearly double the length of the turn.
        while cost < size * 3 / 4
            && let Some(flow) = self.clients.shared.scheduler.next_flow()
        {
            let (Flow::Requests(id) | Flow::Responses(id)) = flow;
            cost += 1 + self
                .connection(id)
                .map_or(0, |mut connection| connection.serve(flow));
            self.router.park_evicted(&mut self.clients);
        }
    }

    fn deliver_to_watches(&mut self, laggard_cost: usize) {
        let admit = |operation: &Operation<'_>| self.gate.admission().admit(operation);
        self.router
            .deliver_events(laggard_cost, &mut self.clients, &admit, &self.reader);
    }

    /// Returns whether a replica on the same worker should skip this turn, so that watches keep up. The replica needs
    /// less time to apply a write than the front needs to deliver its events, so with equal turns the watches would
    /// fall further behind. Parking this front's writers is not enough, because the writers may be on other members.
    pub fn is_turn_for_watches(&self) -> bool {
        self.router.is_turn_for_watches()
    }

    /// Lets the front hand slices of long ranges to other threads ([`FrontOutput::Slice`]) from `at_ns` on. Until then,
    /// or without this call, it reads them itself.
    pub fn lend_slices_from(&mut self, at_ns: u64) {
        self.router.lend_slices_from(at_ns);
    }

    /// Takes the result of a [`FrontOutput::Slice`], and continues its response.
    pub fn end_slice(&mut self, slice: ReadSlice) {
        self.router.end_slice(slice, &mut self.clients);
    }

    /// Records logins and refusals for the audit log, and serves searches of it.
    pub fn enable_audit(&mut self) {
        self.clients.shared.audit = Some(ClientRecorder::default());
    }

    /// Returns whether there is work for another turn.
    pub fn has_work(&self) -> bool {
        let shared = &self.clients.shared;
        shared.has_work()
            || self.router.has_work(shared)
            || self.gate.can_continue_waiting(&self.router, shared)
    }

    /// Returns whether, after [`FrontInput::Stop`], no request and no response is pending any more.
    pub fn is_drained(&self) -> bool {
        self.http_stop.is_none()
            && self.router.is_drained()
            && self.lingering.is_empty()
            && self.clients.shared.budgets.used().output_bytes == 0
    }

    /// Checks the deadlines.
    fn tick(&mut self) {
        self.check_budgets();
        let (clients, router) = (&mut self.clients, &mut self.router);
        router.tick(clients, &self.reader);
        if self.gate.is_stopping() {
            router.refuse_reads_without_memory(clients);
        }
        self.lingering.close_quiet(router, clients);
        let now_ns = clients.shared.now_ns();
        if now_ns < self.next_scan_ns {
            return;
        }
        self.next_scan_ns = now_ns + limits::DEADLINE_SCAN_MS * 1_000_000;
        clients.shared.shrink_pool();
        clients.shared.metrics.timings.expire(now_ns);
        router.scan(clients, &self.reader);
        let member = router.member();
        if !member.awaits_members() {
            self.gate.admission_mut().end_wait_for_members();
        }
        clients.shared.has_others = member.has_others();
        clients.shared.access.tick(now_ns);
        self.scan_connections(now_ns);
        self.resize_window();
    }

    /// Closes the connections whose clients have stalled, and continues those that waited for a change of the front.
    fn scan_connections(&mut self, now_ns: u64) {
        let (clients, router) = (&mut self.clients, &mut self.router);
        // A client that has stopped reading costs memory, but no time. So while there is enough memory, such a client
        // is not disconnected if it has watches, as in etcd.
        let patient = clients.shared.budgets.tolerates_stalled_watches();
        let is_leaderless = router.member().is_leaderless(now_ns);
        let mut unwatched_bytes = 0;
        clients.for_each(|client| {
            let has_watches = !client.connection.watches.is_empty();
            unwatched_bytes += client.connection.output.unwatched_bytes(has_watches);
            let protocol = &mut client.connection.protocol;
            if protocol.must_end_streams(&client.shared.budgets, is_leaderless) {
                client.mark_changed();
            }
            if is_leaderless {
                router.end_without_leader(client);
            }
            client.check_permit();
            router.scan_responses(client);
            let watches = patient && !client.connection.watches.is_empty();
            if let Some(what) = client.connection.overdue(now_ns, watches) {
                client.abandon(what);
            } else if client.connection.output.may_read_slowly(now_ns) {
                client.mark_changed();
            }
            if client.connection.output.is_stalled(now_ns) {
                client.connection.output.trim(&mut client.shared.budgets);
            }
        });
        clients
            .shared
            .budgets
            .exempt_from_watch_limits(unwatched_bytes);
    }

    /// Stops serving new requests, once those over HTTP have arrived (`protocols::http_stop`). Pending ones are still
    /// answered, and each connection ends when it has nothing left to send. Native clients learn which of their
    /// requests they can send to another server (`protocols::native_stop`).
    fn continue_stop(&mut self) {
        let clients = &mut self.clients;
        if self.http_stop.take_if(|it| it.is_over(clients)).is_none() {
            return;
        }
        let router = &mut self.router;
        self.gate.admission_mut().stop();
        clients.shared.refresh_header(&self.reader);
        router.stop(clients, &self.reader);
        let mut pending = router.unanswered();
        clients.for_each(|client| {
            client.end_waiting();
            if client.connection.phase() == Phase::Serving {
                let mut unanswered = pending.remove(&client.id).unwrap_or_default();
                // The number 0 belongs to the waiter of native frames that are held for a barrier. The gate has not
                // accepted those frames, so the client must not be told that they will be answered.
                unanswered.retain(|number| *number != 0);
                unanswered.extend(client.connection.response_streams.calls());
                self.lingering.stop(router, client, &unanswered);
            } else {
                router.end_input(client);
            }
            client.mark_changed();
        });
    }

    // ---- metrics

    /// Returns the current metrics, in constant time.
    pub fn counts(&self) -> FrontCounts {
        self.router.counts(FrontCounts {
            connections: self.clients.len() as u64,
            unsent_bytes: self.clients.shared.budgets.used().output_bytes as u64,
            access: self.clients.shared.access.counts,
            ..self.clients.shared.metrics.counts
        })
    }

    /// Returns the timings of sampled and slow requests. The front begins with timings that sample no request; to
    /// enable sampling, the caller replaces them through this reference.
    pub fn timings(&mut self) -> &mut Timings {
        &mut self.clients.shared.metrics.timings
    }

    /// Makes the front count its calls in `counters`, which other threads may read.
    pub fn count_calls_in(&mut self, counters: Arc<CallCounters>) {
        self.clients.shared.metrics.call_counters = counters;
    }

    /// Begins or ends the counting of calls by prefix.
    pub fn count_prefixes(&mut self, is_on: bool) {
        self.clients.shared.metrics.prefix_counter.switch(is_on);
    }

    /// Returns the counts by prefix; empty unless calls are counted.
    pub fn prefix_counts(&self) -> &[PrefixCounts] {
        self.clients.shared.metrics.prefix_counter.counts()
    }

    /// Returns the figures about store and member for status responses.
    pub fn member_metrics(&self) -> MemberMetrics {
        self.router.member().metrics(&self.reader.pin())
    }

    /// Returns the members and the raised alarms, according to the newest root.
    pub fn members_and_alarms(&self) -> Result<(Vec<Member>, Vec<Alarm>), Failure> {
        let tree = self.reader.pin();
        let members = self.router.member().roster_at(&tree)?.members;
        Ok((members, alarms(&tree, None)?))
    }

    /// Returns the number of keys in the newest root; 0 if it cannot be read.
    pub fn keys(&self) -> u64 {
        services::member::keys(&self.reader)
    }
}
