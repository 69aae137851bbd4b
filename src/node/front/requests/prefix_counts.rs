//! Counts calls, bytes and latency by the prefix of the key. This costs time, so the front counts
//! only while an operator asks for the result.
//!
//! The prefix of a key is its part up to the last slash. The number of prefixes is limited; the
//! calls for all others are counted together.
#![forbid(unsafe_code)]

use super::operation::Operation;
use crate::api::{Request, RequestOp, TxnRequest};
use crate::apply;
use crate::limits;
use crate::node::front::ids::ConnectionId;
use std::collections::BTreeMap;

/// The calls of one kind for one prefix, since the front began to count.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct CallCounts {
    /// The number of answered calls.
    pub calls: u64,
    /// Bytes of their requests and responses.
    pub bytes: u64,
    /// The sum of their latencies, from the arrival of the request to the end of the response. The
    /// front's clock stands still during a turn, so a read that is answered at once adds 0.
    pub latency_ns: u64,
}

/// The calls for the keys with one prefix.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PrefixCounts {
    /// The prefix; `None` stands for all prefixes beyond the limit.
    pub prefix: Option<Box<[u8]>>,
    /// Ranges and read-only transactions.
    pub reads: CallCounts,
    /// Puts, deletes and other transactions.
    pub writes: CallCounts,
}

/// A call that has not been answered completely.
struct OpenCall {
    /// The index of its prefix in `counts`.
    at: usize,
    is_read: bool,
    since_ns: u64,
    bytes: u64,
}

/// The counts of a front; see the module.
#[derive(Default)]
pub struct PrefixCounter {
    /// Whether calls are counted.
    is_on: bool,
    /// The first entry is for the prefixes beyond the limit.
    counts: Vec<PrefixCounts>,
    indexes: BTreeMap<Box<[u8]>, usize>,
    open: BTreeMap<(ConnectionId, u64), OpenCall>,
}

impl PrefixCounter {
    /// Begins or ends the counting. The counts start at zero each time.
    pub fn switch(&mut self, is_on: bool) {
        if self.is_on != is_on {
            *self = PrefixCounter::default();
            self.is_on = is_on;
            self.counts
                .resize(usize::from(is_on), PrefixCounts::default());
        }
    }

    /// Returns whether calls are counted.
    #[inline]
    pub fn is_on(&self) -> bool {
        self.is_on
    }

    /// Returns the counts; empty unless calls are counted.
    pub fn counts(&self) -> &[PrefixCounts] {
        &self.counts
    }

    /// Registers a call if it reads or writes keys.
    pub fn begin(
        &mut self,
        call: (ConnectionId, u64),
        operation: &Operation<'_>,
        bytes: usize,
        now_ns: u64,
    ) {
        let Operation::Store(store_call) = operation else {
            return;
        };
        if let Some((key, is_read)) = first_key(&store_call.request) {
            let open = OpenCall {
                at: self.index(prefix_of(key)),
                is_read,
                since_ns: now_ns,
                bytes: bytes as u64,
            };
            self.open.insert(call, open);
        }
    }

    /// Returns the index of a prefix in `counts`.
    fn index(&mut self, prefix: &[u8]) -> usize {
        if let Some(at) = self.indexes.get(prefix) {
            return *at;
        }
        if self.counts.len() > limits::COUNTED_PREFIXES {
            return 0;
        }
        self.indexes.insert(prefix.into(), self.counts.len());
        self.counts.push(PrefixCounts {
            prefix: Some(prefix.into()),
            ..PrefixCounts::default()
        });
        self.counts.len() - 1
    }

    /// Adds bytes of a response to the size of its call.
    pub fn add_response(&mut self, call: (ConnectionId, u64), bytes: usize) {
        if let Some(open) = self.open.get_mut(&call) {
            open.bytes += bytes as u64;
        }
    }

    /// Counts a call whose response is complete.
    pub fn end(&mut self, call: (ConnectionId, u64), now_ns: u64) {
        let Some(open) = self.open.remove(&call) else {
            return;
        };
        let prefix = &mut self.counts[open.at];
        let counts = match open.is_read {
            true => &mut prefix.reads,
            false => &mut prefix.writes,
        };
        counts.calls += 1;
        counts.bytes += open.bytes;
        counts.latency_ns += now_ns.saturating_sub(open.since_ns);
    }

    /// Drops the open calls of a closed connection.
    pub fn forget(&mut self, id: ConnectionId) {
        while let Some((call, _)) = self.open.range((id, 0)..=(id, u64::MAX)).next() {
            let call = *call;
            self.open.remove(&call);
        }
    }
}

fn prefix_of(key: &[u8]) -> &[u8] {
    let slash = key.iter().rposition(|byte| *byte == b'/');
    let end = slash.map_or(0, |slash| slash + 1);
    &key[..end.min(limits::COUNTED_PREFIX_BYTES)]
}

/// Returns the first key that a request names, and whether the request only reads; `None` if it
/// names no key.
fn first_key<'r>(request: &Request<'r>) -> Option<(&'r [u8], bool)> {
    match request {
        Request::Range(range) => Some((range.key, true)),
        Request::Put(put) => Some((put.key, false)),
        Request::DeleteRange(delete) => Some((delete.key, false)),
        Request::Txn(txn) => Some((first_key_of_txn(txn)?, apply::is_read_only(txn))),
        _ => None,
    }
}

fn first_key_of_txn<'r>(txn: &TxnRequest<'r>) -> Option<&'r [u8]> {
    let compared = txn.compare.first().map(|compare| compare.key);
    compared.or_else(|| match txn.success.first().or(txn.failure.first())? {
        RequestOp::Range(range) => Some(range.key),
        RequestOp::Put(put) => Some(put.key),
        RequestOp::DeleteRange(delete) => Some(delete.key),
        // The keys of a nested transaction are not searched, because nesting may be deep.
        RequestOp::Txn(_) => None,
    })
}
