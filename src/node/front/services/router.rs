//! Passes each request that has passed the gate, and each message of the replica, to the service that it is for.

use super::audit_searches::AuditSearches;
use super::auth::{self, AuthCalls};
use super::claim_waits::ClaimWaits;
use super::lock_workflows::workflow::LockEvent;
use super::locks::{Admit, LockContext, Locks};
use super::member::MemberState;
use super::member::cluster::Cluster;
use super::output::FrontOutput;
use super::replies;
use super::store::reads::attempts::Reads;
use super::store::reads::gets;
use super::store::{Store, sessions, snapshots};
use super::watches::{FrontWatches, WatchState};
use crate::access::identity::{CoveredFrames, Freshness};
use crate::config::FrontConfig;
use crate::connections::clients::{Client, Clients, Shared};
use crate::connections::connection::Connection;
use crate::connections::read_call::ReadCall;
use crate::connections::respond;
use crate::connections::response_streams::slice_job::ReadSlice;
use crate::flow_control::turn::TurnContext;
use crate::metrics::timings::Part;
use crate::requests::ids::ConnectionId;
use crate::requests::operation::{Operation, StoreCall};
use crate::requests::parked::{Parked, Reason, Work};
use crate::waiting::parking::Ready;
use crate::waiting::pending::Pending;
use crate::waiting::waiter::{RequestInfo, Waiter};
use quoin_etcd::Method;
use quoin_node_base::messages::{FrontInput, FrontMessage};
use quoin_protocol::api::{self, Request};
use quoin_protocol::wire;
use quoin_state::audit::Call;
use quoin_state::auth::Class;
use quoin_state::auth::calls::AuthCall;
use quoin_state::limits;
use quoin_storage::tree::Reader;

/// The services of a front, and the requests that wait for them.
pub struct Router {
    pending: Pending,
    store: Store,
    watches: FrontWatches,
    locks: Locks,
    claim_waits: ClaimWaits,
    cluster: Cluster,
    auth: AuthCalls,
    audit_searches: AuditSearches,
}

/// A call of etcd's API that has waited for a barrier, and has to be presented to the gate again.
pub struct HeldCall {
    pub waiter: Waiter,
    pub method: Method,
    pub message: Vec<u8>,
    pub freshness: Freshness,
}

impl Router {
    pub fn new(config: FrontConfig, now_ns: u64) -> Router {
        Router {
            pending: Pending::new(&config, now_ns),
            store: Store::new(&config),
            watches: FrontWatches::new(&config),
            locks: Locks::default(),
            claim_waits: ClaimWaits::default(),
            auth: AuthCalls::new(&config),
            audit_searches: AuditSearches::default(),
            cluster: Cluster::new(config),
        }
    }

    #[inline]
    pub fn pending(&self) -> &Pending {
        &self.pending
    }

    pub fn pending_mut(&mut self) -> &mut Pending {
        &mut self.pending
    }

    #[inline]
    pub fn member(&self) -> &MemberState {
        self.cluster.member()
    }

    pub fn store(&self) -> &Store {
        &self.store
    }

    pub fn store_mut(&mut self) -> &mut Store {
        &mut self.store
    }

    pub fn watches(&self) -> &FrontWatches {
        &self.watches
    }

    pub fn watches_mut(&mut self) -> &mut FrontWatches {
        &mut self.watches
    }

    pub fn claim_waits(&self) -> &ClaimWaits {
        &self.claim_waits
    }

    pub fn claim_waits_mut(&mut self) -> &mut ClaimWaits {
        &mut self.claim_waits
    }

    #[cfg(test)]
    pub fn auth(&self) -> &AuthCalls {
        &self.auth
    }

    /// Returns the number of calls of the Lock and Election services.
    pub fn lock_calls(&self) -> usize {
        self.locks.calls()
    }

    // ---- new requests

