//! Watches over quoin's native protocol, with one thread, and one stream on each connection.

use std::io::{self, Read};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::time::{Duration, Instant};

use quoin_client::Account;
use quoin_protocol::api::{EventKind, WatchCreate, WatchRequest};
use quoin_protocol::wire::{
    self, Decoded, FrameDecoder, HelloStatus, Reply, SERVER_PREAMBLE_BYTES, client_preamble,
    read_server_preamble,
};
use quoin_transport::BlockingStream;

use super::event_checker::{EventChecker, KeyVersion, Layout, ObservedEvent};
use super::options::WatchPlan;
use super::watcher::{StopCondition, Watcher};
use crate::login::log_in;
use crate::os::Poll;
use crate::socket::BufferedSocket;

/// The stream id of each connection's watches.
const STREAM: u64 = 1;

/// The connections and their watches.
pub struct NativeWatcher {
    poll: Poll,
    connections: Vec<Connection>,
}

/// A connection with one watch stream. The id of a watch is its index on the connection.
pub struct Connection {
    socket: BufferedSocket,
    decoder: FrameDecoder,
    /// The number of the connection's first watch; the others follow.
    first: u64,
    /// The number of watches that the server has confirmed.
    pub created: u64,
}

/// Receives the messages of a connection's watches.
pub trait ReplyHandler {
    /// Processes any reply except the confirmation of a watch.
    fn handle(&mut self, first: u64, reply: &Reply<'_>) -> Result<(), String>;
}

impl NativeWatcher {
    /// Connects, and opens all watches.
    pub fn open(plan: &WatchPlan) -> Result<NativeWatcher, String> {
        let layout = plan.layout();
        let mut poll = Poll::new()?;
        let mut connections = Vec::with_capacity(plan.connections);
        for number in 0..plan.connections {
            let server = plan.writes.endpoints[number % plan.writes.endpoints.len()];
            let dialer = &plan.writes.dialer;
            let socket = dialer
                .open(server, Duration::from_secs(5))
                .map_err(|error| format!("cannot reach quoin at {server}: {error}"))?;
            let first = number as u64 * plan.watches;
            let account = dialer.account.as_ref();
            let connection =
                Connection::begin(socket, server, account, &layout, first, plan.watches)?;
            poll.add(connection.socket(), number)?;
            connections.push(connection);
        }
        let limit = Instant::now() + plan.writes.timeout + Duration::from_secs(60);
        let mut waiting: usize = connections.len();
        while waiting > 0 {
            if Instant::now() > limit {
                return Err("the server did not confirm all watches in time".into());
            }
            for &number in poll.wait(Duration::from_millis(50))? {
                let connection = &mut connections[number];
                let before = connection.created;
                connection.advance(&mut RejectReplies)?;
                if before < plan.watches && connection.created == plan.watches {
                    waiting -= 1;
                }
            }
        }
        Ok(NativeWatcher { poll, connections })
    }
}

/// Treats every message as an error.
struct RejectReplies;

impl ReplyHandler for RejectReplies {
    fn handle(&mut self, _first: u64, reply: &Reply<'_>) -> Result<(), String> {
        Err(format!("unexpected reply before the load began: {reply:?}"))
    }
}

impl Watcher for NativeWatcher {
    fn run(
        &mut self,
        event_checker: EventChecker,
        until: &StopCondition,
    ) -> Result<EventChecker, String> {
        let mut recorder = EventRecorder {
            event_checker,
            until,
            observed: Vec::new(),
        };
        loop {
            let now = until.now();
            recorder.event_checker.advance(now);
            if until.is_finished(&recorder.event_checker, now) {
                return Ok(recorder.event_checker);
            }
            for &number in self.poll.wait(Duration::from_millis(20))? {
                self.connections[number].advance(&mut recorder)?;
            }
        }
    }
}

/// Passes events to the checker.
struct EventRecorder<'l> {
    event_checker: EventChecker,
    until: &'l StopCondition,
    /// The events of the current frame.
    observed: Vec<ObservedEvent>,
}

impl ReplyHandler for EventRecorder<'_> {
    fn handle(&mut self, first: u64, reply: &Reply<'_>) -> Result<(), String> {
        let now = self.until.now();
        let Reply::WatchEvents {
            watch_ids, events, ..
        } = reply
        else {
            return Err(format!("unexpected message about a watch: {reply:?}"));
        };
        self.observed.clear();
        for event in events.iter() {
            let key_version = KeyVersion {
                version: event.kv.version,
                revision: event.kv.mod_revision,
            };
            self.event_checker
                .check_previous(now, event.prev_kv.is_some());
            let value = (event.kind == EventKind::Put).then_some(event.kv.value);
            match self.event_checker.read(event.kv.key, key_version, value) {
                Ok(observed) => self.observed.push(observed),
                Err(wrong) => self.event_checker.wrong(now, wrong),
            }
        }
        for observed in &self.observed {
            let watches = watch_ids.iter().map(|id| first.wrapping_add(id as u64));
            self.event_checker.record_event(watches, observed, now);
        }
        Ok(())
    }
}

