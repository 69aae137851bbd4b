//! Checks that need only the request and not the store. They run when a request is admitted, and
//! again when it is applied, because another member may have admitted it.
//!
//! At admission the member's own limits apply, too ([`admit`]). When a log entry is applied, only
//! rules that are the same on every member count ([`replicated`]), because members must never
//! differ in the result.

use super::intervals::{End, IntervalSet};
use super::replicated_limits::{CLAIM_KEY_BYTES_MAX, LEASE_TTL_MAX_S, TXN_DEPTH_MAX};
use crate::limits::{HEARTBEAT_MS_DEFAULT, REQUEST_BYTES_DEFAULT, TXN_OPS_DEFAULT};
use quoin_protocol::api::{
    AddRequest, AppendRequest, ClaimAction, ClaimPrefixes, ClaimRequest, CompareTarget,
    DeleteRangeRequest, Error, PutRequest, Request, RequestOp, TxnRequest,
};
use std::collections::BTreeSet;

/// Limit on all compares and operations of a transaction together, including both branches and
/// nested transactions. The limit is three times `--max-txn-ops` if that is more.
const TXN_OPS_TOTAL: usize = 4_096;
/// Default of `--election-timeout`.
const ELECTION_MS_DEFAULT: u64 = 1_000;

/// A transaction has three lists: its compares and its two branches.
const LISTS_PER_TXN: usize = 3;

/// The limits of this member, set by its flags.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// The maximum number of compares of a transaction, and of operations in one of its branches,
    /// including nested ones.
    pub txn_ops: usize,
    /// The maximum total size of the keys and values in one write.
    pub request_bytes: usize,
    /// The shortest TTL of a lease in seconds; requests for a shorter one get this.
    pub lease_ttl_min: i64,
}

impl Default for Limits {
    fn default() -> Limits {
        Limits {
            txn_ops: TXN_OPS_DEFAULT,
            request_bytes: REQUEST_BYTES_DEFAULT,
            lease_ttl_min: lease_ttl_min(
                ELECTION_MS_DEFAULT / HEARTBEAT_MS_DEFAULT,
                HEARTBEAT_MS_DEFAULT,
            ),
        }
    }
}

/// Returns the shortest TTL of a lease in seconds, given the election timeout in ticks and the
/// length of a tick. As in etcd, this is one and a half election timeouts, in whole ticks, rounded
/// up to seconds: a lease should outlive a change of leader.
pub fn lease_ttl_min(election_ticks: u64, tick_ms: u64) -> i64 {
    let ms = (election_ticks * 3 / 2).saturating_mul(tick_ms);
    i64::try_from(ms.div_ceil(1000)).unwrap_or(LEASE_TTL_MAX_S)
}

/// Checks a request before it is proposed or served.
///
/// Unknown sort options cannot be expressed in [`quoin_protocol::api`]; they are refused during decoding.
pub fn admit(request: &Request<'_>, limits: &Limits) -> Result<(), Error> {
    check(request, limits.txn_ops)?;
    if written_bytes(request) > limits.request_bytes {
        return Err(Error::RequestTooLarge);
    }
    Ok(())
}

/// Checks a request from the log.
#[inline]
pub fn replicated(request: &Request<'_>) -> Result<(), Error> {
    check(request, usize::MAX)
}

#[inline]
fn check(request: &Request<'_>, txn_ops: usize) -> Result<(), Error> {
    match request {
        Request::Range(range) => check_key(range.key),
        Request::Put(put) => check_put(put),
        Request::DeleteRange(delete) => check_key(delete.key),
        Request::Txn(txn) => check_txn(txn, txn_ops),
        Request::Add(add) => check_add(add),
        Request::Append(append) => check_key(append.prefix),
        Request::Claim(claim) => check_claim(claim),
        Request::ClaimWait(wait) => check_prefixes(wait.prefixes),
        Request::Compact(_)
        | Request::LeaseGrant(_)
        | Request::LeaseRevoke(_)
        | Request::LeaseKeepAlive(_)
        | Request::LeaseTimeToLive(_)
        | Request::Leases
        | Request::LeaseExpire(_)
        | Request::LeaseCheckpoint(_)
        | Request::Alarm(_)
        | Request::PublishMember(_) => Ok(()),
    }
}

fn check_txn(txn: &TxnRequest<'_>, txn_ops: usize) -> Result<(), Error> {
    let mut total_left = txn_ops.saturating_mul(LISTS_PER_TXN).max(TXN_OPS_TOTAL);
    check_shape(txn, txn_ops, &mut total_left, 0)?;
    for branch in [&txn.success, &txn.failure] {
        if may_conflict(branch) {
            check_duplicates(branch)?;
        }
    }
    Ok(())
}

#[inline]
fn check_key(key: &[u8]) -> Result<(), Error> {
    if key.is_empty() {
        Err(Error::EmptyKey)
    } else {
        Ok(())
    }
}

