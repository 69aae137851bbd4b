//! The front: it serves the connections of clients, answers reads, and passes writes to the replica.
//!
//! A front uses no sockets and no clock. For each connection, the runtime passes what the client
//! sends to a [`FrontConnection`], and sends the responses that it returns. Messages from the
//! replica and the worker arrive through [`Front::step`]; messages for the replica leave through
//! [`Front::take_message`]. Reads are served from a pinned root, after a read barrier if they need
//! one. The writes of a turn are collected in a batch for the replica; each reply names the waiter
//! of its write.
//!
//! The front enforces all limits on clients. If a connection exceeds its own limits, the front
//! stops reading from it until its responses have been sent (back-pressure). If it exceeds its share
//! of the front's budgets ([`limits::SharedBudget`]), it waits (`connections::flow`,
//! `parking`); a request is refused only if waiting would not help.
//!
//! The `entry_points` decode each request, the `gate` checks it, and the `router` calls the part that
//! serves it. Each part has a directory of its own and owns its state; the state of other parts is passed
//! to its functions. The `scheduler` decides who is served when.
//!
//! Two modules know nothing of connections: `watch` matches events with watches, and `login` has passwords and
//! tokens.

#![forbid(unsafe_code)]

pub mod login;
pub mod watch;

mod access;
mod audit;
mod audit_searches;
mod auth_calls;
mod config;
mod connections;
mod control_frames;
mod counts;
mod entry_points;
mod fair_queue;
mod front_connection;
mod gate;
mod ids;
mod locks;
mod member;
mod native_input;
mod native_stop;
mod output;
mod parking;
mod quantum;
mod read_revisions;
mod reads;
mod recent;
mod requests;
mod response_streams;
mod router;
mod scheduler;
mod session_frames;
mod timings;
mod turn;
mod watch_service;
mod write_window;

#[cfg(test)]
mod tests;

use connections::clients::Clients;
use connections::connection::Phase;
use core::net::IpAddr;
use quoin_etcd::Member;
use quoin_etcd::http::MemberMetrics;
use quoin_node_base::messages::{DefragmentationFailure, FrontInput, FrontMessage};
use quoin_protocol::api::{Alarm, Error};
use quoin_state::apply::{Failure, alarms};
use quoin_state::audit::ClientRecorder;
use quoin_state::limits;
use quoin_storage::tree::Reader;
use router::Router;

pub use crate::watch::WatchLimits;
pub use access::AuthConfig;
pub use access::identity::Credentials;
pub use config::{FrontConfig, SnapshotFormat};
pub use connections::call_response::{CallResponse, CallResponses};
pub use connections::clients::Notice;
pub use connections::connection::{HttpVersion, SocketAction};
pub use counts::{AccessCounts, CompressionCounts, FrontCounts};
pub use front_connection::FrontConnection;
pub use ids::ConnectionId;
pub use output::FrontOutput;
pub use requests::prefix_counts::{CallCounts, PrefixCounts};
pub use response_streams::slice_job::{ReadSlice, SliceJob};
pub use scheduler::Allowance;
pub use timings::{Part, Timing, Timings};
pub use write_window::WriteWindow;

/// Serves client connections; see the module.
pub struct Front {
    clients: Clients,
    connections_max: usize,
    reader: Reader,
    router: Router,
    next_scan_ns: u64,
}

impl Front {
    /// Creates a front that reads the store through `reader`.
    pub fn new(config: FrontConfig, reader: Reader, now_ns: u64) -> Front {
        let mut front = Front {
            clients: Clients::new(&config, now_ns),
            connections_max: limits::CONNECTIONS_PER_FRONT,
            reader,
            router: Router::new(config, now_ns),
            next_scan_ns: now_ns,
        };
        front.clients.shared.access.supports_auth_context =
            front.router.member.supports_users(&front.reader);
        front.clients.shared.has_others = front.router.member.has_others();
        front.resize_window();
        front
    }

    fn resize_window(&mut self) {
        let memory = &self.clients.shared.budgets.limits;
        self.router
            .window
            .resize(self.router.member.count(), memory);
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
        self.router
            .watches
            .registry
            .set_limits(WatchLimits::new(&memory));
    }

