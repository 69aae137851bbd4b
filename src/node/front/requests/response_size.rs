//! The size of responses to writes. The size is known only when the write is applied, so memory for
//! the response is reserved in advance.

use crate::front::connections::clients::Client;
use crate::front::turn::TurnContext;
use quoin_protocol::api::{
    self, DeleteRangeRequest, KvSink, OwnedKeyValue, RangeRequest, Request, RequestOp, Response,
    TxnRequest,
};
use quoin_state::apply::{self, Failure};
use quoin_state::limits;
use quoin_storage::mvcc::View;
use quoin_storage::tree::Snapshot;

/// Returns the bytes to reserve for the response to a write: none unless the write returns
/// key-value pairs. Refuses the write if the response would not fit.
///
/// While much is free, a fixed amount is reserved. Otherwise the size is measured by reading the
/// pairs as they are now.
pub fn reserve(
    client: &mut Client<'_>,
    request: &Request<'_>,
    turn: &mut TurnContext<'_>,
) -> Result<usize, api::Error> {
    use Request::*;
    let (points, intervals) = requested_pairs(request);
    if points + intervals == 0 {
        return Ok(0);
    }
    let held = client.connection.unsent_bytes() + client.connection.reserved;
    let budget = client.shared.budgets.write_response_bytes(held);
    let (estimate, threshold) = match intervals {
        0 => (
            points * limits::RESPONSE_BYTES_SMALL,
            limits::RESPONSE_BYTES_MAX / 2,
        ),
        _ => (limits::RESPONSE_BYTES_MAX, limits::RESPONSE_BYTES_MAX),
    };
    if budget >= estimate.max(threshold) {
        return Ok(estimate);
    }
    let view = turn.view();
    let view = view.map_err(|error| client.shared.report_damage(error))?;
    let mut sizer = ResponseSizer {
        bytes: 0,
        bytes_max: budget.min(limits::RESPONSE_BYTES_MAX),
    };
    let sized = match request {
        Put(put) => sizer.range(&view, put.key, b""),
        DeleteRange(delete) => sizer.range(&view, delete.key, delete.range_end),
        Txn(txn) => sizer.txn(&view, txn),
        Range(_) | Compact(_) | LeaseGrant(_) | LeaseRevoke(_) | LeaseKeepAlive(_)
        | LeaseTimeToLive(_) | Leases | LeaseExpire(_) | LeaseCheckpoint(_) | Alarm(_)
        | PublishMember(_) => Ok(()),
    };
    turn.cost += sizer.bytes / 4096;
    match sized {
        Ok(()) => Ok(sizer.bytes),
        Err(Failure::Refused(_)) => Err(api::Error::TooManyRequests),
        Err(failure) => Err(client.shared.report_failure(&failure)),
    }
}

/// Returns whether the response to a write fits in the client's budget.
pub fn fits(client: &Client<'_>, response: &Response) -> bool {
    let bytes = pair_bytes(response);
    bytes == 0 || bytes <= client.response_budget()
}

/// Returns the number of single keys and the number of intervals whose pairs a write requests.
fn requested_pairs(request: &Request<'_>) -> (usize, usize) {
    use Request::*;
    match request {
        Put(put) => (usize::from(put.prev_kv), 0),
        DeleteRange(delete) => pairs_of_delete(delete),
        Txn(txn) => pairs_of_txn(txn),
        Range(_) | Compact(_) | LeaseGrant(_) | LeaseRevoke(_) | LeaseKeepAlive(_)
        | LeaseTimeToLive(_) | Leases | LeaseExpire(_) | LeaseCheckpoint(_) | Alarm(_)
        | PublishMember(_) => (0, 0),
    }
}

fn pairs_of_txn(txn: &TxnRequest<'_>) -> (usize, usize) {
    let (points, intervals) = pairs_of_branch(&txn.success);
    let (others, more) = pairs_of_branch(&txn.failure);
    (points.max(others), intervals.max(more))
}

fn pairs_of_branch(ops: &[RequestOp<'_>]) -> (usize, usize) {
    let requested = ops.iter().map(|op| match op {
        RequestOp::Range(range) if range.count_only => (0, 0),
        RequestOp::Range(range) => key_or_interval(range.range_end),
        RequestOp::Put(put) => (usize::from(put.prev_kv), 0),
        RequestOp::DeleteRange(delete) => pairs_of_delete(delete),
        RequestOp::Txn(nested) => pairs_of_txn(nested),
    });
    requested.fold((0, 0), |sum, requested| {
        (sum.0 + requested.0, sum.1 + requested.1)
    })
}

fn pairs_of_delete(delete: &DeleteRangeRequest<'_>) -> (usize, usize) {
    match delete.prev_kv {
        true => key_or_interval(delete.range_end),
        false => (0, 0),
    }
}

fn key_or_interval(range_end: &[u8]) -> (usize, usize) {
    match range_end {
        [] => (1, 0),
        _ => (0, 1),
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
        let one = std::mem::replace(&mut self.bytes, before);
        self.branch(view, &txn.failure)?;
        self.bytes = self.bytes.max(one);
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
                        read => drop(read?),
                    }
                }
                RequestOp::Put(put) if put.prev_kv => self.range(view, put.key, b"")?,
                RequestOp::DeleteRange(delete) if delete.prev_kv => {
                    self.range(view, delete.key, delete.range_end)?;
                }
                RequestOp::Put(_) | RequestOp::DeleteRange(_) => {}
                RequestOp::Txn(nested) => self.txn(view, nested)?,
            }
        }
        Ok(())
    }
}

impl KvSink for ResponseSizer {
    fn push(&mut self, kv: api::KeyValue<'_>) {
        self.bytes += kv.key.len() + kv.value.len() + size_of::<OwnedKeyValue>();
    }

    fn is_full(&self) -> bool {
        self.bytes > self.bytes_max
    }
}

/// Returns the size of a response's pairs in memory, which is about their size in the output.
fn pair_bytes(response: &Response) -> usize {
    let of = |kv: &OwnedKeyValue| kv.key.len() + kv.value.len() + size_of::<OwnedKeyValue>();
    match response {
        Response::Range(range) => range.kvs.iter().map(of).sum(),
        Response::Put(put) => put.prev_kv.as_ref().map_or(0, of),
        Response::DeleteRange(delete) => delete.prev_kvs.iter().map(of).sum(),
        Response::Txn(txn) => txn.responses.iter().map(pair_bytes).sum(),
        Response::Compact | Response::Alarm(_) | Response::Leases(_) => 0,
        Response::LeaseGrant(_) | Response::LeaseRevoke => 0,
        Response::LeaseKeepAlive(_) | Response::LeaseTimeToLive(_) => 0,
    }
}