impl Connection {
    /// Exchanges preambles, logs in if there is an account, and requests `watches` watches, the first of
    /// which has the number `first`.
    pub fn begin(
        stream: BlockingStream,
        server: SocketAddr,
        account: Option<&Arc<Account>>,
        layout: &Layout,
        first: u64,
        watches: u64,
    ) -> Result<Connection, String> {
        handshake(&stream, account).map_err(|why| format!("quoin at {server}: {why}"))?;
        let mut socket = BufferedSocket::new(stream, 4096);
        for watch in first..first + watches {
            let (key, range_end) = layout.key_range(watch);
            let create = WatchCreate {
                key: &key,
                range_end: &range_end,
                prev_kv: layout.previous_values,
                ..WatchCreate::default()
            };
            wire::encode_watch(&WatchRequest::Create(create), STREAM, &mut socket.out)
                .map_err(|error| format!("the request cannot be encoded: {error}"))?;
        }
        Ok(Connection {
            socket,
            decoder: FrameDecoder::replies(usize::MAX),
            first,
            created: 0,
        })
    }

    /// Returns the socket, to wait for it.
    pub fn socket(&self) -> &TcpStream {
        self.socket.stream.socket()
    }

    /// Writes what the socket accepts, and reads all available data.
    pub fn advance(&mut self, handler: &mut impl ReplyHandler) -> Result<(), String> {
        let sent = self.socket.flush();
        sent.map_err(|error| format!("lost: {error}"))?;
        loop {
            let read = self.socket.read_available();
            let may_have_more = read.map_err(|error| match error.kind() {
                io::ErrorKind::UnexpectedEof => {
                    "the server closed a connection with watches".to_string()
                }
                _ => format!("a connection with watches is lost: {error}"),
            })?;
            self.take(handler)?;
            if !may_have_more {
                return Ok(());
            }
        }
    }

    fn take(&mut self, handler: &mut impl ReplyHandler) -> Result<(), String> {
        let malformed = |error| format!("a malformed reply: {error}");
        let mut at = 0;
        loop {
            let decoded = self.decoder.decode(&self.socket.received()[at..]);
            let (frame, consumed) = match decoded.map_err(malformed)? {
                Decoded::NeedMore { .. } => break,
                Decoded::Frame { frame, consumed } => (frame, consumed),
                Decoded::Unsupported { what, .. } => return Err(malformed(what)),
            };
            at += consumed;
            let (_, reply) = wire::decode_reply(&frame).map_err(malformed)?;
            match &reply {
                Reply::WatchCreated {
                    watch_id: -1,
                    reason,
                } => {
                    return Err(format!("a watch was refused: {reason}"));
                }
                Reply::WatchCreated { watch_id, .. } if *watch_id == self.created as i64 => {
                    self.created += 1;
                }
                Reply::Refused(refusal) => {
                    return Err(format!("refused by the server: {}", refusal.message));
                }
                reply => handler.handle(self.first, reply)?,
            }
        }
        self.socket.consume(at);
        Ok(())
    }
}

/// Exchanges the preambles and logs in; afterwards the socket is non-blocking.
fn handshake(mut stream: &BlockingStream, account: Option<&Arc<Account>>) -> Result<(), String> {
    let socket = stream.socket();
    let describe = |error: io::Error| error.to_string();
    socket.set_nodelay(true).map_err(describe)?;
    socket
        .set_read_timeout(Some(Duration::from_secs(5)))
        .map_err(describe)?;
    stream.send(&client_preamble()).map_err(describe)?;
    let mut hello = [0; SERVER_PREAMBLE_BYTES];
    stream.read_exact(&mut hello).map_err(describe)?;
    let hello = read_server_preamble(&hello).map_err(|error| error.to_string())?;
    match hello.map(|hello| hello.status) {
        Some(HelloStatus::Accepted) => {
            // Watches outlive their token, so it is never renewed.
            log_in(stream, account)?;
            socket.set_nonblocking(true).map_err(describe)
        }
        other => Err(format!("it refuses the connection: {other:?}")),
    }
}
