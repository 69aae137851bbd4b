//! The connections of a front, and what they share: buffers, budgets, and the lists of those that
//! need attention.
//!
//! The parts of a front serve a [`Client`]: one connection together with that shared state.

use super::budget::Budgets;
use super::call_response::CallResponses;
use super::client_table::{ClientKey, ClientTable};
use super::connection::{Connection, Phase};
use super::output::Taken;
use super::protocol::Protocol;
use super::respond;
use super::waiting::WaitingConnections;
use crate::access::check::{Access, Authorization, Moment, Refusal};
use crate::access::identity::{Caller, Credentials};
use crate::config::FrontConfig;
use crate::flow_control::scheduler::Scheduler;
use crate::flow_control::turn::TurnContext;
use crate::metrics::FrontMetrics;
use crate::metrics::timed_call::TimedCall;
use crate::metrics::timings::Part;
use crate::requests::ids::ConnectionId;
use core::net::IpAddr;
use quoin_etcd::{Code, Status};
use quoin_node_base::loading::Loading;
use quoin_protocol::api;
use quoin_protocol::wire::{self, Malformed, SniffedProtocol};
use quoin_state::apply::Failure;
use quoin_state::audit::ClientRecorder;
use quoin_state::auth::Class;
use quoin_state::limits;
use quoin_storage::mvcc;
use quoin_storage::mvcc::Horizon;
use quoin_storage::tree::Reader;
use slab::Slab;
use std::rc::Rc;

/// When a front has to close a connection, it compares this many, and closes the one that has been
/// idle for the longest time.
const CONNECTIONS_COMPARED: usize = 64;
/// Log lines that a front writes in one turn; further ones are dropped.
const NOTICES_PER_TURN: usize = 16;
/// The shortest time between two log lines of a front about damaged data.
const DAMAGE_NOTICE_MS: u64 = 1_000;

/// An event for the server's log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Notice {
    /// A client used a protocol that is not supported.
    UnsupportedProtocol(ConnectionId, SniffedProtocol),
    /// A client sent invalid data.
    Malformed(ConnectionId, Malformed),
    /// The server closed a connection; the text gives the reason.
    Disconnected(ConnectionId, &'static str),
    /// A read found damaged data; the text says where and how.
    Corrupt(String),
}

/// The connections of a front.
pub struct Clients {
    connections: Slab<Slot>,
    /// The connections by address, without those that are being evicted.
    table: ClientTable,
    generation: u32,
    pub shared: Shared,
}

/// A connection, and the keys by which [`Clients`] finds it.
struct Slot {
    generation: u32,
    /// The position of the connection among those of the same address.
    client_key: ClientKey,
    connection: Connection,
}

/// The state that all connections of a front share.
pub struct Shared {
    now_ns: u64,
    /// How long a request may wait for its response.
    pub request_limit_ns: u64,
    /// The header of responses; its revision is the newest one seen.
    pub header: api::Header,
    pub access: Access,
    /// Whether the cluster has other members, to which clients can turn.
    pub has_others: bool,
    /// Records logins and refusals, if the member has an audit log.
    pub audit: Option<ClientRecorder>,
    pub budgets: Budgets,
    pub scheduler: Scheduler,
    pub(super) waiting: WaitingConnections,
    /// The pages that requests wait for.
    pub loading: Loading,
    /// The size limit of a request's message.
    pub message_bytes_max: usize,
    /// Connections that the runtime should check.
    changed: Vec<ConnectionId>,
    /// Connections that stopped at a limit and may continue.
    resumable: Vec<ConnectionId>,
    notices: Vec<Notice>,
    /// The time from which damage that a read finds is logged again; see
    /// [`Shared::report_failure`].
    next_damage_ns: u64,
    pub metrics: FrontMetrics,
    /// Empty buffers.
    pool: Vec<Vec<u8>>,
}

/// One connection of a front, and what it shares with the others.
pub struct Client<'c> {
    pub id: ConnectionId,
    pub connection: &'c mut Connection,
    pub shared: &'c mut Shared,
}

