//! Expensive watches: many of them on one key or in overlapping intervals, watches that lag behind,
//! and clients that leave thousands of them at once.

use std::io::{BufReader, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::thread;

use quoin_client::raw::{Options, Receiver};
use quoin_protocol::api::{WatchCreate, WatchRequest};
use quoin_protocol::wire::{self, Reply};

use super::calls::{empty_calls, fill, holding, long_names};
use super::frames::*;
use super::{Misbehaviour, Result, ensure, sockets};
use crate::grpc;
use crate::grpc_messages::{DELETE, PUT, WATCH, field, framed, number, put};

/// All clients of this file.
pub const ALL: &[Misbehaviour] = &[
    LARGE_EVENTS,
    LARGE_PREVIOUS_VALUES,
    OVERLAPPING_INTERVALS,
    LAGGING_STREAMS,
    MILLION_INTERVALS,
    IDLE_WATCHES,
];

/// The largest flow-control window.
const WINDOW: u32 = (1 << 31) - 1;

/// Returns the message that creates a watch.
pub fn create(key: &[u8], end: &[u8], options: &[u8]) -> Vec<u8> {
    let create = [&field(1, key), &field(2, end), options].concat();
    framed(&field(1, &create))
}

/// A client with one watch stream, whose flow control never stops the server.
pub struct Watcher {
    input: BufReader<TcpStream>,
    /// The received part of an incomplete message.
    rest: Vec<u8>,
    /// The requests that wait for the stream's window, and what is left of that.
    unsent: Vec<u8>,
    window: usize,
}

impl Watcher {
    /// Sends these messages on a new stream, and waits for `count` confirmations.
    pub fn open(server: SocketAddr, creates: &[u8], count: usize) -> Result<Watcher> {
        let bytes = [
            greeting(&[(INITIAL_WINDOW_SIZE, WINDOW)]),
            frame(SETTINGS, ACK, 0, b""),
            frame(WINDOW_UPDATE, 0, 0, &(WINDOW - 65_535).to_be_bytes()),
            open_call(1, WATCH),
        ]
        .concat();
        let mut watcher = Watcher {
            input: BufReader::new(sockets::open(server, &bytes)?),
            rest: Vec::new(),
            unsent: creates.to_vec(),
            window: 0,
        };
        watcher.send(65_535)?;
        watcher.receive(count)?;
        Ok(watcher)
    }

    /// Sends further requests after the stream's window has grown by `bytes`.
    fn send(&mut self, bytes: usize) -> Result<()> {
        let count = self.unsent.len().min(self.window + bytes);
        self.window = self.window + bytes - count;
        for part in self.unsent[..count].chunks(16_384) {
            self.input.get_mut().write_all(&frame(DATA, 0, 1, part))?;
        }
        self.unsent.drain(..count);
        Ok(())
    }

    /// Reads until `count` messages have arrived; returns the number of frames that held them.
    pub fn receive(&mut self, count: usize) -> Result<usize> {
        let (mut received, mut frames) = (0, 0);
        while received < count {
            let mut head = [0; 9];
            self.input.read_exact(&mut head)?;
            let length = u32::from_be_bytes([0, head[0], head[1], head[2]]);
            let mut payload = vec![0; length as usize];
            self.input.read_exact(&mut payload)?;
            if let ([.., WINDOW_UPDATE, _, 0, 0, 0, 1], Some(bytes)) = (head, payload.first_chunk())
            {
                self.send(u32::from_be_bytes(*bytes) as usize)?;
            }
            if head[3] != DATA {
                continue;
            }
            frames += 1;
            self.rest.extend(payload);
            let mut at = 0;
            while let Some(prefix) = self.rest.get(at..at + 5) {
                let length = u32::from_be_bytes([prefix[1], prefix[2], prefix[3], prefix[4]]);
                let end = at + 5 + length as usize;
                if end > self.rest.len() {
                    break;
                }
                (at, received) = (end, received + 1);
            }
            self.rest.drain(..at);
        }
        Ok(frames)
    }

    /// Reads and discards everything from now on, in a thread of its own.
    fn discarding(self) -> Result<Watcher> {
        sockets::discard_input(self.input.get_ref())?;
        Ok(self)
    }
}

impl Drop for Watcher {
    fn drop(&mut self) {
        let _ = self.input.get_ref().shutdown(Shutdown::Both);
    }
}

fn write(server: SocketAddr, key: &[u8], value: &[u8]) -> Result<()> {
    let response = grpc::call_once(server, PUT, put(key, value))?;
    response.ok().map(drop)
}

/// The events have 5 GB in total.
pub const LARGE_EVENTS: Misbehaviour = holding("a large put with many watches", |server| {
    let creates = create(b"hot", b"", b"").repeat(10_000);
    let watcher = Watcher::open(server, &creates, 10_000)?.discarding()?;
    write(server, b"hot", &vec![b'v'; 500_000])?;
    Ok(Box::new(watcher))
});

/// The events have 6 GB in total, and the client reads none.
pub const LARGE_PREVIOUS_VALUES: Misbehaviour = holding("large previous values", |server| {
    let creates = create(b"large", b"", &number(6, 1)).repeat(4_000);
    let watcher = Watcher::open(server, &creates, 4_000)?;
    write(server, b"large", b"v")?;
    Ok(Box::new(watcher))
})
.after(|server| write(server, b"large", &vec![b'v'; 1_500_000]));

/// The number of keys that each delete of [`OVERLAPPING_INTERVALS`] removes.
const DELETED: u32 = 100_000;

/// Makes deletes match thousands of watched intervals.
pub const OVERLAPPING_INTERVALS: Misbehaviour = holding("deletes in many intervals", |server| {
    let mut watchers = Vec::new();
    for (first, watches) in [(0, 2_000), (DELETED, 8_000)] {
        let key = |at: u32| format!("/registry/{:08}", first + at).into_bytes();
        let end = key(DELETED);
        let creates = (0..watches).flat_map(|at| create(&key(at), &end, b""));
        let creates: Vec<u8> = creates.collect();
        watchers.push(Watcher::open(server, &creates, watches as usize)?.discarding()?);
        let delete = [field(1, &key(0)), field(2, &end)].concat();
        grpc::call_once(server, DELETE, framed(&delete))?.ok()?;
    }
    Ok(Box::new(watchers))
})
.after(|server| fill(server, 2 * DELETED));

/// When these clients leave, the server frees up to 180,000 streams.
pub const LAGGING_STREAMS: Misbehaviour = holding("lagging streams", |server| {
    let watch = create(b"lagging", b"", b"");
    let calls = on_streams(4_096, |id| {
        [open_call(id, WATCH), frame(DATA, 0, id, &watch)].concat()
    });
    let streams = sockets::offer_on_many(44, server, CLOSED_WINDOWS, &calls)?;
    for _ in 0..10 {
        write(server, b"lagging", b"v")?;
    }
    Ok(Box::new(streams))
});

/// About as many watches as a connection can have.
const INTERVALS: u64 = 1_000_000;

/// Watches a million intervals.
pub const MILLION_INTERVALS: Misbehaviour = holding("a million intervals", |server| {
    let mut stream = sockets::open(server, &wire::client_preamble())?;
    let output = stream.try_clone()?;
    let writer = thread::spawn(move || create_intervals(output));
    let mut receiver = Receiver::new(&Options::default());
    let mut created = 0;
    while created < INTERVALS {
        let count = stream.read(receiver.space())?;
        ensure(count > 0, "the server has closed the connection")?;
        receiver.received(count);
        while let Some(reply) = receiver.next_reply()? {
            match reply.body {
                Reply::WatchCreated { watch_id: 0.., .. } => created += 1,
                other => return Err(format!("{other:?} after {created} watches").into()),
            }
        }
    }
    writer.join().map_err(|_| "the writer panicked")??;
    Ok(Box::new(stream))
});

fn create_intervals(mut output: TcpStream) -> Result<()> {
    for first in (0..INTERVALS).step_by(10_000) {
        let mut creates = Vec::new();
        for at in first..first + 10_000 {
            let create = WatchCreate {
                key: &at.to_be_bytes(),
                range_end: &(at + 1_000).to_be_bytes(),
                ..WatchCreate::default()
            };
            wire::encode_watch(&WatchRequest::Create(create), 1, &mut creates)?;
        }
        output.write_all(&creates)?;
    }
    Ok(())
}

/// Idle watches with long keys, and calls without a watch. Another watch must get its event.
pub const IDLE_WATCHES: Misbehaviour = holding("idle watches with long keys", |server| {
    let long_keys = long_names(server, WATCH, |key| create(key, b"", b""))?;
    let held = (long_keys, empty_calls(server, WATCH)?);
    let mut other = Watcher::open(server, &create(b"other", b"", b""), 1)?;
    write(server, b"other", b"v")?;
    other.receive(1)?;
    Ok(Box::new(held))
});
