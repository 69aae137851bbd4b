//! The size of responses to writes. The size is known only when the write is applied, so memory for
//! the response is reserved in advance.

use crate::connections::clients::Client;
use crate::flow_control::turn::TurnContext;
use quoin_protocol::api::{
    self, ClaimAction, ClaimRequest, KvSink, OwnedKeyValue, RangeRequest, Request, RequestOp,
    Response, TxnRequest,
};
use quoin_state::apply::replicated_limits::RESULT_BYTES_MAX;
use quoin_state::apply::{self, Failure};
use quoin_state::limits;
use quoin_storage::mvcc::View;
use quoin_storage::tree::Snapshot;

/// With a smaller budget than this, even the responses for single keys are measured.
const AMPLE_BUDGET: usize = limits::RESPONSE_BYTES_MAX / 2;

/// The most memory that the items of all claims of a write take, unless they are one long item. A pair takes less
/// than twice as much in memory as it counts against a session's result.
const CLAIMED_BYTES_MAX: usize = 2 * RESULT_BYTES_MAX;

/// Returns the bytes to reserve for the response to a write: none unless the write returns
/// key-value pairs. Refuses the write if the response could not fit even after a wait.
///
/// While much is free, a fixed amount is reserved. Otherwise the size is measured by reading the
/// pairs as they are now. The items of a claim are not read, because earlier claims may take those that come first
/// now. So it gets enough for a pair of `pair_bytes_max`, the longest that a client can write.
pub fn bytes_to_reserve(
    client: &mut Client<'_>,
    request: &Request<'_>,
    pair_bytes_max: usize,
    turn: &mut TurnContext<'_>,
) -> Result<usize, api::Error> {
    let requested = RequestedPairs::of(request);
    if requested == RequestedPairs::NONE {
        return Ok(0);
    }
    let budget = client.reservable_bytes();
    let estimate = requested.estimated_bytes();
    if budget >= estimate.max(AMPLE_BUDGET) {
        return Ok(estimate);
    }
    let awaitable = client.shared.budgets.awaitable_response_bytes();
    let claimed_bytes = match requested.claimed_bytes {
        0 => 0,
        _ => CLAIMED_BYTES_MAX.max(pair_bytes_max + size_of::<OwnedKeyValue>()),
    };
    measure(client, request, claimed_bytes, budget.max(awaitable), turn)
}

/// Returns the size that the response to a write would have now, with `claimed_bytes` for its claims, unless that
/// exceeds `budget`.
fn measure(
    client: &mut Client<'_>,
    request: &Request<'_>,
    claimed_bytes: usize,
    budget: usize,
    turn: &mut TurnContext<'_>,
) -> Result<usize, api::Error> {
    use Request::*;
    let view = turn.view();
    let view = view.map_err(|error| client.shared.report_damage(error))?;
    let mut sizer = ResponseSizer {
        bytes: claimed_bytes.min(budget),
        bytes_max: budget.min(limits::RESPONSE_BYTES_MAX),
    };
    let sized = match request {
        Put(put) => sizer.range(&view, put.key, b""),
        DeleteRange(delete) => sizer.range(&view, delete.key, delete.range_end),
        Txn(txn) => sizer.txn(&view, txn),
        Add(_) | Append(_) | Claim(_) | ClaimWait(_) => Ok(()),
        Range(_) | Compact(_) | LeaseGrant(_) | LeaseRevoke(_) | LeaseKeepAlive(_)
        | LeaseTimeToLive(_) | Leases | LeaseExpire(_) | LeaseCheckpoint(_) | Alarm(_)
        | PublishMember(_) => Ok(()),
    };
    turn.charge_bytes(sizer.bytes);
    match sized {
        Ok(()) => Ok(sizer.bytes),
        Err(Failure::Refused(_)) => Err(api::Error::TooManyRequests),
        Err(failure) => Err(client.shared.report_failure(&failure)),
    }
}