impl Clients {
    pub fn new(config: &FrontConfig, now_ns: u64) -> Clients {
        Clients {
            connections: Slab::new(),
            table: ClientTable::default(),
            generation: 0,
            shared: Shared {
                now_ns,
                loading: Loading::default(),
                request_limit_ns: limits::request_limit_ns(config.election_ns),
                header: api::Header {
                    cluster_id: config.cluster_id,
                    member_id: config.member_id,
                    revision: 1,
                    raft_term: 0,
                },
                access: Access::new(&config.auth),
                audit: None,
                budgets: Budgets::default(),
                scheduler: Scheduler::default(),
                waiting: WaitingConnections::default(),
                message_bytes_max: config.message_bytes_max(),
                changed: Vec::new(),
                resumable: Vec::new(),
                notices: Vec::new(),
                has_others: false,
                next_damage_ns: 0,
                metrics: FrontMetrics::new(),
                pool: Vec::new(),
            },
        }
    }

    #[inline]
    pub fn set_time(&mut self, now_ns: u64) {
        self.shared.now_ns = now_ns;
    }

    /// Returns the number of connections.
    pub fn len(&self) -> usize {
        self.connections.len()
    }

    /// Returns a connection, unless it has been removed.
    #[inline]
    pub fn get(&mut self, id: ConnectionId) -> Option<Client<'_>> {
        let slot = self.connections.get_mut(id.slot())?;
        (slot.generation == id.generation()).then_some(Client {
            id,
            connection: &mut slot.connection,
            shared: &mut self.shared,
        })
    }

    /// Adds a connection; `peer` is the client's address, or `None` for a Unix socket. If there are
    /// already `most` connections, a connection of the address that has the most is
    /// evicted. Returns `None` if none may be closed for this client.
    pub fn add(&mut self, peer: Option<IpAddr>, most: usize) -> Option<ConnectionId> {
        if self.table.len() >= most {
            self.evict_for(peer)?;
        }
        self.generation = self.generation.wrapping_add(1);
        let entry = self.connections.vacant_entry();
        let id = ConnectionId::new(entry.key(), self.generation);
        let client_key = self.table.add(peer, id);
        entry.insert(Slot {
            generation: self.generation,
            client_key,
            connection: Connection::new(self.shared.now_ns),
        });
        Some(id)
    }

    /// Frees a slot for a new connection: finds the address with the most connections, and closes the
    /// one that has been idle for the longest time. A connection in use is closed only for a client
    /// whose address has fewer connections.
    fn evict_for(&mut self, newcomer: Option<IpAddr>) -> Option<()> {
        let (found, has_more) = self.table.busiest_address(newcomer, CONNECTIONS_COMPARED);
        let ages = found.into_iter().filter_map(|(client_key, id)| {
            let last_use = self.get(id)?.connection.last_use();
            self.connections[id.slot()].client_key = client_key;
            Some((last_use, id))
        });
        let ((used, _), id) = ages.min_by_key(|(age, _)| *age)?;
        if used && !has_more {
            return None;
        }
        let mut client = self.get(id)?;
        client
            .abandon("the connection limit was reached, and its address has the most connections");
        self.table.remove(self.connections[id.slot()].client_key);
        Some(())
    }

    /// Removes a connection.
    pub fn remove(&mut self, id: ConnectionId) -> Option<Connection> {
        self.get(id)?;
        let slot = self.connections.remove(id.slot());
        self.table.remove(slot.client_key);
        Some(slot.connection)
    }

    /// Like [`Client::release_long_call`], for a call that may have outlived its connection.
    pub fn release_long_call(&mut self, id: ConnectionId, bytes: usize) {
        match self.get(id) {
            Some(mut client) => client.release_long_call(bytes),
            None => self.shared.budgets.release_long_call(bytes),
        }
    }

    /// Calls `visit` for each connection.
    pub fn for_each(&mut self, mut visit: impl FnMut(&mut Client<'_>)) {
        for (index, slot) in &mut self.connections {
            visit(&mut Client {
                id: ConnectionId::new(index, slot.generation),
                connection: &mut slot.connection,
                shared: &mut self.shared,
            });
        }
    }

    /// Passes the connections that the runtime should check to `report`.
    pub fn take_changed(&mut self, mut report: impl FnMut(ConnectionId)) {
        let mut changed = std::mem::take(&mut self.shared.changed);
        for id in changed.drain(..) {
            // Connections that were checked in the meantime are not reported again.
            if self
                .get(id)
                .is_some_and(|client| client.connection.take_changed())
            {
                report(id);
            }
        }
        self.shared.changed = changed;
    }
}

impl Shared {
    /// Returns the time of the front's current input.
    #[inline]
    pub fn now_ns(&self) -> u64 {
        self.now_ns
    }

    /// Returns the header of a response at `revision`.
    pub fn header_at(&mut self, revision: i64) -> api::Header {
        self.header.revision = self.header.revision.max(revision);
        api::Header {
            revision,
            ..self.header
        }
    }

