//! Drives a byte protocol over many sockets from one thread.
//!
//! A request costs no task and no allocation. Each turn of the loop reads the received data, passes
//! the responses to the recorder, encodes the next requests of each connection into one buffer, and
//! writes that buffer with one call.

use std::collections::{BTreeSet, VecDeque};
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use quoin_transport::BlockingStream;

use super::worker::{Task, Worker, servers};
use crate::options::Options;
use crate::os::{Poll, reduce_timer_slack};
use crate::record::Failure;
use crate::socket::BufferedSocket;
use crate::workload::Op;

/// Accepts the id of a request and its outcome.
pub type OnResponse<'a> = &'a mut dyn FnMut(u32, Result<(), Failure>);

/// A protocol; each connection has a value of this type.
pub trait Codec: Default + Send {
    /// The name of the server in errors.
    const NAME: &'static str;

    /// Returns what a client sends first.
    fn handshake_bytes(&self) -> Vec<u8> {
        Vec::new()
    }

    /// Parses the server's response to the handshake at the beginning of `input`; returns its
    /// length, or `None` if it is incomplete.
    fn read_handshake(&mut self, _input: &[u8]) -> Result<Option<usize>, String> {
        Ok(Some(0))
    }

    /// Follows the handshake: logs in if the load has a user, and enables the features that it needs.
    fn prepare(&mut self, _stream: &BlockingStream, _options: &Options) -> Result<(), String> {
        Ok(())
    }

    /// Returns whether responses have left something to send, such as requests that were refused for
    /// an old token.
    fn has_pending(&self) -> bool {
        false
    }

    /// Appends what is pending to `out`, unless it waits for a token that another connection is about
    /// to receive.
    fn send_pending(&mut self, _out: &mut Vec<u8>) -> Result<(), String> {
        Ok(())
    }

    /// Returns the most requests in flight that the server accepts on one connection.
    fn in_flight_max(&self) -> usize {
        usize::MAX
    }

