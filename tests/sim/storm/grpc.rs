//! The calls of a client over gRPC, together with what the runtime does for its connection.

use super::calls::{Call, OpenCall};
use super::http2::{Arrival, Http2Client, Stack};
use super::link::{Link, Pipe};
use crate::{MS, SECOND};
use quoin_etcd::Method;
use quoin_front::{ConnectionId, Front, Http2Settings, SocketAction};
use quoin_state::limits;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// What a client's socket buffers besides the bytes of one step.
const SEND_BUFFER_BYTES: usize = 32 << 10;
/// More than a client ever has of DATA that waits for its socket.
const QUEUED_BYTES_MAX: usize = 256 << 10;
/// After this time, a watch that was refused for lack of a leader is tried again.
const RETRY_NS: u64 = 500 * MS;
const DEADLINE_EXCEEDED: &str = "4";
const UNAVAILABLE: &str = "14";

pub struct GrpcConnection {
    pub client: Http2Client,
    stack: Stack,
    link: Link,
    up: Pipe,
    down: Pipe,
    /// The calls that have no stream yet, each with its timeout in milliseconds, or 0.
    unsent: VecDeque<(u64, u16)>,
    numbers: BTreeMap<u32, u64>,
    streams: BTreeMap<u64, u32>,
    /// The stream on which grpc-go renews, and its unanswered renewals.
    renewals: Option<(u32, VecDeque<u64>)>,
    /// The streams of [`Call::LargeEvent`] whose watches were created.
    created: BTreeSet<u32>,
    has_frozen_streams: bool,
    retries: VecDeque<(u64, u64)>,
    pub refusals: usize,
    /// Whether the runtime would run the connection's task, even if nothing arrives.
    is_woken: bool,
    /// Of all bytes that the server has sent.
    pub checksum: crc32fast::Hasher,
}

impl GrpcConnection {
    pub fn new(
        front: &mut Front,
        id: ConnectionId,
        stack: Stack,
        link: Link,
        window: usize,
    ) -> GrpcConnection {
        front.connection(id).unwrap().require_http1();
        front.begin_http2(id, Http2Settings::default());
        GrpcConnection {
            client: Http2Client::new(stack, window),
            stack,
            link,
            up: Pipe::default(),
            down: Pipe::default(),
            unsent: VecDeque::new(),
            numbers: BTreeMap::new(),
            streams: BTreeMap::new(),
            renewals: None,
            created: BTreeSet::new(),
            has_frozen_streams: false,
            retries: VecDeque::new(),
            refusals: 0,
            is_woken: true,
            checksum: crc32fast::Hasher::new(),
        }
    }

    pub fn begin(&mut self, number: u64, timeout_ms: u16) {
        self.unsent.push_back((number, timeout_ms));
    }

    /// Begins a call for a client behind a proxy, which then freezes. Nothing is promised to that client.
    pub fn begin_frozen(&mut self, call: Call) {
        let (method, message) = call.message();
        let id = self.client.open(method, &[]);
        self.client.send(id, &message, method != Method::Watch);
        self.client.freeze(id);
        self.has_frozen_streams = true;
    }

    pub fn cancel(&mut self, number: u64) {
        if let Some(id) = self.streams.remove(&number) {
            self.numbers.remove(&id);
            self.client.cancel(id);
        }
    }

    /// Records that the front has reported the connection as changed.
    pub fn wake(&mut self) {
        self.is_woken = true;
    }

    /// Sends and receives; returns whether anything has moved, or will by itself.
    pub fn step(
        &mut self,
        front: &mut Front,
        id: ConnectionId,
        open: &mut BTreeMap<u64, OpenCall>,
        now_ns: u64,
    ) -> bool {
        while let Some(&(_, number)) = self.retries.front().filter(|it| it.0 <= now_ns) {
            self.retries.pop_front();
            self.begin(number, 0);
        }
        while self.client.can_open()
            && let Some((number, timeout_ms)) = self.unsent.pop_front()
        {
            open.get(&number)
                .inspect(|it| self.send_call(number, it.call, timeout_ms));
        }
        self.client
            .fill_output(self.link.up_bytes.min(limits::READ_BYTES_PER_TURN) + SEND_BUFFER_BYTES);
        let sent = self.up.send(
            self.client.output.as_slices().0,
            self.link.up_bytes,
            now_ns + self.link.delay_ns,
        );
        self.client.output.drain(..sent);
        let has_run = self.run_task(front, id, now_ns);
        // grpc-go stops reading while many frames other than DATA wait for its socket.
        let is_reading = self.stack != Stack::Go || self.client.output.len() < QUEUED_BYTES_MAX;
        let received = self
            .down
            .receive(if is_reading { usize::MAX } else { 0 }, now_ns);
        self.checksum.update(&received);
        let mut arrivals = Vec::new();
        self.client
            .receive(&received, |id, arrival| arrivals.push((id, arrival)));
        for (id, arrival) in arrivals {
            self.end_call(id, &arrival, open, now_ns);
        }
        // Others may have to wait until the server has noticed that a stream is frozen.
        let due_ns = front.http2(id).unwrap().due_ns();
        let is_noticing = self.has_frozen_streams && due_ns.is_some_and(|it| it <= now_ns + SECOND);
        let is_moving = self.up.is_moving(now_ns)
            || is_reading && !self.down.is_empty()
            || self.down.is_moving(now_ns)
            || !self.retries.is_empty()
            || is_noticing;
        sent > 0 || has_run || !received.is_empty() || is_moving
    }

