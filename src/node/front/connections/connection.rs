//! The state of one connection. It is small, because thousands of connections may be idle.

use super::in_flight::InFlight;
use super::input::Input;
use super::native_state::NativeState;
use super::output::Output;
use super::protocol::Protocol;
use super::response_streams::task::ConnectionStreams;
use super::waiting::FlowState;
use super::watch_streams::WatchStreams;
use crate::access::identity::Identity;
use crate::flow_control::recent::RecentSum;
use crate::flow_control::scheduler::Account;
use crate::requests::ids::{ClaimWaitId, LockWorkflowId};
use quoin_state::limits;
use std::collections::BTreeMap;

/// Reads of a native connection that wait for memory; at this limit the front stops reading from it.
const PARKED_FOR_MEMORY_PER_CONNECTION: usize = 64;

/// The runtime's next step with a connection's socket.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SocketAction {
    /// Keep it open.
    Open,
    /// The client uses HTTP: the runtime takes the first bytes from
    /// [`FrontConnection::take_preamble`](crate::FrontConnection::take_preamble). For HTTP/2 it continues with
    /// [`Front::begin_http2`](crate::Front::begin_http2). For HTTP/1.1 it passes calls to
    /// [`HttpConnection::call`](crate::HttpConnection::call), and sends the messages of
    /// [`HttpConnection::take_responses`](crate::HttpConnection::take_responses).
    Http(HttpVersion),
    /// Everything is sent: close the sending half, and discard what still arrives.
    CloseWrite,
    /// Close the socket and call [`Front::disconnect`](crate::Front::disconnect).
    Close,
}

/// A version of HTTP.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HttpVersion {
    /// HTTP/1.1.
    One,
    /// HTTP/2.
    Two,
}

/// The state of the protocol on a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Phase {
    /// The preamble is not complete.
    Preamble,
    /// Requests are served.
    Serving,
    /// Calls arrive over this version of HTTP.
    Http(HttpVersion),
    /// No more requests are accepted; pending ones are still answered.
    Closing,
}

/// One connection: its life cycle, and one part for each of its jobs.
#[derive(Debug)]
pub struct Connection {
    phase: Phase,
    /// When the phase, or the partial frame in `input`, began.
    since_ns: u64,
    /// Whether the connection is to be closed at once, without sending or waiting for anything
    /// more.
    abandoned: bool,
    /// Whether the connection is in the list of those that the runtime should check.
    changed: bool,
    pub(super) flow: FlowState,
    pub identity: Identity,
    pub protocol: Protocol,
    pub input: Input,
    pub output: Output,
    pub in_flight: InFlight,
    pub account: Account,
    pub recent_writes: RecentSum,
    /// Responses that are not complete.
    pub response_streams: ConnectionStreams,
    pub watches: WatchStreams,
    /// The connection's lock and election calls, including cancelled ones that have not ended.
    pub lock_workflows: BTreeMap<u64, LockWorkflowId>,
    /// The connection's requests that wait for a claim. They do not count as in flight.
    pub claim_waits: BTreeMap<u64, ClaimWaitId>,
}

impl Connection {
    pub fn new(now_ns: u64) -> Connection {
        Connection {
            phase: Phase::Preamble,
            since_ns: now_ns,
            abandoned: false,
            changed: false,
            flow: FlowState::default(),
            identity: Identity::default(),
            protocol: Protocol::Native(NativeState::new()),
            input: Input::default(),
            output: Output::new(now_ns),
            in_flight: InFlight::default(),
            account: Account::default(),
            recent_writes: RecentSum::default(),
            response_streams: ConnectionStreams::default(),
            watches: WatchStreams::default(),
            lock_workflows: BTreeMap::new(),
            claim_waits: BTreeMap::new(),
        }
    }

    pub fn phase(&self) -> Phase {
        self.phase
    }

