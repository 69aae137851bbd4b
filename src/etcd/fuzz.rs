//! The entry points for fuzzing. Whatever the bytes, decoding must end and stay within its limits.

use super::election::{self, ElectionRequest};
use super::json::{Splitter, put_json, schema::GATEWAY_CALLS, schema::GatewayCall, to_protobuf};
use super::{Method, decode, gzip, hash, http, maintenance, member, message, pb, timeout, watch};
use quoin_protocol::api::{Header, Request, RequestOp, TxnRequest, WatchRequest};

/// The longest message.
const MESSAGE_MAX: usize = 1 << 20;

/// Decodes `bytes` as the data of a stream, as the path of a call, as a compressed message, as a
/// header, and, after a first byte that selects the method, as a single message.
///
/// # Panics
/// If a decoded request refers to bytes outside the message, or has more operations than the
/// message can hold.
pub fn fuzz_message(bytes: &[u8]) {
    let mut rest = bytes;
    // A stream of leases or watches: one message after the other.
    while let Ok(message::Parsed::Message {
        message, consumed, ..
    }) = message::parse(rest, MESSAGE_MAX)
    {
        assert_eq!(message.len() + message::PREFIX_BYTES, consumed);
        for method in Method::ALL {
            if method.is_stream() {
                decode_any(method, message);
            }
        }
        rest = &rest[consumed..];
    }
    if let Ok(message) = gzip::decompress(bytes, 1 << 16) {
        assert!(message.len() <= 1 << 16);
    }
    let _ = (
        timeout::parse_grpc_timeout(bytes),
        timeout::parse_gateway_timeout(bytes),
    );
    let _ = Method::from_path(&String::from_utf8_lossy(bytes));
    let Some((choice, body)) = bytes.split_first() else {
        return;
    };
    decode_any(Method::ALL[usize::from(*choice) % Method::ALL.len()], body);
}

/// Decodes a message with the reader that the server uses for it.
fn decode_any(method: Method, body: &[u8]) {
    let header = Header::default();
    let mut out = Vec::new();
    match method {
        Method::Watch => {
            if let Ok(Some(WatchRequest::Create(create))) = watch::decode_watch(body) {
                assert_within(body, &[create.key, create.range_end]);
            }
        }
        method if election::is_election(method) => match election::decode_election(method, body) {
            Ok(Some(request)) => assert_election_within(body, &request),
            Ok(None) => panic!("{method:?} is not read"),
            Err(_) => {}
        },
        Method::Hash | Method::HashKv => {
            let _ = hash::decode_revision(body);
        }
        Method::MoveLeader => {
            let _ = maintenance::decode_move_leader(body);
        }
        Method::Downgrade => {
            let _ = maintenance::encode_downgrade(body, &header, &mut out);
        }
        Method::HealthCheck => {
            let _ = member::encode_health(body, &mut out);
        }
        Method::HealthWatch => {
            let _ = member::Health::of(body);
        }
        // `decode` returns `None` for the requests of which the server reads no field.
        method => {
            if let Ok(Some(decoded)) = decode(method, body) {
                match &decoded.request {
                    Request::Range(range) => assert_within(body, &[range.key, range.range_end]),
                    Request::Put(put) => assert_within(body, &[put.key, put.value]),
                    Request::DeleteRange(delete) => {
                        assert_within(body, &[delete.key, delete.range_end])
                    }
                    Request::Add(add) => assert_within(body, &[add.key]),
                    Request::Append(append) => {
                        assert_within(body, &[append.prefix, append.suffix, append.value])
                    }
                    Request::Claim(claim) => {
                        assert_within(body, &[claim.prefixes.items, claim.prefixes.marks])
                    }
                    // Each operation takes at least a tag and a length.
                    Request::Txn(txn) => assert!(ops(txn) * 2 <= body.len()),
                    _ => {}
                }
            }
        }
    }
    // These responses are small, whatever the request.
    assert!(out.len() < 64, "{} bytes", out.len());
}

fn assert_election_within(body: &[u8], request: &ElectionRequest<'_>) {
    match request {
        ElectionRequest::Lock { name, .. }
        | ElectionRequest::Leader { name }
        | ElectionRequest::Observe { name } => assert_within(body, &[name]),
        ElectionRequest::Unlock { key } => assert_within(body, &[key]),
        ElectionRequest::Campaign { name, value, .. } => assert_within(body, &[name, value]),
        ElectionRequest::Proclaim { leader, value } => {
            assert_within(body, &[leader.name, leader.key, value]);
        }
        ElectionRequest::Resign { leader } => assert_within(body, &[leader.name, leader.key]),
    }
}

/// Decodes `bytes` as a request to the JSON gateway, from the path to the message, and as the body
/// of a call. For the body, the first two bytes select the method and the size of the pieces in
/// which it arrives.
///
/// # Panics
/// If a text is converted to an invalid message, if the message changes when it is converted back,
/// or if the size of the pieces changes the result.
pub fn fuzz_json(bytes: &[u8]) {
    let [choice, size, body @ ..] = bytes else {
        return;
    };
    if let Some((path, text)) = body
        .iter()
        .position(|byte| *byte == b'\n')
        .map(|at| (&body[..at], &body[at + 1..]))
    {
        let path = String::from_utf8_lossy(path);
        if let Some(clean_path) = http::clean_path(&path) {
            assert!(http::clean_path(&clean_path).is_none(), "{path}");
        }
        if let http::Route::Call(found) = http::route("POST", &path) {
            check_gateway_call(found, text);
        }
    }
    let path = &GATEWAY_CALLS[usize::from(*choice) % GATEWAY_CALLS.len()];
    let whole = split(body, body.len().max(1));
    assert_eq!(split(body, usize::from(*size).max(1)), whole);
    for text in whole.iter().map(Vec::as_slice).chain([body]) {
        check_gateway_call(path, text);
    }
    // Treat the body as a response, too: from protobuf to JSON.
    let _ = http::answer(path, body);
}

fn check_gateway_call(path: &GatewayCall, text: &[u8]) {
    let (_, method, fields, _) = path;
    let Ok(message) = http::message(path, text, MESSAGE_MAX) else {
        return;
    };
    pb::check(&message).expect("what is written can be read");
    decode_any(*method, &message);
    // Converted to JSON and back, the message must stay the same. The first conversion may still
    // reorder its fields.
    let again = |message: &[u8]| {
        let mut text = String::new();
        put_json(&mut text, fields, message).expect("what is written can be read");
        to_protobuf(fields, text.as_bytes()).expect("what is written can be read")
    };
    let message = again(&message);
    assert_eq!(again(&message), message);
}

fn split(body: &[u8], size: usize) -> Vec<Vec<u8>> {
    let mut splitter = Splitter::default();
    let mut messages = Vec::new();
    for piece in body.chunks(size) {
        splitter.push(piece);
        while let Some(message) = splitter.next_message() {
            messages.push(message);
        }
    }
    messages.push(splitter.take_rest());
    let kept: usize = messages.iter().map(Vec::len).sum();
    assert!(kept <= body.len());
    messages
}

fn assert_within(body: &[u8], parts: &[&[u8]]) {
    let home = body.as_ptr_range();
    for part in parts.iter().filter(|part| !part.is_empty()) {
        let part = part.as_ptr_range();
        assert!(home.start <= part.start && part.end <= home.end);
    }
}

fn ops(txn: &TxnRequest<'_>) -> usize {
    let nested = txn.success.iter().chain(&txn.failure).map(|op| match op {
        RequestOp::Txn(txn) => 1 + ops(txn),
        _ => 1,
    });
    txn.compare.len() + nested.sum::<usize>()
}
