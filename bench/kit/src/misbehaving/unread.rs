//! Clients that ask for large responses and do not read them.

use std::io::Write;
use std::net::{SocketAddr, TcpStream};
use std::thread;
use std::time::Duration;

use super::Action::{Hold, Once};
use super::frames::{call, greeting, on_streams};
use super::{Misbehaviour, Pace, Result, sockets};
use crate::grpc;
use crate::grpc_messages::{DELETE, PUT, RANGE, TXN, field, framed, number, put};

/// Transactions that write, and return 12 MB each.
pub const RESPONSES_TO_WRITES: [Misbehaviour; 2] = [
    responses("writes at once", |server, pace| {
        transact(server, pace, true, 0)
    }),
    responses("writes in turn", |server, pace| {
        transact(server, pace, true, 10)
    }),
];

/// Transactions that only read 12 MB. A range in a transaction is sent in one piece.
pub const RESPONSES_TO_READS: [Misbehaviour; 2] = [
    responses("reads at once", |server, pace| {
        transact(server, pace, false, 0)
    }),
    responses("reads in turn", |server, pace| {
        transact(server, pace, false, 10)
    }),
];

const fn responses(
    name: &'static str,
    act: fn(SocketAddr, Pace<'_>) -> Result<()>,
) -> Misbehaviour {
    Misbehaviour::new(name, Once(act)).after(|server| {
        let puts = (0..12).map(|key| put(&[b'l', key], &vec![b'v'; 1_000_000]));
        grpc::call_all(server, PUT, 1, puts)
    })
}

/// Sends a transaction on each of 84 connections; the responses have a gigabyte in total. Without a
/// pause between them, the server works on all responses at the same time.
fn transact(server: SocketAddr, pace: Pace<'_>, writes: bool, pause_ms: u64) -> Result<()> {
    let write = field(2, &field(2, &[field(1, b"small"), field(2, b"v")].concat()));
    let read = field(2, &field(1, &[field(1, b"l"), field(2, b"m")].concat()));
    let txn = if writes { [write, read].concat() } else { read };
    let bytes = [greeting(&[]), call(1, TXN, &framed(&txn))].concat();
    let goes_on = pace.begin(Duration::from_millis(2_500));
    let streams = (0..84).map(|_| sockets::open(server, b""));
    let mut streams: Vec<TcpStream> = streams.collect::<Result<_>>()?;
    for stream in &mut streams {
        stream.write_all(&bytes)?;
        thread::sleep(Duration::from_millis(pause_ms));
    }
    grpc::run(ask_for_small_responses(server, goes_on))
}

/// Puts and deletes that return the previous pair need the same memory. They must be served.
async fn ask_for_small_responses(server: SocketAddr, goes_on: impl Fn() -> bool) -> Result<()> {
    let client = grpc::connect(server).await?;
    let put = [field(1, b"other"), field(2, b"v"), number(4, 1)].concat();
    let delete = [field(1, b"other"), number(3, 1)].concat();
    loop {
        for (path, message) in [(PUT, &put), (DELETE, &delete)] {
            grpc::call(&client, path, framed(message)).await?.ok()?;
        }
        if !goes_on() {
            return Ok(());
        }
    }
}

/// The number of lists that [`LISTS`] asks for.
pub const LIST_CALLS: u32 = 4_000;

/// Thousands of lists of 5000 keys on one connection.
pub const LISTS: Misbehaviour = Misbehaviour::new(
    "unread lists",
    Hold(|server| {
        let calls = on_streams(LIST_CALLS, |id| call(id, RANGE, &list()));
        Ok(Box::new(sockets::offer(server, &[], &calls)?))
    }),
)
.after(|server| {
    let puts = (0..5_000).map(|key| put(format!("registry/{key:05}").as_bytes(), &[b'v'; 100]));
    grpc::call_all(server, PUT, 100, puts)
});

/// Returns the message that lists the keys of [`LISTS`].
pub fn list() -> Vec<u8> {
    framed(&[field(1, b"registry/"), field(2, b"registry0")].concat())
}