    /// Returns whether a call over HTTP is arriving, or may be on its way.
    pub fn expects_calls(&self, now_ns: u64) -> bool {
        let Protocol::Http(calls) = &self.protocol else {
            return false;
        };
        let is_arriving = match calls.partial_since_ns {
            Some(since_ns) => now_ns < since_ns + limits::STOP_CALLS_MS * 1_000_000,
            None => self.flow.input_bytes > 0,
        };
        is_arriving || calls.expects_calls
    }

    /// Returns whether the runtime should read from the socket now.
    #[inline]
    pub fn can_read(&self) -> bool {
        let is_open = self.phase != Phase::Closing;
        !self.input.has_ended() && !(is_open && (self.input.is_held() || self.is_full()))
    }

    /// Marks the connection for the runtime to check; returns `false` if it was already marked.
    pub(super) fn mark_changed(&mut self) -> bool {
        !std::mem::replace(&mut self.changed, true)
    }

    /// Clears the mark of [`Connection::mark_changed`]; returns whether it was set.
    pub(super) fn take_changed(&mut self) -> bool {
        std::mem::take(&mut self.changed)
    }

    /// Returns whether the connection has reached one of its limits.
    pub fn is_full(&self) -> bool {
        self.unanswered() >= limits::REQUESTS_PER_CONNECTION
            || self.in_flight.request_bytes() >= limits::REQUEST_BYTES_PER_CONNECTION
            || self.output.backlog() >= self.output.unsent_bytes_max()
            || self.phase == Phase::Serving
                && self.response_streams.len() >= limits::BUFFERED_RESPONSES_PER_CONNECTION
    }

    /// Returns whether the next native frame has to wait: for the end of a pause, or until a response has been sent.
    #[inline]
    pub fn must_hold_input(&self) -> bool {
        self.identity.is_paused
            || self.is_full()
            || self.in_flight.reads_without_memory >= PARKED_FOR_MEMORY_PER_CONNECTION
    }

    /// Like [`Connection::is_full`], for the few writes over gRPC that need not wait for reads; see
    /// [`limits::WRITES_RESERVED`].
    pub fn is_full_for_reserved_writes(&self) -> bool {
        self.unanswered() >= limits::REQUESTS_PER_CONNECTION / 2 * 3
            || self.in_flight.request_bytes() >= limits::REQUEST_BYTES_PER_CONNECTION
            || self.output.backlog() >= 2 * self.output.unsent_bytes_max()
    }

    /// Like [`Connection::is_full`], for a further message of a client-streaming call. The limits are higher, so that
    /// other calls leave capacity for it.
    pub fn is_full_for_streams(&self) -> bool {
        self.is_full_for_renewals()
            || self.output.backlog()
                >= self.output.unsent_bytes_max() + limits::OUTPUT_BYTES_PER_CONNECTION
    }

    /// Like [`Connection::is_full_for_streams`], for the renewal of a lease, without the limit on unread responses. A
    /// single large response can exceed that limit, and a lease could expire while the client reads it.
    pub fn is_full_for_renewals(&self) -> bool {
        self.unanswered() >= 2 * limits::REQUESTS_PER_CONNECTION
            || self.in_flight.request_bytes() >= 2 * limits::REQUEST_BYTES_PER_CONNECTION
    }

    pub fn unanswered(&self) -> usize {
        self.in_flight.len() + self.watches.open_revisions.held_messages()
    }

    /// Returns whether the connection is in use, and the approximate time of its last activity.
    pub fn last_use(&self) -> (bool, u64) {
        let is_in_use = matches!(&self.protocol, Protocol::Http(calls) if calls.is_any_open())
            || !self.in_flight.is_empty()
            || self.output.unsent_bytes() > 0
            || !self.watches.is_empty()
            || !self.claim_waits.is_empty();
        (is_in_use, self.since_ns.max(self.output.last_progress_ns()))
    }

