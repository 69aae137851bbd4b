//! Encodes the requests of the loads.

use quoin_etcd::Method;
use quoin_etcd::pb::{put_bool, put_bytes, put_element, put_i64, put_message, put_varint};
use quoin_protocol::api::{CompareResult, RangeRequest, SortOrder};

use crate::login::User;
use crate::workload::Op;

/// A protobuf message, and the method that receives it.
#[derive(Debug, Clone)]
pub struct Request {
    /// The method to call.
    pub method: Method,
    /// The encoded message, without the prefix of gRPC.
    pub message: Vec<u8>,
}

/// Where a watch begins, and what it receives besides its events.
#[derive(Debug, Clone, Copy, Default)]
pub struct WatchOptions {
    /// 0 means the next revision.
    pub start_revision: i64,
    /// Whether each event has the previous pair.
    pub prev_kv: bool,
    /// Whether the server reports its revision while there are no events.
    pub progress_notify: bool,
}

/// A condition of a transaction.
pub enum Condition<'a> {
    /// The key's version is not negative, which always holds.
    AnyVersion {
        /// The key to check.
        key: &'a [u8],
    },
    /// The key was last changed at this revision; 0 means that it does not exist.
    ModRevision {
        /// The key to check.
        key: &'a [u8],
        /// Its expected mod revision.
        revision: i64,
    },
    /// Each value in the range compares with the operand in this way.
    Values {
        /// The first key.
        key: &'a [u8],
        /// The end of the range, exclusive.
        range_end: &'a [u8],
        /// The comparison.
        result: CompareResult,
        /// The value to compare with.
        operand: &'a [u8],
    },
}

impl Condition<'_> {
    fn encode(&self, out: &mut Vec<u8>) {
        const RESULT_GREATER: i64 = 1;
        const TARGET_MOD: i64 = 2;
        const TARGET_VALUE: i64 = 3;
        match *self {
            Condition::AnyVersion { key } => {
                put_i64(out, 1, RESULT_GREATER);
                put_bytes(out, 3, key);
                put_i64(out, 4, -1);
            }
            Condition::ModRevision { key, revision } => {
                put_i64(out, 2, TARGET_MOD);
                put_bytes(out, 3, key);
                // A field of a oneof is sent even if it is 0.
                put_varint(out, 6 << 3);
                put_varint(out, revision as u64);
            }
            Condition::Values {
                key,
                range_end,
                result,
                operand,
            } => {
                put_i64(out, 1, result as i64);
                put_i64(out, 2, TARGET_VALUE);
                put_bytes(out, 3, key);
                put_element(out, 7, operand);
                put_bytes(out, 64, range_end);
            }
        }
    }
}

impl Request {
    /// Encodes a request of a load.
    pub fn of(op: &Op<'_>) -> Request {
        match *op {
            Op::Put { key, value, lease } => Request::put(key, value, lease),
            Op::Delete { key } => Request::delete(key),
            Op::Grant { id, ttl } => Request::grant(id, ttl),
            Op::KeepAlive { id } => Request::new(Method::LeaseKeepAlive, |out| put_i64(out, 1, id)),
            Op::Get { key, serializable } => Request::range(&RangeRequest {
                serializable,
                ..RangeRequest::new(key, b"")
            }),
            Op::Range {
                key,
                end,
                limit,
                keys_only,
                serializable,
                ..
            } => Request::range(&RangeRequest {
                limit: i64::try_from(limit).unwrap_or(i64::MAX),
                keys_only,
                serializable,
                ..RangeRequest::new(key, end)
            }),
            Op::Txn { key, value } => {
                let success = [Request::put(key, value, 0), Request::get(key)];
                Request::txn(&[Condition::AnyVersion { key }], &success, &[])
            }
            Op::Update(update) => {
                Request::put(update.key, update.value, 0).if_unchanged(update.key, update.revision)
            }
            Op::Add { .. } => unreachable!("in etcd's API, an add takes several requests"),
        }
    }

    /// Writes a key; a `lease` of 0 means none.
    pub fn put(key: &[u8], value: &[u8], lease: i64) -> Request {
        Request::new(Method::Put, |out| {
            put_bytes(out, 1, key);
            put_bytes(out, 2, value);
            put_i64(out, 3, lease);
        })
    }

    /// Deletes a key.
    pub fn delete(key: &[u8]) -> Request {
        Request::new(Method::DeleteRange, |out| put_bytes(out, 1, key))
    }

    /// Deletes a range.
    pub fn delete_range(key: &[u8], range_end: &[u8]) -> Request {
        Request::new(Method::DeleteRange, |out| {
            put_bytes(out, 1, key);
            put_bytes(out, 2, range_end);
        })
    }

    /// Reads a key.
    pub fn get(key: &[u8]) -> Request {
        Request::range(&RangeRequest::new(key, b""))
    }

