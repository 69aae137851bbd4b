//! The path of a request through a front. Each request, or run of gets or puts, that has passed the `gate` is
//! dispatched to the part that serves it.

mod replies;
mod resume;
mod unchecked;

use super::audit_searches::AuditSearches;
use super::auth_calls::AuthCalls;
use super::config::{FrontConfig, SnapshotFormat};
use super::connections::budget::Budgets;
use super::connections::clients::{Client, Clients, Notice, Shared};
use super::connections::connection::Connection;
use super::connections::lingering::LingeringConnections;
use super::connections::respond;
use super::counts::FrontCounts;
use super::ids::ConnectionId;
use super::locks::workflow::LockEvent;
use super::locks::{LockContext, Locks};
use super::member::MemberState;
use super::member::changes::MemberChanges;
use super::member::defragmentations::Defragmentations;
use super::member::leader_transfers::LeaderTransfers;
use super::output::FrontOutput;
use super::parking::record::Work;
use super::reads::call::ReadCall;
use super::reads::ranges::Reads;
use super::requests::admission::Admission;
use super::requests::leases::LeaseCalls;
use super::requests::operation::{Operation, StoreCall};
use super::requests::pending::Pending;
use super::requests::sessions;
use super::requests::waiter::{NO_DEADLINE, RequestInfo, Waiter};
use super::requests::writes::Writes;
use super::turn::TurnContext;
use super::watch_service::{FrontWatches, WatchState};
use super::write_window::{Congestion, Usage, WindowShare};
use quoin_etcd::Method;
use quoin_etcd::maintenance::SnapshotClient;
use quoin_etcd::range_chunks::range_stream_error;
use quoin_node_base::messages::{DefragmentationFailure, FrontId, FrontMessage};
use quoin_protocol::api::{self, Request};
use quoin_protocol::wire::{self, Malformed};
use quoin_state::auth::calls::AuthCall;
use quoin_state::{apply, limits};
use quoin_storage::tree::Reader;
use std::sync::Arc;

/// The parts that serve requests.
pub struct Router {
    pub admission: Admission,
    pub auth: AuthCalls,
    pub audit_searches: AuditSearches,
    pub member: MemberState,
    pub pending: Pending,
    pub leases: LeaseCalls,
    pub reads: Reads,
    pub writes: Writes,
    pub window: WindowShare,
    pub watches: FrontWatches,
    pub locks: Locks,
    pub leader_transfers: LeaderTransfers,
    member_changes: MemberChanges,
    defragmentations: Defragmentations,
    pub lingering: LingeringConnections,
    /// Counters since the start; the fields for current values are unused here.
    pub counts: FrontCounts,
}

impl Router {
    pub fn new(config: FrontConfig, now_ns: u64) -> Router {
        Router {
            admission: Admission::new(&config),
            auth: AuthCalls::new(&config),
            audit_searches: AuditSearches::default(),
            pending: Pending::new(&config, now_ns),
            leases: LeaseCalls::new(config.front),
            reads: Reads::default(),
            writes: Writes::new(&config),
            window: WindowShare::new(Arc::clone(&config.window), config.front),
            watches: FrontWatches::new(&config),
            locks: Locks::default(),
            leader_transfers: LeaderTransfers::default(),
            member_changes: MemberChanges::default(),
            defragmentations: Defragmentations::default(),
            lingering: LingeringConnections::new(),
            counts: FrontCounts::default(),
            member: MemberState::new(config),
        }
    }

    pub fn has_work(&self) -> bool {
        self.pending.has_work()
            || self.auth.has_job()
            || self.leases.has_work()
            || self.member_changes.has_work()
            || self.defragmentations.has_work()
            || self.locks.has_work()
            || self.watches.has_work()
            || self.reads.streams.has_work()
    }

