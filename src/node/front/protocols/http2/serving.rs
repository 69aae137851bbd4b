//! Passes the complete messages of a connection's calls to the gate.

use super::connection::{Decompression, Http2, Stage};
use super::lanes::Lane;
use super::route_events::RouteEvent;
use super::stream::{Call, Kind, Phase, Stream};
use crate::access::identity::Freshness;
use crate::flow_control::scheduler::Allowance;
use crate::flow_control::turn::TurnContext;
use crate::protocols::calls::Calls;
use crate::waiting::waiter::RequestInfo;
use arrayvec::ArrayVec;
use quoin_etcd::maintenance::mark_user_agent;
use quoin_etcd::{Method, Status, gzip};
use quoin_http2::StreamId;
use quoin_protocol::api;
use quoin_state::limits;
use std::task::Poll;

/// A compressed gRPC message up to this size is decompressed by the worker itself; a longer one by
/// a helper thread. The slowest messages take about a microsecond for each compressed byte.
const GZIP_BYTES_INLINE: usize = limits::KIB;
/// Compressed bytes that count as one more request in a [`limits::QUANTUM`] if the worker decompresses them.
const GZIP_BYTES_PER_COST: usize = 8;

/// A message that waits for capacity keeps its place, and later ones of its lane may pass it. An attempt that fails
/// costs no allowance, so nothing else would bound the attempts: a lane is left after this many have failed.
const PASSED_MAX: usize = 64;

