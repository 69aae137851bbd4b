//! Serves the requests that are not gRPC. They share the turns, the flow control and the queue for
//! sending with the connection's calls, whose code comes here only for a key that is not a call's.

use super::connection::Http2Connection;
use super::request::{self, Request};
use super::send_queue::TURN_BYTES;
use super::stream::{Incoming, SendProgress};
use super::waiting::Lane;
use crate::runtime::network::routes::{Exchange, Report};
use bytes::Bytes;
use h2::server::SendResponse;
use h2::{Reason, RecvStream};
use http::header::{CONTENT_TYPE, EXPECT, HeaderValue};
use http::request::Parts;
use http::{Response, StatusCode};
use quoin_etcd::http as pages;
use quoin_front::{Allowance, CallResponse};
use quoin_protocol::api;
use quoin_state::limits;
use std::rc::Rc;

impl Http2Connection {
    /// Begins a request, or refuses it.
    pub fn begin_request(
        &mut self,
        head: Parts,
        body: RecvStream,
        mut respond: SendResponse<Bytes>,
        allowance: &mut Allowance,
    ) {
        if self.shutting_down {
            // After this reason, clients repeat any request on another connection.
            return respond.send_reset(Reason::REFUSED_STREAM);
        }
        if !self.handle.open_calls(request::weight(&head)) {
            return refuse_for_load(&mut respond);
        }
        let expects = head.headers.get(EXPECT).map(HeaderValue::as_bytes);
        if expects.is_some_and(|it| it.eq_ignore_ascii_case(b"100-continue")) {
            // This fails only if the stream has been reset.
            let _ = respond.send_informational(with_status(StatusCode::CONTINUE));
        }
        let key = self.requests.next_key();
        let exchange = Exchange::of_stream(Rc::clone(&self.handle), self.io.is_encrypted(), key);
        let incoming = Incoming::new(body, false, self.handle.now_ns());
        let waker = self.ready.stream_waker(key);
        self.requests
            .insert(Request::new(exchange, head, incoming, respond, waker));
        self.resume_request(key, allowance);
    }

    /// Continues a request, which may be able to make progress.
    pub fn resume_request(&mut self, key: usize, allowance: &mut Allowance) {
        let Some(request) = self.requests.get(key) else {
            return;
        };
        request.stream_waker.rearm();
        // The router makes a page without asking the front.
        let must_wait_to_begin = !request.has_begun
            && request.lane == Lane::Calls
            && (!self.handle.can_accept_call() || self.handle.response_budget() == 0);
        if allowance.is_used() || must_wait_to_begin {
            if request.is_reset() {
                return self.remove_request(key);
            }
            // One that has begun may have to send before the connection accepts any call.
            let lane = if request.has_begun {
                Lane::Responses
            } else {
                request.lane
            };
            return self.waiting.add(key, lane);
        }
        if self.waiting.contains(key) {
            request.incoming.since_ns = self.handle.now_ns();
        }
        let withheld = request.incoming.withheld;
        let polled = request.poll(allowance);
        let window_closed = request.window_closed;
        let report = request.exchange.take_report();
        self.in_flight.add(report.released_bytes);
        self.control_request(key, withheld, &report);
        match polled {
            // The codec wakes the stream when its window opens.
            Ok(()) if window_closed => self.update_request(key),
            Ok(()) => self.queue_request(key),
            Err(request::Reset) => self.remove_request(key),
        }
    }

    /// Arranges for what a request waits for: more of its body, its deadline, or capacity in the front.
    /// `withheld` is the value that [`Incoming::withheld`] had before its turn.
    fn control_request(&mut self, key: usize, mut withheld: usize, report: &Report) {
        let Some(request) = self.requests.get(key) else {
            return;
        };
        let incoming = &mut request.incoming;
        let exchange = &request.exchange;
        // A complete text that waits stays admitted, so that further ones wait by flow control.
        let is_partial = exchange.partial_since().is_some() || exchange.input_bytes() > 0;
        if report.has_ended_message || !is_partial {
            self.large_messages
                .end_message(incoming, std::mem::take(&mut withheld), true);
        }
        if is_partial {
            let is_large = exchange.input_bytes() > limits::STREAM_WINDOW_BYTES_MIN;
            self.large_messages
                .continue_input(key, incoming, withheld, is_large);
            self.partial_calls.insert(key);
        }
        if report.waits_for_capacity {
            self.waiting.add(key, request.lane);
        } else {
            self.waiting.remove(key);
        }
        if let Some(deadline_ns) = report.deadline_ns {
            request.deadline_ns = Some(deadline_ns);
            self.add_deadline(deadline_ns);
        }
    }

    /// Passes a response of the front to the request that has made the call, or discards it.
    pub fn deliver_to_request(&mut self, response: CallResponse, message: &[u8]) {
        let key = (response.stream & u64::from(u32::MAX)) as usize;
        let Some(request) = self.requests.get(key) else {
            return self.in_flight.add(message.len());
        };
        // The message may wait for long, so it must not keep the buffer of all responses alive.
        request
            .exchange
            .deliver(response, Bytes::copy_from_slice(message));
        request.stream_waker.waker().wake_by_ref();
        self.update_request(key);
    }

