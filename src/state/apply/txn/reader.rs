//! Serves read-only transactions in parts.

use super::check::check_range;
use super::condition::Slice;
use super::cost::ReadLimit;
use super::kinds::is_read_only;
use super::path::{Branch, PathSearch};
use super::run::run_range;
use crate::apply::failure::Failure;
use crate::apply::range::{RangeReader, StopReason};
use crate::apply::response_limit::ResponseLimit;
use crate::command::TxnBound;
use crate::limits;
use quoin_protocol::api::{
    Error, RangeRequest, RangeResponse, Request, RequestOp, Response, TxnRequest, TxnResponse,
};
use quoin_protocol::wire;
use quoin_storage::mvcc::{Horizon, View};
use quoin_storage::tree::TreeRead;

/// A read-only transaction that is being served. All of it sees the store as it was when the
/// transaction began. Between two parts nothing is pinned, and the next part may use a later root.
#[derive(Debug)]
pub struct TxnReader {
    /// The state of the store when the transaction began.
    horizon: Horizon,
    oldest_revision: i64,
    search: PathSearch,
    /// The encoded request, while its conditions take several slices.
    undecided: Option<Vec<u8>>,
    succeeded: bool,
    /// The incomplete ranges; the last one is next.
    waiting: Vec<IncompleteRange>,
    responses: Vec<RangeResponse>,
    response_limit: ResponseLimit,
    entries_read: usize,
}

#[derive(Debug)]
struct IncompleteRange {
    /// The index of its response.
    position: usize,
    range: RangeReader<'static>,
}

impl TxnReader {
    /// Prepares to serve a transaction, which must have passed [`crate::apply::validate::admit`]. It is
    /// refused as unimplemented if it is not read-only, and later as too large if the response exceeds
    /// `budget` bytes.
    pub fn new(horizon: Horizon, txn: &TxnRequest<'_>, budget: usize) -> Result<TxnReader, Error> {
        if !is_read_only(txn) {
            return Err(Error::Unimplemented);
        }
        let oldest_revision = ranges(&txn.success)
            .chain(ranges(&txn.failure))
            .map(|range| range.revision)
            .filter(|revision| *revision > 0 && *revision >= horizon.compacted)
            .fold(horizon.revision, i64::min);
        Ok(TxnReader {
            horizon,
            oldest_revision,
            search: PathSearch::new(
                txn,
                horizon.revision,
                ReadLimit::replicated(TxnBound::Reads),
            ),
            undecided: None,
            succeeded: false,
            waiting: Vec::new(),
            responses: Vec::new(),
            response_limit: ResponseLimit::new(budget),
            entries_read: 0,
        })
    }

    /// Like [`TxnReader::step`], for the first part. The request is copied only if a later part needs it.
    pub fn first_step<T: TreeRead>(
        &mut self,
        view: &View<'_, T>,
        txn: &TxnRequest<'_>,
        entries_max: usize,
    ) -> Result<bool, Failure> {
        if self.choose_branch(view, txn, entries_max)? {
            return self.read_intervals(view, entries_max);
        }
        let body = self.undecided.insert(Vec::new());
        wire::encode_body(&Request::Txn(txn.clone()), body).map_err(|_| Error::RequestTooLarge)?;
        Ok(false)
    }

    /// Returns how many entries the next [`TxnReader::step`] should read. Conditions get more, because they copy no
    /// values, and each of their steps decodes the request.
    pub fn slice_entries(&self) -> usize {
        if self.undecided.is_some() {
            limits::SLICE_ENTRIES
        } else {
            2 * limits::SLICE_VALUES
        }
    }

    /// Continues to read, about `entries_max` more tree entries; returns whether everything has
    /// been read.
    pub fn step<T: TreeRead>(
        &mut self,
        view: &View<'_, T>,
        entries_max: usize,
    ) -> Result<bool, Failure> {
        if let Some(body) = self.undecided.take() {
            let Ok(Request::Txn(txn)) = wire::decode_request(wire::Kind::Txn, &body) else {
                unreachable!("the first step has encoded a transaction");
            };
            if !self.choose_branch(view, &txn, entries_max)? {
                self.undecided = Some(body);
                return Ok(false);
            }
        }
        self.read_intervals(view, entries_max)
    }

