//! Estimates the space for changes that can be far larger than the command that makes them, before
//! the command enters the log.

use super::atomic::ClaimedKeys;
use super::failure::Failure;
use super::intervals::{interval_end, is_empty};
use crate::limits::GROWTH_MAX;
use quoin_protocol::api::{Request, RequestOp, TxnRequest};
use quoin_storage::mvcc::{interval_delete_bytes, kept_value_bytes, lease_delete_bytes};
use quoin_storage::tree::{Interval, TreeRead};

/// More than the length of a command that puts or deletes a key, without that key.
const COMMAND_BYTES: usize = 64;

/// A change that can be far larger than the command that makes it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LargeChange<'r> {
    /// Deletes the keys of an interval: its first key, and its end as in the request.
    DeleteInterval(&'r [u8], &'r [u8]),
    /// Deletes the keys of a lease.
    RevokeLease(i64),
    /// Puts this key and keeps its value, which is written again.
    KeepValue(&'r [u8]),
    /// Deletes or marks the items of all claims of a request, which creates at most this many bytes of new pages.
    Claim(u64),
}

impl<'r> LargeChange<'r> {
    /// Returns the estimate, if it does not depend on the store.
    pub fn known_bytes(&self) -> Option<u64> {
        match self {
            LargeChange::Claim(bytes) => Some(*bytes),
            LargeChange::DeleteInterval(..)
            | LargeChange::RevokeLease(_)
            | LargeChange::KeepValue(_) => None,
        }
    }

    /// Returns the change of a request's claims, if it has any. They count like one command for each key.
    fn of_claims(request: &Request<'_>) -> Option<LargeChange<'r>> {
        let keys = ClaimedKeys::written_by(request);
        let bytes = (keys.bytes + keys.count * COMMAND_BYTES) as u64;
        (bytes > 0).then_some(LargeChange::Claim(GROWTH_MAX * bytes))
    }
}

/// Returns the large changes that a request may make; for a transaction, those of both branches.
#[inline]
pub fn large_changes<'r>(request: &Request<'r>) -> Vec<LargeChange<'r>> {
    let mut found = Vec::new();
    match request {
        Request::Put(put) if put.ignore_value => found.push(LargeChange::KeepValue(put.key)),
        Request::DeleteRange(delete) if !delete.range_end.is_empty() => {
            found.push(LargeChange::DeleteInterval(delete.key, delete.range_end));
        }
        Request::LeaseRevoke(revoke) => found.push(LargeChange::RevokeLease(revoke.id)),
        Request::Txn(txn) => {
            large_changes_of_txn(txn, &mut found);
            found.extend(LargeChange::of_claims(request));
        }
        Request::Claim(_) => found.extend(LargeChange::of_claims(request)),
        // The leader checks the space for an expiry before it proposes one.
        Request::LeaseExpire(_) => {}
        Request::Range(_)
        | Request::Put(_)
        | Request::DeleteRange(_)
        | Request::Add(_)
        | Request::Append(_)
        | Request::ClaimWait(_)
        | Request::Compact(_)
        | Request::LeaseGrant(_)
        | Request::LeaseKeepAlive(_)
        | Request::LeaseTimeToLive(_)
        | Request::Leases
        | Request::LeaseCheckpoint(_)
        | Request::Alarm(_)
        | Request::PublishMember(_) => {}
    }
    found
}

/// Recursion is bounded by the depth to which requests may be nested.
fn large_changes_of_txn<'r>(txn: &TxnRequest<'r>, found: &mut Vec<LargeChange<'r>>) {
    for operation in txn.success.iter().chain(&txn.failure) {
        match operation {
            RequestOp::Put(put) if put.ignore_value => {
                found.push(LargeChange::KeepValue(put.key));
            }
            RequestOp::DeleteRange(delete) if !delete.range_end.is_empty() => {
                found.push(LargeChange::DeleteInterval(delete.key, delete.range_end));
            }
            RequestOp::Txn(txn) => large_changes_of_txn(txn, found),
            // The caller adds all claims as one change.
            RequestOp::Claim(_) => {}
            RequestOp::Range(_) | RequestOp::Put(_) | RequestOp::DeleteRange(_) => {}
            RequestOp::Add(_) | RequestOp::Append(_) => {}
        }
    }
}

/// An estimate of the space that several large changes need together. It may take several turns.
#[derive(Debug, Clone, Default)]
pub struct SpaceEstimate {
    /// An upper bound on the bytes of new pages that the changes examined so far create.
    pub bytes: u64,
    /// The number of changes that are examined completely.
    done: usize,
    /// If the next change is partly examined: the key at which to continue.
    from: Option<Vec<u8>>,
}

impl SpaceEstimate {
    /// Examines the next keys of `changes`; each call must receive the same changes. Commands that
    /// are applied before them may write values of up to `pending_len` bytes. Reads at most `steps`
    /// entries, and reduces `steps` by the number of entries read. Returns whether the estimate is
    /// complete.
    pub fn advance(
        &mut self,
        tree: &impl TreeRead,
        changes: &[LargeChange<'_>],
        pending_len: usize,
        steps: &mut u64,
    ) -> Result<bool, Failure> {
        while let Some(change) = changes.get(self.done) {
            if *steps == 0 {
                return Ok(false);
            }
            let from = self.from.take();
            let (bytes, next) = match *change {
                LargeChange::RevokeLease(id) => {
                    lease_delete_bytes(tree, id, from.as_deref().unwrap_or_default(), steps)?
                }
                LargeChange::Claim(bytes) => (bytes, None),
                LargeChange::KeepValue(key) => {
                    *steps -= 1;
                    (kept_value_bytes(tree, key, pending_len)?, None)
                }
                LargeChange::DeleteInterval(start, range_end) => {
                    let interval = Interval {
                        start: from.as_deref().unwrap_or(start),
                        end: interval_end(range_end),
                    };
                    if is_empty(interval) {
                        (0, None)
                    } else {
                        interval_delete_bytes(tree, interval, steps)?
                    }
                }
            };
            self.bytes = self.bytes.saturating_add(bytes);
            if next.is_none() {
                self.done += 1;
            }
            self.from = next;
        }
        Ok(true)
    }
}
