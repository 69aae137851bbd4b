//! Reads the calls of a connection and their messages, and passes them to the front.

use super::call::{Call, EventFlow, NextResponse, Phase, count_end, find_call};
use super::connection::{Codec, Http2Connection};
use super::stream::{
    self, Admission, CallHeaders, HeaderRejection, Incoming, NextMessage, ReadState,
};
use super::waiting::Lane;
use crate::runtime::network::listen::ListenerKind;
use crate::runtime::network::timed_call::{self, Sample, TimedCall};
use crate::runtime::network::token::CallToken;
use bytes::Bytes;
use h2::server::SendResponse;
use h2::{Reason, RecvStream};
use http::header::ORIGIN;
use http::request::Parts;
use quoin_etcd::maintenance::mark_user_agent;
use quoin_etcd::timeout::{self, NO_DEADLINE_NS};
use quoin_etcd::{Code, Method, gzip};
use quoin_front::Allowance;
use quoin_protocol::api;
use quoin_state::limits;
use std::task::{Context, Poll, Waker};

impl Http2Connection {
    /// Reads frames, and accepts the new streams; returns `true` when the connection has ended.
    pub fn read(&mut self, cx: &mut Context<'_>, allowance: &mut Allowance) -> bool {
        let ended = self.accept(cx, allowance);
        if !self.io.is_full() {
            // The codec has written everything that it was given.
            self.codec_backlog = 0;
        }
        ended
    }

    fn accept(&mut self, cx: &mut Context<'_>, allowance: &mut Allowance) -> bool {
        loop {
            let Codec::Open(connection) = &mut self.codec else {
                return false;
            };
            match connection.poll_accept(cx) {
                Poll::Pending => return false,
                Poll::Ready(Some(Ok((request, mut respond)))) => {
                    self.arrivals_while_full += 1;
                    let mut cx = Context::from_waker(Waker::noop());
                    if respond.poll_reset(&mut cx).is_ready() {
                        allowance.charge(1);
                        continue;
                    }
                    allowance.charge(limits::CALL_COST);
                    let (head, body) = request.into_parts();
                    self.begin_stream(head, body, respond, allowance);
                }
                Poll::Ready(Some(Err(_)) | None) => return true,
            }
        }
    }

    /// Begins a call or a request, as far as the listener serves them.
    fn begin_stream(
        &mut self,
        head: Parts,
        body: RecvStream,
        mut respond: SendResponse<Bytes>,
        allowance: &mut Allowance,
    ) {
        let mut headers = stream::read_head(&head, self.handle.has_leader());
        let is_request = match self.handle.listener_kind {
            ListenerKind::AllProtocols => headers.as_ref().is_err_and(HeaderRejection::is_not_grpc),
            ListenerKind::GrpcAndNative => false,
            ListenerKind::Http | ListenerKind::Metrics => true,
        };
        if is_request {
            return self.begin_request(head, body, respond, allowance);
        }
        if !self.has_grpc {
            self.handle.begin_grpc();
            if self.handle.is_closed() {
                return respond.send_reset(Reason::REFUSED_STREAM);
            }
            self.has_grpc = true;
        }
        // A page can make a browser send gRPC only if `--cors` allows its site. As in the gateway,
        // it gets no permissions from the browser's certificate.
        if let Ok(call) = &mut headers
            && matches!(call.token, CallToken::Absent)
            && let Some(origin) = head.headers.get(ORIGIN)
            && self
                .handle
                .context
                .access
                .allowed_origin(origin.to_str().ok())
                .is_some()
        {
            call.token = CallToken::AbsentInBrowser;
        }
        let sample = timed_call::sample(&self.handle.context, &head.headers);
        self.begin(headers, sample, body, respond, allowance);
    }