    /// Passes a request that has been admitted and permitted to the part that serves it.
    pub fn dispatch(
        &mut self,
        client: &mut Client<'_>,
        info: &RequestInfo<'_>,
        operation: &Operation<'_>,
        turn: &mut TurnContext<'_>,
    ) -> Result<(), api::Error> {
        let (number, pending) = (info.number, &mut self.pending);
        match operation {
            Operation::Store(call) => return self.serve_store(client, info, call, turn),
            Operation::Watch(request) => return self.watches.serve(client, info, request, turn),
            Operation::Snapshot(request) => {
                let (streams, member) = (self.store.streams(), self.cluster.member());
                let (request, reader) = (*request, turn.reader);
                return snapshots::request(streams, pending, member, client, info, request, reader);
            }
            Operation::ListMembers(is_linearizable) => {
                return self.cluster.request_member_list(
                    client,
                    pending,
                    info,
                    *is_linearizable,
                    turn,
                );
            }
            Operation::ChangeMembers(request) => {
                return self.cluster.change_members(client, pending, info, request);
            }
            Operation::Hash { revision, all } => {
                let call = ReadCall::new(client, info, false);
                return self
                    .store
                    .streams()
                    .begin_hash(client, call, *revision, *all, turn);
            }
            Operation::Defragment => {
                return self.cluster.request_defragmentation(client, pending, info);
            }
            Operation::Lock(request) => self.locks.add(client, info, request),
            Operation::Auth(call) => return self.serve_auth(client, info, call, turn),
            Operation::SearchAudit(query) => {
                return self.audit_searches.add(client, pending, info, query);
            }
            Operation::Session(command) => {
                return sessions::submit_command(client, pending, info, command);
            }
            Operation::UseToken => auth::confirm_token(client, number),
            Operation::ServerInfo(kind) => self
                .cluster
                .member()
                .send_server_info(client, number, *kind, turn),
            Operation::Cancel => return self.cancel(client, number),
            Operation::MoveLeader(target) => {
                self.cluster
                    .move_leader(client, number, *target, turn.reader);
            }
            // The health stays the same while the server runs, so no other message follows.
            Operation::WatchHealth(health) => client.write(|connection| {
                health.encode(connection.output.buffer());
                respond::finish_unsolicited(connection, number);
            }),
            Operation::Member(method, message) => {
                self.cluster
                    .member()
                    .answer(client, number, *method, message, turn.reader);
            }
        }
        Ok(())
    }

    /// Serves a request for keys or leases.
    #[inline]
    fn serve_store(
        &mut self,
        client: &mut Client<'_>,
        info: &RequestInfo<'_>,
        call: &StoreCall<'_>,
        turn: &mut TurnContext<'_>,
    ) -> Result<(), api::Error> {
        let (pending, watches) = (&mut self.pending, &mut self.watches);
        match &call.request {
            Request::ClaimWait(wait) => self.claim_waits.serve(client, watches, info, wait, turn),
            _ => self.store.serve(client, pending, info, call, turn),
        }
    }