    /// Reads a range, in the order of its keys.
    pub fn range(range: &RangeRequest<'_>) -> Request {
        assert_eq!(range.sort_order, SortOrder::None, "no load sorts");
        Request::new(Method::Range, |out| {
            put_bytes(out, 1, range.key);
            put_bytes(out, 2, range.range_end);
            put_i64(out, 3, range.limit);
            put_i64(out, 4, range.revision);
            put_bool(out, 7, range.serializable);
            put_bool(out, 8, range.keys_only);
            put_bool(out, 9, range.count_only);
            put_i64(out, 10, range.min_mod_revision);
            put_i64(out, 11, range.max_mod_revision);
            put_i64(out, 12, range.min_create_revision);
            put_i64(out, 13, range.max_create_revision);
        })
    }

    /// Reads the key of a range whose last change is the oldest.
    pub fn oldest(key: &[u8], range_end: &[u8]) -> Request {
        const ORDER_ASCEND: i64 = 1;
        const TARGET_MOD: i64 = 3;
        Request::new(Method::Range, |out| {
            put_bytes(out, 1, key);
            put_bytes(out, 2, range_end);
            put_i64(out, 3, 1);
            put_i64(out, 5, ORDER_ASCEND);
            put_i64(out, 6, TARGET_MOD);
        })
    }

    /// Reads a range as a stream of chunks.
    pub fn range_stream(range: &RangeRequest<'_>) -> Request {
        Request {
            method: Method::RangeStream,
            ..Request::range(range)
        }
    }

    /// Wraps a write into kube-apiserver's transaction, which reads `key` instead unless it was last
    /// changed at `revision`.
    pub fn if_unchanged(self, key: &[u8], revision: i64) -> Request {
        let condition = Condition::ModRevision { key, revision };
        Request::txn(&[condition], &[self], &[Request::get(key)])
    }

    /// Wraps a write into a transaction, which makes it only if all conditions hold.
    pub fn only_if(self, conditions: &[Condition<'_>]) -> Request {
        Request::txn(conditions, &[self], &[])
    }

    /// Makes several reads or writes in one transaction.
    pub fn batch(ops: &[Request]) -> Request {
        Request::txn(&[], ops, &[])
    }

    /// Compacts up to a revision, without waiting for the purge.
    pub fn compact(revision: i64) -> Request {
        Request::new(Method::Compact, |out| put_i64(out, 1, revision))
    }

    /// Frees the space of the compacted history.
    pub fn defragment() -> Request {
        Request::new(Method::Defragment, |_| {})
    }

    /// Grants a lease for `ttl` seconds; with an `id` of 0, the server chooses one.
    pub fn grant(id: i64, ttl: i64) -> Request {
        Request::new(Method::LeaseGrant, |out| {
            put_i64(out, 1, ttl);
            put_i64(out, 2, id);
        })
    }

    /// Lists the leases.
    pub fn leases() -> Request {
        Request::new(Method::LeaseLeases, |_| {})
    }

    /// Hashes the history up to the newest revision.
    pub fn hash_kv() -> Request {
        Request::new(Method::HashKv, |_| {})
    }

    /// Streams a backup, as `etcdctl snapshot save` does.
    pub fn snapshot() -> Request {
        Request::new(Method::Snapshot, |_| {})
    }

    /// Creates a watch of a range.
    pub fn watch(key: &[u8], range_end: &[u8], options: WatchOptions) -> Request {
        Request::new(Method::Watch, |out| {
            put_message(out, 1, |out| {
                put_bytes(out, 1, key);
                put_bytes(out, 2, range_end);
                put_i64(out, 3, options.start_revision);
                put_bool(out, 4, options.progress_notify);
                put_bool(out, 6, options.prev_kv);
            });
        })
    }

    /// Ends a watch, but not its stream.
    pub fn cancel_watch(id: i64) -> Request {
        Request::new(Method::Watch, |out| {
            put_message(out, 2, |out| put_i64(out, 1, id));
        })
    }

    /// Asks for the progress of the watches on a stream.
    pub fn watch_progress() -> Request {
        Request::new(Method::Watch, |out| put_element(out, 3, &[]))
    }

    /// Asks for a token.
    pub fn authenticate(user: &User) -> Request {
        Request::new(Method::Authenticate, |out| {
            put_bytes(out, 1, user.name.as_bytes());
            put_bytes(out, 2, user.password.as_bytes());
        })
    }

    fn new(method: Method, encode: impl FnOnce(&mut Vec<u8>)) -> Request {
        // Most messages fit, so they are allocated once.
        let mut message = Vec::with_capacity(512);
        encode(&mut message);
        Request { method, message }
    }

    /// Makes the requests of `success` if all conditions hold, and otherwise those of `failure`.
    pub fn txn(conditions: &[Condition<'_>], success: &[Request], failure: &[Request]) -> Request {
        Request::new(Method::Txn, |out| {
            for condition in conditions {
                put_message(out, 1, |out| condition.encode(out));
            }
            for op in success {
                put_message(out, 2, |out| op.encode_as_op(out));
            }
            for op in failure {
                put_message(out, 3, |out| op.encode_as_op(out));
            }
        })
    }

    fn encode_as_op(&self, out: &mut Vec<u8>) {
        let field = match self.method {
            Method::Range => 1,
            Method::Put => 2,
            Method::DeleteRange => 3,
            other => unreachable!("no load has {other:?} in a transaction"),
        };
        put_element(out, field, &self.message);
    }
}