    /// Runs the connection in its front only if the runtime would, so that a missing wake-up is found.
    fn run_task(&mut self, front: &mut Front, id: ConnectionId, now_ns: u64) -> bool {
        let can_read = front.http2(id).unwrap().can_read();
        let capacity = if can_read {
            front.connection(id).unwrap().input_capacity(1)
        } else {
            0
        };
        let bytes = self
            .up
            .receive(capacity.min(limits::READ_BYTES_PER_TURN), now_ns);
        let mut http2 = front.at(now_ns).http2(id).unwrap();
        assert_eq!(
            http2.socket_action(),
            SocketAction::Open,
            "a client is disconnected"
        );
        if !self.is_woken && bytes.is_empty() && http2.due_ns().is_none_or(|due_ns| due_ns > now_ns)
        {
            return false;
        }
        http2.receive(&bytes);
        let output = http2.output();
        let sent = self
            .down
            .send(output, self.link.down_bytes, now_ns + self.link.delay_ns);
        let has_more = sent < output.len();
        if sent > 0 {
            http2.sent(sent);
        }
        while http2.next_event().is_some() {}
        self.is_woken = has_more || http2.has_work();
        true
    }

    fn send_call(&mut self, number: u64, call: Call, timeout_ms: u16) {
        let (method, message) = call.message();
        if method == Method::LeaseKeepAlive && self.stack == Stack::Go {
            let open = || (self.client.open(method, &[]), VecDeque::new());
            let (id, unanswered) = self.renewals.get_or_insert_with(open);
            unanswered.push_back(number);
            return self.client.send(*id, &message, false);
        }
        let timeout = format!("{timeout_ms}m");
        let metadata = match call {
            Call::Watch => &[("hasleader", "true")][..],
            _ if timeout_ms > 0 => &[("grpc-timeout", &*timeout)],
            _ => &[],
        };
        let id = self.client.open(method, metadata);
        self.client.send(id, &message, method != Method::Watch);
        self.numbers.insert(id, number);
        self.streams.insert(number, id);
    }

    /// Ends the call that this completes, if any. A watch counts as complete once it is created, and its stream stays open.
    fn end_call(
        &mut self,
        id: u32,
        arrival: &Arrival,
        open: &mut BTreeMap<u64, OpenCall>,
        now_ns: u64,
    ) {
        if let Some((_, unanswered)) = self.renewals.as_mut().filter(|it| it.0 == id) {
            assert_eq!(
                *arrival,
                Arrival::Message,
                "the stream of renewals has ended"
            );
            open.remove(&unanswered.pop_front().unwrap());
            return;
        }
        let Some(&number) = self.numbers.get(&id) else {
            return;
        };
        let call = &open[&number];
        let is_refused = *arrival == Arrival::Status(UNAVAILABLE.into());
        match arrival {
            Arrival::Message if call.call == Call::LargeEvent && !self.created.insert(id) => {
                self.client.cancel(id);
                open.remove(&number);
            }
            Arrival::Message if call.call != Call::Watch => return,
            Arrival::Status(_) if is_refused && call.call == Call::Watch => {
                self.refusals += 1;
                self.retries.push_back((now_ns + RETRY_NS, number));
            }
            Arrival::Message => drop(open.remove(&number)),
            Arrival::Status(code) if code == "0" => drop(open.remove(&number)),
            Arrival::Status(code) if code != DEADLINE_EXCEEDED => panic!("{call:?}: {arrival:?}"),
            Arrival::Status(_) | Arrival::Reset(_) => {
                assert!(call.may_give_up, "{call:?}: {arrival:?}");
                open.remove(&number);
            }
        }
        self.numbers.remove(&id);
        self.streams.remove(&number);
    }
}
