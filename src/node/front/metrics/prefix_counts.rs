//! Counts calls, bytes and latency by the prefix of the key. This costs time, so the front counts
//! only while an operator asks for the result.
//!
//! The prefix of a key is its part up to the last slash. The number of prefixes is limited; the
//! calls for all others are counted together.

use crate::requests::ids::ConnectionId;
use crate::requests::operation::Operation;
use quoin_protocol::api::{Request, RequestOp, TxnRequest};
use quoin_state::apply;
use quoin_state::limits;
use std::collections::{BTreeMap, VecDeque};

/// The longest prefix for which a front counts calls; longer ones are cut off.
const COUNTED_PREFIX_BYTES: usize = 256;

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
    /// All writes of keys.
    pub writes: CallCounts,
}

/// A call that has not been answered completely.
struct OpenCall {
    number: u64,
    /// The index of its prefix in `counts`.
    at: usize,
    is_read: bool,
    since_ns: u64,
    bytes: u64,
}

/// The open calls of a connection, sorted by their numbers. Clients usually count upwards, and get their
/// answers at once or in order, so a call is nearly always at one of the ends.
#[derive(Default)]
struct OpenCalls(VecDeque<OpenCall>);

impl OpenCalls {
    /// The capacity that a connection keeps after a burst of calls.
    const KEPT: usize = 64;

    /// Returns where a call is, or else where it belongs.
    fn find(&self, number: u64) -> Result<usize, usize> {
        match (self.0.front(), self.0.back()) {
            (Some(first), _) if first.number == number => Ok(0),
            (_, Some(last)) if last.number == number => Ok(self.0.len() - 1),
            (_, Some(last)) if last.number < number => Err(self.0.len()),
            _ => self.0.binary_search_by_key(&number, |call| call.number),
        }
    }

    fn insert(&mut self, call: OpenCall) {
        match self.find(call.number) {
            Ok(at) => self.0[at] = call,
            Err(at) => self.0.insert(at, call),
        }
    }

    fn get_mut(&mut self, number: u64) -> Option<&mut OpenCall> {
        self.0.get_mut(self.find(number).ok()?)
    }

    fn remove(&mut self, number: u64) -> Option<OpenCall> {
        let call = self.0.remove(self.find(number).ok()?);
        if self.0.is_empty() {
            self.0.shrink_to(Self::KEPT);
        }
        call
    }
}

/// The counts of a front.
#[derive(Default)]
pub struct PrefixCounter {
    /// Whether calls are counted.
    is_on: bool,
    /// The first entry is for the prefixes beyond the limit.
    counts: Vec<PrefixCounts>,
    indexes: BTreeMap<Box<[u8]>, usize>,
    /// The index in `counts` of the last call, whose prefix the next one often has, too.
    last: usize,
    /// By the slot of the connection.
    open: Vec<OpenCalls>,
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
        id: ConnectionId,
        number: u64,
        operation: &Operation<'_>,
        bytes: usize,
        now_ns: u64,
    ) {
        let Operation::Store(store_call) = operation else {
            return;
        };
        if let Some((key, is_read)) = first_key(&store_call.request) {
            self.last = self.index(prefix_of(key));
            let open = OpenCall {
                number,
                at: self.last,
                is_read,
                since_ns: now_ns,
                bytes: bytes as u64,
            };
            if self.open.len() <= id.slot() {
                self.open.resize_with(id.slot() + 1, OpenCalls::default);
            }
            self.open[id.slot()].insert(open);
        }
    }

    /// Returns the index of a prefix in `counts`.
    fn index(&mut self, prefix: &[u8]) -> usize {
        let last = self.counts[self.last].prefix.as_deref();
        if last.is_some_and(|last| last.iter().eq(prefix)) {
            return self.last;
        }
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
    pub fn add_response(&mut self, id: ConnectionId, number: u64, bytes: usize) {
        let calls = self.open.get_mut(id.slot());
        if let Some(open) = calls.and_then(|calls| calls.get_mut(number)) {
            open.bytes += bytes as u64;
        }
    }

    /// Counts a call whose response is complete.
    pub fn end(&mut self, id: ConnectionId, number: u64, now_ns: u64) {
        let calls = self.open.get_mut(id.slot());
        let Some(open) = calls.and_then(|calls| calls.remove(number)) else {
            return;
        };
        let prefix = &mut self.counts[open.at];
        let counts = if open.is_read {
            &mut prefix.reads
        } else {
            &mut prefix.writes
        };
        counts.calls += 1;
        counts.bytes += open.bytes;
        counts.latency_ns += now_ns.saturating_sub(open.since_ns);
    }

    /// Drops the open calls of a closed connection.
    pub fn forget(&mut self, id: ConnectionId) {
        if let Some(calls) = self.open.get_mut(id.slot()) {
            *calls = OpenCalls::default();
        }
    }
}

fn prefix_of(key: &[u8]) -> &[u8] {
    let slash = key.iter().rposition(|byte| *byte == b'/');
    let end = slash.map_or(0, |slash| slash + 1);
    &key[..end.min(COUNTED_PREFIX_BYTES)]
}

/// Returns the first key that a request names, and whether the request only reads; `None` if it
/// names no key.
fn first_key<'r>(request: &Request<'r>) -> Option<(&'r [u8], bool)> {
    match request {
        Request::Range(range) => Some((range.key, true)),
        Request::Put(put) => Some((put.key, false)),
        Request::DeleteRange(delete) => Some((delete.key, false)),
        Request::Add(add) => Some((add.key, false)),
        Request::Append(append) => Some((append.prefix, false)),
        Request::Claim(claim) => Some((claim.prefixes.items, false)),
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
        RequestOp::Add(add) => Some(add.key),
        RequestOp::Append(append) => Some(append.prefix),
        RequestOp::Claim(claim) => Some(claim.prefixes.items),
        // The keys of a nested transaction are not searched, because nesting may be deep.
        RequestOp::Txn(_) => None,
    })
}

#[cfg(test)]
mod tests {
    use super::{OpenCall, OpenCalls};
    use proptest::collection::vec;
    use proptest::prelude::*;
    use std::collections::BTreeMap;

    proptest! {
        #[test]
        fn open_calls_are_found_in_any_order(steps in vec((0..12u64, any::<bool>()), 0..200)) {
            let (mut calls, mut model) = (OpenCalls::default(), BTreeMap::new());
            for (at, (number, begins)) in steps.into_iter().enumerate() {
                prop_assert_eq!(calls.get_mut(number).map(|call| call.at), model.get(&number).copied());
                if begins {
                    calls.insert(OpenCall { number, at, is_read: false, since_ns: 0, bytes: 0 });
                    model.insert(number, at);
                } else {
                    prop_assert_eq!(calls.remove(number).map(|call| call.at), model.remove(&number));
                }
            }
        }
    }
}
