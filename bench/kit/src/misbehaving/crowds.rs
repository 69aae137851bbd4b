//! Clients that make the server buffer as much as they can, most of them on many connections.

use std::io::{ErrorKind, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::time::Duration;

use bytes::Bytes;

use super::Action::Once;
use super::frames::*;
use super::{Misbehaviour, Pace, Result, ensure, sockets};
use crate::grpc;
use crate::grpc_messages::{PUT, RANGE, WATCH, put};

/// All clients of this file.
pub const ALL: &[Misbehaviour] = &[
    PARTIAL_HEADS,
    UNREAD_GATEWAY_EVENTS,
    EXPANDING_HEADERS,
    SILENT_STREAMS,
    PARTIAL_MESSAGES,
];

/// Sends only the beginning of long HTTP/1.1 heads.
pub const PARTIAL_HEADS: Misbehaviour = Misbehaviour::new("partial heads", Once(partial_heads));

fn partial_heads(server: SocketAddr, pace: Pace<'_>) -> Result<()> {
    let part = format!("POST /v3/kv/put HTTP/1.1\r\nx: {}", "a".repeat(15_000));
    let streams = (0..2_000).map(|_| sockets::open(server, part.as_bytes()));
    let _open: Vec<TcpStream> = streams.collect::<Result<_>>()?;
    pace.pause(Duration::from_millis(300))
}

/// The events have more than a gigabyte in total.
pub const UNREAD_GATEWAY_EVENTS: Misbehaviour =
    Misbehaviour::new("unread events of the gateway", Once(unread_gateway_events));

fn unread_gateway_events(server: SocketAddr, pace: Pace<'_>) -> Result<()> {
    let create = r#"{"create_request":{"key":"aG90"}}"#;
    let head = "POST /v3/watch HTTP/1.1\r\nHost: x\r\n";
    let request = format!("{head}Content-Length: {}\r\n\r\n{create}", create.len());
    let mut watching = Vec::new();
    for _ in 0..1_000 {
        let mut stream = sockets::open(server, request.as_bytes())?;
        // The response begins when the watch exists.
        ensure(stream.read(&mut [0; 1024])? > 0, "a watch was not created")?;
        watching.push(stream);
    }
    let puts = (0..200).map(|_| put(b"hot", &[b'v'; 4_000]));
    grpc::call_all(server, PUT, 1, puts)?;
    pace.pause(Duration::from_millis(500))
}

/// Sends HTTP/2 headers that become much longer when they are decoded.
pub const EXPANDING_HEADERS: Misbehaviour =
    Misbehaviour::new("headers that unpack to much more", Once(expanding_headers));

fn expanding_headers(server: SocketAddr, _: Pace<'_>) -> Result<()> {
    let kept = [call_headers(RANGE), kept_header(b"bomb", &[b'x'; 3_900])].concat();
    // 62 is the first entry of the dynamic table: 16 KB of references expand to 60 MB.
    let references = [call_headers(RANGE), vec![0x80 | 62; 15_000]].concat();
    let bytes = on_streams(51, |id| match id {
        1 => frame(HEADERS, END_HEADERS, id, &kept),
        _ => frame(HEADERS, END_HEADERS | END_STREAM, id, &references),
    });
    let mut stream = sockets::open(server, &greeting(&[]))?;
    // The server may close the connection before it has read everything.
    let _ = stream.write_all(&bytes);
    let _ = stream.shutdown(Shutdown::Write);
    match stream.read_to_end(&mut Vec::new()) {
        Err(error) if error.kind() != ErrorKind::ConnectionReset => Err(error.into()),
        _ => Ok(()),
    }
}

/// Each connection may have 4096 streams, and a watch stream may be silent for ever.
pub const SILENT_STREAMS: Misbehaviour = Misbehaviour::new("silent streams", Once(silent_streams));

fn silent_streams(server: SocketAddr, pace: Pace<'_>) -> Result<()> {
    let calls = on_streams(4_096, |id| open_call(id, WATCH));
    let mut streams = Vec::new();
    for _ in 0..80 {
        let mut stream = sockets::open(server, &greeting(&[]))?;
        sockets::discard_input(&stream)?;
        // The server may already have closed the connection.
        let _ = stream.write_all(&calls);
        streams.push(stream);
    }
    pace.pause(Duration::from_millis(500))?;
    for stream in streams {
        let _ = stream.shutdown(Shutdown::Both);
    }
    Ok(())
}

/// The client sends 400 MB, more than a front accepts for incomplete messages.
pub const PARTIAL_MESSAGES: Misbehaviour = Misbehaviour::new(
    "partial messages",
    Once(|server, _| grpc::run(partial_messages(server))),
);

async fn partial_messages(server: SocketAddr) -> Result<()> {
    let part = Bytes::from([vec![0, 0, 24, 0, 0], vec![0; 1 << 20]].concat());
    let mut connections = Vec::new();
    for _ in 0..4 {
        connections.push(grpc::connect(server).await?);
    }
    let mut calls = Vec::new();
    for client in connections.iter().cycle().take(400) {
        let mut call = grpc::open(client, grpc::request(PUT)).await?;
        // If the server refuses the call, the rest is not sent.
        call.send_as_window_opens(part.clone(), false).await?;
        calls.push(call);
    }
    // The last calls were refused because of the limit, with the code that etcd returns.
    let last = calls.pop().ok_or("no call was made")?.finish().await?;
    let is_refused = last.status.as_deref() == Some("2")
        && last.message.as_deref() == Some("etcdserver: too many requests");
    ensure(is_refused, &format!("the last call ended with {last:?}"))
}
