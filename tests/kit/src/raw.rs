//! A small gRPC client: HTTP/2 through the h2 crate, messages encoded by hand.

pub use quoin_bench_kit::grpc_messages::*;

use crate::server::runtime;
use bytes::Bytes;
use h2::client::{Builder, ResponseFuture, SendRequest};
use h2::{RecvStream, SendStream};
use http::{HeaderMap, Request};
use quoin_etcd::pb::{Fields, Value};
use std::net::SocketAddr;
use std::time::Duration;
use tokio::net::TcpStream;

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

/// A response: the messages' bytes with their prefixes, and the gRPC status.
#[derive(Debug)]
pub struct Response {
    /// The HTTP status.
    pub http: u16,
    /// The content type.
    pub content: Option<String>,
    /// The whole body.
    pub bytes: Vec<u8>,
    /// The value of `grpc-status`.
    pub status: Option<String>,
    /// The value of `grpc-message`.
    pub message: Option<String>,
}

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

/// A client, and the task of its connection, which ends when the connection does.
pub type Connected = (
    SendRequest<Bytes>,
    tokio::task::JoinHandle<Result<(), h2::Error>>,
);

/// Opens a connection without TLS.
pub async fn connect(address: SocketAddr) -> Connected {
    connect_with(address, &Builder::new()).await
}

/// Like `connect`, with other settings of the connection.
pub async fn connect_with(address: SocketAddr, builder: &Builder) -> Connected {
    let stream = TcpStream::connect(address).await.expect("it serves");
    // With Nagle's algorithm, two simultaneous calls would wait for each other's acknowledgement.
    stream.set_nodelay(true).expect("a socket");
    let (client, connection) = builder.handshake(stream).await.expect("it speaks HTTP/2");
    (client, tokio::spawn(connection))
}

/// Returns the headers of a gRPC call.
pub fn request(path: &str) -> http::request::Builder {
    Request::post(format!("http://quoin{path}"))
        .header("content-type", "application/grpc")
        .header("te", "trailers")
}

/// Sends a request's headers.
pub async fn open(
    client: &SendRequest<Bytes>,
    request: http::request::Builder,
) -> (ResponseFuture, SendStream<Bytes>) {
    let mut client = client.clone().ready().await.expect("the connection lives");
    let request = request.body(()).expect("a request");
    client.send_request(request, false).expect("it is sent")
}

/// Makes a call whose messages are `body`, and reads the whole response.
pub async fn call(client: &SendRequest<Bytes>, path: &str, body: Vec<u8>) -> Response {
    ask(client, request(path), body).await
}

/// Sends a request, headers and body.
pub async fn ask(
    client: &SendRequest<Bytes>,
    request: http::request::Builder,
    body: Vec<u8>,
) -> Response {
    let (response, mut stream) = open(client, request).await;
    stream.send_data(body.into(), true).expect("it is sent");
    finished(response).await
}

/// Makes calls in parallel, each of which must succeed.
pub async fn call_all(
    client: &SendRequest<Bytes>,
    path: &str,
    bodies: impl Iterator<Item = Vec<u8>>,
) {
    let mut waiting = Vec::new();
    for body in bodies {
        let (response, mut stream) = open(client, request(path)).await;
        stream.send_data(body.into(), true).expect("it is sent");
        waiting.push(response);
    }
    for response in waiting {
        expect_ok(&finished(response).await);
    }
}

/// Waits for a response, and reads it to its end.
pub async fn finished(response: ResponseFuture) -> Response {
    read_to_end(response.await.expect("an answer")).await
}

/// Reads the rest of a response whose headers have arrived.
pub async fn read_to_end(response: http::Response<RecvStream>) -> Response {
    let (head, mut body) = response.into_parts();
    let bytes = read_all(&mut body).await;
    let trailers = body.trailers().await.expect("the end");
    let of = |name: &str| {
        let from = |headers: &HeaderMap| {
            let value = headers.get(name)?.to_str().expect("text");
            Some(value.to_owned())
        };
        trailers
            .as_ref()
            .and_then(from)
            .or_else(|| from(&head.headers))
    };
    Response {
        http: head.status.as_u16(),
        content: of("content-type"),
        bytes,
        status: of("grpc-status"),
        message: of("grpc-message"),
    }
}

async fn read_all(body: &mut RecvStream) -> Vec<u8> {
    let mut bytes = Vec::new();
    while let Some(chunk) = body.data().await {
        let chunk = chunk.expect("an answer");
        let _ = body.flow_control().release_capacity(chunk.len());
        bytes.extend_from_slice(&chunk);
    }
    bytes
}

/// Returns the messages of a response, without their prefixes.
pub fn messages(mut bytes: &[u8]) -> Vec<&[u8]> {
    let mut all = Vec::new();
    while !bytes.is_empty() {
        let length = u32::from_be_bytes(bytes[1..5].try_into().expect("four bytes")) as usize;
        all.push(&bytes[5..5 + length]);
        bytes = &bytes[5 + length..];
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