    /// Appends a request to `out`; its response will contain `id`.
    fn encode(&mut self, id: u32, op: &Op<'_>, out: &mut Vec<u8>) -> Result<(), String>;

    /// Processes the complete responses at the beginning of `input`; returns their length.
    fn decode(&mut self, input: &[u8], done: OnResponse<'_>) -> Result<usize, String>;
}

/// Marks a slot without a request.
const FREE_SLOT: u64 = u64::MAX;

/// The longest time that a waiting loop sleeps.
const MAX_SLEEP: Duration = Duration::from_millis(50);

struct Connection<C> {
    socket: BufferedSocket,
    codec: C,
    /// For each slot, the start time of its request, or `FREE_SLOT`.
    started: Vec<u64>,
    free: Vec<u32>,
    /// Whether the connection is in the queue of those that can send a request.
    queued: bool,
    /// Whether the connection is in the list of those with new bytes to send.
    dirty: bool,
    lost: bool,
}

/// The connections of one worker.
pub struct SocketWorker<C> {
    poll: Poll,
    connections: Vec<Connection<C>>,
    server: SocketAddr,
}

impl<C: Codec> SocketWorker<C> {
    /// Opens the connections of worker `worker`.
    pub fn connect(options: &Options, worker: usize) -> Result<SocketWorker<C>, String> {
        let limit = options.timeout.min(Duration::from_secs(5));
        let poll = Poll::new()?;
        let mut connections = Vec::new();
        for (number, server) in servers(options, worker).enumerate() {
            let connection = Connection::<C>::open(options, server, limit)?;
            let most = connection.codec.in_flight_max();
            if options.in_flight > most {
                return Err(format!(
                    "--in-flight {}: {} at {server} accepts at most {most} on one connection",
                    options.in_flight,
                    C::NAME
                ));
            }
            poll.add(connection.socket.stream.socket(), number)?;
            connections.push(connection);
        }
        Ok(SocketWorker {
            poll,
            connections,
            server: options.endpoints[0],
        })
    }
}

impl<C: Codec> Connection<C> {
    fn open(
        options: &Options,
        server: SocketAddr,
        limit: Duration,
    ) -> Result<Connection<C>, String> {
        let unreachable =
            |error: io::Error| format!("cannot reach {} at {server}: {error}", C::NAME);
        let stream = options.dialer.open(server, limit).map_err(unreachable)?;
        let mut connection = Connection {
            socket: BufferedSocket::new(stream, 64 << 10),
            codec: C::default(),
            started: Vec::new(),
            free: Vec::new(),
            queued: false,
            dirty: false,
            lost: false,
        };
        connection
            .handshake()
            .and_then(|()| connection.codec.prepare(&connection.socket.stream, options))
            .map_err(|why| format!("{} at {server}: {why}", C::NAME))?;
        let socket = connection.socket.stream.socket();
        socket.set_nonblocking(true).map_err(unreachable)?;
        Ok(connection)
    }

    fn handshake(&mut self) -> Result<(), String> {
        self.socket
            .stream
            .send(&self.codec.handshake_bytes())
            .map_err(|error| format!("the first bytes could not be sent: {error}"))?;
        loop {
            if let Some(length) = self.codec.read_handshake(self.socket.received())? {
                self.socket.consume(length);
                return Ok(());
            }
            match self.socket.read() {
                Ok(0) => return Err("the server closed the connection before it responded".into()),
                Ok(_) => {}
                Err(error) => {
                    return Err(format!(
                        "the server did not respond to the first bytes: {error}"
                    ));
                }
            }
        }
    }

    /// Returns the number of requests without a response.
    fn in_flight(&self) -> usize {
        let requests = self.started.iter().filter(|start| **start != FREE_SLOT);
        requests.count()
    }

    fn reset(&mut self, in_flight: usize) {
        self.started.clear();
        self.started.resize(in_flight, FREE_SLOT);
        self.free = (0..in_flight as u32).rev().collect();
        self.queued = false;
    }

    /// Reads all received data, and passes the outcome of each response to `done` with the start
    /// time of its request.
    fn receive(&mut self, done: &mut dyn FnMut(u64, Result<(), Failure>)) -> Result<(), String> {
        loop {
            let read = self.socket.read_available();
            let may_have_more = read.map_err(|error| match error.kind() {
                io::ErrorKind::UnexpectedEof => "closed by the server".to_string(),
                kind => kind.to_string(),
            })?;
            self.process_responses(done)?;
            if !may_have_more {
                return Ok(());
            }
        }
    }

    fn process_responses(
        &mut self,
        done: &mut dyn FnMut(u64, Result<(), Failure>),
    ) -> Result<(), String> {
        let mut unknown_id = None;
        let on_response = &mut |id: u32, outcome| match self.started.get_mut(id as usize) {
            Some(start) if *start != FREE_SLOT => {
                done(std::mem::replace(start, FREE_SLOT), outcome);
                self.free.push(id);
            }
            _ => unknown_id = Some(id),
        };
        let used = self.codec.decode(self.socket.received(), on_response)?;
        if let Some(id) = unknown_id {
            return Err(format!(
                "a response to request {id}, which is not in flight"
            ));
        }
        self.socket.consume(used);
        Ok(())
    }
}

/// The state of a phase.
struct PhaseRun<'s, C> {
    task: Task,
    connections: &'s mut [Connection<C>],
    /// The connections that can send a request.
    ready: VecDeque<usize>,
    dirty: Vec<usize>,
    /// The connections whose codecs have something to send.
    pending: BTreeSet<usize>,
    in_flight: usize,
    alive: usize,
    /// When the last response arrived.
    last_response: u64,
}

impl<C: Codec> Worker for SocketWorker<C> {
    fn run(&mut self, task: Task) -> Result<(), String> {
        reduce_timer_slack();
        let depth = task.in_flight();
        for connection in &mut self.connections {
            connection.reset(depth.min(connection.codec.in_flight_max()));
        }
        let now = task.now();
        let mut phase_run = PhaseRun {
            task,
            ready: VecDeque::new(),
            dirty: Vec::new(),
            pending: BTreeSet::new(),
            in_flight: 0,
            alive: self.connections.iter().filter(|one| !one.lost).count(),
            last_response: now,
            connections: &mut self.connections,
        };
        if phase_run.alive == 0 {
            return Err(format!(
                "every connection to {} at {} is lost",
                C::NAME,
                self.server
            ));
        }
        for number in 0..phase_run.connections.len() {
            phase_run.enqueue(number);
        }
        phase_run.run(&mut self.poll)?;
        phase_run.task.finish();
        Ok(())
    }
}

impl<C: Codec> PhaseRun<'_, C> {
    fn run(&mut self, poll: &mut Poll) -> Result<(), String> {
        loop {
            let now = self.task.now();
            self.task.recorder.advance(now);
            self.send(now)?;
            if self.task.pacer.is_finished(now) && self.in_flight == 0 || self.alive == 0 {
                break;
            }
            if self.timed_out(now) {
                break;
            }
            let due = self.task.pacer.next_due(now);
            let due = due.filter(|_| !self.ready.is_empty());
            let wait = due.map_or(MAX_SLEEP, |due| {
                Duration::from_nanos(due.saturating_sub(now))
            });
            let woken = poll.wait(wait.min(MAX_SLEEP))?;
            let now = self.task.now();
            for &number in woken {
                self.receive(number, now);
            }
        }
        Ok(())
    }