    /// Begins a call, or refuses it.
    fn begin(
        &mut self,
        headers: Result<CallHeaders, HeaderRejection>,
        sample: Sample,
        body: RecvStream,
        mut respond: SendResponse<Bytes>,
        allowance: &mut Allowance,
    ) {
        let CallHeaders {
            method,
            version,
            gzip,
            requires_leader,
            library,
            timeout_ns,
            content_type,
            token,
        } = match headers {
            Ok(headers) => headers,
            Err(rejection) => return rejection.send(&mut respond),
        };
        if !self.open_call(method, token.weight()) {
            let status = api::Error::TooManyRequests.into();
            return stream::refuse(&mut respond, &content_type, &status);
        }
        let now_ns = self.handle.now_ns();
        let incoming = Incoming::new(body, gzip, now_ns);
        let deadline_ns = timeout_ns.map_or(NO_DEADLINE_NS, |timeout_ns| {
            now_ns.saturating_add(timeout_ns)
        });
        self.add_deadline(deadline_ns);
        if requires_leader {
            self.handle.require_leader();
        }
        let counters = &self.handle.context.counters;
        counters.calls(method).started.add(1);
        let streams = method.is_stream() || method.server_streaming();
        counters.clients[version][usize::from(streams)].add(1);
        let entry = self.calls.vacant_entry();
        let key = entry.key();
        entry.insert(Call {
            number: self.handle.number_call(key),
            method,
            token,
            phase: Phase::Opened,
            library,
            timed: TimedCall::new(method, sample, now_ns),
            deadline_ns,
            requires_leader,
            content_type,
            respond,
            incoming: Some(incoming),
            unanswered: 0,
            refusal: None,
            outgoing: None,
            stream_waker: None,
            queued_bytes: 0,
            next_response: match method {
                Method::PrefixesPage => NextResponse::PermissionCheck,
                _ => NextResponse::Message,
            },
            event_flow: EventFlow::Open,
            is_queued: false,
            is_half_closed: false,
            active_ns: now_ns,
        });
        self.watch_for_surplus(now_ns);
        self.receive(key, allowance);
    }

    /// Counts a call against the limits; returns `false` if it has to be refused.
    fn open_call(&mut self, method: Method, weight: usize) -> bool {
        let streams_max = self.handle.context.access.streams_max;
        if self.handle.open_grpc_call(method, weight, streams_max) {
            return true;
        }
        self.end_idle_watch_streams();
        self.handle.open_grpc_call(method, weight, streams_max)
    }

    /// Reads the received messages of a call, and passes them to the front.
    pub fn receive(&mut self, key: usize, allowance: &mut Allowance) {
        if self.waiting.contains(key) {
            // A call that was cancelled before its turn came is not executed.
            self.detect_reset(key);
        }
        while let Some(message) = self.next_message(key, allowance) {
            if !self.pass_to_front(key, &message, allowance) {
                return;
            }
        }
    }

    /// Returns the next complete message of a call. If there is none, the call waits for it or ends.
    fn next_message(&mut self, key: usize, allowance: &mut Allowance) -> Option<Bytes> {
        let lane = Lane::of(self.calls.get(key)?.method);
        let may_pass = self.may_pass(lane, allowance);
        // Unread messages would use up the connection's flow-control window, which a renewal needs, too.
        let received = if may_pass || lane == Lane::Calls && self.handle.has_spare_input() {
            self.poll_message(key, may_pass)
        } else {
            Some(NextMessage::Postponed)
        };
        if !matches!(received, Some(NextMessage::Postponed)) {
            self.waiting.remove(key);
        }
        let call = &mut self.calls[key];
        match received? {
            NextMessage::Complete(message) => return Some(message),
            NextMessage::Compressed(compressed) if compressed.len() > limits::GZIP_BYTES_INLINE => {
                self.decompress_later(key, &compressed);
            }
            NextMessage::Compressed(compressed) => {
                allowance.charge(compressed.len() / limits::GZIP_BYTES_PER_COST);
                match gzip::decompress(&compressed, self.decompressed_bytes_max()) {
                    Ok(message) => return Some(message.into()),
                    Err(status) => {
                        // The message may have been decompressed up to the limit before the error, so
                        // count the work for that size.
                        allowance.charge(self.message_bytes_max / 4096);
                        self.end(key, Err(status));
                    }
                }
            }
            NextMessage::Postponed => {
                self.waiting.add(key, lane);
                self.detect_reset(key);
            }
            NextMessage::Incomplete => {
                let is_partial = call.incoming.as_ref().is_some_and(|i| !i.buffer.is_empty());
                // A stream may be silent between messages, but a call with a single message is
                // incomplete until that message arrives.
                if is_partial || !call.method.is_stream() {
                    self.partial_calls.insert(key);
                }
            }
            NextMessage::Reset => self.remove_call(key),
            NextMessage::Invalid(status) => self.end(key, Err(status)),
            NextMessage::Truncated => {
                let status = stream::missing_message_error(call.method, true);
                self.end(key, Err(status));
            }
            NextMessage::End if !call.method.client_streaming() && call.phase == Phase::Opened => {
                let status = stream::missing_message_error(call.method, false);
                self.end(key, Err(status));
            }
            // A client that only receives may close its sending half, and the call goes on.
            NextMessage::End if !call.method.has_response_per_message() => {
                call.is_half_closed = true;
                self.detect_reset(key);
            }
            NextMessage::End => {
                call.incoming = None;
                if call.unanswered == 0 {
                    self.end(key, Ok(()));
                }
            }
        }
        None
    }

