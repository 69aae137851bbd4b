//! A watch that asks for its progress while four other streams of the same connection read 5 MB
//! again and again. Its small responses should not wait for the large ones.

use std::cell::Cell;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use super::{Result, ensure};
use crate::grpc::{self, Client, Windows};
use crate::grpc_messages::{PUT, RANGE, WATCH, field, framed, put};

/// The number of keys that are read together, and the size of each value.
const KEYS: u8 = 50;
const VALUE: usize = 100_000;

/// The interval at which progress is requested.
const EVERY: Duration = Duration::from_millis(100);

/// The number of requests for progress.
pub const REQUESTS: usize = 48;

/// Returns how long each request for progress took, and the bytes that the other streams read
/// meanwhile. Each request must be answered, and each read must be complete.
pub async fn beside_large_reads(server: SocketAddr) -> Result<(Vec<Duration>, usize)> {
    ask_beside_large_reads(server, REQUESTS).await
}

/// Like [`beside_large_reads`], with `count` requests for progress.
pub async fn ask_beside_large_reads(
    server: SocketAddr,
    count: usize,
) -> Result<(Vec<Duration>, usize)> {
    let windows = Windows {
        stream: 256 << 10,
        connection: 1 << 20,
    };
    let (client, _) = grpc::connect_with(server, windows).await?;
    let mut watch = grpc::open(&client, grpc::request(WATCH)).await?;
    watch.send(framed(&field(1, &field(1, b"other"))))?;
    grpc::patiently(watch.message()).await??;
    // etcd reports no progress before the first write that follows the creation of the watch.
    for key in 0..KEYS {
        let message = put(&[b'l', key], &vec![b'v'; VALUE]);
        grpc::call(&client, PUT, message).await?.ok()?;
    }
    let ended = Cell::new(false);
    let ask = async {
        let mut times = Vec::new();
        for _ in 0..count {
            let asked = Instant::now();
            watch.send(framed(&field(3, b"")))?;
            grpc::patiently(watch.message()).await??;
            times.push(asked.elapsed());
            tokio::time::sleep_until((asked + EVERY).into()).await;
        }
        ended.set(true);
        Ok(times)
    };
    let read = || read_all_keys(&client, &ended);
    let (times, a, b, c, d) = tokio::try_join!(ask, read(), read(), read(), read())?;
    Ok((times, a + b + c + d))
}

/// Reads all keys again and again until the end; returns the number of bytes.
async fn read_all_keys(client: &Client, ended: &Cell<bool>) -> Result<usize> {
    let mut bytes = 0;
    while !ended.get() {
        let range = framed(&[field(1, b"l"), field(2, b"m")].concat());
        let response = grpc::call(client, RANGE, range).await?.ok()?;
        ensure(
            response.len() > usize::from(KEYS) * VALUE,
            "a read lacks keys",
        )?;
        bytes += response.len();
    }
    Ok(bytes)
}