#[inline]
fn check_put(put: &PutRequest<'_>) -> Result<(), Error> {
    check_key(put.key)?;
    if put.ignore_value && !put.value.is_empty() {
        return Err(Error::ValueProvided);
    }
    if put.ignore_lease && put.lease != 0 {
        return Err(Error::LeaseProvided);
    }
    Ok(())
}

#[inline]
fn check_add(add: &AddRequest<'_>) -> Result<(), Error> {
    check_key(add.key)?;
    match (add.floor, add.ceiling) {
        (Some(floor), Some(ceiling)) if floor > ceiling => Err(Error::InvalidBounds),
        _ => Ok(()),
    }
}

fn check_claim(claim: &ClaimRequest<'_>) -> Result<(), Error> {
    check_prefixes(claim.prefixes)?;
    // A mark without a lease would hide its item for ever if the client died.
    if claim.limit == 0 || matches!(claim.action, ClaimAction::Mark { lease: 0 }) {
        return Err(Error::InvalidClaim);
    }
    Ok(())
}

fn check_prefixes(prefixes: ClaimPrefixes<'_>) -> Result<(), Error> {
    let ClaimPrefixes { items, marks, .. } = prefixes;
    check_key(items)?;
    check_key(marks)?;
    if items.starts_with(marks) || marks.starts_with(items) {
        return Err(Error::PrefixesOverlap);
    }
    if items.len().max(marks.len()) > CLAIM_KEY_BYTES_MAX {
        return Err(Error::ClaimKeyTooLong);
    }
    Ok(())
}

/// Checks the number and nesting of operations. Each list of `txn` may have `budget` entries. For
/// nested transactions, the length of the longest list is subtracted from the budget. This does not
/// limit how many transactions are nested side by side, so `total_left` limits all operations
/// together.
fn check_shape(
    txn: &TxnRequest<'_>,
    budget: usize,
    total_left: &mut usize,
    depth: usize,
) -> Result<(), Error> {
    let longest_branch = txn.success.len().max(txn.failure.len());
    let longest_list = longest_branch.max(txn.compare.len());
    let count = txn.compare.len() + txn.success.len() + txn.failure.len();
    if longest_list > budget || depth >= TXN_DEPTH_MAX || count > *total_left {
        return Err(Error::TooManyOps);
    }
    *total_left -= count;
    let nested_budget = budget - longest_list;

    for compare in &txn.compare {
        check_key(compare.key)?;
    }
    for op in txn.success.iter().chain(&txn.failure) {
        match op {
            RequestOp::Range(range) => check_key(range.key)?,
            RequestOp::Put(put) => check_put(put)?,
            RequestOp::DeleteRange(delete) => check_key(delete.key)?,
            RequestOp::Add(add) => check_add(add)?,
            RequestOp::Append(append) => check_key(append.prefix)?,
            RequestOp::Claim(claim) => check_claim(claim)?,
            RequestOp::Txn(nested) => check_shape(nested, nested_budget, total_left, depth + 1)?,
        }
    }
    Ok(())
}

/// Returns whether two writes of a branch could conflict. A single write cannot, so most
/// transactions do not need the sets that [`check_duplicates`] builds.
fn may_conflict(branch: &[RequestOp<'_>]) -> bool {
    let writes = branch
        .iter()
        .filter(|op| !matches!(op, RequestOp::Range(_)))
        .count();
    writes > 1 || branch.iter().any(|op| matches!(op, RequestOp::Txn(_)))
}

/// The keys written by a branch and its nested transactions.
#[derive(Default)]
struct WrittenKeys<'k> {
    puts: BTreeSet<&'k [u8]>,
    deletes: IntervalSet<'k>,
}

/// Refuses a branch that could put a key twice, or both put and delete it. Returns the keys that
/// the branch writes.
///
/// The rule follows etcd exactly, because clients rely on it. It compares a put with the deletes of
/// its own list, of the enclosing lists, and of earlier nested transactions, but not of later ones.
/// It also takes the end of a delete literally, so an open-ended delete (up to `[0]`) conflicts
/// with nothing. Operations that pass this check run in the given order.
///
/// An add counts as a put. The keys of appends and claims are checked when they are chosen.
///
/// Smaller sets are merged into larger ones: O(n log^2 n) for n operations of any shape.
fn check_duplicates<'k>(ops: &'k [RequestOp<'k>]) -> Result<WrittenKeys<'k>, Error> {
    let mut all = WrittenKeys::default();
    for op in ops {
        if let RequestOp::DeleteRange(delete) = op {
            all.deletes.insert(delete.key, literal_end(delete));
        }
    }
    for op in ops {
        if let RequestOp::Txn(txn) = op {
            let branches = [
                check_duplicates(&txn.success)?,
                check_duplicates(&txn.failure)?,
            ];
            if branches.iter().any(|branch| conflicts(&all, branch)) {
                return Err(Error::DuplicateKey);
            }
            for branch in branches {
                merge(&mut all.puts, branch.puts);
                all.deletes.merge(branch.deletes);
            }
        }
    }
    for op in ops {
        let key = match op {
            RequestOp::Put(put) => put.key,
            RequestOp::Add(add) => add.key,
            _ => continue,
        };
        let is_first_put = all.puts.insert(key);
        if !is_first_put || all.deletes.contains(key) {
            return Err(Error::DuplicateKey);
        }
    }
    Ok(all)
}

fn literal_end<'k>(delete: &DeleteRangeRequest<'k>) -> End<'k> {
    match delete.range_end {
        [] => End::After(delete.key),
        end => End::Before(end),
    }
}