    /// Continues to evaluate the conditions; returns whether that is complete. If so, serves the requests of
    /// the chosen branch for a single key, and begins those for an interval.
    fn choose_branch<T: TreeRead>(
        &mut self,
        view: &View<'_, T>,
        txn: &TxnRequest<'_>,
        entries_max: usize,
    ) -> Result<bool, Failure> {
        let mut slice = Slice::new(entries_max as u64, limits::SLICE_BYTES);
        let found = self.search.advance(view, txn, &mut slice);
        self.entries_read += (slice.entries() + slice.value_cost()) as usize;
        let Some(path) = found? else {
            return Ok(false);
        };
        let Branch { succeeded, ops } = path.walk().next_branch(txn);
        self.succeeded = succeeded;
        ranges(ops).try_for_each(|range| check_range(self.horizon, range))?;
        for request in ranges(ops) {
            let after_key;
            let mut request = request.clone();
            if request.range_end.is_empty() && self.response_limit.used() >= limits::CHUNK_BYTES {
                // As an interval, the key is read in a later part.
                after_key = [request.key, &[0]].concat();
                request.range_end = &after_key;
            }
            if request.revision <= 0 {
                // The root may be newer than the one on which the conditions were evaluated.
                request.revision = self.horizon.revision;
            }
            let response = match RangeReader::new(view, &request, |_, _| 0)? {
                Some(range) => {
                    self.waiting.push(IncompleteRange {
                        position: self.responses.len(),
                        range: range.into_owned(),
                    });
                    RangeResponse::default()
                }
                None => run_range(view, &request, &mut self.response_limit)?,
            };
            self.responses.push(response);
        }
        self.response_limit.finish()?;
        self.waiting.reverse();
        Ok(true)
    }

    /// Continues the incomplete ranges; returns whether all are complete.
    fn read_intervals<T: TreeRead>(
        &mut self,
        view: &View<'_, T>,
        entries_max: usize,
    ) -> Result<bool, Failure> {
        let mut left = entries_max;
        let response_limit = &mut self.response_limit;
        let bytes_max = response_limit.used().saturating_add(limits::CHUNK_BYTES);
        while let Some(IncompleteRange { position, range }) = self.waiting.last_mut() {
            if left == 0 {
                return Ok(false);
            }
            let response = &mut self.responses[*position];
            let before = range.entries_read();
            let stop = range.read_pairs(view, left, &mut |kv| {
                let fits_in_part = response_limit.used() < bytes_max;
                if fits_in_part {
                    response.kvs.extend(response_limit.take(kv)?);
                }
                Ok(fits_in_part && !response_limit.is_exceeded())
            })?;
            if response_limit.is_exceeded() {
                return Err(Failure::Refused(Error::ResponseTooLarge));
            }
            let summary = match stop {
                StopReason::End | StopReason::Limit => range.summary(view, left as u64)?,
                StopReason::Pause | StopReason::Full => None,
            };
            let entries_read = range.entries_read() - before;
            self.entries_read += entries_read;
            let Some(summary) = summary else {
                return Ok(false);
            };
            response.more = summary.more;
            response.count = summary.count;
            left = left.saturating_sub(entries_read.max(1));
            self.waiting.pop();
        }
        Ok(true)
    }

    /// Returns the response, once everything has been read.
    pub fn take_response(&mut self) -> TxnResponse {
        let ranges = self.take_ranges().into_iter();
        TxnResponse::new(self.succeeded, ranges.map(Response::Range).collect())
    }

    /// Returns the responses to the ranges, once everything has been read.
    pub fn take_ranges(&mut self) -> Vec<RangeResponse> {
        assert!(self.waiting.is_empty(), "there is more to read");
        std::mem::take(&mut self.responses)
    }

    /// Returns whether the conditions have held, once everything has been read.
    pub fn has_succeeded(&self) -> bool {
        self.succeeded
    }

    /// Returns the oldest revision that the transaction reads.
    pub fn revision(&self) -> i64 {
        self.oldest_revision
    }

    /// Returns the approximate number of tree entries read so far.
    pub fn entries_read(&self) -> usize {
        self.entries_read
    }

    /// Returns the bytes of the pairs that were read so far.
    pub fn response_bytes(&self) -> usize {
        self.response_limit.used()
    }

    /// Returns the bytes of memory used.
    pub fn bytes(&self) -> usize {
        let ranges = self.waiting.iter();
        let ranges = ranges.map(|it| it.range.bytes() + it.range.bound_bytes());
        self.undecided.as_ref().map_or(0, Vec::len)
            + self.search.bytes()
            + self.response_bytes()
            + ranges.sum::<usize>()
    }
}

/// Returns the operations of a branch, all of which are ranges.
fn ranges<'t, 'r>(ops: &'t [RequestOp<'r>]) -> impl Iterator<Item = &'t RangeRequest<'r>> {
    ops.iter().filter_map(|op| match op {
        RequestOp::Range(range) => Some(range),
        _ => None,
    })
}
