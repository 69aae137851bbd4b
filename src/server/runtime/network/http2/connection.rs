//! The task of an HTTP/2 connection.
//!
//! Each poll is a turn: finished responses go to the codec, input is read, complete calls go to the
//! front, and the codec's output is sent in one write. Large responses are sent as the client opens
//! its flow-control windows, independently for each stream: a stalled stream delays no other, and
//! its watches receive no events until it continues.

use super::call::{Call, Phase, count_end};
use super::decompression::Decompressions;
use super::large_messages::LargeMessages;
use super::ready::ReadyStreams;
use super::request::Requests;
use super::send_queue::SendQueue;
use super::stream::{self, Incoming, Outgoing};
use super::waiting::{Lane, WaitingStreams};
use crate::runtime::async_io::task::yield_now;
use crate::runtime::network::connection::ConnectionHandle;
use crate::runtime::network::http_io::HttpSocket;
use crate::runtime::network::http_io::in_flight::InFlightBytes;
use crate::runtime::network::routes::Exchange;
use crate::runtime::network::transport::Transport;
use bytes::Bytes;
use h2::server::{Builder, Connection, Handshake};
use h2::{Ping, PingPong, RecvStream};
use quoin_etcd::timeout::{self, NO_DEADLINE_NS};
use quoin_etcd::{Code, Method, Status};
use quoin_front::Allowance;
use quoin_protocol::api;
use quoin_state::limits;
use slab::Slab;
use std::collections::{BTreeSet, VecDeque};
use std::future::{Future as _, poll_fn};
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};
use std::time::Duration;

/// Serves a connection until it ends.
pub async fn serve(handle: ConnectionHandle, transport: Transport, preamble: Vec<u8>) {
    let mut conn = Http2Connection::new(handle, transport, preamble);
    poll_fn(|cx| conn.poll(cx)).await;
    let Http2Connection {
        handle,
        io,
        codec,
        mut calls,
        mut requests,
        mut unended,
        caller,
        decompressions,
        ..
    } = conn;
    for (_, call) in &mut calls {
        count_end(call, Code::Canceled, &handle);
    }
    let context = Rc::clone(&handle.context);
    drop((caller, handle, io, codec, decompressions));
    if calls.is_empty() && requests.is_empty() && unended.is_empty() {
        return;
    }
    // The codec needs up to a microsecond to free a stream, and many connections with thousands of
    // streams may end together. So only one connection at a time frees its streams, and other tasks
    // run in between.
    let _turn = context.closing.lock().await;
    let unended = unended.drain(..).map(drop);
    // These come first, because the front knows the connection for as long as one of them exists.
    let requests = requests.drain().map(drop);
    let mut streams = requests.chain(calls.drain().map(drop)).chain(unended);
    while streams.by_ref().take(limits::CALLS_FREED_PER_TURN).count() > 0 {
        yield_now().await;
    }
}

pub(super) enum Codec {
    Handshaking(Handshake<HttpSocket, Bytes>),
    Open(Connection<HttpSocket, Bytes>),
}