    /// Reads from the stream of a call. What is kept of a message counts against the front's budget
    /// for input.
    fn poll_message(&mut self, key: usize, may_pass: bool) -> Option<NextMessage> {
        let decompressed_bytes_max = self.decompressed_bytes_max();
        let Call {
            method,
            incoming,
            stream_waker,
            ..
        } = self.calls.get_mut(key)?;
        let incoming = incoming.as_mut()?;
        if matches!(incoming.read_state, ReadState::Decompressing) {
            return None;
        }
        let withheld = incoming.withheld;
        let mut cx = Context::from_waker(Waker::noop());
        let mut received = incoming.poll(&mut cx, self.message_bytes_max);
        if let NextMessage::Incomplete = received {
            // Create the waker only here: most calls arrive complete and never need one.
            let mut cx = Context::from_waker(self.ready.waker(stream_waker, key));
            received = incoming.poll(&mut cx, self.message_bytes_max);
        }
        let mut keeps = 0;
        let mut has_capacity = true;
        match &received {
            NextMessage::Incomplete => keeps = incoming.buffer.len(),
            NextMessage::Complete(message) => {
                has_capacity =
                    may_pass && self.handle.has_capacity_for_call(*method, message.len());
                keeps = if has_capacity { 0 } else { message.len() };
            }
            NextMessage::Compressed(message) => {
                has_capacity = may_pass
                    && self
                        .handle
                        .has_capacity_for_call(*method, decompressed_bytes_max);
                let is_inline = has_capacity && message.len() <= limits::GZIP_BYTES_INLINE;
                keeps = if is_inline { 0 } else { message.len() };
            }
            _ => {}
        }
        match received {
            NextMessage::Incomplete => self
                .large_messages
                .continue_message(key, incoming, withheld),
            _ => self.large_messages.end_message(incoming, withheld, true),
        }
        let kept = std::mem::replace(&mut incoming.charged, keeps);
        if kept == 0 && keeps > 0 {
            incoming.since_ns = self.handle.now_ns();
        }
        if keeps != kept && !self.handle.charge_input(keeps, kept) {
            incoming.charged = 0;
            return Some(NextMessage::Invalid(api::Error::TooManyRequests.into()));
        }
        if !has_capacity {
            self.large_messages.keep_message(incoming, keeps);
            incoming.read_state = ReadState::Postponed(Box::new(received));
            return Some(NextMessage::Postponed);
        }
        Some(received)
    }

    /// The longest message that a compressed one may decompress to.
    fn decompressed_bytes_max(&self) -> usize {
        self.message_bytes_max.min(limits::WHOLE_MESSAGE_BYTES_MAX)
    }

    /// Passes a compressed message to another thread, which decompresses it. Until then, the
    /// message counts against the front's budget for input.
    fn decompress_later(&mut self, key: usize, compressed: &[u8]) {
        let call = &mut self.calls[key];
        if let Some(incoming) = &mut call.incoming {
            // These bytes stay counted even if the call ends first.
            incoming.charged = 0;
            incoming.read_state = ReadState::Decompressing;
        }
        // The copy keeps no larger buffer alive.
        self.decompressions.add(call.number, compressed.to_vec());
    }

    /// Passes the messages that another thread has decompressed to the front.
    pub fn receive_decompressed(&mut self, allowance: &mut Allowance) {
        let bytes_max = self.decompressed_bytes_max();
        while !allowance.is_used()
            && self.handle.can_accept_call()
            && let Some(next) = self.decompressions.take_next(&self.handle, bytes_max)
        {
            let (number, charged, message) = next;
            self.handle.charge_input(0, charged);
            // The call may have ended in the meantime.
            let Some((key, call)) = find_call(&mut self.calls, number) else {
                continue;
            };
            let Some(incoming) = &mut call.incoming else {
                continue;
            };
            incoming.read_state = ReadState::Ready;
            match message {
                Ok(message) => {
                    if self.pass_to_front(key, &message.into(), allowance) {
                        self.receive(key, allowance);
                    }
                }
                Err(status) => self.end(key, Err(status)),
            }
        }
    }