impl Http2<'_> {
    /// Returns whether the connection is at a limit that makes all messages of this lane wait.
    pub(super) fn is_full_for(&self, lane: Lane) -> bool {
        let connection = &*self.front.client.connection;
        match lane {
            // Only the unsent responses to renewals count here. A single large response can exceed the connection's
            // limit on output, and a lease could expire while its renewal waits for that response to be sent.
            Lane::Renewals => {
                connection.is_full_for_renewals()
                    || self.state.sender.backlog().0.renewals >= limits::OUTPUT_BYTES_PER_CONNECTION
            }
            Lane::Messages => connection.is_full_for_streams(),
            Lane::Calls => connection.is_full(),
            Lane::Puts | Lane::Transactions => {
                connection.is_full()
                    && (self.state.started[lane as usize] >= limits::WRITES_RESERVED
                        || connection.is_full_for_reserved_writes())
            }
        }
    }

    /// Records which lanes wait for a limit, for [`Http2::has_work`].
    pub(super) fn note_full_lanes(&mut self) {
        self.state.was_lane_full =
            Lane::ALL.map(|lane| !self.state.lanes.of(lane).is_empty() && self.is_full_for(lane));
    }

    /// Serves waiting messages until the allowance is used, or none can continue.
    pub(super) fn serve_lanes(&mut self, allowance: &mut Allowance) {
        let mut lanes = ArrayVec::from(Lane::ALL);
        lanes.retain(|lane| !self.state.lanes.of(*lane).is_empty());
        while !lanes.is_empty() && !allowance.is_used() {
            let share = allowance.left().div_ceil(lanes.len());
            // What a lane leaves goes to those that have used their share.
            lanes.retain(|lane| {
                let cost = self.serve_lane(*lane, share);
                allowance.charge(cost);
                cost >= share
            });
        }
    }

    /// Serves a lane until that has cost `cost_max`; returns the cost.
    fn serve_lane(&mut self, lane: Lane, cost_max: usize) -> usize {
        let mut turn = TurnContext::new(self.front.reader, self.now_ns());
        turn.cost_max = cost_max;
        let mut passed = ArrayVec::<_, PASSED_MAX>::new();
        while !turn.is_over()
            && !passed.is_full()
            && !self.is_full_for(lane)
            && !self.front.client.close_if_over_budget()
            && let Some(id) = self.state.lanes.of_mut(lane).pop_front()
        {
            match self.serve(id, lane, &mut turn) {
                Poll::Pending => passed.push(id),
                Poll::Ready(Ok(())) => {}
                Poll::Ready(Err(status)) => {
                    turn.cost += 1;
                    self.end_call(id, Err(status));
                }
            }
        }
        for id in passed.into_iter().rev() {
            self.state.lanes.of_mut(lane).push_front(id);
        }
        turn.cost
    }

    /// Serves the first message of a stream that has left its lane, and those that join its run. `Pending` if it has to
    /// keep its place.
    fn serve(
        &mut self,
        id: StreamId,
        lane: Lane,
        turn: &mut TurnContext<'_>,
    ) -> Poll<Result<(), Status>> {
        let bytes_max = self.decompressed_bytes_max();
        let stream = self.state.streams.get(&id);
        let found = stream.and_then(|it| Some((it, it.call()?, it.incoming.message()?)));
        let Some((stream, call, message)) = found else {
            return Poll::Ready(Ok(()));
        };
        call.check(&stream.incoming, message, self.now_ns())?;
        let is_lasting = call.method().is_stream() || call.method().is_open_ended();
        if self.front.gate.is_stopping() || self.state.stage > Stage::Serving && is_lasting {
            self.turn_away(id);
            return Poll::Ready(Ok(()));
        }
        let bytes = if message.is_compressed {
            bytes_max
        } else {
            message.bytes.len()
        };
        // Renewals do not wait for capacity. The writes of other clients can fill the window, and a lease must not
        // expire because of them.
        if lane != Lane::Renewals && !self.front.has_capacity_for(bytes) {
            return Poll::Pending;
        }
        let decompressed = if message.is_compressed {
            Some(std::task::ready!(self.decompress(id, turn))?)
        } else {
            None
        };
        self.start(id, decompressed.as_deref());
        let count = self.pass_to_gate(id, decompressed.as_deref(), turn);
        self.consume_message(id);
        for _ in 1..count {
            let id = self
                .state
                .lanes
                .of_mut(lane)
                .pop_front()
                .expect("it has joined the run");
            self.start(id, None);
            self.consume_message(id);
        }
        Poll::Ready(Ok(()))
    }

    /// Records that the oldest unserved message of a call is being served. If it was compressed, `decompressed` has its
    /// content.
    fn start(&mut self, id: StreamId, decompressed: Option<&[u8]>) {
        let client = &mut self.front.client;
        let Some(Stream {
            kind: Kind::Call(call),
            incoming,
            ..
        }) = self.state.streams.get_mut(&id)
        else {
            unreachable!("only an open call is served");
        };
        let message = decompressed.unwrap_or(incoming.message().expect("it is complete").bytes);
        let (method, number) = (call.method(), id.0.into());
        self.state.started[Lane::of(method) as usize] += usize::from(call.phase == Phase::Opened);
        (call.phase, call.active_ns) = (Phase::Started, client.shared.now_ns());
        call.unanswered += usize::from(method.has_response_per_message());
        client.record_message(&mut call.timed, number, message);
        let counters = &client.shared.metrics.call_counters;
        counters.received_bytes.add(message.len() as u64);
        counters.of(method).received.add(1);
        if let (Method::Watch, Some(library)) = (method, call.head.library) {
            client.connection.watches.libraries.insert(number, library);
        }
    }

    /// Passes the first message of a call to the gate, with the next ones in its lane that may join its run. Returns how
    /// many were served.
    fn pass_to_gate(
        &mut self,
        id: StreamId,
        decompressed: Option<&[u8]>,
        turn: &mut TurnContext<'_>,
    ) -> usize {
        let (now_ns, streams) = (self.now_ns(), &self.state.streams);
        let stream = &streams[&id];
        let call = stream.call().expect("only calls wait in lanes");
        let method = call.method();
        let mut message =
            decompressed.unwrap_or(stream.incoming.message().expect("it is complete").bytes);
        let marked = (method == Method::Snapshot && call.head.library.is_some())
            .then(|| mark_user_agent(message));
        message = marked.as_deref().unwrap_or(message);
        if call.needs_page {
            // Making the page takes long, so the runtime does it only for a client that may read it. The call first
            // passes the gate with an empty message, which only checks the permission, and is charged a whole quantum
            // for the page that follows.
            message = &[];
            turn.cost += limits::QUANTUM;
        }
        let has_runs = matches!(method, Method::Range | Method::Put);
        let later_max = if has_runs {
            self.front.run_length_max(turn) - 1
        } else {
            0
        };
        let later = self.state.lanes.of(Lane::of(method)).iter().take(later_max);
        let later = later.map_while(|id| {
            Some((
                id.0.into(),
                joining_message(streams.get(id)?, call, now_ns)?,
            ))
        });
        let client = &mut self.front.client;
        let caller = client
            .shared
            .access
            .caller(&mut client.connection.identity, call.token.credentials());
        let info = RequestInfo::new(id.0.into(), message.len(), caller.as_ref());
        Calls::new(self.front.gate, self.front.router).serve_calls(
            client,
            info,
            (method, message),
            later,
            Freshness::Unknown,
            turn,
        )
    }

    /// Drops the message that was served.
    fn consume_message(&mut self, id: StreamId) {
        let stream = self
            .state
            .streams
            .get_mut(&id)
            .expect("serving ends no stream");
        stream.incoming.is_in_lane = false;
        if !stream.call().is_some_and(|call| call.method().is_stream()) {
            return self.close_input(id);
        }
        let bytes = stream
            .incoming
            .message()
            .expect("it is complete")
            .framed_len();
        stream.incoming.consume(bytes);
        self.front.client.release_input(bytes);
        self.review_input(id);
    }

    /// Returns the longest message that a compressed one may decompress to.
    fn decompressed_bytes_max(&self) -> usize {
        self.front
            .message_bytes_max()
            .min(limits::WHOLE_MESSAGE_BYTES_MAX)
    }

    /// Decompresses the first message of a call: a short one at once, a long one on another thread.
    fn decompress(
        &mut self,
        id: StreamId,
        turn: &mut TurnContext<'_>,
    ) -> Poll<Result<Vec<u8>, Status>> {
        let bytes_max = self.decompressed_bytes_max();
        let compressed = self.state.streams[&id]
            .incoming
            .message()
            .expect("it is complete")
            .bytes;
        if compressed.len() <= GZIP_BYTES_INLINE {
            let result = gzip::decompress(compressed, bytes_max);
            // Decompression may fail only after it has produced `bytes_max` bytes, so a failure is charged for that
            // many.
            turn.charge_bytes(result.as_ref().map_or(bytes_max, Vec::len));
            turn.cost += compressed.len() / GZIP_BYTES_PER_COST;
            return Poll::Ready(result);
        }
        let charged = compressed.len() + bytes_max;
        if self.state.decompression.is_none() && self.front.input_capacity(charged) > 0 {
            if !self.front.client.charge_input(charged) {
                return Poll::Ready(Err(api::Error::TooManyRequests.into()));
            }
            self.state
                .events
                .push_back(RouteEvent::Decompress(compressed.to_vec(), bytes_max));
            self.state.decompression = Some(Decompression {
                stream: id,
                charged,
                result: None,
            });
        }
        self.take_decompressed(id)
            .map_or(Poll::Pending, Poll::Ready)
    }

    /// Takes the decompressed message of this stream, if the other thread has finished it. A connection has one
    /// decompression at a time, so the connection is queued for a quantum, in which its next compressed message can
    /// begin.
    pub(super) fn take_decompressed(&mut self, id: StreamId) -> Option<Result<Vec<u8>, Status>> {
        let done = self
            .state
            .decompression
            .take_if(|it| it.stream == id && it.result.is_some())?;
        self.front.client.release_input(done.charged);
        self.front.wait_for_quantum();
        done.result
    }

    /// Takes the result of [`RouteEvent::Decompress`].
    pub fn end_decompression(&mut self, result: Result<Vec<u8>, Status>) {
        let running = self.state.decompression.as_mut().expect("it was asked for");
        running.result = Some(result);
        let id = running.stream;
        if self
            .state
            .streams
            .get(&id)
            .is_none_or(|it| it.incoming.is_closed)
        {
            self.take_decompressed(id);
        }
    }
}

/// Returns the message of a stream if it may join the run that `first` begins.
fn joining_message<'s>(stream: &'s Stream, first: &Call, now_ns: u64) -> Option<&'s [u8]> {
    let (call, message) = (stream.call()?, stream.incoming.message()?);
    let may_join = call.method() == first.method()
        && call.token == first.token
        && !message.is_compressed
        && message.bytes.len() <= limits::RUN_REQUEST_BYTES
        && !call.is_late(now_ns)
        && !call.timed.is_sampled();
    may_join.then_some(message.bytes)
}