/// Returns whether a nested branch puts a key that is already put or deleted.
fn conflicts(earlier: &WrittenKeys<'_>, nested: &WrittenKeys<'_>) -> bool {
    let (few, many) = if earlier.puts.len() < nested.puts.len() {
        (&earlier.puts, &nested.puts)
    } else {
        (&nested.puts, &earlier.puts)
    };
    few.iter().any(|key| many.contains(key)) || earlier.deletes.contains_any(&nested.puts)
}

fn merge<'k>(all: &mut BTreeSet<&'k [u8]>, mut other: BTreeSet<&'k [u8]>) {
    if other.len() > all.len() {
        std::mem::swap(all, &mut other);
    }
    all.extend(other);
}

/// Returns the total size of the keys and values of a write; 0 for other requests.
pub fn written_bytes(request: &Request<'_>) -> usize {
    match request {
        Request::Put(put) => put.key.len() + put.value.len(),
        Request::DeleteRange(delete) => delete.key.len() + delete.range_end.len(),
        Request::Txn(txn) => match (&txn.compare[..], &txn.success[..]) {
            // The key counts once, so that whatever a put accepts can also be written on a condition.
            ([compare], [RequestOp::Put(put)]) if compare.key == put.key => {
                txn_bytes(txn) - put.key.len()
            }
            _ => txn_bytes(txn),
        },
        Request::Add(add) => add.key.len(),
        Request::Append(append) => append_bytes(append),
        Request::Claim(claim) => claim_bytes(claim),
        Request::Range(_)
        | Request::ClaimWait(_)
        | Request::Compact(_)
        | Request::LeaseGrant(_)
        | Request::LeaseRevoke(_)
        | Request::LeaseKeepAlive(_)
        | Request::LeaseTimeToLive(_)
        | Request::Leases
        | Request::LeaseExpire(_)
        | Request::LeaseCheckpoint(_)
        | Request::Alarm(_)
        | Request::PublishMember(_) => 0,
    }
}

fn txn_bytes(txn: &TxnRequest<'_>) -> usize {
    let compares = txn.compare.iter().map(|compare| {
        let operand = match compare.target {
            CompareTarget::Value(value) => value.len(),
            _ => 0,
        };
        compare.key.len() + compare.range_end.len() + operand
    });
    let ops = txn.success.iter().chain(&txn.failure).map(|op| match op {
        RequestOp::Range(range) => range.key.len() + range.range_end.len(),
        RequestOp::Put(put) => put.key.len() + put.value.len(),
        RequestOp::DeleteRange(delete) => delete.key.len() + delete.range_end.len(),
        RequestOp::Txn(txn) => txn_bytes(txn),
        RequestOp::Add(add) => add.key.len(),
        RequestOp::Append(append) => append_bytes(append),
        RequestOp::Claim(claim) => claim_bytes(claim),
    });
    compares.sum::<usize>() + ops.sum::<usize>()
}

fn append_bytes(append: &AppendRequest<'_>) -> usize {
    append.key_len() + append.value.len()
}

fn claim_bytes(claim: &ClaimRequest<'_>) -> usize {
    claim.prefixes.items.len() + claim.prefixes.marks.len()
}

/// Returns whether a request can make the store larger: whether it grants a lease, or puts
/// something in any branch.
pub fn adds_data(request: &Request<'_>) -> bool {
    match request {
        Request::Put(_) | Request::Add(_) | Request::Append(_) | Request::LeaseGrant(_) => true,
        Request::Claim(claim) => claim.action != ClaimAction::Delete,
        Request::Txn(txn) => txn_adds_data(txn),
        // These store nothing, free space, or store a few bytes without which a full store could
        // not keep working.
        Request::Range(_)
        | Request::ClaimWait(_)
        | Request::DeleteRange(_)
        | Request::Compact(_)
        | Request::LeaseRevoke(_)
        | Request::LeaseKeepAlive(_)
        | Request::LeaseTimeToLive(_)
        | Request::Leases
        | Request::LeaseExpire(_)
        | Request::LeaseCheckpoint(_)
        | Request::Alarm(_)
        | Request::PublishMember(_) => false,
    }
}

fn txn_adds_data(txn: &TxnRequest<'_>) -> bool {
    txn.success.iter().chain(&txn.failure).any(|op| match op {
        RequestOp::Put(_) | RequestOp::Add(_) | RequestOp::Append(_) => true,
        RequestOp::Claim(claim) => claim.action != ClaimAction::Delete,
        RequestOp::Txn(txn) => txn_adds_data(txn),
        RequestOp::Range(_) | RequestOp::DeleteRange(_) => false,
    })
}
