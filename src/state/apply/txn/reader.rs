//! Serves read-only transactions in parts.

use super::check::check;
use super::cost::ReadLimit;
use super::kinds::is_read_only;
use super::path::{Branch, BranchPath};
use super::run::run_range;
use crate::apply::failure::Failure;
use crate::apply::range::{RangeReader, StopReason};
use crate::apply::response_limit::ResponseLimit;
use crate::command::TxnBound;
use crate::limits;
use quoin_protocol::api::{Error, RangeResponse, RequestOp, Response, TxnRequest, TxnResponse};
use quoin_storage::mvcc::View;
use quoin_storage::tree::TreeRead;

/// A read-only transaction that is being served. All of it sees the store as it was when the
/// transaction began. Between two parts nothing is pinned, and the next part may use a later root.
#[derive(Debug)]
pub struct TxnReader {
    succeeded: bool,
    revision: i64,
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
    /// Chooses the branch and serves its requests for a single key; [`TxnReader::step`] serves
    /// those for an interval. The transaction must have passed [`crate::apply::validate::admit`].
    /// It is refused as unimplemented if it is not read-only, and as too large if the response
    /// exceeds `budget` bytes.
    pub fn new<T: TreeRead>(
        view: &View<'_, T>,
        txn: &TxnRequest<'_>,
        budget: usize,
    ) -> Result<TxnReader, Failure> {
        if !is_read_only(txn) {
            return Err(Failure::Refused(Error::Unimplemented));
        }
        let mut reads = ReadLimit::admitting(TxnBound::Reads);
        let path = BranchPath::of(view, txn, &mut reads)?;
        let entries_read = reads.used() as usize;
        // No limit applies to these ranges, because they are read in parts.
        let mut unlimited = ReadLimit::replicated(TxnBound::Nothing);
        check(view, txn, &path, &mut unlimited)?;
        let Branch { succeeded, ops } = path.walk().next_branch(txn);
        let mut reader = TxnReader {
            succeeded,
            revision: view.horizon().revision,
            waiting: Vec::new(),
            responses: Vec::with_capacity(ops.len()),
            response_limit: ResponseLimit::new(budget.min(limits::TXN_RESPONSE_BYTES_MAX)),
            entries_read,
        };
        for op in ops {
            let RequestOp::Range(request) = op else {
                continue;
            };
            let response = match RangeReader::new(view, request, |_, _| 0)? {
                Some(range) => {
                    reader.revision = reader.revision.min(range.revision());
                    let position = reader.responses.len();
                    reader.waiting.push(IncompleteRange {
                        position,
                        range: range.into_owned(),
                    });
                    RangeResponse::default()
                }
                None => run_range(view, request, &mut reader.response_limit)?,
            };
            reader.responses.push(response);
        }
        reader.response_limit.finish()?;
        reader.waiting.reverse();
        Ok(reader)
    }

    /// Continues to read, about `entries_max` more tree entries; returns whether everything has
    /// been read.
    pub fn step<T: TreeRead>(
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
        assert!(self.waiting.is_empty(), "there is more to read");
        let responses = std::mem::take(&mut self.responses);
        TxnResponse {
            succeeded: self.succeeded,
            responses: responses.into_iter().map(Response::Range).collect(),
        }
    }

    /// Returns the oldest revision that the transaction reads.
    pub fn revision(&self) -> i64 {
        self.revision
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
        self.response_bytes() + ranges.sum::<usize>()
    }
}
