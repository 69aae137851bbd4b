//! Gives the requests of a connection that are not gRPC their turns.

use super::request::Request;
use super::woken::WokenStreams;
use crate::runtime::network::connection::ConnectionHandle;
use http::request::Parts;
use quoin_front::{Allowance, RouteEvent, RouteState};
use quoin_http2::StreamId;
use quoin_state::limits;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::task::Context;

/// The most requests that a turn asks again whether the front has capacity for them.
const RETRIES_MAX: usize = 64;

pub struct Requests {
    handle: Rc<ConnectionHandle>,
    is_encrypted: bool,
    by_stream: BTreeMap<StreamId, Request>,
    woken: WokenStreams,
    /// Those that the router has not seen. It makes a page without asking the front, so they wait here for capacity.
    new: BTreeSet<StreamId>,
    /// Those that have a message for which the front had no capacity.
    blocked: BTreeSet<StreamId>,
    deadlines: BTreeSet<(u64, StreamId)>,
}

impl Requests {
    pub fn new(handle: Rc<ConnectionHandle>, is_encrypted: bool) -> Requests {
        Requests {
            handle,
            is_encrypted,
            by_stream: BTreeMap::new(),
            woken: WokenStreams::default(),
            new: BTreeSet::new(),
            blocked: BTreeSet::new(),
            deadlines: BTreeSet::new(),
        }
    }

    pub fn add(&mut self, stream: StreamId, head: Parts) {
        let is_renewal = head.uri.path().ends_with("/lease/keepalive");
        let waker = self.woken.waker(stream);
        let request = Request::new(
            Rc::clone(&self.handle),
            self.is_encrypted,
            stream,
            head,
            waker,
        );
        if is_renewal {
            request.wake();
        } else {
            self.new.insert(stream);
        }
        self.by_stream.insert(stream, request);
    }

    /// Passes an event to the requests that it concerns.
    pub fn handle(&mut self, event: RouteEvent) {
        self.woken.begin_turn();
        match event {
            RouteEvent::Ready(stream) => self.wake(stream),
            RouteEvent::Response(stream, response, bytes) => {
                if let Some(request) = self.by_stream.get(&stream) {
                    request.exchange.deliver(response, bytes);
                    request.wake();
                }
            }
            RouteEvent::Ended(stream) => self.remove(stream),
            RouteEvent::LeaderLost | RouteEvent::Stopping => {
                for (stream, request) in &self.by_stream {
                    if matches!(event, RouteEvent::LeaderLost) {
                        request.exchange.lose_leader();
                    }
                    self.wake(*stream);
                }
            }
            RouteEvent::Request(..) | RouteEvent::Page(..) | RouteEvent::Decompress(..) => {}
        }
    }

    fn wake(&self, stream: StreamId) {
        if let Some(request) = self
            .by_stream
            .get(&stream)
            .filter(|_| !self.new.contains(&stream))
        {
            request.wake();
        }
    }

    fn remove(&mut self, stream: StreamId) {
        self.new.remove(&stream);
        self.blocked.remove(&stream);
        if let Some(at_ns) = self.by_stream.remove(&stream).and_then(|it| it.deadline_ns) {
            self.deadlines.remove(&(at_ns, stream));
        }
    }

    /// Returns when [`Requests::run`] has to be called, even if nothing wakes the task. The front does not report that
    /// other connections have freed its memory.
    pub fn due_ns(&self) -> Option<u64> {
        if self.new.is_empty() && self.blocked.is_empty() {
            self.deadlines.first().map(|(at_ns, _)| *at_ns)
        } else {
            Some(self.handle.now_ns() + limits::TICK_MS * 1_000_000)
        }
    }

    /// Polls the requests that can make progress, as far as the scheduler allows. Those that have begun get half of that
    /// first, so neither they nor the new ones starve.
    pub fn run(&mut self, cx: &Context<'_>) {
        self.woken.begin_turn();
        let now_ns = self.handle.now_ns();
        while let Some(&(at_ns, stream)) = self.deadlines.first().filter(|it| it.0 <= now_ns) {
            self.deadlines.remove(&(at_ns, stream));
            self.wake(stream);
        }
        if self.blocked.is_empty() && !self.may_begin() && self.woken.is_empty_or_wake(cx.waker()) {
            return;
        }
        let mut allowance = self
            .handle
            .at(now_ns)
            .with_http2(|http2| http2.route_allowance());
        allowance.spend_part(allowance.left().div_ceil(2), |half| self.poll_woken(half));
        for stream in Vec::from_iter(self.blocked.iter().copied().take(RETRIES_MAX)) {
            if !allowance.is_used() {
                self.poll(stream, &mut allowance);
            }
        }
        while !allowance.is_used()
            && self.may_begin()
            && let Some(stream) = self.new.pop_first()
        {
            self.poll(stream, &mut allowance);
        }
        self.poll_woken(&mut allowance);
        let has_woken = !self.woken.is_empty_or_wake(cx.waker());
        if has_woken || allowance.is_used() && !(self.new.is_empty() && self.blocked.is_empty()) {
            self.handle.wait_for_quantum();
        }
        self.handle.with_front(|front| front.settle(allowance));
    }

    /// Returns whether a new request waits, and the front has capacity for it.
    fn may_begin(&self) -> bool {
        !self.new.is_empty()
            && self.handle.with_http(|http| http.can_accept_call())
            && self.handle.with_front(|front| front.response_budget()) > 0
    }

    fn poll_woken(&mut self, allowance: &mut Allowance) {
        while !allowance.is_used()
            && let Some(stream) = self.woken.pop()
        {
            self.by_stream
                .get(&stream)
                .inspect(|request| request.waker.rearm());
            self.poll(stream, allowance);
        }
    }

    fn poll(&mut self, stream: StreamId, allowance: &mut Allowance) {
        let Some(request) = self.by_stream.get_mut(&stream) else {
            return;
        };
        if request.poll(allowance).is_ready() {
            return self.remove(stream);
        }
        let (exchange, report) = (&request.exchange, request.exchange.take_report());
        let state = RouteState {
            kept_bytes: exchange.input_bytes(),
            // The time for which the server makes a message wait is not the client's.
            is_partial: exchange.partial_since().is_some() && !report.waits_for_capacity,
            held_bytes: exchange.held_bytes(),
            subscription: exchange.subscription(),
        };
        self.handle
            .with_http2(|http2| http2.update_route(stream, state));
        if report.waits_for_capacity {
            self.blocked.insert(stream);
        } else {
            self.blocked.remove(&stream);
        }
        if let Some(at_ns) = report.deadline_ns {
            // A request that makes several calls may have several deadlines, one after the other.
            if let Some(earlier_ns) = request.deadline_ns.replace(at_ns) {
                self.deadlines.remove(&(earlier_ns, stream));
            }
            self.deadlines.insert((at_ns, stream));
        }
    }
}
