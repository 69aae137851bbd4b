//! The calls of a storm, in the forms of both protocols.

use quoin_etcd::{Method, pb};
use quoin_protocol::api::{
    DeleteRangeRequest, LeaseGrantRequest, LeaseKeepAliveRequest, LeaseTimeToLiveRequest,
    PutRequest, RangeRequest, Request, RequestOp, SortOrder, SortTarget, TxnRequest,
};
use quoin_protocol::wire;

/// The keys of a list. With these, it takes several slices and several chunks.
pub const KEYS: u16 = 1_100;
pub const LEASE_SECONDS: i64 = 2;
/// The lease that the clients renew.
pub const RENEWED: i64 = 1;
static VALUE: [u8; 500_000] = [7; 500_000];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Call {
    Get,
    SerializableGet,
    LargeGet,
    List,
    SortedList,
    ListTxn,
    /// Writes this key of the list.
    Put(u16),
    /// Returns the previous value.
    LargePut,
    /// Writes a value of this length.
    Upload(usize),
    Delete,
    Grant(i64),
    Renew,
    LeaseKeys,
    Leases,
    /// Opens a stream that requires a leader, and watches a key that nobody writes. Only over gRPC.
    Watch,
    /// Watches the history of the large value, until the first event. Only over gRPC.
    LargeEvent,
}

#[derive(Debug)]
pub struct OpenCall {
    pub call: Call,
    pub since_ns: u64,
    pub may_give_up: bool,
}

impl Call {
    /// The calls of random bursts, each with a number of them that reaches a limit.
    pub const BURSTS: [(Call, u64); 13] = [
        (Call::Get, 4_096),
        (Call::LargeGet, 100),
        (Call::List, 40),
        (Call::SortedList, 40),
        (Call::ListTxn, 40),
        (Call::Put(0), 4_096),
        (Call::LargePut, 80),
        (Call::Upload(1_000), 2_048),
        (Call::Upload(16_000), 300),
        (Call::Delete, 500),
        (Call::Renew, 4_096),
        (Call::LeaseKeys, 40),
        (Call::Leases, 40),
    ];

    fn with_request<R>(self, encode: impl FnOnce(&Request<'_>) -> R) -> R {
        let list = RangeRequest::new(b"list/", b"list0");
        let key;
        encode(&match self {
            Call::Get => Request::Range(RangeRequest::new(b"list/0", b"")),
            Call::SerializableGet => Request::Range(RangeRequest {
                serializable: true,
                ..RangeRequest::new(b"list/0", b"")
            }),
            Call::Upload(bytes) => Request::Put(PutRequest::new(b"upload", &VALUE[..bytes])),
            Call::LargeGet => Request::Range(RangeRequest::new(b"large", b"")),
            Call::List => Request::Range(list),
            Call::SortedList => Request::Range(RangeRequest {
                sort_order: SortOrder::Descend,
                sort_target: SortTarget::Value,
                ..list
            }),
            Call::ListTxn => Request::Txn(TxnRequest {
                success: vec![RequestOp::Range(list)],
                ..TxnRequest::default()
            }),
            Call::Put(number) => {
                key = format!("list/{number}");
                Request::Put(PutRequest {
                    lease: RENEWED,
                    ..PutRequest::new(key.as_bytes(), &VALUE[..200])
                })
            }
            Call::LargePut => Request::Put(PutRequest {
                prev_kv: true,
                ..PutRequest::new(b"large", &VALUE[..100_000])
            }),
            Call::Delete => Request::DeleteRange(DeleteRangeRequest {
                key: b"list/0",
                range_end: b"",
                prev_kv: true,
            }),
            Call::Grant(id) => Request::LeaseGrant(LeaseGrantRequest {
                id,
                ttl: LEASE_SECONDS,
            }),
            Call::Renew => Request::LeaseKeepAlive(LeaseKeepAliveRequest { id: RENEWED }),
            Call::LeaseKeys => Request::LeaseTimeToLive(LeaseTimeToLiveRequest {
                id: RENEWED,
                keys: true,
                ..Default::default()
            }),
            Call::Leases => Request::Leases,
            Call::Watch | Call::LargeEvent => unreachable!("only gRPC clients watch"),
        })
    }

    /// Appends the call's native frame.
    pub fn encode(self, number: u64, timeout_ms: u16, out: &mut Vec<u8>) {
        self.with_request(|request| wire::encode_request_within(request, number, timeout_ms, out))
            .unwrap();
    }

    /// Returns the call's method and message in etcd's API.
    pub fn message(self) -> (Method, Vec<u8>) {
        let mut out = Vec::new();
        if self == Call::Watch {
            pb::put_message(&mut out, 1, |create| pb::put_bytes(create, 1, b"watched"));
            return (Method::Watch, out);
        }
        if self == Call::LargeEvent {
            pb::put_message(&mut out, 1, |create| {
                pb::put_bytes(create, 1, b"large");
                pb::put_u64(create, 3, 1);
            });
            return (Method::Watch, out);
        }
        (
            self.with_request(|request| put_request(request, &mut out)),
            out,
        )
    }
}

/// Encodes the fields that the calls use.
fn put_request(request: &Request<'_>, out: &mut Vec<u8>) -> Method {
    match request {
        Request::Range(range) => {
            pb::put_bytes(out, 1, range.key);
            pb::put_bytes(out, 2, range.range_end);
            pb::put_u64(out, 5, range.sort_order as u64);
            pb::put_u64(out, 6, range.sort_target as u64);
            pb::put_bool(out, 7, range.serializable);
            Method::Range
        }
        Request::Txn(_) => {
            pb::put_message(out, 2, |op| pb::put_bytes(op, 1, &Call::List.message().1));
            Method::Txn
        }
        Request::Put(put) => {
            pb::put_bytes(out, 1, put.key);
            pb::put_bytes(out, 2, put.value);
            pb::put_i64(out, 3, put.lease);
            pb::put_bool(out, 4, put.prev_kv);
            Method::Put
        }
        Request::DeleteRange(delete) => {
            pb::put_bytes(out, 1, delete.key);
            pb::put_bool(out, 3, delete.prev_kv);
            Method::DeleteRange
        }
        Request::LeaseKeepAlive(renewal) => {
            pb::put_i64(out, 1, renewal.id);
            Method::LeaseKeepAlive
        }
        Request::LeaseTimeToLive(lease) => {
            pb::put_i64(out, 1, lease.id);
            pb::put_bool(out, 2, lease.keys);
            Method::LeaseTimeToLive
        }
        Request::Leases => Method::LeaseLeases,
        other => unreachable!("only native clients send {other:?}"),
    }
}
