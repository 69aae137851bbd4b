//! Clients that occupy what all clients of a server share: connections, calls, and the time for
//! their work.

use std::io::Write;
use std::net::{SocketAddr, TcpStream};
use std::thread;
use std::time::Duration;

use super::Action::{Hold, Once};
use super::frames::*;
use super::{HOLD, Held, Misbehaviour, Result, sockets};
use crate::grpc;
use crate::grpc_messages::{
    CAMPAIGN, KEEP_ALIVE, LEADER, LOCK, OBSERVE, PUT, RANGE, SNAPSHOT, TXN, WATCH, field, framed,
    number,
};

/// All clients of this file.
pub const ALL: &[Misbehaviour] = &[
    UNREAD_SNAPSHOTS,
    LONG_NAMES,
    WITHOUT_A_MESSAGE[0],
    WITHOUT_A_MESSAGE[1],
    WITHOUT_A_MESSAGE[2],
    TOO_MANY_CONNECTIONS,
    LOCK_WAITERS,
    ABANDONED_CAMPAIGNS,
    UNKNOWN_LEASES,
    LEADER_QUERIES,
    SORTED_RANGES,
];

/// Returns a client that holds what `act` opens, for a server that [`fill`] can fill.
pub const fn holding(name: &'static str, act: fn(SocketAddr) -> Result<Held>) -> Misbehaviour {
    Misbehaviour::new(name, Hold(act)).with_flags(&["--max-txn-ops", "10000"])
}

/// Puts `keys` keys below a slash, a multiple of 10,000.
pub fn fill(server: SocketAddr, keys: u32) -> Result<()> {
    let put = |key: u32| {
        let key = field(1, format!("/registry/{key:08}").as_bytes());
        field(2, &field(2, &[key, field(2, b"v")].concat()))
    };
    let txn = |first| framed(&(first..first + 10_000).flat_map(put).collect::<Vec<u8>>());
    grpc::call_all(server, TXN, 1, (0..keys).step_by(10_000).map(txn))
}

/// With 10,000 keys, each snapshot is sent in several pieces.
pub const UNREAD_SNAPSHOTS: Misbehaviour = holding("unread snapshots", |server| {
    let calls = on_streams(128, |id| call(id, SNAPSHOT, &framed(b"")));
    let streams = sockets::offer_on_many(16, server, CLOSED_WINDOWS, &calls)?;
    Ok(Box::new(streams))
})
.after(|server| fill(server, 10_000));

/// Observes elections with long names.
pub const LONG_NAMES: Misbehaviour = holding("calls with long names", |server| {
    long_names(server, OBSERVE, |name| framed(&field(1, name)))
});

/// Makes 192 calls, each with a name of 1.4 MB in its message, and leaves them open.
pub fn long_names(server: SocketAddr, path: &str, message: fn(&[u8]) -> Vec<u8>) -> Result<Held> {
    let runtime = grpc::runtime()?;
    let mut calls = Vec::new();
    runtime.block_on(async {
        for connection in 0..24_u8 {
            let client = grpc::connect(server).await?;
            for name in 0..8 {
                let name = vec![connection * 8 + name; 1_400_000];
                let mut call = grpc::open(&client, grpc::request(path)).await?;
                call.send(message(&name))?;
                calls.push(call);
            }
            // During this pause the client's codec sends data, as the server opens its windows.
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        Result::Ok(())
    })?;
    Ok(Box::new((runtime, calls)))
}

/// Opens calls of three kinds, and sends no message on them.
pub const WITHOUT_A_MESSAGE: [Misbehaviour; 3] = [
    holding("empty watches", |server| empty_calls(server, WATCH)),
    holding("empty renewals", |server| empty_calls(server, KEEP_ALIVE)),
    holding("empty puts", |server| empty_calls(server, PUT)),
];

/// Opens 64 connections with 4096 calls each, and sends no message on them.
pub fn empty_calls(server: SocketAddr, path: &str) -> Result<Held> {
    let calls = on_streams(4_096, |id| open_call(id, path));
    Ok(Box::new(sockets::offer_on_many(64, server, &[], &calls)?))
}

/// Opens more connections than a front accepts.
pub const TOO_MANY_CONNECTIONS: Misbehaviour = holding("too many connections", |server| {
    let streams = (0..17_000).map_while(|at| {
        if at % 1_000 == 0 {
            // During this pause the server accepts the connections that wait in the kernel's queue.
            thread::sleep(Duration::from_millis(100));
        }
        let mut stream = TcpStream::connect(server).ok()?;
        // The preface prevents the server from closing the connection for being idle. The server may
        // have closed it for being one too many.
        let _ = stream.write_all(&greeting(&[]));
        Some(stream)
    });
    Ok(Box::new(streams.collect::<Vec<_>>()))
});

/// Makes thousands of calls wait for one lock.
pub const LOCK_WAITERS: Misbehaviour = holding("waiters for one lock", |server| {
    let calls = on_streams(4_000, |id| call(id, LOCK, &framed(&field(1, b"lock"))));
    Ok(Box::new(sockets::offer_on_many(5, server, &[], &calls)?))
});

/// Begins campaigns, and abandons them.
pub const ABANDONED_CAMPAIGNS: Misbehaviour = Misbehaviour::new(
    "abandoned campaigns",
    Once(|server, pace| {
        let campaign = framed(&[field(1, b"name"), field(3, b"value")].concat());
        let calls = || on_streams(1_000, |id| call(id, CAMPAIGN, &campaign));
        pace.repeat(HOLD, || sockets::offer(server, &[], &calls()).map(drop))?;
        pace.pause(2 * HOLD)
    }),
);

/// Renews a lease that does not exist, on thousands of streams.
pub const UNKNOWN_LEASES: Misbehaviour = holding("renewals of unknown leases", |server| {
    let renewals = framed(&number(1, 77)).repeat(20);
    let calls = on_streams(4_000, |id| {
        [open_call(id, KEEP_ALIVE), frame(DATA, 0, id, &renewals)].concat()
    });
    Ok(Box::new(sockets::offer_on_many(4, server, &[], &calls)?))
});

/// Asks thousands of times for the leader of an election with many keys.
pub const LEADER_QUERIES: Misbehaviour =
    holding("queries for a leader among many keys", |server| {
        let calls = on_streams(2_000, |id| call(id, LEADER, &framed(b"")));
        Ok(Box::new(sockets::offer(server, &[], &calls)?))
    })
    .after(|server| fill(server, 300_000));

/// Sends thousands of ranges for which the server has to sort all keys.
pub const SORTED_RANGES: Misbehaviour = holding("thousands of sorted ranges", |server| {
    // Asks for the greatest value: the server has to read everything to find it.
    let range = [field(1, b"/"), field(2, b"0"), number(3, 1), number(5, 2)];
    let range = framed(&[range.concat(), number(6, 4)].concat());
    let calls = on_streams(4_096, |id| call(id, RANGE, &range));
    Ok(Box::new(sockets::offer(server, &[], &calls)?))
})
.after(|server| fill(server, 100_000));