/// A connection: its codec, its calls, and what waits to be sent.
pub(super) struct Http2Connection {
    pub handle: Rc<ConnectionHandle>,
    pub io: HttpSocket,
    pub codec: Codec,
    pub calls: Slab<Call>,
    /// Whether the client has ever begun a gRPC call.
    pub has_grpc: bool,
    /// The streams that are not gRPC. Their keys may be in all lists of calls.
    pub requests: Requests,
    /// The calls that can make progress.
    pub ready: ReadyStreams,
    pub waiting: WaitingStreams,
    /// When the unread messages of waiting calls last may have held up a partial one.
    pub window_withheld_ns: u64,
    /// Whether this turn has searched for idle streams.
    pub has_searched_idle: bool,
    /// The streams and messages that have arrived since the socket's buffer last had capacity.
    pub arrivals_while_full: usize,
    /// The part of `queued_bytes` that answers renewals.
    pub queued_renewal_bytes: usize,
    /// The calls with something to send.
    pub queue: SendQueue,
    /// Calls with a partially received message; may also contain calls without one.
    pub partial_calls: BTreeSet<usize>,
    pub large_messages: LargeMessages,
    /// The compressed messages that another thread decompresses.
    pub decompressions: Decompressions,
    /// Streams whose only message has arrived without the end of the stream, each with the time until
    /// which the server waits for that end.
    pub unended: VecDeque<(u64, RecvStream)>,
    /// The bytes of responses that the codec has not received yet, and how many of them are watch
    /// events.
    pub queued_bytes: usize,
    pub queued_watch_bytes: usize,
    /// Calls whose clients have read every chunk of the response that was sent so far.
    pub ready_for_chunk: VecDeque<usize>,
    /// The bytes of responses that the codec has received, but that the front still counts as
    /// unsent.
    pub in_flight: InFlightBytes,
    /// The part of `in_flight` that is watch events.
    pub watch_in_flight: InFlightBytes,
    /// The bytes given to the codec since it last wrote.
    pub codec_backlog: usize,
    pub message_bytes_max: usize,
    /// Whether a write that is lost when the leader changes may be sent to the next leader.
    pub repeats_writes: bool,
    pub shutting_down: bool,
    /// While the connection shuts down: the ping that the client has not answered yet.
    last_ping: Option<PingPong>,
    /// Exists as long as the client may send further calls; see [`FrontContext::has_stopped`].
    ///
    /// [`FrontContext::has_stopped`]: crate::runtime::network::front_context::FrontContext::has_stopped
    caller: Option<Rc<()>>,
    /// No deadline of a call or of an unended stream passes before this time.
    pub deadline_ns: u64,
    /// The next search for passed deadlines is not before this time.
    pub next_scan_ns: u64,
    /// The calls that [`Http2Connection::may_end_early`] has counted, and when it begins anew.
    early_ends: usize,
    early_ends_until_ns: u64,
    /// Since when the reply to a ping is held back.
    pub pong_since_ns: Option<u64>,
    /// The last tick at which the worker was asked to wake this connection at the next tick.
    pub last_wake_tick: Option<u64>,
}

impl Http2Connection {
    fn new(handle: ConnectionHandle, transport: Transport, preamble: Vec<u8>) -> Http2Connection {
        let message_bytes_max = handle.message_bytes_max();
        let repeats_writes = handle.repeats_writes();
        let io = HttpSocket::new_http2(transport, preamble);
        let large_messages = LargeMessages::new(&handle.memory());
        let mut builder = Builder::new();
        builder
            .max_concurrent_streams(handle.context.access.streams_max)
            // Each turn accepts all the streams that it has read.
            .max_pending_accept_reset_streams(2 * limits::FRAMES_PER_TURN)
            .max_concurrent_reset_streams(limits::RESET_STREAMS_PER_CONNECTION)
            .reset_stream_duration(Duration::from_millis(limits::RESET_STREAM_MS))
            .max_header_list_size(limits::HEADER_BYTES_MAX)
            .initial_window_size(limits::STREAM_WINDOW_BYTES)
            .initial_connection_window_size(large_messages.connection_window)
            .data_frame_budget(handle.memory().scale_late(limits::SMALL_FRAMES_BUDGET))
            .max_send_buffer_size(limits::STREAM_SEND_BYTES);
        let codec = Codec::Handshaking(builder.handshake(io.clone()));
        let caller = Some(Rc::clone(&handle.context.grpc_callers));
        Http2Connection {
            handle: Rc::new(handle),
            io,
            codec,
            calls: Slab::new(),
            has_grpc: false,
            requests: Requests::default(),
            ready: ReadyStreams::default(),
            waiting: WaitingStreams::default(),
            window_withheld_ns: 0,
            has_searched_idle: false,
            arrivals_while_full: 0,
            queued_renewal_bytes: 0,
            queue: SendQueue::default(),
            partial_calls: BTreeSet::new(),
            large_messages,
            decompressions: Decompressions::default(),
            unended: VecDeque::new(),
            queued_bytes: 0,
            queued_watch_bytes: 0,
            ready_for_chunk: VecDeque::new(),
            in_flight: InFlightBytes::default(),
            watch_in_flight: InFlightBytes::default(),
            codec_backlog: 0,
            message_bytes_max,
            repeats_writes,
            shutting_down: false,
            last_ping: None,
            caller,
            deadline_ns: NO_DEADLINE_NS,
            next_scan_ns: 0,
            early_ends: 0,
            early_ends_until_ns: 0,
            pong_since_ns: None,
            last_wake_tick: None,
        }
    }

