//! Tests the client library, with the real server and with servers that misbehave.

mod atomic;
mod faults;
mod fixture;
mod guide;
mod native;
mod once;
mod recipes;
mod typed;
mod users;
mod watch;

use quoin::client::{BlockingClient, ClientOptions};
use quoin_testkit::{PATIENCE, in_time, server};
use std::net::SocketAddr;
use std::time::Duration;

/// With this flag, the server's time limit of a request is long, and the shortest TTL is 75 s.
const PATIENT_SERVER: &str = "--election-timeout=50000";

/// Returns options with which only a call that hangs reaches its deadline. A call that waits for a
/// silent server reaches it, too, because the time limit for connecting is longer.
fn options() -> ClientOptions {
    ClientOptions::default()
        .with_deadline(PATIENCE)
        .with_connect_timeout(10 * PATIENCE)
        .with_backoff_min(Duration::from_millis(1))
        .with_backoff_max(Duration::from_millis(100))
}

fn client(server: SocketAddr) -> BlockingClient {
    BlockingClient::new([server.to_string()], options())
}

/// Runs a test on a single-threaded runtime, for at most [`PATIENCE`].
fn run<T>(test: impl Future<Output = T>) -> T {
    server::runtime().block_on(in_time("the test ends", test))
}