    /// Fails the requests in flight if no response has arrived for too long.
    fn timed_out(&mut self, now: u64) -> bool {
        let timeout = self.task.options.timeout.as_nanos() as u64;
        if self.in_flight == 0 {
            self.last_response = now;
        }
        let timed_out = now.saturating_sub(self.last_response) > timeout;
        if timed_out {
            for number in 0..self.connections.len() {
                // An idle connection has not failed, because it waits for no response.
                if self.connections[number].in_flight() > 0 {
                    self.fail_connection(number, now, "timed out".into());
                }
            }
        }
        timed_out
    }

    /// Queues what the codecs have to send. The latency of a repeated request includes the login.
    fn send_pending(&mut self) -> Result<(), String> {
        for number in std::mem::take(&mut self.pending) {
            let connection = &mut self.connections[number];
            if connection.lost {
                continue;
            }
            connection.codec.send_pending(&mut connection.socket.out)?;
            if connection.codec.has_pending() {
                self.pending.insert(number);
            } else if !std::mem::replace(&mut connection.dirty, true) {
                self.dirty.push(number);
            }
        }
        Ok(())
    }

    /// Creates all requests that may be sent now, and writes once to each connection.
    fn send(&mut self, now: u64) -> Result<(), String> {
        self.send_pending()?;
        let open = self.task.options.rate.is_some();
        while let Some(&number) = self.ready.front() {
            let connection = &mut self.connections[number];
            if connection.lost || connection.free.is_empty() {
                connection.queued = false;
                self.ready.pop_front();
                continue;
            }
            let Some(start) = self.task.pacer.take(now) else {
                break;
            };
            let Some(slot) = connection.free.pop() else {
                break;
            };
            connection.started[slot as usize] = start;
            let op = self.task.generator.next(start);
            connection
                .codec
                .encode(slot, &op, &mut connection.socket.out)?;
            self.in_flight += 1;
            if !connection.dirty {
                connection.dirty = true;
                self.dirty.push(number);
            }
            if open {
                // An open loop distributes requests over the connections; a closed loop fills each
                // one.
                self.ready.rotate_left(1);
            }
        }
        let mut dirty = std::mem::take(&mut self.dirty);
        for number in dirty.drain(..) {
            self.connections[number].dirty = false;
            if let Err(error) = self.connections[number].socket.flush() {
                let why = format!("connection lost: {}", error.kind());
                self.fail_connection(number, now, why.into());
            }
        }
        self.dirty = dirty;
        Ok(())
    }

    fn receive(&mut self, number: usize, now: u64) {
        let connection = &mut self.connections[number];
        if connection.lost {
            return;
        }
        let recorder = &mut self.task.recorder;
        let mut answered = 0;
        let result = connection
            .socket
            .flush()
            .map_err(|error| error.kind().to_string())
            .and_then(|()| {
                connection.receive(&mut |start, outcome| {
                    answered += 1;
                    recorder.record(start, now, outcome);
                })
            });
        if connection.codec.has_pending() {
            self.pending.insert(number);
        }
        if answered > 0 {
            self.in_flight -= answered;
            self.last_response = now;
            self.enqueue(number);
        }
        if let Err(why) = result {
            self.fail_connection(number, now, format!("connection lost: {why}").into());
        }
    }

    fn enqueue(&mut self, number: usize) {
        let connection = &mut self.connections[number];
        if !connection.queued && !connection.lost && !connection.free.is_empty() {
            connection.queued = true;
            self.ready.push_back(number);
        }
    }

    /// Gives up a connection. Every request on it has failed; if there is none, the connection
    /// itself counts as one failure.
    fn fail_connection(&mut self, number: usize, now: u64, why: Failure) {
        let connection = &mut self.connections[number];
        if connection.lost {
            return;
        }
        connection.lost = true;
        self.alive -= 1;
        let busy = connection.in_flight();
        connection.started.fill(FREE_SLOT);
        self.in_flight -= busy;
        for _ in 0..busy.max(1) {
            self.task.recorder.record_failure(now, why.clone());
        }
    }
}