    /// Returns the front's usage of the window. Requests without memory do not count, because they wait
    /// for clients and not for the replica.
    #[inline]
    pub fn window_usage(&self, budgets: &Budgets) -> Usage {
        let parked = self.pending.parking.for_memory();
        Usage {
            bytes: budgets.used().request_bytes.saturating_sub(parked.bytes),
            requests: self.pending.len().saturating_sub(parked.requests),
        }
    }

    /// Returns which limits on unanswered requests the front has reached.
    #[inline]
    pub fn congestion(&self, budgets: &Budgets) -> Congestion {
        // A front that stops refuses all requests at once.
        if self.admission.is_stopping() {
            return Congestion::default();
        }
        self.window.congestion(self.window_usage(budgets))
    }

    /// Resumes waiting connections, as far as capacity allows. Returns another front that has to be
    /// woken for the same.
    pub fn continue_waiting(&mut self, clients: &mut Clients) -> Option<FrontId> {
        let shared = &clients.shared;
        let usage = self.window_usage(&shared.budgets);
        let has_waiters = !shared.waiting.for_replica.is_empty();
        let next_front = self.window.end_turn(usage, has_waiters);
        let congestion = self.congestion(&shared.budgets);
        if !congestion.is_any() {
            self.window.begin_admitting();
        }
        clients.continue_waiting(congestion);
        next_front
    }

    /// Returns whether [`Router::continue_waiting`] has something to do.
    pub fn can_continue_waiting(&self, shared: &Shared) -> bool {
        let usage = self.window_usage(&shared.budgets);
        let has_waiters = !shared.waiting.for_replica.is_empty();
        self.window.has_work(usage, has_waiters)
            || shared.can_continue_waiting(|| self.congestion(&shared.budgets))
    }

    // ---- requests

    /// Passes a request that has been admitted and permitted to the part that serves it.
    pub(super) fn dispatch(
        &mut self,
        client: &mut Client<'_>,
        info: &RequestInfo<'_>,
        operation: &Operation<'_>,
        turn: &mut TurnContext<'_>,
    ) -> Result<(), api::Error> {
        let number = info.number;
        match operation {
            Operation::Store(call) => return self.access_store(client, info, call, turn),
            Operation::Watch(request) => return self.watches.serve(client, info, request, turn),
            Operation::Snapshot { asker } => {
                return self.request_snapshot(client, info, *asker);
            }
            Operation::ListMembers(is_linearizable) => {
                return self.request_member_list(client, info, *is_linearizable, turn);
            }
            Operation::ChangeMembers(request) => {
                return self
                    .member_changes
                    .add(client, &mut self.pending, info, request);
            }
            Operation::Hash { revision, all } => {
                let call = ReadCall::new(client, info, false);
                return self
                    .reads
                    .streams
                    .begin_hash(client, call, *revision, *all, turn);
            }
            Operation::Defragment => return self.request_defragmentation(client, info),
            Operation::Lock(request) => self.locks.add(client, info, request),
            Operation::Auth(call) => return self.serve_auth(client, info, call, turn),
            Operation::SearchAudit(query) => {
                return self
                    .audit_searches
                    .add(client, &mut self.pending, info, query);
            }
            Operation::Session(command) => {
                return sessions::submit_command(client, &mut self.pending, info, command);
            }
            Operation::UseToken => {
                let header = client.shared.header;
                client
                    .write(|to| wire::encode_login_reply(&header, "", number, to.output.buffer()));
            }
            Operation::ServerInfo(kind) => {
                self.member.send_server_info(client, number, *kind, turn)
            }
            Operation::Cancel => return self.cancel(client, number),
            Operation::MoveLeader(target) => {
                self.leader_transfers
                    .add(client, number, *target, &self.member, turn.reader);
            }
            // The health stays the same while the server runs, so no other message follows.
            Operation::WatchHealth(health) => client.write(|connection| {
                health.encode(connection.output.buffer());
                respond::finish_unsolicited(connection, number);
            }),
            Operation::Member(method, message) => {
                self.member
                    .answer(client, number, *method, message, turn.reader);
            }
        }
        Ok(())
    }

