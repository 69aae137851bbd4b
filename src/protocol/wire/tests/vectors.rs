//! Checks the encoders and decoders against the golden vectors of docs/reference/protocol.md.

use std::collections::BTreeMap;

use super::bytes::only_frame;
use super::samples::HEADER;
use super::{atomic, watches};
use crate::api::{
    Alarm, AlarmAction, AlarmKind, AlarmRequest, AlarmResponse, AuthError, CompactRequest, Compare,
    CompareResult, CompareTarget, DeleteRangeRequest, DeleteRangeResponse, Error,
    LeaseGrantRequest, LeaseGrantResponse, LeaseKeepAliveRequest, LeaseKeepAliveResponse,
    LeaseRevokeRequest, LeaseTimeToLiveRequest, LeaseTimeToLiveResponse, LeasesResponse,
    OwnedKeyValue, PutRequest, PutResponse, RangeRequest, RangeResponse, Request, RequestOp,
    Response, SortOrder, SortTarget, TxnRequest, TxnResponse,
};
use crate::wire;
use crate::wire::{
    FrameDecoder, HelloStatus, Login, Malformed, ServerHello, encode_request, encode_response,
    encode_watch,
};

const LEASE: i64 = 0x0102_0304_0506_0708;

/// Returns the fenced blocks of the page whose info string is `golden KEY`: hex bytes, with `#`
/// for comments.
fn page() -> BTreeMap<String, Vec<u8>> {
    let path = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../../docs/reference/protocol.md"
    );
    let page = std::fs::read_to_string(path).expect("the page exists");
    let mut vectors = BTreeMap::new();
    let mut open: Option<(String, Vec<u8>)> = None;
    for line in page.lines() {
        match (&mut open, line.strip_prefix("```")) {
            (None, Some(info)) => {
                open = info
                    .strip_prefix("golden ")
                    .map(|name| (name.to_owned(), Vec::new()));
            }
            (Some(_), Some(_)) => {
                let (name, bytes) = open.take().expect("a block is open");
                assert!(vectors.insert(name, bytes).is_none(), "each name once");
            }
            (Some((_, bytes)), None) => {
                let hex = line.split('#').next().unwrap_or_default();
                for byte in hex.split_whitespace() {
                    bytes.push(u8::from_str_radix(byte, 16).expect("two hex digits"));
                }
            }
            (None, None) => {}
        }
    }
    vectors
}

fn put() -> PutRequest<'static> {
    PutRequest::new(b"foo", b"bar")
}

fn range() -> RangeRequest<'static> {
    RangeRequest {
        key: b"a",
        range_end: b"z",
        limit: 10,
        revision: 3,
        sort_order: SortOrder::Descend,
        sort_target: SortTarget::Mod,
        serializable: true,
        min_mod_revision: 2,
        ..RangeRequest::default()
    }
}

fn txn() -> TxnRequest<'static> {
    TxnRequest {
        compare: vec![
            Compare::equal(b"foo", CompareTarget::Value(b"bar")),
            Compare {
                key: b"x",
                range_end: b"\0",
                result: CompareResult::Less,
                target: CompareTarget::Mod(9),
            },
        ],
        success: vec![RequestOp::Put(put())],
        failure: vec![RequestOp::Txn(TxnRequest {
            compare: vec![],
            success: vec![RequestOp::DeleteRange(DeleteRangeRequest::new(b"foo", b""))],
            failure: vec![],
        })],
    }
}

fn kv() -> OwnedKeyValue {
    OwnedKeyValue {
        key: b"foo".to_vec(),
        create_revision: 2,
        mod_revision: 5,
        version: 3,
        value: b"bar".to_vec(),
        lease: 0,
    }
}

fn requests() -> Vec<(&'static str, u64, Request<'static>)> {
    vec![
        ("put", 1, Request::Put(put())),
        ("range", 2, Request::Range(range())),
        (
            "delete-range",
            3,
            Request::DeleteRange(DeleteRangeRequest {
                key: b"a",
                range_end: b"b",
                prev_kv: true,
            }),
        ),
        ("txn", 4, Request::Txn(txn())),
        (
            "compact",
            5,
            Request::Compact(CompactRequest {
                revision: 4,
                physical: true,
            }),
        ),
        (
            "lease-grant",
            8,
            Request::LeaseGrant(LeaseGrantRequest { ttl: 60, id: 0 }),
        ),
        (
            "lease-revoke",
            9,
            Request::LeaseRevoke(LeaseRevokeRequest { id: LEASE }),
        ),
        (
            "lease-keep-alive",
            10,
            Request::LeaseKeepAlive(LeaseKeepAliveRequest { id: LEASE }),
        ),
        (
            "lease-time-to-live",
            11,
            Request::LeaseTimeToLive(LeaseTimeToLiveRequest {
                id: LEASE,
                keys: true,
                limit: 2,
                after: b"a",
            }),
        ),
        ("leases", 12, Request::Leases),
        (
            "alarm",
            13,
            Request::Alarm(AlarmRequest {
                action: AlarmAction::Deactivate,
                member_id: HEADER.member_id,
                alarm: Some(AlarmKind::NoSpace),
            }),
        ),
    ]
}

