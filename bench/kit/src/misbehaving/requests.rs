//! Requests that need more than one turn of the server's loop. The server spreads the work of such a
//! request over many turns, or refuses the request before it begins the work.

use std::io::Read;
use std::iter::repeat_n;
use std::net::SocketAddr;
use std::time::Duration;

use super::Action::Repeat;
use super::{Misbehaviour, Result, ensure, sockets};
use crate::grpc;
use crate::grpc_messages::{
    DELETE, GRANT, LEASES, RANGE, TIME_TO_LIVE, TXN, field, framed, number,
};

/// Returns all clients of this file.
pub fn all() -> Vec<Misbehaviour> {
    let others = [DELETES, LONG_JSON, EMPTY_BLOCKS];
    [&TRANSACTIONS[..], &LEASE_LISTS, &others].concat()
}

/// The number of keys in the store of [`TRANSACTIONS`] and [`DELETES`].
pub const KEYS: u32 = 200_000;

/// The number of keys that a transaction can write.
const KEYS_PER_TXN: u32 = 128;

/// The key that only a refused transaction writes.
pub const NEVER_WRITTEN: &[u8] = b"written";

/// gRPC's status codes for requests that ask for too much.
const INVALID_ARGUMENT: &str = "3";
const RESOURCE_EXHAUSTED: &str = "8";

/// Transactions that read all keys many times.
pub const TRANSACTIONS: [Misbehaviour; 5] = [
    on_keys("a transaction of sorted ranges", |server| {
        grpc::run(async {
            let client = grpc::connect(server).await?;
            let response = grpc::call(&client, TXN, framed(&sorted_ranges()));
            // The transaction takes a long time, and the client gives up before its end.
            let response = tokio::time::timeout(Duration::from_millis(500), response).await;
            response.map_or(Ok(()), |response| response.map(drop))
        })
    }),
    on_keys("a transaction of filtered ranges", |server| {
        transact(server, &nested(4, 0), "0")
    }),
    on_keys("sorted ranges beside a write", |server| {
        let write = then(2, &[field(1, NEVER_WRITTEN), field(2, b"v")].concat());
        let txn = [write, sorted_ranges()].concat();
        transact(server, &txn, RESOURCE_EXHAUSTED)
    }),
    on_keys("nested scans", |server| {
        transact(server, &nested(12, 2), RESOURCE_EXHAUSTED)
    }),
    on_keys("too many operations", |server| {
        transact(server, &nested(16, 2), INVALID_ARGUMENT)
    }),
];

/// The first delete finds all live keys. The repeated ones find only what is left of deleted keys.
pub const DELETES: Misbehaviour = on_keys("a delete of everything", |server| {
    let response = grpc::call_once(server, DELETE, framed(&everything(&[])))?;
    response.ok().map(drop)
});

const fn on_keys(name: &'static str, act: fn(SocketAddr) -> Result<()>) -> Misbehaviour {
    Misbehaviour::new(name, Repeat(act)).after(|server| fill(server, KEYS, 0))
}

fn transact(server: SocketAddr, txn: &[u8], status: &str) -> Result<()> {
    let response = grpc::call_once(server, TXN, framed(txn))?;
    response.with_status(status).map(drop)
}

/// Puts `keys` keys, attached to a lease if `lease` is not 0.
fn fill(server: SocketAddr, keys: u32, lease: u64) -> Result<()> {
    let put = |at| {
        let key = field(1, format!("k{at:07}").as_bytes());
        let put = [key, field(2, b"some value"), number(3, lease)];
        then(2, &put.concat())
    };
    let txn = |first: u32| {
        let puts = (first..keys.min(first + KEYS_PER_TXN)).flat_map(put);
        framed(&puts.collect::<Vec<u8>>())
    };
    let txns = (0..keys).step_by(KEYS_PER_TXN as usize).map(txn);
    grpc::call_all(server, TXN, 500, txns)
}

/// Returns the message of a range over all keys of the store, with additional fields.
pub fn everything(besides: &[u8]) -> Vec<u8> {
    [&field(1, b"k"), &field(2, b"l"), besides].concat()
}

/// Returns an operation of a transaction's success branch.
fn then(kind: u8, request: &[u8]) -> Vec<u8> {
    field(2, &field(kind, request))
}

