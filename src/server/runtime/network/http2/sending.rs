//! Passes responses to the codec.
//!
//! The codec and the socket's buffer are first in, first out. To keep large responses from delaying
//! others, they stay with their streams and enter the buffer frame by frame, in turns, and only
//! while the buffer holds little. Small responses and watch events overtake them.

use super::call::{EventFlow, NextResponse, find_call};
use super::connection::Http2Connection;
use super::send_queue::TURN_BYTES;
use super::stream::{Outgoing, SendProgress};
use quoin_etcd::{Method, Status, message};

impl Http2Connection {
    /// Passes the front's responses to the codec.
    pub fn take_responses(&mut self) {
        let mut responses = self.handle.take_responses();
        // Join the events of a watch, so that they share frames instead of having one each.
        responses.join_unasked();
        let bytes = responses.bytes.len();
        let mut prefixes = None;
        for (response, message) in responses.into_messages() {
            let Some((key, call)) = find_call(&mut self.calls, response.stream) else {
                self.deliver_to_request(response, &message);
                continue;
            };
            if response.refused.is_none() && call.next_response == NextResponse::PermissionCheck {
                call.next_response = NextResponse::Message;
                self.in_flight.add(message.len());
                self.handle
                    .send_prefixes(call.token.credentials(), call.number, &mut prefixes);
                continue;
            }
            call.next_response = if response.more {
                NextResponse::UnrequestedChunk
            } else {
                NextResponse::Message
            };
            if !response.unsolicited && !response.more {
                call.unanswered = call.unanswered.saturating_sub(1);
            }
            if let Some(status) = response.refused {
                self.in_flight.add(message.len());
                self.refuse(key, status);
                continue;
            }
            if call.outgoing.is_none() {
                call.outgoing = Outgoing::begin(&mut call.respond, &call.content_type);
            }
            let Some(outgoing) = &mut call.outgoing else {
                self.in_flight.add(message.len());
                self.remove_call(key);
                continue;
            };
            let counters = &self.handle.context.counters;
            counters.sent_bytes.add(message.len() as u64);
            if !response.more || call.method.server_streaming() {
                counters.calls(call.method).sent.add(response.count as u64);
            }
            if call.timed.response_bytes == 0 {
                let rest = message::missing_bytes(&message, 0);
                call.timed.response_bytes = message.len() + rest - message::PREFIX_BYTES;
                if response.more {
                    call.timed.first_chunk_ns = self.handle.now_ns();
                }
            }
            outgoing.push(message, bytes);
            if call.is_answered() {
                let refusal = call.refusal.take();
                self.end(key, refusal.map_or(Ok(()), |status| Err(*status)));
            } else {
                self.queue_send(key);
            }
        }
    }

    /// Ends a call of which the front has refused a message.
    fn refuse(&mut self, key: usize, status: Status) {
        let call = &mut self.calls[key];
        let status = call.refusal.take().map_or(status, |first| *first);
        if call.unanswered > 0 && call.method.answers_others_before(&status) {
            call.refusal = Some(Box::new(status));
            self.stop_receiving(key);
            self.detect_reset(key);
        } else {
            self.end(key, Err(status));
        }
    }

    /// Queues a call to send the available part of its response.
    pub fn queue_send(&mut self, key: usize) {
        let Some(call) = self.calls.get_mut(key) else {
            return;
        };
        let queued = call.outgoing.as_ref().map_or(0, |outgoing| outgoing.queued);
        let small = call.method.is_subscription() || queued <= TURN_BYTES;
        if !std::mem::replace(&mut call.is_queued, true) {
            self.queue.push(key, small);
        }
        call.update_event_flow(call.event_flow == EventFlow::WindowClosed, &self.handle);
        self.update_queued(key);
    }

    /// The bytes that wait for the socket: in its buffer, and in the codec since it last wrote.
    fn buffered(&self) -> usize {
        self.io.unsent() + self.codec_backlog
    }