fn responses() -> Vec<(&'static str, u64, Response)> {
    let put = || Response::Put(PutResponse::default());
    let range = || RangeResponse {
        kvs: vec![kv()],
        more: true,
        count: 7,
    };
    vec![
        ("put-reply", 1, put()),
        (
            "put-reply-with-pair",
            1,
            Response::Put(PutResponse {
                prev_kv: Some(kv()),
            }),
        ),
        ("range-reply", 2, Response::Range(range())),
        (
            "delete-range-reply",
            3,
            Response::DeleteRange(DeleteRangeResponse {
                deleted: 1,
                prev_kvs: vec![],
            }),
        ),
        (
            "txn-reply",
            4,
            Response::Txn(TxnResponse {
                succeeded: true,
                responses: vec![put(), Response::Range(range())],
            }),
        ),
        ("compact-reply", 5, Response::Compact),
        (
            "lease-grant-reply",
            8,
            Response::LeaseGrant(LeaseGrantResponse { id: LEASE, ttl: 60 }),
        ),
        ("lease-revoke-reply", 9, Response::LeaseRevoke),
        (
            "lease-keep-alive-reply",
            10,
            Response::LeaseKeepAlive(LeaseKeepAliveResponse { id: LEASE, ttl: 60 }),
        ),
        (
            "lease-time-to-live-reply",
            11,
            Response::LeaseTimeToLive(LeaseTimeToLiveResponse {
                id: LEASE,
                ttl: 45,
                granted_ttl: 60,
                keys: vec![b"foo".to_vec(), b"x".to_vec()],
                more: false,
            }),
        ),
        (
            "alarm-reply",
            13,
            Response::Alarm(AlarmResponse {
                alarms: vec![Alarm {
                    kind: AlarmKind::NoSpace,
                    member_id: HEADER.member_id,
                }],
            }),
        ),
        (
            "leases-reply",
            12,
            Response::Leases(LeasesResponse {
                ids: vec![LEASE, 1],
            }),
        ),
    ]
}

fn ours() -> BTreeMap<String, Vec<u8>> {
    let mut ours = BTreeMap::new();
    let mut add = |name: &str, write: &dyn Fn(&mut Vec<u8>)| {
        let mut bytes = Vec::new();
        write(&mut bytes);
        ours.insert(name.to_owned(), bytes);
    };
    let hello = ServerHello {
        status: HelloStatus::Accepted,
        frame_bytes_max: 2_097_152,
        in_flight_max: 1024,
        cluster_id: HEADER.cluster_id,
        member_id: HEADER.member_id,
    };
    add("client-preamble", &|out| {
        out.extend_from_slice(&wire::client_preamble())
    });
    add("server-preamble", &|out| {
        out.extend_from_slice(&wire::server_preamble(&hello))
    });
    add("negotiate", &|out| {
        wire::encode_negotiate(wire::Features::IMPLIED, 16, out)
    });
    add("negotiate-reply", &|out| {
        wire::encode_negotiate_reply(&HEADER, wire::Features::IMPLIED, 16, out)
    });
    add("ping", &|out| wire::encode_ping(6, out));
    add("ping-requiring-leader", &|out| {
        wire::encode_ping(6, out);
        wire::require_leader(out)
    });
    add("cancel", &|out| wire::encode_cancel(2, out));
    add("range-with-timeout", &|out| {
        let range = RangeRequest::new(b"a", b"");
        wire::encode_request_within(&Request::Range(range), 2, 1500, out).expect("small")
    });
    add("status", &|out| wire::encode_status(7, out));
    add("leader", &|out| wire::encode_leader(15, out));
    for (name, id, request) in [requests(), atomic::requests()].concat() {
        add(name, &|out| {
            encode_request(&request, id, out).expect("small")
        });
    }
    for (name, id, response) in [responses(), atomic::responses()].concat() {
        add(name, &|out| {
            encode_response(&HEADER, &response, id, out).expect("small")
        });
    }
    for (name, request) in watches::requests() {
        add(name, &|out| encode_watch(&request, 8, out).expect("small"));
    }
    for (name, response) in watches::responses() {
        add(name, &|out| watches::encode(&HEADER, &response, 8, out));
    }
    add("ping-reply", &|out| {
        wire::encode_ping_reply(&HEADER, 6, out)
    });
    add("status-reply", &|out| {
        wire::encode_status_reply(&HEADER, "0.1.0", 7, out)
    });
    add("leader-reply", &|out| {
        wire::encode_leader_reply(&HEADER, HEADER.member_id, 15, out)
    });
    add("error-reply", &|out| {
        wire::encode_error(&HEADER, Error::Compacted, 2, out)
    });
    add("unknown-kind-reply", &|out| {
        wire::encode_error(&HEADER, Error::Unimplemented, 14, out)
    });
    add("going-away", &|out| {
        wire::encode_going_away(&HEADER, &[2, 4], out)
    });
    add("connection-error", &|out| {
        wire::encode_malformed(&HEADER, Malformed::BadCrc, 0, out)
    });
    ours.extend(login_frames());
    ours.extend(session_and_trace_frames());
    ours.extend(frames_of_nonces());
    ours
}