    /// Advances the revision in the front's header to that of the newest root. A response that reads no keys needs
    /// this, because it would otherwise miss the writes that came through other fronts. If the root is damaged, the
    /// header stays as it is; requests that read keys report the damage.
    pub fn refresh_header(&mut self, reader: &Reader) -> api::Header {
        if let Ok(horizon) = Horizon::decode(reader.pin_in_place(self.now_ns).user_data()) {
            self.header.revision = self.header.revision.max(horizon.revision);
        }
        self.header
    }

    pub fn has_work(&self) -> bool {
        !self.resumable.is_empty()
            || self.has_changed()
            || self.metrics.has_ended_calls()
            || self.scheduler.has_backlog()
    }

    /// Returns whether the runtime has connections to check.
    pub fn has_changed(&self) -> bool {
        !self.changed.is_empty()
    }

    pub fn take_resumable(&mut self) -> Vec<ConnectionId> {
        std::mem::take(&mut self.resumable)
    }

    pub fn take_notices(&mut self) -> impl Iterator<Item = Notice> {
        self.notices.drain(..)
    }

    pub fn notice(&mut self, notice: Notice) {
        if self.notices.len() < NOTICES_PER_TURN {
            self.notices.push(notice);
        }
    }

    /// Checks a request that was permitted at its arrival again, by the root of this turn.
    #[inline]
    pub fn check_again(
        &mut self,
        caller: Option<&Rc<Caller>>,
        class: Class<'_>,
        turn: &mut TurnContext<'_>,
    ) -> Result<Authorization, Refusal> {
        self.access
            .check(turn.root()?, caller, Moment::Later, class)
    }

    /// Returns the error for the client of a failed read. Damage is logged once per
    /// [`DAMAGE_NOTICE_MS`] at most, because every read of a damaged page finds it again.
    pub fn report_failure(&mut self, failure: &Failure) -> api::Error {
        if let Failure::Broken(error) = failure
            && self.now_ns >= self.next_damage_ns
        {
            self.next_damage_ns = self.now_ns + DAMAGE_NOTICE_MS * 1_000_000;
            self.notice(Notice::Corrupt(error.to_string()));
        }
        match failure {
            // The other members have their own copies of the data, and "no leader" is an error after which clients
            // repeat the request on another member.
            Failure::Broken(_) if self.has_others => api::Error::NoLeader,
            _ => failure.to_api(),
        }
    }

    /// Like [`Shared::report_failure`], for damage that a read has found.
    pub fn report_damage(&mut self, error: mvcc::Error) -> api::Error {
        self.report_failure(&error.into())
    }

    /// Like [`Shared::report_failure`], for a read whose response was limited. If the response has
    /// exceeded the limit, the error is `too_long`.
    pub fn report_read_failure(&mut self, failure: &Failure, too_long: api::Error) -> api::Error {
        match failure {
            Failure::Refused(api::Error::ResponseTooLarge) => too_long,
            failure => self.report_failure(failure),
        }
    }

    /// Returns an empty buffer.
    pub fn buffer(&mut self) -> Vec<u8> {
        self.pool.pop().unwrap_or_default()
    }

    /// Keeps a buffer for the next use.
    pub fn recycle(&mut self, mut buffer: Vec<u8>) {
        let fits = (1..=limits::POOLED_BUFFER_BYTES).contains(&buffer.capacity());
        if fits && self.pool.len() < limits::POOLED_BUFFERS {
            buffer.clear();
            self.pool.push(buffer);
        }
    }

    /// Frees half of the buffers that are kept, so that a front soon has none after a burst.
    pub fn shrink_pool(&mut self) {
        self.pool.truncate(self.pool.len() / 2);
    }

    /// Returns to the budgets what the buffers of a removed connection used.
    pub fn release(&mut self, mut connection: Connection) {
        if let Protocol::Http(calls) = &mut connection.protocol {
            calls.close_all(&mut self.budgets);
        }
        self.budgets.release_input(connection.flow.input_bytes);
        self.waiting.remove(&connection.flow);
        self.repay_overdraft(connection.flow.overdraft);
        let output_buffer = connection.output.release(&mut self.budgets);
        self.recycle(output_buffer);
        self.recycle(connection.input.take());
    }
}