    /// Passes on a read, a write or a question about leases. Runs of gets and puts do not come here: `gate::runs`
    /// passes them on itself.
    fn access_store(
        &mut self,
        client: &mut Client<'_>,
        info: &RequestInfo<'_>,
        call: &StoreCall<'_>,
        turn: &mut TurnContext<'_>,
    ) -> Result<(), api::Error> {
        let request = &call.request;
        let number = info.number;
        let pending = &mut self.pending;
        match request {
            Request::Range(range) => {
                if call.streamed
                    && let Some(status) = range_stream_error(range)
                {
                    client.close_call(number, Some(status));
                    return Ok(());
                }
                self.dispatch_read(client, info, call, range.serializable, turn)
            }
            Request::Txn(txn) if apply::is_read_only(txn) => {
                self.dispatch_read(client, info, call, apply::is_serializable(txn), turn)
            }
            Request::LeaseGrant(grant) => {
                let request = Request::LeaseGrant(self.writes.complete_grant(grant));
                let info = RequestInfo {
                    body: None,
                    ..*info
                };
                self.writes.submit(client, pending, &info, &request, turn)
            }
            Request::LeaseKeepAlive(_) | Request::LeaseTimeToLive(_) | Request::Leases => {
                let waiter = Waiter::new(client, info);
                let deadline_ns = info.deadline_ns(request, client.shared);
                self.leases
                    .queue(client, pending, waiter, request, deadline_ns)
            }
            Request::Put(_)
            | Request::DeleteRange(_)
            | Request::Txn(_)
            | Request::Compact(_)
            | Request::LeaseRevoke(_)
            | Request::LeaseExpire(_)
            | Request::LeaseCheckpoint(_)
            | Request::Alarm(_)
            | Request::PublishMember(_) => self.writes.submit(client, pending, info, request, turn),
        }
    }

    /// Serves a call of the Auth service. A query is a read.
    fn serve_auth(
        &mut self,
        client: &mut Client<'_>,
        info: &RequestInfo<'_>,
        call: &AuthCall<'_>,
        turn: &mut TurnContext<'_>,
    ) -> Result<(), api::Error> {
        if let AuthCall::Query(query) = call {
            let call = ReadCall::new(client, info, false);
            return self.answer_auth_query(client, call, *query, turn);
        }
        let may_change = self.member.supports_users(turn.reader);
        self.auth
            .serve(client, &mut self.pending, info, call, may_change, turn)
    }

    /// Cancels a native request. If its response has begun, returns the error that ends it.
    fn cancel(&mut self, client: &mut Client<'_>, number: u64) -> Result<(), api::Error> {
        // If the response has not begun, the request waits for the replica.
        if self.reads.streams.cancel(client, number) {
            return Err(api::Error::Cancelled);
        }
        self.pending.cancel(client.id, Some(number));
        Ok(())
    }

    /// Lists the members, now or after a barrier.
    fn request_member_list(
        &mut self,
        client: &mut Client<'_>,
        info: &RequestInfo<'_>,
        is_linearizable: bool,
        turn: &TurnContext<'_>,
    ) -> Result<(), api::Error> {
        // Tools take a list as proof that the cluster exists, or that it has a quorum.
        let needs_barrier = !self.pending.has_local_reads()
            && (is_linearizable || !self.member.is_bootstrapped(turn.reader));
        if needs_barrier {
            let deadline_ns = client.shared.now_ns + client.shared.request_limit_ns;
            self.pending
                .await_barrier(client, info, Work::ListMembers, Vec::new(), deadline_ns)?;
        } else {
            self.list_members(client, info.number, turn);
        }
        Ok(())
    }

    fn list_members(&mut self, client: &mut Client<'_>, stream: u64, turn: &TurnContext<'_>) {
        self.member
            .answer(client, stream, Method::MemberList, &[], turn.reader);
    }