fn frames_of_nonces() -> [(String, Vec<u8>); 3] {
    use wire::{Features, SessionFrame};
    let mut frames =
        ["session-long", "nonce", "session-close"].map(|name| (name.to_owned(), Vec::new()));
    let [(_, request), (_, nonce), (_, close)] = &mut frames;
    let session = 0x1122_3344_5566_7788;
    let ticket = wire::Ticket::new(5, 5);
    let own = wire::OwnWrites {
        oldest: 3,
        nonces: vec![0x0807_0605_0403_0201],
    };
    wire::encode_long_session(session, &own, ticket, request);
    wire::encode_nonce(own.nonces[0], nonce);
    wire::encode_session_close(ticket, close);

    let decode = |frame: &[u8]| wire::decode_session_frame(frame, Features::SUPPORTED);
    let own_writes = Some(own);
    assert_eq!(
        decode(request),
        Ok(Some(SessionFrame::Request {
            session,
            own_writes
        }))
    );
    assert_eq!(decode(nonce), Ok(Some(SessionFrame::Nonce)));
    assert_eq!(decode(close), Ok(Some(SessionFrame::Close)));
    assert_eq!(decode(&request[..43]), Err(Malformed::BadArchive("nonces")));
    let too_many = [&request[..], &[1; 8 * 4096]].concat();
    assert_eq!(decode(&too_many), Err(Malformed::BadArchive("nonces")));
    assert_eq!(
        wire::decode_session_frame(close, Features::SESSIONS),
        Ok(None)
    );
    frames
}

fn session_and_trace_frames() -> [(String, Vec<u8>); 3] {
    let mut frames =
        ["session", "session-reply", "trace"].map(|name| (name.to_owned(), Vec::new()));
    let [(_, request), (_, reply), (_, trace)] = &mut frames;
    let (session, ticket) = (0x1122_3344_5566_7788, wire::Ticket::new(5, 5));
    wire::encode_session(session, ticket, request);
    assert_eq!(wire::decode_session(request), Ok(session));
    assert_eq!(
        wire::decode_session(&request[..27]),
        Err(Malformed::BadArchive("session"))
    );
    wire::encode_session_reply(&HEADER, session, ticket.id(), reply);
    assert_eq!(wire::decode_session_reply(reply), Ok((HEADER, session)));
    let parent = wire::TraceParent {
        trace_id: [0x11; 16],
        span_id: [0x22; 8],
        is_sampled: true,
        state: "a=b".into(),
    };
    wire::encode_trace(&parent, 1, trace);
    assert_eq!(wire::decode_trace(trace), Ok(Some(parent)));
    assert_eq!(wire::decode_trace(&trace[..44]), Ok(None));
    frames
}