    /// Whether a call may send now.
    pub fn can_send(&self) -> bool {
        self.queue.is_ready(self.buffered())
    }

    /// Whether the next chunks of response streams may be fetched.
    pub fn can_request_chunk(&self) -> bool {
        !self.ready_for_chunk.is_empty() && self.buffered() < self.queue.large_max()
    }

    /// Passes responses to the codec until enough bytes wait for the socket.
    pub fn send_queued(&mut self) {
        while let Some(key) = self.queue.pop(self.buffered()) {
            // The key may belong to another call by now, which has its own entry in the queue.
            match self
                .calls
                .get_mut(key)
                .map(|call| std::mem::take(&mut call.is_queued))
            {
                Some(true) => self.send(key),
                Some(false) => {}
                None => self.send_request(key),
            }
        }
    }

    /// Passes the next part of a call's response to the codec, at most one turn's worth.
    pub fn send(&mut self, key: usize) {
        let call = &mut self.calls[key];
        let Some(outgoing) = &mut call.outgoing else {
            return;
        };
        let stream_waker = &mut call.stream_waker;
        let mut waker = || self.ready.waker(stream_waker, key).clone();
        let mut in_flight = 0;
        let sent = outgoing.poll(&mut waker, TURN_BYTES, &mut in_flight);
        self.in_flight.add(in_flight);
        self.codec_backlog += in_flight;
        if call.method.is_subscription() {
            self.watch_in_flight.add(in_flight);
        }
        if sent != SendProgress::Finished {
            call.update_event_flow(sent == SendProgress::WindowClosed, &self.handle);
        }
        match sent {
            SendProgress::Finished => return self.remove_call(key),
            SendProgress::Idle if call.next_response == NextResponse::UnrequestedChunk => {
                call.next_response = NextResponse::Message;
                self.ready_for_chunk.push_back(key)
            }
            SendProgress::TurnOver => return self.queue_send(key),
            SendProgress::Idle | SendProgress::WindowClosed => {}
        }
        self.update_queued(key);
    }

    /// Records how much of a call's response is waiting.
    fn update_queued(&mut self, key: usize) {
        let call = &mut self.calls[key];
        let waits = call.outgoing.as_ref().map_or(0, |outgoing| outgoing.queued);
        let before = std::mem::replace(&mut call.queued_bytes, waits);
        self.queued_bytes = self.queued_bytes - before + waits;
        if call.method.is_subscription() {
            self.queued_watch_bytes = self.queued_watch_bytes - before + waits;
        } else if call.method == Method::LeaseKeepAlive {
            self.queued_renewal_bytes = self.queued_renewal_bytes - before + waits;
        }
    }

    /// Reports to the front how many of the unsent bytes delay no watch.
    pub fn report_queued(&self) {
        let apart = self.queued_bytes + self.in_flight.total() - self.watch_in_flight.total();
        self.handle
            .set_watch_backlog(apart, self.queued_watch_bytes);
    }

    /// Reports to the front how many bytes have been sent, and that the client reads. A slow client
    /// may read for minutes before the number of sent bytes is known.
    pub fn report_sent(&mut self) {
        if self.io.has_read() && self.in_flight.total() > 0 {
            self.handle.client_reads();
        }
        if self.io.is_full() || self.codec_backlog > 0 {
            // The codec may still hold output back.
            return;
        }
        let (written, sent) = self.io.passed();
        self.watch_in_flight.take_sent(written, sent);
        let bytes = self.in_flight.take_sent(written, sent);
        self.handle.release_bytes(bytes);
    }

    /// Requests the next chunks of response streams whose clients have read the previous ones.
    pub fn continue_responses(&mut self) {
        while self.can_request_chunk() {
            let Some(key) = self.ready_for_chunk.pop_front() else {
                break;
            };
            // The key may belong to another call by now; the front then has nothing to continue.
            let Some(call) = self.calls.get(key) else {
                continue;
            };
            self.handle.continue_response(call.number);
        }
    }
}