impl Client<'_> {
    /// Makes the runtime check the connection.
    pub fn mark_changed(&mut self) {
        if self.connection.mark_changed() {
            self.shared.changed.push(self.id);
        }
    }

    /// Closes the connection at once, and logs the reason.
    pub fn abandon(&mut self, why: &'static str) {
        self.connection.abandon();
        self.mark_changed();
        self.shared.notice(Notice::Disconnected(self.id, why));
    }

    /// Closes a connection that sends requests without reading the responses while the front has no
    /// memory left; returns whether it did.
    pub fn close_if_over_budget(&mut self) -> bool {
        let over = self.shared.budgets.free_output_bytes() == 0
            && self.connection.output.unsent_bytes() >= limits::OUTPUT_BYTES_RESERVED;
        if over {
            self.abandon("it does not read its responses, and no memory is left for more");
        }
        over
    }

    // ---- output

    /// Gives the connection an output buffer before a response is written, and starts the client's
    /// time to read it. Returns the start of the response, for [`Client::commit_output`].
    pub fn begin_output(&mut self) -> usize {
        let shared = &mut *self.shared;
        self.connection
            .output
            .begin(shared.now_ns, || shared.buffer())
    }

    /// Charges the output from `start` on, and returns its length.
    #[inline]
    pub fn commit_output(&mut self, start: usize) -> usize {
        self.connection
            .output
            .commit(start, &mut self.shared.budgets)
    }

    /// Writes to the client's output, and accounts for the bytes.
    #[inline]
    pub fn write<R>(&mut self, write: impl FnOnce(&mut Connection) -> R) -> R {
        let start = self.begin_output();
        let result = write(self.connection);
        self.commit_output(start);
        self.mark_changed();
        result
    }

    /// Appends bytes to the client's output.
    pub fn send(&mut self, bytes: &[u8]) {
        self.write(|connection| connection.output.buffer().extend_from_slice(bytes));
    }

    /// Answers a request with an error.
    pub fn refuse(&mut self, request: u64, error: api::Error) {
        self.shared
            .metrics
            .timings
            .fail((self.id, request), error.message());
        let header = self.shared.header;
        self.write(|connection| respond::refusal(connection, &header, error, request));
    }

    /// Answers a request that has failed the check of permissions, or a call of the Auth service that is
    /// refused.
    #[cold]
    pub fn deny(&mut self, request: u64, refusal: Refusal) {
        if let Refusal::Denied(error) = refusal {
            self.shared.access.counts.add_refusal(error);
            self.shared
                .metrics
                .timings
                .fail((self.id, request), error.message());
        }
        let header = self.shared.header;
        match refusal {
            Refusal::Denied(error) => {
                self.write(|connection| respond::denial(connection, &header, error, request))
            }
            Refusal::Damaged(error) => {
                let error = self.shared.report_damage(error);
                self.refuse(request, error);
            }
        }
    }

    /// Begins a native login by giving the connection the empty token, which is never valid. So if the login fails,
    /// later requests are not served as the user of an earlier login or of the certificate.
    pub fn forget_user(&mut self) {
        self.shared
            .access
            .caller(&mut self.connection.identity, Credentials::Token(b""));
    }

    /// Answers a native request that this version cannot decode. An unknown kind or flag gets "unimplemented" instead
    /// of "malformed", so that a newer client can find out what the server supports.
    #[cold]
    pub fn refuse_undecodable(&mut self, request: u64, malformed: Malformed) {
        if matches!(
            malformed,
            Malformed::UnknownKind(_) | Malformed::UnknownFlags(_)
        ) {
            return self.refuse(request, api::Error::Unimplemented);
        }
        let header = self.shared.header;
        self.write(|connection| {
            wire::encode_malformed(&header, malformed, request, connection.output.buffer());
        });
    }

    /// Sends the error of a request that was not served.
    pub fn refuse_if_failed(&mut self, request: u64, served: Result<(), api::Error>) {
        if let Err(error) = served {
            self.refuse(request, error);
        }
    }

    /// Calls `answer` to write a response. If calls are counted by key prefix, adds the response to
    /// the counts. If `answer` has added the request to those in flight, the response is not
    /// complete, and the call is counted later.
    #[inline]
    pub fn count_response(&mut self, request: u64, answer: impl FnOnce(&mut Self)) {
        let output_bytes = self.shared.budgets.used().output_bytes;
        let in_flight = self.connection.in_flight.len();
        answer(self);
        if self.connection.in_flight.len() <= in_flight {
            self.end_timing(request);
        }
        let Shared {
            metrics: FrontMetrics { prefix_counter, .. },
            budgets,
            now_ns,
            ..
        } = &mut *self.shared;
        if prefix_counter.is_on() {
            let written = budgets.used().output_bytes.saturating_sub(output_bytes);
            prefix_counter.add_response(self.id, request, written);
            if self.connection.in_flight.len() <= in_flight {
                prefix_counter.end(self.id, request, *now_ns);
            }
        }
    }

    /// Records a wait of a request that has just ended.
    #[inline]
    pub fn waited(&mut self, request: u64, part: Part, since_ns: u64) {
        self.shared
            .metrics
            .timings
            .waited((self.id, request), part, since_ns, self.shared.now_ns);
    }

    /// Passes on the times of a native request whose response is complete, if they were recorded.
    #[inline]
    pub fn end_timing(&mut self, request: u64) {
        let timings = &mut self.shared.metrics.timings;
        if !self.connection.protocol.has_call_streams()
            && let Some(timing) = timings.take((self.id, request))
        {
            timings.ended.push((self.id, timing));
        }
    }

    /// Records a message of the call `number`, before it is served.
    pub fn record_message(&mut self, call: &mut TimedCall, number: u64, message: &[u8]) {
        let shared = &mut *self.shared;
        call.record_message(
            &mut shared.metrics.timings,
            (self.id, number),
            message,
            shared.now_ns,
        );
    }

    /// Counts the end of the call `number`, and reports it if it was sampled or slow.
    pub fn record_end(&mut self, call: &mut TimedCall, number: u64, code: Code) {
        let shared = &mut *self.shared;
        shared
            .metrics
            .record_end(call, (self.id, number), code, shared.now_ns);
    }

    /// Ends a call of etcd's API, with an error if it is refused.
    pub fn close_call(&mut self, stream: u64, refused: Option<Status>) {
        self.write(|connection| respond::finish(connection, stream, refused));
    }

    /// Records that `count` bytes of output were sent.
    pub fn sent(&mut self, count: usize) {
        let was_full = self.connection.is_full();
        let output = &mut self.connection.output;
        if let Some(buffer) = output.advance(count, self.shared.now_ns, &mut self.shared.budgets) {
            self.shared.recycle(buffer);
        }
        self.try_resume(was_full);
    }

    /// Records what an HTTP/2 connection has yet to send. Returns whether that is less than before.
    pub fn replace_taken(&mut self, taken: Taken) -> bool {
        let was_full = self.connection.is_full();
        let (output, shared) = (&mut self.connection.output, &mut *self.shared);
        let has_shrunk = output.replace_taken(taken, shared.now_ns, &mut shared.budgets);
        if has_shrunk {
            self.try_resume(was_full);
        }
        has_shrunk
    }

    /// Takes the finished calls of an HTTP connection, which then needs no further check.
    #[inline]
    pub fn take_responses(&mut self) -> Option<CallResponses> {
        let responses = self.connection.output.take_responses()?;
        self.connection.take_changed();
        Some(responses)
    }

    // ---- requests

    /// Charges the budgets for the bytes that a call holds until its client ends it. Returns an
    /// error if they do not fit.
    pub fn charge_long_call(&mut self, bytes: usize) -> Result<(), api::Error> {
        self.connection
            .in_flight
            .charge_long_call(bytes, &mut self.shared.budgets)
    }

    /// Releases what [`Client::charge_long_call`] has charged.
    pub fn release_long_call(&mut self, bytes: usize) {
        self.connection
            .in_flight
            .release_long_call(bytes, &mut self.shared.budgets);
    }

    /// Records that `count` requests of `bytes` in all have been answered, or never will be. `response_bytes` were
    /// reserved for their responses.
    pub fn finish_requests(&mut self, count: usize, bytes: usize, response_bytes: usize) {
        let was_full = self.connection.is_full();
        self.connection
            .in_flight
            .remove(count, bytes, response_bytes);
        self.try_resume(was_full);
        if self.connection.in_flight.is_empty() && self.connection.phase() == Phase::Closing {
            self.mark_changed();
        }
    }

    /// Lets the connection continue if it is not at a limit any more.
    pub fn try_resume(&mut self, was_full: bool) {
        if self.connection.is_full() {
            return;
        }
        if !self.connection.account.is_queued() && self.connection.input.try_queue() {
            self.shared.resumable.push(self.id);
        } else if was_full {
            // The socket may be read again, and nothing else would notify the runtime.
            self.mark_changed();
        }
    }
}