    /// Runs one turn.
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        self.handle.register_task(cx);
        let now_ns = self.handle.now_ns();
        self.has_searched_idle = false;
        if !self.io.is_full() {
            self.arrivals_while_full = 0;
        }
        let capacity = if self.reads_responses() {
            self.handle.input_capacity(1)
        } else {
            0
        };
        self.io.begin_turn(now_ns, capacity);
        let mut allowance = self.handle.allowance(now_ns);
        // This also bounds the streams that a turn accepts.
        self.io.limit_frames(allowance.left());
        self.ready.begin(cx.waker());
        if now_ns >= self.deadline_ns.max(self.next_scan_ns) {
            self.end_expired_calls(now_ns);
            self.end_surplus_streams(now_ns);
        }
        if self.handle.take_stream_shortage() {
            self.end_half_closed_streams();
        }
        if self.handle.take_leader_loss() {
            self.end_streams(api::Error::NoLeader, |call| call.requires_leader);
            self.wake_requests(Exchange::lose_leader);
        }
        if let Codec::Handshaking(handshake) = &mut self.codec {
            match Pin::new(handshake).poll(cx) {
                Poll::Ready(Ok(connection)) => self.codec = Codec::Open(connection),
                Poll::Ready(Err(_)) => return Poll::Ready(()),
                Poll::Pending => {}
            }
        }
        let ended = match self.codec {
            Codec::Open(_) => self.turn(cx, &mut allowance),
            Codec::Handshaking(_) => {
                self.handle.set_partial_since(self.io.unfinished_since());
                false
            }
        };
        if !self.large_messages.is_idle() {
            self.control_flow(cx, now_ns, capacity > 0);
        }
        self.settle(allowance);
        self.ready.end();
        self.release_due_pong(now_ns);
        let was_full = self.io.is_full();
        let sent = self.io.send(cx);
        self.report_sent();
        self.report_queued();
        match sent {
            Poll::Ready(Ok(())) if ended => return Poll::Ready(()),
            Poll::Ready(Ok(())) => {
                if was_full || self.can_send() || self.can_request_chunk() {
                    // Continue with the work that had stopped because the buffer was full.
                    cx.waker().wake_by_ref();
                }
            }
            Poll::Ready(Err(_)) => return Poll::Ready(()),
            Poll::Pending => {}
        }
        self.poll_closed()
    }

    /// False if the client keeps sending although it reads nothing. Its socket is then not read until it does.
    fn reads_responses(&self) -> bool {
        self.arrivals_while_full < 2 * limits::STREAMS_PER_CONNECTION as usize
    }

    /// Whether the client reads the responses to its renewals, whatever else it leaves unread.
    pub fn reads_renewals(&self) -> bool {
        self.reads_responses() && self.queued_renewal_bytes < limits::OUTPUT_BYTES_PER_CONNECTION
    }

    /// Reports the cost of this turn, and waits for another quantum if there may be more to read.
    fn settle(&self, mut allowance: Allowance) {
        if self.io.is_unfinished() {
            // Frames cost time even if they complete no call.
            allowance.charge(allowance.left().min(limits::QUANTUM));
        }
        if allowance.is_used() || self.io.is_unfinished() {
            self.handle.wait_for_quantum();
        }
        self.handle.settle(allowance);
    }

    /// Admits waiting messages, and adjusts the flow-control windows.
    #[cold]
    fn control_flow(&mut self, cx: &Context<'_>, now_ns: u64, is_reading: bool) {
        let is_reading = is_reading && !self.waiting.has_any_in(Lane::Calls);
        if let Some(at_ns) = self.large_messages.check_stall(now_ns, is_reading) {
            self.add_deadline(at_ns);
        }
        let calls = &mut self.calls;
        let requests = &mut self.requests;
        self.large_messages
            .admit_waiting(calls, requests, &mut self.partial_calls, now_ns);
        self.large_messages.check_windows(calls, requests);
        if let Codec::Open(codec) = &mut self.codec
            && self
                .large_messages
                .adjust_windows(codec, self.partial_calls.len() + self.waiting.len())
        {
            cx.waker().wake_by_ref();
        }
    }

    /// Ends the task if the front has closed the connection.
    fn poll_closed(&self) -> Poll<()> {
        if self.handle.is_closed() {
            Poll::Ready(())
        } else {
            Poll::Pending
        }
    }

    /// Releases a ping reply that has been held back for long enough.
    fn release_due_pong(&mut self, now_ns: u64) {
        let since_ns = self.pong_since_ns.take().unwrap_or(now_ns);
        if self.shutting_down || now_ns - since_ns >= limits::PONG_DELAY_MS * 1_000_000 {
            self.io.release_pong();
        }
        if self.io.holds_pong() {
            self.pong_since_ns = Some(since_ns);
            let tasks = &self.handle.context.tasks;
            let tick_count = tasks.tick_count();
            if self.last_wake_tick.replace(tick_count) != Some(tick_count) {
                tasks.wake_at_next_tick(self.handle.id);
                // An idle worker ticks too seldom.
                self.handle.context.request_turn();
            }
        }
    }

    /// Makes progress on all calls; returns `true` when the connection has ended. Without an allowance,
    /// it only sends responses.
    fn turn(&mut self, cx: &mut Context<'_>, allowance: &mut Allowance) -> bool {
        if self.handle.context.is_stopping() {
            self.shut_down(cx);
        }
        loop {
            if !self.io.is_full() {
                self.take_responses();
            }
            self.continue_responses();
            self.send_queued();
            self.resume_waiting(allowance);
            if self.read(cx, allowance) {
                return true;
            }
            self.resume_woken(allowance);
            self.receive_decompressed(allowance);
            let more = self.handle.has_responses() || !self.ready.is_empty();
            let more = more || self.can_send() || self.can_request_chunk();
            if allowance.is_used() || self.io.is_full() || !more {
                break;
            }
        }
        self.report_partial_input();
        self.free_ended_streams();
        false
    }

    /// Asks the client to send its further calls to other servers. The client answers a ping after it
    /// has read this, so no call follows its answer.
    fn shut_down(&mut self, cx: &mut Context<'_>) {
        let Codec::Open(connection) = &mut self.codec else {
            return;
        };
        if !std::mem::replace(&mut self.shutting_down, true) {
            connection.graceful_shutdown();
            self.last_ping = connection.ping_pong();
            if let Some(ping) = &mut self.last_ping {
                // This fails only if the connection has ended.
                let _ = ping.send_ping(Ping::opaque());
            }
            // The front has ended the watches, and accepts no further message of any stream.
            // Without this, the clients of idle streams would notice it only when the connection
            // closes.
            self.end_streams(api::Error::Stopped, |call| {
                call.phase == Phase::Started && call.unanswered == 0
            });
            // The streams of the gateway notice the stop by themselves.
            self.wake_requests(|_| {});
        }
        let ping = self.last_ping.as_mut();
        if ping.is_some_and(|ping| ping.poll_pong(cx).is_ready()) {
            self.last_ping = None;
            self.caller = None;
            self.handle.context.request_turn();
        }
    }

    /// Ends the calls whose deadlines have passed. It searches all calls, but only when the
    /// earliest deadline has passed, so a deadline costs a call almost nothing. The more calls are
    /// open, the longer the pause between two searches.
    #[cold]
    fn end_expired_calls(&mut self, now_ns: u64) {
        let calls = (self.calls.len() + self.requests.len()) as u64;
        self.next_scan_ns = now_ns + calls * limits::DEADLINE_SCAN_NS_PER_CALL;
        self.deadline_ns = self.wake_late_requests(now_ns).unwrap_or(NO_DEADLINE_NS);
        let mut overdue = Vec::new();
        for (key, call) in &self.calls {
            match call.deadline_ns {
                // The call has ended, although the client has not read the whole response yet.
                _ if call.phase == Phase::Ended => {}
                deadline_ns if deadline_ns <= now_ns => overdue.push(key),
                deadline_ns => self.deadline_ns = self.deadline_ns.min(deadline_ns),
            }
        }
        self.wake_at_deadline();
        for key in overdue {
            if !self.may_end_early(key, now_ns) {
                // Its client resets it, too, and it is never executed.
                self.add_deadline(self.early_ends_until_ns);
                continue;
            }
            let call = &mut self.calls[key];
            match &mut call.outgoing {
                // A status could follow only after the rest of the message, so the stream is reset.
                Some(outgoing) if !outgoing.is_between_messages() => {
                    outgoing.cancel();
                    count_end(call, Code::DeadlineExceeded, &self.handle);
                    self.remove_call(key);
                }
                _ => self.end(key, Err(timeout::deadline_exceeded())),
            }
        }
    }

    /// Whether a call may end at its deadline. Those whose messages may be on their way end no faster than the codec
    /// can remember them; see [`limits::RESET_STREAMS_PER_CONNECTION`].
    fn may_end_early(&mut self, key: usize, now_ns: u64) -> bool {
        let call = &self.calls[key];
        if call.method.is_subscription()
            || !call.incoming.as_ref().is_some_and(Incoming::may_have_more)
        {
            return true;
        }
        if now_ns >= self.early_ends_until_ns {
            self.early_ends_until_ns = now_ns + limits::RESET_STREAM_MS * 1_000_000;
            self.early_ends = 0;
        }
        self.early_ends += 1;
        self.early_ends <= limits::RESET_STREAMS_PER_CONNECTION / 2
    }

    /// Ends the streams for which `is_affected` returns true, each after its pending output.
    #[cold]
    fn end_streams(&mut self, error: api::Error, is_affected: impl Fn(&Call) -> bool) {
        let calls = self.calls.iter();
        let calls = calls.filter(|(_, call)| call.phase != Phase::Ended && is_affected(call));
        for key in calls.map(|(key, _)| key).collect::<Vec<_>>() {
            self.end(key, Err(error.into()));
        }
    }

    /// Makes sure that the task runs when `deadline_ns` passes.
    pub fn add_deadline(&mut self, deadline_ns: u64) {
        if deadline_ns < self.deadline_ns {
            self.deadline_ns = deadline_ns;
            self.wake_at_deadline();
        }
    }

    /// Wakes the task when the earliest deadline passes.
    fn wake_at_deadline(&self) {
        if self.deadline_ns != NO_DEADLINE_NS {
            let at_ns = self.deadline_ns.max(self.next_scan_ns);
            self.handle.context.tasks.wake_at(self.handle.id, at_ns);
            // An idle worker has to set its timer again.
            self.handle.context.request_turn();
        }
    }

    /// Stops reading the messages of a call.
    pub fn stop_receiving(&mut self, key: usize) {
        self.waiting.remove(key);
        if let Some(mut incoming) = self.calls[key].incoming.take() {
            let withheld = incoming.withheld;
            self.large_messages
                .end_message(&mut incoming, withheld, false);
            self.handle.charge_input(0, incoming.charged);
        }
    }

    /// Ends a call after its pending output.
    pub fn end(&mut self, key: usize, how: Result<(), Status>) {
        self.stop_receiving(key);
        let call = &mut self.calls[key];
        let code = how.as_ref().err().map_or(Code::Ok, |status| status.code);
        count_end(call, code, &self.handle);
        if call.outgoing.is_none() {
            match &how {
                Err(status) => stream::refuse(&mut call.respond, &call.content_type, status),
                Ok(()) => call.outgoing = Outgoing::begin(&mut call.respond, &call.content_type),
            }
        }
        match &mut call.outgoing {
            Some(outgoing) => {
                outgoing.end(how);
                self.queue_send(key);
            }
            None => self.remove_call(key),
        }
    }

    pub fn remove_call(&mut self, key: usize) {
        self.stop_receiving(key);
        let mut call = self.calls.remove(key);
        count_end(&mut call, Code::Canceled, &self.handle);
        self.queued_bytes -= call.queued_bytes;
        if call.method.is_subscription() {
            self.queued_watch_bytes -= call.queued_bytes;
        } else if call.method == Method::LeaseKeepAlive {
            self.queued_renewal_bytes -= call.queued_bytes;
        }
        debug_assert!(
            !self.calls.is_empty()
                || !self.requests.is_empty()
                || self.queued_bytes == 0 && self.queued_watch_bytes == 0,
            "bytes are queued without a call"
        );
        self.handle
            .close_grpc_call(call.method, call.token.weight());
        if call.unanswered > 0 || call.method.is_long_running() {
            self.handle.end_call(call.number);
        }
        // The rest of the response is discarded. It counts as sent: otherwise the front would charge
        // these bytes to the client for ever.
        self.in_flight
            .add(call.outgoing.map_or(0, |outgoing| outgoing.queued));
    }
}