    /// Returns what serves reads. The gate passes runs of gets to it directly.
    #[inline]
    pub fn reads(&mut self) -> Reads<'_> {
        self.store.reads(&mut self.pending)
    }

    /// Like [`Router::dispatch`], for a put of a run.
    #[inline]
    pub fn submit_put(
        &mut self,
        client: &mut Client<'_>,
        info: &RequestInfo<'_>,
        put: &Request<'_>,
        turn: &mut TurnContext<'_>,
    ) -> Result<(), api::Error> {
        self.store
            .writes()
            .submit(client, &mut self.pending, info, put, turn)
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
            return auth::answer_query(client, &mut self.pending, call, *query, turn);
        }
        self.auth.serve(client, &mut self.pending, info, call, turn)
    }

    /// Cancels a native request. If its response has begun, or it waits for a claim, returns the error that ends it.
    fn cancel(&mut self, client: &mut Client<'_>, number: u64) -> Result<(), api::Error> {
        // Any other request may still be parked or wait for the replica, so its cancellation is left to `pending`.
        if self.store.streams().cancel(client, number)
            || self.claim_waits.remove(client, &mut self.watches, number)
        {
            return Err(api::Error::Cancelled);
        }
        self.pending.cancel(client.id, Some(number));
        Ok(())
    }

    // ---- requests that have waited

    /// Continues parked requests whose wait has ended. Returns the call if it has not passed the gate yet.
    pub fn resume(
        &mut self,
        ready: Ready,
        clients: &mut Clients,
        turn: &mut TurnContext<'_>,
    ) -> Option<HeldCall> {
        turn.cost += 1;
        let Ready {
            parked,
            is_confirmed,
        } = &ready;
        let waiter = self
            .pending
            .take(parked.waiter, &mut clients.shared.budgets)?;
        if let Some(lock_workflow) = waiter.lock_workflow {
            let event = if *is_confirmed {
                self.locks
                    .read(lock_workflow, &parked.body, clients, turn.reader)?
            } else {
                LockEvent::Failed(api::Error::NoLeader)
            };
            self.locks.workflows().push_event(lock_workflow, event);
            return None;
        }
        let client = &mut waiter.finish(clients)?;
        let number = waiter.request;
        let freshness = Freshness::after_barrier(*is_confirmed);
        if let Work::Frames(bytes) = parked.work {
            client.connection.identity.covered = CoveredFrames { bytes, freshness };
            return None;
        }
        if let Work::Gets { .. } = parked.work {
            gets::resume(&mut self.reads(), client, &waiter, *is_confirmed, turn);
            return None;
        }
        match parked.reason {
            Reason::Barrier => client.waited(number, Part::Barrier, parked.since_ns),
            Reason::Pages(_) => client.waited(number, Part::ColdPages, parked.since_ns),
            Reason::Memory(_) | Reason::Watches | Reason::Throttle => {}
        }
        if let Work::Call(method) = parked.work {
            let message = ready.parked.body;
            return Some(HeldCall {
                waiter,
                method,
                message,
                freshness,
            });
        }
        client.count_response(number, |client| {
            let served = self.resume_behind_gate(client, &ready, &waiter, turn);
            client.refuse_if_failed(number, served);
        });
        None
    }

    /// Continues a request that has passed the gate, unless its user has lost the permission since.
    fn resume_behind_gate(
        &mut self,
        client: &mut Client<'_>,
        ready: &Ready,
        waiter: &Waiter,
        turn: &mut TurnContext<'_>,
    ) -> Result<(), api::Error> {
        let Parked { work, body, .. } = &ready.parked;
        let (number, caller) = (waiter.request, waiter.caller.as_ref());
        let pending = &mut self.pending;
        let mut is_permitted = |call| client.check_or_deny(number, caller, call, turn).is_some();
        match *work {
            Work::Read { .. } | Work::ListMembers if !ready.is_confirmed => {
                return Err(api::Error::NoLeader);
            }
            Work::Read { kind, streamed } => {
                let request =
                    wire::decode_request(kind, body).map_err(|_| api::Error::RequestTooLarge)?;
                if is_permitted(Call::of(&request)) {
                    let call = ReadCall::after_wait(client, waiter, streamed);
                    self.store
                        .resume_read(client, pending, call, &request, &ready.parked, turn)?;
                }
            }
            Work::AuthQuery(method) => {
                let Ok(Some(AuthCall::Query(query))) = AuthCall::decode(method, body) else {
                    unreachable!("a query was saved");
                };
                if is_permitted(Call(method.name().1, AuthCall::Query(query).class())) {
                    let call = ReadCall::after_wait(client, waiter, false);
                    auth::answer_query(client, pending, call, query, turn)?;
                }
            }
            Work::Hash { revision, all } => {
                if is_permitted(Call("Hash", Operation::Hash { revision, all }.class())) {
                    let call = ReadCall::after_wait(client, waiter, false);
                    self.store
                        .streams()
                        .begin_hash(client, call, revision, all, turn)?;
                }
            }
            Work::Snapshot(request) => {
                if is_permitted(Call("Snapshot", Class::Root)) {
                    let (streams, member) = (self.store.streams(), self.cluster.member());
                    let (is_current, reader) = (ready.is_confirmed, turn.reader);
                    snapshots::begin(streams, member, client, number, request, is_current, reader)?;
                }
            }
            Work::ListMembers => {
                if is_permitted(Call("MemberList", Class::User)) {
                    self.cluster.list_members(client, number, turn);
                }
            }
            // The defragmentation begins even if the barrier has failed, because a member that cannot catch up can
            // still free what it knows to be compacted.
            Work::Defragment => {
                let info = RequestInfo::new(number, 0, caller);
                self.cluster.begin_defragmentation(client, pending, &info)?;
            }
            Work::Gets { .. } | Work::Call(_) | Work::Frames(_) | Work::Command(_) => {
                unreachable!("{work:?} continues elsewhere")
            }
        }
        Ok(())
    }

    // ---- the ends of calls and connections

    /// Ends everything that belongs to a call that has ended: its watches, its long response, its
    /// lock workflow, and its request if that waits for the replica.
    pub fn end_call(&mut self, client: &mut Client<'_>, stream: u64) {
        self.auth.cancel(client, &mut self.pending, stream);
        let has_begun = self.store.streams().cancel(client, stream);
        // Finding the request takes a pass over the requests of all clients, so it is skipped if
        // this client has none.
        let is_lock_call = client.connection.lock_workflows.contains_key(&stream);
        if !has_begun && (is_lock_call || !client.connection.in_flight.is_empty()) {
            self.pending.cancel(client.id, Some(stream));
        }
        self.cluster.end_call(client.id, stream);
        self.watches.close(client.connection, stream);
        client.connection.watches.parked_messages.remove(&stream);
        client.connection.watches.libraries.remove(&stream);
        self.locks.cancel(client, stream);
    }

    /// Ends a connection's native watch streams and waits that require a leader.
    pub fn end_without_leader(&mut self, client: &mut Client<'_>) {
        self.watches.end_without_leader(client);
        self.claim_waits
            .end_without_leader(client, &mut self.watches);
    }

    /// Answers the requests of a connection that wait for a claim, because it will send no further request.
    pub fn end_claim_waits(&mut self, client: &mut Client<'_>) {
        self.claim_waits.end_early(client, &mut self.watches);
    }

    /// Stops accepting requests of a connection.
    pub fn end_input(&mut self, client: &mut Client<'_>) {
        client.drop_input(client.connection.input.len());
        client.end_waiting();
        self.end_claim_waits(client);
        self.watches.close_all(client.connection);
        client.connection.close(client.shared.now_ns);
    }

    /// Ends everything that belongs to a closed connection.
    pub fn forget(&mut self, id: ConnectionId, mut connection: Connection, clients: &mut Clients) {
        if !connection.in_flight.is_empty() || !connection.lock_workflows.is_empty() {
            self.pending.cancel(id, None);
        }
        self.watches.close_all(&mut connection);
        self.claim_waits
            .forget(&mut connection, clients, &mut self.watches);
        for lock_workflow in std::mem::take(&mut connection.lock_workflows).into_values() {
            self.locks
                .workflows()
                .push_event(lock_workflow, LockEvent::Cancelled);
        }
        clients.shared.prefix_counter.forget(id);
        clients.shared.timings.forget(id);
        let budgets = &mut clients.shared.budgets;
        self.store.streams().drop_all(&mut connection, budgets);
        clients.shared.release(connection);
    }

    // ---- messages from and to the replica and the worker

    /// Passes on a message. The front itself handles those that concern no service.
    pub fn step(&mut self, input: FrontInput, clients: &mut Clients, reader: &Reader) {
        let (now_ns, pending) = (clients.shared.now_ns, &mut self.pending);
        match input {
            FrontInput::Replies(mut received) => {
                let workflows = self.locks.workflows();
                for reply in pending.receive(&mut received, now_ns) {
                    replies::reply(pending, workflows, reply, &received, clients, reader);
                }
            }
            // The end of the turn serves these reads, in `Router::resume`.
            FrontInput::ReadReady { token, ok } => pending.end_barrier(token, ok, clients),
            FrontInput::Leases(responses) => self
                .store
                .answer_leases(responses, clients, pending, reader),
            FrontInput::RaftStatus(status) => {
                pending.set_local_reads(status.local_reads);
                self.cluster.set_raft_status(status, clients);
            }
            FrontInput::MembersChanged(waiter, result) => self
                .cluster
                .member()
                .answer_change(waiter, result, clients, pending, reader),
            // The end of the turn delivers the events, in `Router::deliver_events`.
            FrontInput::Published => self.watches.root_published(now_ns),
            FrontInput::PurgeHeld => self.store.streams().start_snapshots(clients),
            FrontInput::Defragmented { call, result } => self
                .cluster
                .end_defragmentations(call, result, clients, pending, reader),
            FrontInput::Stats {
                total_bytes,
                commit_index,
            } => self.cluster.set_stats(total_bytes, commit_index),
            FrontInput::PagesLoaded(is_read) => {
                clients.shared.loading.end_load(is_read, now_ns);
                self.store.streams().pages_loaded(&mut clients.shared);
                self.watches.pages_loaded();
            }
            FrontInput::Password(result) => self.auth.end_job(clients, pending, reader, result),
            FrontInput::AuditPage(found) => {
                clients.shared.refresh_header(reader);
                self.audit_searches.end(clients, pending, *found);
            }
            FrontInput::Time { .. }
            | FrontInput::WindowOpened
            | FrontInput::Tick
            | FrontInput::Stop => unreachable!("the front handles it"),
        }
    }

    /// Lets other threads read slices of long ranges from this time on.
    pub fn lend_slices_from(&mut self, at_ns: u64) {
        self.store.streams().jobs().allow_from(at_ns);
    }

    /// Takes the result of a slice that another thread has read.
    pub fn end_slice(&mut self, slice: ReadSlice, clients: &mut Clients) {
        self.store.streams().end_job(clients, slice);
        self.reads().park_evicted(clients);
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
        if let Some(message) = self.store.take_lease_requests() {
            return Some(message);
        }
        if let Some(token) = self.pending.begin_barrier() {
            return Some(FrontMessage::ReadBarrier { front, token });
        }
        if let Some(message) = self.cluster.take_message(front) {
            return Some(message);
        }
        if self.store.writes().quota.take_purge_request() {
            return Some(FrontMessage::WritesNeedPurge);
        }
        let of_watches = self.watches.registry().chunked_reads();
        if let Some(message) = self.store.streams().take_message(front, of_watches) {
            return Some(message);
        }
        if let Some(WatchState { on, seen }) = self.watches.take_state() {
            return Some(FrontMessage::WatchState { front, on, seen });
        }
        self.watches.take_filter(front)
    }

    /// Adds the work for other threads to `out`.
    pub fn begin_jobs(
        &mut self,
        clients: &mut Clients,
        reader: &Reader,
        out: &mut Vec<FrontOutput>,
    ) {
        if let Some(job) = self.auth.begin_job(clients, &mut self.pending, reader) {
            let (job, waiting) = (Box::new(job), self.auth.waiting());
            out.push(FrontOutput::Password { job, waiting });
        }
        if let Some(query) = self.audit_searches.begin() {
            out.push(FrontOutput::AuditSearch(Box::new(query)));
        }
        if let Some(pages) = clients.shared.loading.begin_load() {
            out.push(FrontOutput::LoadPages(pages));
        }
        out.extend(
            self.store
                .streams()
                .jobs()
                .take_new()
                .map(FrontOutput::Slice),
        );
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

    // ---- turns

    pub fn has_work(&self, shared: &Shared) -> bool {
        self.pending.has_work()
            || self.auth.has_job()
            || self.store.has_work()
            || self.cluster.has_work()
            || self.locks.has_work()
            || self.watches.has_work()
            || self.claim_waits.has_work(&self.watches, shared.now_ns)
            || self.pending.parking().has_work(shared)
    }

    /// Answers cancelled requests, and continues the locks.
    pub fn begin_turn(&mut self, clients: &mut Clients, admit: Admit<'_>, reader: &Reader) {
        replies::refuse_cancelled(&mut self.pending, self.locks.workflows(), clients);
        self.run_locks(clients, admit, reader);
        let streams = self.store.streams();
        streams
            .jobs()
            .review(self.watches.are_awake(), clients.shared.now_ns);
        self.locks.search(clients, streams.revisions(), reader);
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
            clients.shared.counts.events +=
                self.watches
                    .deliver(laggard_cost, clients, workflows, reader);
            self.run_locks(clients, admit, reader);
        }
        let now_ns = clients.shared.now_ns;
        if has_events || self.claim_waits.has_work(&self.watches, now_ns) {
            self.claim_waits.run(clients, &mut self.watches, reader);
        }
    }

    /// Opens or closes the throttle for watches that are far behind. Returns when the next turn must look at it again.
    pub fn review_throttle(&mut self, shared: &mut Shared) -> Option<u64> {
        let now_ns = shared.now_ns;
        let are_far_behind = self.watches.registry().are_far_behind();
        self.pending.review_throttle(are_far_behind, now_ns);
        let waits = self.pending.parking().waits_for_watches();
        shared.counts.lag_reports += u64::from(are_far_behind);
        shared.counts.paced_turns += u64::from(waits);
        waits.then_some(now_ns + limits::WATCH_WINDOW_POLL_NS)
    }

    // ---- time

    /// Runs the services' timers, and answers the requests whose deadline has passed.
    pub fn tick(&mut self, clients: &mut Clients, reader: &Reader) {
        self.watches.tick(clients, self.locks.workflows());
        self.store.tick(reader, clients.shared.now_ns);
        replies::expire(&mut self.pending, self.locks.workflows(), clients);
    }

    /// Like [`Router::tick`], for the work that is needed less often.
    pub fn scan(&mut self, clients: &mut Clients, reader: &Reader) {
        self.pending.drop_abandoned();
        self.locks.tick(clients.shared.now_ns);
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