const LOGINS: [(&str, u64, Login<'static>); 2] = [
    ("login", 17, Login::Password("app", b"secret")),
    ("login-with-token", 18, Login::Token(b"abc.def")),
];

fn login_frames() -> BTreeMap<String, Vec<u8>> {
    let mut frames = BTreeMap::<String, Vec<u8>>::new();
    for (name, id, login) in LOGINS {
        wire::encode_login(login, id, frames.entry(name.into()).or_default()).expect("small");
    }
    let reply = frames.entry("login-reply".into()).or_default();
    wire::encode_login_reply(&HEADER, "abc.def", 17, reply);
    let refusal = frames.entry("auth-error-reply".into()).or_default();
    wire::encode_auth_error(&HEADER, AuthError::PermissionDenied, 1, refusal);
    frames
}

#[test]
fn the_logins_of_the_page_are_read_back() {
    let page = page();
    for (name, _, login) in LOGINS {
        assert_eq!(wire::decode_login(&page[name]), Ok(login));
    }
    let reply = &page["login-reply"];
    assert_eq!(wire::decode_login_reply(reply), Ok(&b"abc.def"[..]));
    assert_eq!(wire::decode_login_reply_header(reply), Ok(HEADER));
    let short = &reply[..wire::FRAME_HEADER_BYTES + 31];
    assert_eq!(
        wire::decode_login_reply(short),
        Err(Malformed::BadArchive("header"))
    );
    assert_eq!(
        wire::decode_login_reply_header(short),
        Err(Malformed::BadArchive("header"))
    );
}

#[test]
fn invalid_logins_are_refused() {
    let header = &page()["login"][..wire::FRAME_HEADER_BYTES];
    for (body, error) in [
        (&b"\0\0"[..], Malformed::BadArchive("user_length")),
        (b"\0\x04\0app", Malformed::BadArchive("user")),
        (b"\0\x01\0\xff", Malformed::BadValue("user")),
        (b"\x01\x01\0a", Malformed::BadValue("user")),
        (b"\x02\0\0", Malformed::BadValue("method")),
    ] {
        assert_eq!(wire::decode_login(&[header, body].concat()), Err(error));
    }
    let (long, mut out) = (vec![0; 1 << 16], Vec::new());
    assert!(wire::encode_login(Login::Token(&long), 1, &mut out).is_err() && out.is_empty());
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x} ")).collect()
}

#[test]
fn the_page_and_the_encoders_agree() {
    let page = page();
    let ours = ours();
    for (name, bytes) in &ours {
        let written = page.get(name).map(|bytes| hex(bytes));
        assert_eq!(written, Some(hex(bytes)), "{name}");
    }
    for name in page.keys() {
        assert!(ours.contains_key(name), "{name} is on the page alone");
    }
}

#[test]
fn the_vectors_of_the_page_are_read_back() {
    let page = page();
    for (name, id, request) in [requests(), atomic::requests()].concat() {
        let frame = only_frame(FrameDecoder::requests(1 << 20), &page[name]);
        assert_eq!(frame.id, id);
        assert_eq!(wire::decode_request(frame.kind, frame.body), Ok(request));
    }
    for (name, id, response) in [responses(), atomic::responses()].concat() {
        let frame = only_frame(FrameDecoder::replies(1 << 20), &page[name]);
        assert_eq!(frame.id, id);
        let (header, reply) = wire::decode_reply(&frame).expect("well formed");
        assert_eq!((header, reply.to_response()), (HEADER, Some(response)));
    }
    for (name, response) in watches::responses() {
        let frame = only_frame(FrameDecoder::replies(1 << 20), &page[name]);
        let (_, reply) = wire::decode_reply(&frame).expect("well formed");
        assert_eq!(reply.to_watch(), Some(response));
    }
}

#[test]
fn the_page_lists_every_error_and_every_malformation() {
    let path = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../../docs/reference/protocol.md"
    );
    let page = std::fs::read_to_string(path).expect("the page exists");
    for error in Error::ALL {
        let unknown = if error.has_unknown_outcome() {
            "yes"
        } else {
            "no"
        };
        let row = format!("| {} | `{}` | {unknown} |", error.code(), error.message());
        assert!(page.contains(&row), "missing: {row}");
    }
    // The others answer only calls of the Auth service.
    let is_native = |error: &&AuthError| {
        error.code() <= 263 || matches!(error, AuthError::NameTooLong | AuthError::SetupRequired)
    };
    for error in AuthError::ALL.iter().filter(is_native) {
        let row = format!("| {} | `{error}` |", error.code());
        assert!(page.contains(&row), "missing: {row}");
    }
    let malformed = [
        Malformed::BadMagic,
        Malformed::UnknownVersion(0),
        Malformed::UnknownFlags(0),
        Malformed::BadCrc,
        Malformed::TooLong { bytes: 0, limit: 0 },
        Malformed::UnknownKind(0),
        Malformed::NonZeroReserved,
        Malformed::ZeroId,
        Malformed::BadArchive(""),
        Malformed::NotCanonical,
        Malformed::BadValue(""),
        Malformed::TooDeep,
        Malformed::TooManyOps,
    ];
    for (at, malformed) in malformed.into_iter().enumerate() {
        assert_eq!(usize::from(malformed.code()), 0x8001 + at);
        assert!(
            page.contains(&format!("0x{:04x} ", malformed.code())),
            "{malformed}"
        );
    }
}