    /// Starts the client's time limit for completing a frame.
    pub fn begin_frame(&mut self, now_ns: u64) {
        self.since_ns = now_ns;
    }

    /// Ends the hold on the input; returns whether the caller should now serve that input.
    pub fn resume_input(&mut self) -> bool {
        self.input.try_resume(self.phase == Phase::Serving)
    }

    /// Begins to serve native frames, after the preamble.
    pub fn use_native(&mut self) {
        self.phase = Phase::Serving;
    }

    /// Switches from HTTP/1.1 to HTTP/2; returns `false` and does nothing in any other phase.
    pub fn upgrade_to_http2(&mut self) -> bool {
        let is_http1 = self.phase == Phase::Http(HttpVersion::One);
        if is_http1 {
            self.phase = Phase::Http(HttpVersion::Two);
        }
        is_http1
    }

    /// Stops accepting requests.
    pub fn close(&mut self, now_ns: u64) {
        self.phase = Phase::Closing;
        self.since_ns = now_ns;
        self.input.discard();
    }

    /// Switches the connection to HTTP.
    pub fn use_http(&mut self, version: HttpVersion, memory: &limits::FrontMemory) {
        self.protocol = Protocol::Http(Box::default());
        self.output.use_http(memory);
        self.phase = Phase::Http(version);
    }

    /// Closes the connection at once.
    pub fn abandon(&mut self) {
        self.phase = Phase::Closing;
        self.abandoned = true;
    }

    pub fn socket_action(&self) -> SocketAction {
        if self.abandoned {
            return SocketAction::Close;
        }
        if let Phase::Http(version) = self.phase {
            return SocketAction::Http(version);
        }
        if !self.in_flight.is_empty() || !self.output.is_all_sent() || self.input.is_held() {
            return SocketAction::Open;
        }
        match (self.phase, self.input.has_ended()) {
            (_, true) => SocketAction::Close,
            (Phase::Closing, false) => SocketAction::CloseWrite,
            (_, false) => SocketAction::Open,
        }
    }

    /// Returns the time limit that the client has exceeded, if any. With `patient`, the client may
    /// leave responses unread.
    pub fn overdue(&self, now_ns: u64, patient: bool) -> Option<&'static str> {
        // While the front makes the connection wait, the server may receive neither the rest of a message nor the
        // window updates of HTTP/2. The delay is then not the client's fault, so no time limit applies.
        if self.abandoned || self.flow.is_waiting() {
            return None;
        }
        let continued_ns = self.flow.continued_ns;
        let waited =
            |since: u64, limit_ms: u64| now_ns.saturating_sub(since) > limit_ms * 1_000_000;
        if self.output.backlog() > 0 {
            let stalled = waited(
                self.output.last_progress_ns(),
                limits::STALLED_READER_DEADLINE_MS,
            );
            return (stalled && !patient).then_some("it does not read its responses");
        }
        match self.phase {
            Phase::Preamble => waited(self.since_ns, limits::PREAMBLE_DEADLINE_MS)
                .then_some("its first bytes, which identify the protocol, did not arrive in time"),
            Phase::Serving if !self.input.is_empty() && !self.input.is_held() => {
                waited(self.since_ns.max(continued_ns), limits::FRAME_DEADLINE_MS)
                    .then_some("the rest of a frame did not arrive in time")
            }
            Phase::Closing if self.in_flight.is_empty() => waited(
                self.since_ns.max(self.output.last_progress_ns()),
                limits::CLOSE_DEADLINE_MS,
            )
            .then_some("it did not close the connection in time"),
            Phase::Http(_) => {
                let Protocol::Http(calls) = &self.protocol else {
                    unreachable!("the phase is that of the protocol");
                };
                let since = calls.partial_since_ns?;
                waited(since.max(continued_ns), limits::FRAME_DEADLINE_MS)
                    .then_some("the rest of a message did not arrive in time")
            }
            Phase::Serving | Phase::Closing => None,
        }
    }
}
