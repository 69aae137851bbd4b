//! Shorthands for the client in [`quoin_bench_kit::grpc`] that fail the test at any error, and readers
//! for the fields of messages.

pub use quoin_bench_kit::grpc::{Call, Client, Connection, Response, Windows, handshake, request};
pub use quoin_bench_kit::grpc_messages::*;

use crate::server::runtime;
use quoin_bench_kit::grpc;
use quoin_etcd::pb::{Fields, Value};
use std::net::SocketAddr;
use std::time::Duration;

/// The path of the method RangeStream.
pub const RANGE_STREAM: &str = "/etcdserverpb.KV/RangeStream";
/// The path of the method Compact.
pub const COMPACT: &str = "/etcdserverpb.KV/Compact";
/// The path of the method LeaseRevoke.
pub const REVOKE: &str = "/etcdserverpb.Lease/LeaseRevoke";
/// The path of the method HashKV.
pub const HASH_KV: &str = "/etcdserverpb.Maintenance/HashKV";
/// The path of gRPC's health check.
pub const HEALTH: &str = "/grpc.health.v1.Health/Check";

/// Runs a test on its own runtime.
pub fn run(test: impl Future<Output = ()>) {
    run_for(crate::PATIENCE, test);
}

/// Like `run`, with a time limit.
pub fn run_for(limit: Duration, test: impl Future<Output = ()>) {
    runtime().block_on(async {
        let in_time = tokio::time::timeout(limit, test).await;
        in_time.expect("it ends in time");
    });
}

/// Opens a connection without TLS.
pub async fn connect(address: SocketAddr) -> (Client, Connection) {
    connect_with(address, Windows::DEFAULT).await
}

/// Like `connect`, with other windows.
pub async fn connect_with(address: SocketAddr, windows: Windows) -> (Client, Connection) {
    let connected = grpc::connect_with(address, windows).await;
    connected.expect("it serves")
}

/// Sends a request's headers.
pub async fn open(client: &Client, request: http::request::Builder) -> Call {
    grpc::open(client, request).await.expect("it is sent")
}

/// Sends a whole request, without waiting for its response.
pub async fn send(client: &Client, request: http::request::Builder, body: Vec<u8>) -> Call {
    grpc::send(client, request, body).await.expect("it is sent")
}

/// Reads the rest of a response.
pub async fn finished(mut call: Call) -> Response {
    call.finish().await.expect("a response")
}

/// Sends a whole request, and reads the whole response.
pub async fn ask(client: &Client, request: http::request::Builder, body: Vec<u8>) -> Response {
    finished(send(client, request, body).await).await
}

/// Makes a call whose messages are `body`, and reads the whole response.
pub async fn call(client: &Client, path: &str, body: Vec<u8>) -> Response {
    ask(client, request(path), body).await
}

/// Makes calls in parallel, each of which must succeed.
pub async fn call_all(client: &Client, path: &str, bodies: impl Iterator<Item = Vec<u8>>) {
    let mut waiting = Vec::new();
    for body in bodies {
        waiting.push(send(client, request(path), body).await);
    }
    for call in waiting {
        expect_ok(&finished(call).await);
    }
}

/// Returns the messages of a response, without their prefixes.
pub fn messages(mut bytes: &[u8]) -> Vec<&[u8]> {
    let mut all = Vec::new();
    while !bytes.is_empty() {
        let (message, rest) = split_message(bytes).expect("a whole message");
        all.push(message);
        bytes = rest;
    }
    all
}

/// Iterates over the fields of a message.
pub fn fields(message: &[u8]) -> impl Iterator<Item = (u32, Value<'_>)> {
    let mut fields = Fields::of(message);
    std::iter::from_fn(move || fields.field().expect("a message"))
}

/// Returns the last value of a bytes field; empty if there is none.
pub fn bytes_of(message: &[u8], wanted: u32) -> Vec<u8> {
    let found = fields(message).filter(|(number, _)| *number == wanted);
    let last = found.filter_map(|(_, value)| value.bytes()).last();
    last.unwrap_or_default().to_vec()
}

/// Returns the last value of a number field; 0 if there is none.
pub fn number_of(message: &[u8], wanted: u32) -> i64 {
    let found = fields(message).filter(|(number, _)| *number == wanted);
    let last = found.filter_map(|(_, value)| value.number()).last();
    last.unwrap_or_default() as i64
}

/// Returns the revision in the header of a response.
pub fn revision_of(message: &[u8]) -> i64 {
    number_of(&bytes_of(message, 1), 3)
}

/// Returns the message of the response to a unary call, which must have succeeded.
#[track_caller]
pub fn expect_ok(response: &Response) -> Vec<u8> {
    assert_eq!(grpc_status(response), OK_STATUS, "{response:?}");
    response.bytes[5..].to_vec()
}

/// Returns the status and the message of an answer.
pub fn grpc_status(answer: &Response) -> (Option<&str>, Option<&str>) {
    (answer.status.as_deref(), answer.message.as_deref())
}

/// The value that [`grpc_status`] returns for a call that succeeded.
pub const OK_STATUS: (Option<&str>, Option<&str>) = (Some("0"), Some(""));