/// Returns whether the response to a write fits in the bytes that were `reserved` for it, or in the client's
/// budget.
pub fn fits(client: &Client<'_>, response: &Response, reserved: usize) -> bool {
    let bytes = pair_bytes(response);
    bytes <= reserved || client.can_send(bytes)
}

/// The numbers of single keys and of intervals whose pairs a write requests.
#[derive(Clone, Copy, PartialEq, Eq)]
struct RequestedPairs {
    keys: usize,
    intervals: usize,
    /// What to reserve for the items of its claims.
    claimed_bytes: usize,
}

impl RequestedPairs {
    const NONE: Self = Self {
        keys: 0,
        intervals: 0,
        claimed_bytes: 0,
    };
    const ONE_KEY: Self = Self {
        keys: 1,
        ..Self::NONE
    };
    const ONE_INTERVAL: Self = Self {
        intervals: 1,
        ..Self::NONE
    };

    fn of(request: &Request<'_>) -> Self {
        use Request::*;
        match request {
            Put(put) if put.prev_kv => Self::ONE_KEY,
            DeleteRange(delete) if delete.prev_kv => Self::of_range(delete.range_end),
            Txn(txn) => Self::of_txn(txn),
            Claim(claim) => Self::of_claim(claim),
            Put(_) | DeleteRange(_) | Add(_) | Append(_) | ClaimWait(_) => Self::NONE,
            Range(_) | Compact(_) | LeaseGrant(_) | LeaseRevoke(_) | LeaseKeepAlive(_)
            | LeaseTimeToLive(_) | Leases | LeaseExpire(_) | LeaseCheckpoint(_) | Alarm(_)
            | PublishMember(_) => Self::NONE,
        }
    }

    /// Returns the larger numbers of the two branches, because it is not known yet which one will be executed.
    fn of_txn(txn: &TxnRequest<'_>) -> Self {
        let success = Self::of_branch(&txn.success);
        let failure = Self::of_branch(&txn.failure);
        Self {
            keys: success.keys.max(failure.keys),
            intervals: success.intervals.max(failure.intervals),
            claimed_bytes: success.claimed_bytes.max(failure.claimed_bytes),
        }
    }

    fn of_branch(ops: &[RequestOp<'_>]) -> Self {
        let mut sum = Self::NONE;
        for op in ops {
            let requested = match op {
                RequestOp::Range(range) if !range.count_only => Self::of_range(range.range_end),
                RequestOp::Put(put) if put.prev_kv => Self::ONE_KEY,
                RequestOp::DeleteRange(delete) if delete.prev_kv => {
                    Self::of_range(delete.range_end)
                }
                RequestOp::Txn(nested) => Self::of_txn(nested),
                RequestOp::Claim(claim) => Self::of_claim(claim),
                RequestOp::Add(_) | RequestOp::Append(_) => Self::NONE,
                RequestOp::Range(_) | RequestOp::Put(_) | RequestOp::DeleteRange(_) => Self::NONE,
            };
            sum.keys += requested.keys;
            sum.intervals += requested.intervals;
            sum.claimed_bytes += requested.claimed_bytes;
        }
        sum
    }

    fn of_claim(claim: &ClaimRequest<'_>) -> Self {
        let claimed_bytes = match claim.action {
            // Deleted items would be lost with a response that does not fit.
            ClaimAction::Delete => CLAIMED_BYTES_MAX,
            ClaimAction::Mark { .. } => claim.limit as usize * limits::RESPONSE_BYTES_SMALL,
        };
        Self {
            claimed_bytes,
            ..Self::NONE
        }
    }

    fn of_range(range_end: &[u8]) -> Self {
        if range_end.is_empty() {
            Self::ONE_KEY
        } else {
            Self::ONE_INTERVAL
        }
    }

    /// Returns the bytes to reserve without reading the pairs.
    fn estimated_bytes(self) -> usize {
        if self.intervals == 0 {
            self.keys * limits::RESPONSE_BYTES_SMALL + self.claimed_bytes.min(CLAIMED_BYTES_MAX)
        } else {
            limits::RESPONSE_BYTES_MAX
        }
    }
}

/// Adds up the size of pairs in a response.
struct ResponseSizer {
    bytes: usize,
    bytes_max: usize,
}

impl ResponseSizer {
    /// Adds the pairs that an interval contains now.
    fn range(
        &mut self,
        view: &View<'_, Snapshot<'_>>,
        key: &[u8],
        range_end: &[u8],
    ) -> Result<(), Failure> {
        let all = RangeRequest::new(key, range_end);
        apply::range(view, &all, self).map(|_| ())
    }