    /// Registers a new connection; `peer` is the client's address, or `None` for a Unix socket. At
    /// the limit, an idle connection of the address with the most connections is
    /// evicted. If all are in use, one is closed only for a client whose address has fewer
    /// connections. For other clients the result is `None`, and the caller closes the new
    /// connection.
    pub fn connect(&mut self, peer: Option<IpAddr>, now_ns: u64) -> Option<ConnectionId> {
        self.clients.shared.now_ns = now_ns;
        self.clients.add(peer, self.connections_max)
    }

    /// Returns a connection, unless it has been removed.
    pub fn connection(&mut self, id: ConnectionId) -> Option<FrontConnection<'_>> {
        Some(FrontConnection {
            client: self.clients.get(id)?,
            router: &mut self.router,
            reader: &self.reader,
        })
    }

    /// Removes a connection. The replica refuses those of its writes that it has not proposed yet;
    /// the others may still be applied, but their replies are dropped.
    pub fn disconnect(&mut self, id: ConnectionId) {
        if let Some(connection) = self.clients.remove(id) {
            self.router.forget(id, connection, &mut self.clients);
        }
        self.check_budgets();
    }

    fn check_budgets(&self) {
        let connections = self.clients.len();
        let router = &self.router;
        let budgets = &self.clients.shared.budgets;
        budgets.check_returned(
            connections,
            router.pending.len(),
            router.locks.workflows.len(),
        );
    }

    // ---- turns

    /// Processes a message from the replica or the worker.
    pub fn step(&mut self, input: FrontInput, now_ns: u64) {
        let clients = &mut self.clients;
        let reader = &self.reader;
        let router = &mut self.router;
        clients.shared.now_ns = now_ns;
        match input {
            FrontInput::Replies(mut replies) => {
                for reply in router.pending.receive(&mut replies, now_ns) {
                    router.reply(reply, &replies, clients, reader);
                }
            }
            // `end_turn` serves these reads, in `Router::resume_ready`.
            FrontInput::ReadReady { token, ok } => {
                router.pending.parking.end_barrier(token, ok, clients)
            }
            FrontInput::Leases(responses) => {
                let pending = &mut router.pending;
                let streams = &mut router.reads.streams;
                router
                    .leases
                    .answer(responses, clients, pending, streams, reader);
            }
            FrontInput::RaftStatus(status) => {
                clients.shared.header.raft_term = status.term;
                router.pending.set_local_reads(status.local_reads);
                router.admission.set_detached(status.is_detached);
                router.member.set_raft_status(status, now_ns);
                // The next tick publishes this member's addresses, if the cluster lacks them.
                self.next_scan_ns = now_ns;
                router.leader_transfers.notify(clients, status.leader);
                clients.for_each(|client| router.member.close_if_behind(client));
            }
            FrontInput::MembersChanged(waiter, result) => {
                router
                    .member
                    .answer_change(waiter, result, clients, &mut router.pending, reader);
            }
            // `end_turn` delivers the events, in `FrontWatches::deliver`.
            FrontInput::Published => router.watches.root_published(now_ns),
            FrontInput::PurgeHeld => router.reads.streams.start_snapshots(clients),
            FrontInput::Defragmented { call, result } => {
                router.end_defragmentations(call, result, clients, reader);
            }
            FrontInput::Stats {
                total_bytes,
                commit_index,
            } => router.member.set_stats(total_bytes, commit_index),
            FrontInput::PagesLoaded(is_read) => {
                clients.shared.loading.end_load(is_read, now_ns);
                router.reads.streams.pages_loaded(&mut clients.shared);
                router.watches.registry.pages_loaded();
            }
            FrontInput::Time { unix_ms } => clients.shared.access.set_time(unix_ms, now_ns),
            FrontInput::Password(result) => {
                router
                    .auth
                    .end_job(clients, &mut router.pending, &self.reader, result)
            }
            FrontInput::AuditPage(found) => {
                clients.shared.refresh_header(reader);
                router
                    .audit_searches
                    .end(clients, &mut router.pending, *found);
            }
            // The end of the turn lets the clients continue.
            FrontInput::WindowOpened => {}
            FrontInput::Tick => self.tick(),
            FrontInput::Stop => self.stop(),
        }
    }

    /// Begins a turn: continues connections that had paused, and ends the waits of parked requests. The
    /// messages for the replica are complete after this.
    pub fn begin_turn(&mut self, now_ns: u64) {
        let clients = &mut self.clients;
        let reader = &self.reader;
        let router = &mut self.router;
        clients.shared.now_ns = now_ns;
        router.window.begin_turn();
        router.refuse_cancelled(clients);
        router.run_locks(clients, reader);
        let streams = &mut router.reads.streams;
        streams.jobs.review(router.watches.are_awake(), now_ns);
        router.locks.search(clients, &mut streams.revisions, reader);
        for id in std::mem::take(&mut clients.shared.resumable) {
            if let Some(mut connection) = self.connection(id) {
                connection.resume();
            }
        }
        self.router.pending.end_waits(&mut self.clients);
    }

    /// Returns the next message for the replica; `None` if there are no more.
    pub fn take_message(&mut self) -> Option<FrontMessage> {
        self.router.take_message()
    }

    /// Ends a turn: serves reads that have waited, delivers published events to watches, and does a quantum of bulk
    /// work. Adds what the worker has to do to `out`.
    pub fn end_turn(&mut self, now_ns: u64, out: &mut Vec<FrontOutput>) {
        self.clients.shared.now_ns = now_ns;
        self.router.resume_ready(&mut self.clients, &self.reader);
        let next_in_window = self.router.continue_waiting(&mut self.clients);
        out.extend(next_in_window.map(FrontOutput::WindowOpened));
        if self.deliver_and_run_quantum() {
            // That turn follows a poll of the sockets, unlike one that a connection asks for.
            out.push(FrontOutput::TurnAt(now_ns));
        }
        self.begin_jobs(out);
        out.extend(self.router.review_throttle(now_ns).map(FrontOutput::TurnAt));
        self.router.report(out);
        self.clients
            .report(self.router.admission.is_stopping(), out);
    }

    /// Adds the work for other threads to `out`.
    fn begin_jobs(&mut self, out: &mut Vec<FrontOutput>) {
        let clients = &mut self.clients;
        let router = &mut self.router;
        if let Some(job) = router
            .auth
            .begin_job(clients, &mut router.pending, &self.reader)
        {
            let (job, waiting) = (Box::new(job), router.auth.waiting());
            out.push(FrontOutput::Password { job, waiting });
        }
        if let Some(query) = router.audit_searches.begin() {
            out.push(FrontOutput::AuditSearch(Box::new(query)));
        }
        if let Some(pages) = clients.shared.loading.begin_load() {
            out.push(FrontOutput::LoadPages(pages));
        }
        out.extend(router.reads.streams.jobs.take_new().map(FrontOutput::Slice));
    }

    /// Allows [`FrontOutput::Slice`] from this time on.
    pub fn lend_slices_from(&mut self, at_ns: u64) {
        self.router.reads.streams.jobs.allow_from(at_ns);
    }

    /// Takes the result of such a slice.
    pub fn end_slice(&mut self, slice: ReadSlice, now_ns: u64) {
        self.clients.shared.now_ns = now_ns;
        self.router.reads.streams.end_job(&mut self.clients, slice);
        self.router.park_evicted_reads(&mut self.clients);
    }

    /// Records logins and refusals for the audit log, and serves searches of it.
    pub fn enable_audit(&mut self) {
        self.clients.shared.audit = Some(ClientRecorder::default());
    }

    /// Returns whether there is work for another turn.
    pub fn has_work(&self) -> bool {
        let shared = &self.clients.shared;
        let router = &self.router;
        shared.has_work()
            || router.has_work()
            || router.pending.parking.has_work(shared)
            || router.can_continue_waiting(shared)
    }

    /// Returns whether, after [`FrontInput::Stop`], no request and no response is pending any more.
    pub fn is_drained(&self) -> bool {
        self.router.pending.len() == 0
            && self.router.lingering.is_empty()
            && self.clients.shared.budgets.used().output_bytes == 0
            && self.router.reads.streams.is_empty()
    }

    /// Checks the deadlines.
    fn tick(&mut self) {
        self.check_budgets();
        let clients = &mut self.clients;
        let reader = &self.reader;
        let router = &mut self.router;
        router.watches.tick(clients, &mut router.locks.workflows);
        router.writes.quota.measure_store(reader);
        router.reads.tick(reader, clients.shared.now_ns);
        router.expire(clients);
        if router.admission.is_stopping() {
            router.refuse_parked(
                router.pending.reads_without_memory(),
                Error::Stopped,
                clients,
            );
        }
        router.close_quiet(clients);
        let now_ns = clients.shared.now_ns;
        if now_ns < self.next_scan_ns {
            return;
        }
        self.next_scan_ns = now_ns + limits::DEADLINE_SCAN_MS * 1_000_000;
        router.pending.drop_abandoned();
        clients.shared.shrink_pool();
        clients.shared.timings.expire(now_ns);
        router.locks.tick(now_ns);
        router.member.review(&mut router.pending, reader);
        if !router.member.awaits_members() {
            router.admission.end_wait_for_members();
        }
        clients.shared.has_others = router.member.has_others();
        clients.shared.access.supports_auth_context = router.member.supports_users(reader);
        clients.shared.access.tick(now_ns);
        router
            .leader_transfers
            .notify(clients, router.member.leader());
        // A client that reads nothing only costs memory. While there is enough memory, such a
        // client stays connected if it has watches, as in etcd.
        let patient = clients.shared.budgets.tolerates_stalled_watches();
        let is_leaderless = router.member.is_leaderless(now_ns);
        let mut unwatched_bytes = 0;
        clients.for_each(|client| {
            let has_watches = !client.connection.watches.is_empty();
            unwatched_bytes += client.connection.output.unwatched_bytes(has_watches);
            if let Some(calls) = client.connection.http_calls() {
                let has_shortage = calls.check_stream_shortage(&client.shared.budgets);
                if has_shortage || is_leaderless && calls.requires_leader {
                    client.mark_changed();
                }
            }
            if is_leaderless {
                router.watches.end_without_leader(client);
            }
            client.check_permit();
            // A long response may have waited for memory that other clients have freed since.
            router.reads.streams.queue(client);
            router.reads.streams.end_stalled(client);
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
        self.resize_window();
    }

    /// Stops serving new requests. Pending ones are still answered, and each connection ends when
    /// it has nothing left to send. Native clients learn which of their requests they can send to
    /// another server ([`native_stop`]).
    fn stop(&mut self) {
        let clients = &mut self.clients;
        let router = &mut self.router;
        router.admission.stop();
        clients.shared.refresh_header(&self.reader);
        let revisions = &mut router.reads.streams.revisions;
        router.locks.stop(clients, revisions);
        let stopped = DefragmentationFailure::Refused(Error::Stopped);
        router.end_defragmentations(u64::MAX, Err(stopped), clients, &self.reader);
        let mut pending = router.pending.requests();
        clients.for_each(|client| {
            client.end_waiting();
            if client.connection.phase() == Phase::Serving {
                let mut unanswered = pending.remove(&client.id).unwrap_or_default();
                // A frame that waits for a barrier has not been accepted.
                unanswered.retain(|number| *number != 0);
                unanswered.extend(client.connection.response_streams.calls());
                router.stop_native(client, &unanswered);
            } else {
                router.end_input(client);
            }
            client.mark_changed();
        });
    }

    // ---- metrics

    /// Returns the current metrics, in constant time.
    pub fn counts(&self) -> FrontCounts {
        let watch_counts = self.router.watches.registry.counts();
        FrontCounts {
            compression: self.router.writes.compression(),
            connections: self.clients.len() as u64,
            waiting: self.router.pending.len() as u64,
            unsent_bytes: self.clients.shared.budgets.used().output_bytes as u64,
            watch_streams: watch_counts.streams as u64,
            watches: watch_counts.watches as u64,
            lagging: watch_counts.lagging as u64,
            access: self.clients.shared.access.counts,
            ..self.router.counts
        }
    }

    /// Returns the records of requests' times. Until the caller replaces them, no request is sampled.
    pub fn timings(&mut self) -> &mut Timings {
        &mut self.clients.shared.timings
    }

    /// Begins or ends the counting of calls by prefix.
    pub fn count_prefixes(&mut self, is_on: bool) {
        self.clients.shared.prefix_counter.switch(is_on);
    }

    /// Returns the counts by prefix; empty unless calls are counted.
    pub fn prefix_counts(&self) -> &[PrefixCounts] {
        self.clients.shared.prefix_counter.counts()
    }

    /// Returns the figures about store and member for status responses.
    pub fn member_metrics(&self) -> MemberMetrics {
        self.router.member.metrics(&self.reader.pin())
    }

    /// Returns the members and the raised alarms, according to the newest root.
    pub fn members_and_alarms(&self) -> Result<(Vec<Member>, Vec<Alarm>), Failure> {
        let tree = self.reader.pin();
        let members = self.router.member.roster_at(&tree)?.members;
        Ok((members, alarms(&tree, None)?))
    }

    /// Returns the number of keys in the newest root; 0 if it cannot be read.
    pub fn keys(&self) -> u64 {
        member::keys(&self.reader)
    }
}