    /// Begins a snapshot, now or after a barrier.
    fn request_snapshot(
        &mut self,
        client: &mut Client<'_>,
        info: &RequestInfo<'_>,
        asker: SnapshotClient,
    ) -> Result<(), api::Error> {
        let format = self.member.snapshot_format(asker);
        if self.pending.has_local_reads() {
            return self.begin_snapshot(client, info.number, format, true);
        }
        // There is no time limit, because this member may first have to catch up with the others.
        self.pending.await_barrier(
            client,
            info,
            Work::Snapshot(format),
            Vec::new(),
            NO_DEADLINE,
        )?;
        Ok(())
    }

    /// Begins a snapshot; `is_current` says whether the store contains every acknowledged write. If
    /// it may not, the snapshot is refused, unless there is no leader: this member may be the only
    /// one that is left, so old data is better than none.
    fn begin_snapshot(
        &mut self,
        client: &mut Client<'_>,
        request: u64,
        format: SnapshotFormat,
        is_current: bool,
    ) -> Result<(), api::Error> {
        match self.member.check_backup() {
            Ok(()) if is_current || !self.member.has_leader() => {
                self.reads.streams.add_snapshot(client, request, format)
            }
            Ok(()) => Err(api::Error::NoLeader),
            Err(refused) => {
                client.close_call(request, Some(refused));
                Ok(())
            }
        }
    }

    /// Begins a defragmentation, now or after a barrier: another member may have acknowledged a compaction
    /// that this one has yet to apply.
    fn request_defragmentation(
        &mut self,
        client: &mut Client<'_>,
        info: &RequestInfo<'_>,
    ) -> Result<(), api::Error> {
        if self.pending.has_local_reads() || !self.member.can_catch_up() {
            return self.begin_defragmentation(client, info);
        }
        self.pending
            .await_barrier(client, info, Work::Defragment, Vec::new(), NO_DEADLINE)?;
        Ok(())
    }

    fn begin_defragmentation(
        &mut self,
        client: &mut Client<'_>,
        info: &RequestInfo<'_>,
    ) -> Result<(), api::Error> {
        if self.admission.is_stopping() {
            return Err(api::Error::Stopped);
        }
        self.defragmentations.add(client, &mut self.pending, info)
    }

    /// Answers the calls of `Defragment` up to the one with this number.
    pub fn end_defragmentations(
        &mut self,
        call: u64,
        result: Result<(), DefragmentationFailure>,
        clients: &mut Clients,
        reader: &Reader,
    ) {
        let waiters = self.defragmentations.take_until(call);
        self.member
            .answer_defragmentations(waiters, result, clients, &mut self.pending, reader);
    }

    /// Responds to bytes in which no further frame can be found, and stops accepting requests of
    /// the connection.
    pub fn refuse_malformed(&mut self, client: &mut Client<'_>, malformed: Malformed) {
        let header = client.shared.header;
        client.write(|connection| {
            wire::encode_malformed(&header, malformed, 0, connection.output.buffer());
        });
        client
            .shared
            .notice(Notice::Malformed(client.id, malformed));
        self.end_input(client);
    }

    /// Stops accepting requests of a connection.
    pub fn end_input(&mut self, client: &mut Client<'_>) {
        client.drop_input(client.connection.input.len());
        client.end_waiting();
        self.watches.close_all(client.connection);
        client.connection.close(client.shared.now_ns);
    }

    /// Ends everything that belongs to a closed connection.
    pub fn forget(&mut self, id: ConnectionId, mut connection: Connection, clients: &mut Clients) {
        if !connection.in_flight.is_empty() || !connection.lock_workflows.is_empty() {
            self.pending.cancel(id, None);
        }
        self.watches.close_all(&mut connection);
        for lock_workflow in std::mem::take(&mut connection.lock_workflows).into_values() {
            self.locks
                .workflows
                .push_event(lock_workflow, LockEvent::Cancelled);
        }
        clients.shared.prefix_counter.forget(id);
        clients.shared.timings.forget(id);
        let budgets = &mut clients.shared.budgets;
        self.reads.streams.drop_all(&mut connection, budgets);
        clients.shared.release(connection);
    }