    /// Queues a request to send what it has of its response.
    pub fn queue_request(&mut self, key: usize) {
        if let Some(request) = self.requests.get(key)
            && (request.unsent() > 0 || request.is_complete())
            && !std::mem::replace(&mut request.is_queued, true)
        {
            let is_watch = request.exchange.subscription().is_some();
            self.queue
                .push(key, is_watch || request.unsent() <= TURN_BYTES);
        }
        self.update_request(key);
    }

    /// Passes the next part of a response to the codec, at most one turn's worth.
    pub fn send_request(&mut self, key: usize) {
        let Some(request) = self.requests.get(key) else {
            return;
        };
        let is_queued = std::mem::take(&mut request.is_queued);
        let is_complete = request.is_complete();
        let Some(outgoing) = request.outgoing.as_mut().filter(|_| is_queued) else {
            return;
        };
        let waker = request.stream_waker.waker();
        let mut in_flight = 0;
        let sent = outgoing.poll(&mut || waker.clone(), TURN_BYTES, &mut in_flight);
        self.in_flight.add(in_flight);
        self.codec_backlog += in_flight;
        if request.exchange.subscription().is_some() {
            self.watch_in_flight.add(in_flight);
        }
        request.window_closed = sent == SendProgress::WindowClosed;
        match sent {
            SendProgress::Idle if is_complete => {
                outgoing.end_text();
                return self.remove_request(key);
            }
            SendProgress::Finished => return self.remove_request(key),
            SendProgress::TurnOver => return self.queue_request(key),
            // The queue has capacity for the next piece.
            SendProgress::Idle => waker.wake_by_ref(),
            SendProgress::WindowClosed => {}
        }
        self.update_request(key);
    }

    /// Records how much of a response is waiting. As those of a call, the watches of a request
    /// receive no further events while the client's window is closed or too much is waiting.
    fn update_request(&mut self, key: usize) {
        let Some(request) = self.requests.get(key) else {
            return;
        };
        let subscription = request.exchange.subscription();
        let waits = request.unsent() + request.exchange.held_bytes();
        let before = std::mem::replace(&mut request.queued_bytes, waits);
        self.queued_bytes = self.queued_bytes - before + waits;
        let events = subscription.map_or(0, |_| waits);
        let before = std::mem::replace(&mut request.queued_watch_bytes, events);
        self.queued_watch_bytes = self.queued_watch_bytes - before + events;
        let is_stalled = request.window_closed || waits >= limits::WATCH_BYTES_PER_SCAN;
        if let Some(number) = subscription
            && is_stalled != std::mem::replace(&mut request.is_stalled, is_stalled)
        {
            self.handle.set_stalled(number, is_stalled);
        }
    }

    fn remove_request(&mut self, key: usize) {
        let Some(mut request) = self.requests.remove(key) else {
            return;
        };
        self.waiting.remove(key);
        request.stop();
        let withheld = request.incoming.withheld;
        self.large_messages
            .end_message(&mut request.incoming, withheld, false);
        self.queued_bytes -= request.queued_bytes;
        self.queued_watch_bytes -= request.queued_watch_bytes;
        self.handle.close_calls(request.weight);
        // What is discarded counts as sent.
        let released_bytes = request.exchange.take_report().released_bytes;
        self.in_flight.add(released_bytes + request.unsent());
        let Request { incoming, .. } = *request;
        self.unended
            .extend(incoming.into_unended(self.handle.now_ns()));
    }

    /// Wakes the requests whose deadlines have passed; returns the earliest of the others.
    pub fn wake_late_requests(&mut self, now_ns: u64) -> Option<u64> {
        let requests = self.requests.iter_mut();
        let deadlines = requests.filter_map(|request| {
            if request
                .deadline_ns
                .take_if(|at_ns| *at_ns <= now_ns)
                .is_some()
            {
                request.stream_waker.waker().wake_by_ref();
            }
            request.deadline_ns
        });
        deadlines.min()
    }

    /// Wakes all requests after `tell` has been called for each.
    pub fn wake_requests(&mut self, tell: impl Fn(&Exchange)) {
        for request in self.requests.iter_mut() {
            tell(&request.exchange);
            request.stream_waker.waker().wake_by_ref();
        }
    }
}

fn with_status(status: StatusCode) -> Response<()> {
    let mut response = Response::new(());
    *response.status_mut() = status;
    response
}

/// Refuses a request because the front has too many open calls. Errors are
/// ignored, because they mean that the client is gone.
fn refuse_for_load(respond: &mut SendResponse<Bytes>) {
    let mut response = with_status(StatusCode::TOO_MANY_REQUESTS);
    let kind = HeaderValue::from_static("application/json");
    response.headers_mut().insert(CONTENT_TYPE, kind);
    if let Ok(mut stream) = respond.send_response(response, false) {
        let text = pages::error_json(&api::Error::TooManyRequests.into());
        let _ = stream.send_data(text.into(), true);
    }
}