    /// Passes a message of a call to the front; returns whether more messages may be read now.
    fn pass_to_front(&mut self, key: usize, message: &Bytes, allowance: &mut Allowance) -> bool {
        let now_ns = self.handle.now_ns();
        let call = &mut self.calls[key];
        if now_ns >= call.deadline_ns {
            self.end(key, Err(timeout::deadline_exceeded()));
            return false;
        }
        if self.shutting_down && call.phase == Phase::Opened {
            // The call has had no effect. After a reset with this reason, gRPC clients repeat any
            // call on another connection, even a write.
            call.respond.send_reset(Reason::REFUSED_STREAM);
            count_end(call, Code::Unavailable, &self.handle);
            self.remove_call(key);
            return false;
        }
        let method = call.method;
        let number = call.number;
        let has_another = |incoming: &mut Incoming| incoming.has_another(self.message_bytes_max);
        if !method.client_streaming()
            && method.server_streaming()
            && (call.phase == Phase::Started
                || !method.is_stream() && call.incoming.as_mut().is_some_and(has_another))
        {
            self.end(key, Err(stream::several_messages_error()));
            return false;
        }
        call.phase = Phase::Started;
        call.active_ns = now_ns;
        self.arrivals_while_full += usize::from(method.is_stream());
        if !method.is_stream()
            && let Some(incoming) = call.incoming.take()
        {
            self.unended.extend(incoming.into_unended(now_ns));
        }
        call.timed.pass(&self.handle, number, message, now_ns);
        if method.has_response_per_message() {
            call.unanswered += 1;
        }
        let counters = &self.handle.context.counters;
        counters.received_bytes.add(message.len() as u64);
        counters.calls(method).received.add(1);
        if let (Method::Watch, Some(library)) = (method, call.library) {
            self.handle.set_watch_library(number, library);
        }
        let marked = (call.library.is_some() && method == Method::Snapshot)
            .then(|| mark_user_agent(message));
        let message = marked.as_deref().unwrap_or(message);
        allowance.charge(self.handle.call(
            call.token.credentials(),
            number,
            method,
            message,
            now_ns,
        ));
        if !method.is_stream() {
            if self.must_detect_reset(method) {
                self.detect_reset(key);
            }
            return false;
        }
        true
    }

    /// Frees the streams that their clients have ended, or have not ended in time.
    ///
    /// Some clients send the end of a stream in a frame of its own, and the call may be answered
    /// before that frame arrives. If the codec had forgotten the stream by then, it would count the
    /// frame as an error of the client, and close the connection after a thousand such errors.
    pub fn free_ended_streams(&mut self) {
        if self.unended.is_empty() {
            return;
        }
        let now_ns = self.handle.now_ns();
        while let Some((until_ns, body)) = self.unended.front_mut() {
            let until_ns = *until_ns;
            let waits = until_ns > now_ns && !stream::has_more(body);
            if waits && self.unended.len() <= self.handle.context.access.streams_max as usize {
                return self.add_deadline(until_ns);
            }
            self.unended.pop_front();
        }
    }

    /// Whether the front must be notified if the client cancels a call of this method before there
    /// is a response.
    pub fn must_detect_reset(&self, method: Method) -> bool {
        method.is_long_running() || self.repeats_writes && method.may_write()
    }

    /// Registers to be woken when the client resets the call.
    pub fn detect_reset(&mut self, key: usize) {
        let Some(call) = self.calls.get_mut(key) else {
            return;
        };
        let mut cx = Context::from_waker(self.ready.waker(&mut call.stream_waker, key));
        let gone = match &mut call.outgoing {
            Some(outgoing) => outgoing.poll_reset(&mut cx),
            None => call.respond.poll_reset(&mut cx).is_ready(),
        };
        if gone {
            self.remove_call(key);
        }
    }

    /// Reports to the front when the oldest incomplete message or frame began.
    pub fn report_partial_input(&mut self) {
        // Waiting calls may hold the window that the client needs for the rest of a message.
        if !self.partial_calls.is_empty()
            && !self.waiting.is_empty()
            && !self.handle.has_spare_input()
        {
            self.window_withheld_ns = self.handle.now_ns();
        }
        let calls = &self.calls;
        let requests = &mut self.requests;
        let mut oldest = self.io.unfinished_since();
        self.partial_calls.retain(|key| {
            let Some(call) = calls.get(*key) else {
                let since_ns = requests.get(*key).and_then(|it| it.partial_since());
                let since_ns = since_ns.filter(|_| !self.waiting.contains(*key));
                oldest = oldest.into_iter().chain(since_ns).min();
                return since_ns.is_some();
            };
            let Some(incoming) = &call.incoming else {
                return false;
            };
            let waits = !incoming.buffer.is_empty() || !call.method.is_stream();
            // The time of a message that the server makes wait is not the client's.
            let is_delayed = !matches!(incoming.read_state, ReadState::Ready)
                || matches!(incoming.admission, Admission::Waiting(_));
            let waits = waits && !is_delayed && !self.waiting.contains(*key);
            if waits {
                let since_ns = oldest.map_or(incoming.since_ns, |at| at.min(incoming.since_ns));
                oldest = Some(since_ns);
            }
            waits
        });
        self.handle
            .set_partial_since(oldest.map(|since_ns| since_ns.max(self.window_withheld_ns)));
    }
}