    // ---- turns

    /// Continues the lock workflows, within the limits of a turn.
    pub fn run_locks(&mut self, clients: &mut Clients, reader: &Reader) {
        self.locks.run(&mut LockContext {
            clients,
            admission: &self.admission,
            pending: &mut self.pending,
            writes: &mut self.writes,
            watches: &mut self.watches,
            reader,
        });
    }

    /// See [`FrontWatches::deliver`].
    pub fn deliver_events(&mut self, laggard_cost: usize, clients: &mut Clients, reader: &Reader) {
        if !self.watches.has_events() {
            return;
        }
        let workflows = &mut self.locks.workflows;
        let events = self
            .watches
            .deliver(laggard_cost, clients, workflows, reader);
        self.counts.events += events;
        self.run_locks(clients, reader);
    }

    /// Opens or closes the throttle for late watches. Returns when the next turn must look at it again.
    pub fn review_throttle(&mut self, now_ns: u64) -> Option<u64> {
        let are_late = self.watches.registry.are_late();
        self.pending.parking.throttle.review(are_late, now_ns);
        let waits = self.pending.parking.waits_for_watches();
        self.counts.lag_reports += u64::from(are_late);
        self.counts.paced_turns += u64::from(waits);
        waits.then_some(now_ns + limits::WATCH_WINDOW_POLL_NS)
    }

    /// Adds the latencies that this turn has measured to `out`.
    pub fn report(&mut self, out: &mut Vec<FrontOutput>) {
        out.extend(
            self.watches
                .take_delivered_since()
                .map(FrontOutput::Delivered),
        );
        out.extend(
            self.pending
                .take_write_waits_ns()
                .map(FrontOutput::WriteWaited),
        );
    }

    /// Returns the next message for the replica.
    pub fn take_message(&mut self) -> Option<FrontMessage> {
        let front = self.pending.front;
        if let Some(bytes) = self.pending.take_received_bytes() {
            return Some(FrontMessage::ResponsesReceived { front, bytes });
        }
        if let Some(batch) = self.pending.take_batch() {
            return Some(FrontMessage::Propose(batch));
        }
        if let Some(waiters) = self.pending.take_withdrawn() {
            return Some(FrontMessage::Withdraw { front, waiters });
        }
        if let Some(requests) = self.leases.take() {
            return Some(FrontMessage::Leases(requests));
        }
        if let Some(token) = self.pending.parking.begin_barrier() {
            return Some(FrontMessage::ReadBarrier { front, token });
        }
        if let Some((waiter, request)) = self.member_changes.take() {
            let waiter = Some((front, waiter));
            return Some(FrontMessage::ChangeMembers { waiter, request });
        }
        if let Some(to) = self.leader_transfers.take_request() {
            return Some(FrontMessage::TransferLeader { to });
        }
        if let Some(call) = self.defragmentations.take_request() {
            return Some(FrontMessage::Defragment { front, call });
        }
        if self.writes.quota.take_purge_request() {
            return Some(FrontMessage::WritesNeedPurge);
        }
        if let Some(on) = self.reads.streams.snapshot_holds.take_purge_hold() {
            return Some(FrontMessage::HoldPurge { front, on });
        }
        if let Some(oldest) = self.take_oldest_read() {
            return Some(FrontMessage::Reading { front, oldest });
        }
        if let Some(oldest) = self.reads.streams.hashes.take_oldest() {
            return Some(FrontMessage::Hashing { front, oldest });
        }
        if let Some(WatchState { on, seen }) = self.watches.take_state() {
            return Some(FrontMessage::WatchState { front, on, seen });
        }
        self.watches.take_filter(front)
    }

    /// Returns the oldest revision that long responses and watches read, if it has changed.
    pub fn take_oldest_read(&mut self) -> Option<Option<i64>> {
        let of_watches = self.watches.registry.chunked_reads();
        self.reads.streams.revisions.take_oldest_with(of_watches)
    }
}