/// Returns a hundred ranges that return only the first pair in the order of the values.
fn sorted_ranges() -> Vec<u8> {
    let sorted = everything(&[number(3, 1), number(5, 1), number(6, 4)].concat());
    then(1, &sorted).repeat(100)
}

/// Returns transactions nested `depth` deep, each with `wide` nested ones, and scans at the
/// innermost level.
fn nested(wide: usize, depth: usize) -> Vec<u8> {
    match depth {
        // Because of the filter, the scan has to read every key.
        0 => then(1, &everything(&number(10, 1 << 40))).repeat(wide),
        _ => then(4, &nested(wide, depth - 1)).repeat(wide),
    }
}

/// Lists of 20,000 leases, and of the 50,000 keys of one.
pub const LEASE_LISTS: [Misbehaviour; 2] = [
    on_leases("the keys of a lease", |server| {
        grpc::call_all(server, TIME_TO_LIVE, 10, repeat_n(keys_of_lease(), 10))
    }),
    on_leases("lists of leases", |server| {
        grpc::call_all(server, LEASES, 100, repeat_n(framed(b""), 100))
    }),
];

/// The lease that has keys.
const LEASE: u64 = 7;

fn keys_of_lease() -> Vec<u8> {
    framed(&[number(1, LEASE), number(2, 1)].concat())
}

const fn on_leases(name: &'static str, act: fn(SocketAddr) -> Result<()>) -> Misbehaviour {
    Misbehaviour::new(name, Repeat(act)).after(|server| {
        let grant = |id| framed(&[number(1, 3_600), number(2, id)].concat());
        grpc::call_all(server, GRANT, 500, (1..=20_000).map(grant))?;
        fill(server, KEYS / 4, LEASE)?;
        let keys = grpc::call_once(server, TIME_TO_LIVE, keys_of_lease())?.ok()?;
        ensure(keys.len() > KEYS as usize / 4 * 10, "the lease lacks keys")
    })
}

/// Sends a long request to the JSON gateway, again and again.
pub const LONG_JSON: Misbehaviour = Misbehaviour::new("a long JSON text", Repeat(long_json))
    .with_flags(&["--max-request-bytes", "15728640"]);

fn long_json(server: SocketAddr) -> Result<()> {
    // Base64 of zeros.
    let value = "A".repeat(6 << 20);
    let body = format!("{{\"key\": \"YmlnCg==\", \"value\": \"{value}\"}}");
    let head = "POST /v3/kv/put HTTP/1.1\r\nHost: x\r\nConnection: close\r\n";
    let request = format!("{head}Content-Length: {}\r\n\r\n{body}", body.len());
    let mut response = String::new();
    sockets::open(server, request.as_bytes())?.read_to_string(&mut response)?;
    ensure(response.starts_with("HTTP/1.1 200 "), &response)
}

/// Sends compressed messages that consist of empty blocks.
pub const EMPTY_BLOCKS: Misbehaviour = Misbehaviour::new(
    "compressed empty blocks",
    Repeat(|server| grpc::run(send_empty_blocks(server, 300_000))),
);

/// Sends eight compressed messages of this length, which all decompress to nothing.
pub async fn send_empty_blocks(server: SocketAddr, bytes: usize) -> Result<()> {
    // Connections are spread over all workers, so each of them has something to decompress.
    let mut waiting = Vec::new();
    for _ in 0..8 {
        let client = grpc::connect(server).await?;
        let request = grpc::request(RANGE).header("grpc-encoding", "gzip");
        let call = grpc::send(&client, request, empty_blocks(bytes)).await?;
        waiting.push((client, call));
    }
    for (_client, mut call) in waiting {
        let response = call.finish().await?;
        let is_empty = response.message.as_deref() == Some("etcdserver: key is not provided");
        ensure(is_empty, &format!("an empty range ended with {response:?}"))?;
    }
    Ok(())
}

/// Returns a compressed message that decompresses to nothing. It consists of empty blocks with ten
/// bits each, and the decompressor builds its tables again for each of them.
fn empty_blocks(bytes: usize) -> Vec<u8> {
    let mut message: Vec<u8> = vec![0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 0, 0xff];
    message.extend([2_u8, 8, 0x20, 0x80, 0].repeat(bytes / 5));
    // The last block, then the checksum and the length of nothing.
    message.extend([3, 0, 0, 0, 0, 0, 0, 0, 0, 0]);
    let mut framed = framed(&message);
    framed[0] = 1;
    framed
}