    /// Adds the size of the response of the branch that returns more. Operations that would fail
    /// count as empty.
    fn txn(&mut self, view: &View<'_, Snapshot<'_>>, txn: &TxnRequest<'_>) -> Result<(), Failure> {
        let before = self.bytes;
        self.branch(view, &txn.success)?;
        let with_success = self.bytes;
        self.bytes = before;
        self.branch(view, &txn.failure)?;
        self.bytes = self.bytes.max(with_success);
        Ok(())
    }

    fn branch(
        &mut self,
        view: &View<'_, Snapshot<'_>>,
        ops: &[RequestOp<'_>],
    ) -> Result<(), Failure> {
        for op in ops {
            match op {
                RequestOp::Range(range) if range.count_only => {}
                RequestOp::Range(range) => {
                    // The order does not affect the size.
                    let range = RangeRequest {
                        sort_order: api::SortOrder::None,
                        sort_target: api::SortTarget::Key,
                        ..range.clone()
                    };
                    match apply::range(view, &range, self) {
                        Err(Failure::Refused(error)) if error != api::Error::ResponseTooLarge => {}
                        Err(failure) => return Err(failure),
                        Ok(_) => {}
                    }
                }
                RequestOp::Put(put) if put.prev_kv => self.range(view, put.key, b"")?,
                RequestOp::DeleteRange(delete) if delete.prev_kv => {
                    self.range(view, delete.key, delete.range_end)?;
                }
                RequestOp::Put(_) | RequestOp::DeleteRange(_) => {}
                RequestOp::Txn(nested) => self.txn(view, nested)?,
                RequestOp::Add(_) | RequestOp::Append(_) | RequestOp::Claim(_) => {}
            }
        }
        Ok(())
    }
}

impl KvSink for ResponseSizer {
    fn push(&mut self, kv: api::KeyValue<'_>) {
        self.expects(kv.key.len(), kv.value.len());
    }

    /// The length is all that counts here, so no value is decompressed.
    fn expects(&mut self, key_bytes: usize, value_bytes: usize) -> bool {
        self.bytes += key_bytes + value_bytes + size_of::<OwnedKeyValue>();
        false
    }

    fn is_full(&self) -> bool {
        self.bytes > self.bytes_max
    }
}

/// Returns the size of a response's pairs in memory, which is about their size in the output.
#[deny(clippy::wildcard_enum_match_arm)]
fn pair_bytes(response: &Response) -> usize {
    let size = |kv: &OwnedKeyValue| kv.key.len() + kv.value.len() + size_of::<OwnedKeyValue>();
    match response {
        Response::Range(range) => range.kvs.iter().map(size).sum(),
        Response::Put(put) => put.prev_kv.as_ref().map_or(0, size),
        Response::DeleteRange(delete) => delete.prev_kvs.iter().map(size).sum(),
        Response::Txn(txn) => txn.responses.iter().map(pair_bytes).sum(),
        Response::Claim(claim) => claim.kvs.iter().map(size).sum(),
        // These are hardly longer than their requests.
        Response::Add(_)
        | Response::Append(_)
        | Response::OutOfBounds(_)
        | Response::ClaimWait(_) => 0,
        Response::Compact | Response::Alarm(_) | Response::Leases(_) => 0,
        Response::LeaseGrant(_) | Response::LeaseRevoke => 0,
        Response::LeaseKeepAlive(_) | Response::LeaseTimeToLive(_) => 0,
        _ => unreachable!("clippy refuses this arm if it matches a variant"),
    }
}
