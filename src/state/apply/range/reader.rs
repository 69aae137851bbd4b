//! Reads ranges of any kind in parts.

use super::pairs::{PairSize, VisitPair};
use super::sorted::SortedWalk;
use super::walk::{RangeWalk, StopReason};
use crate::apply::failure::Failure;
use crate::apply::intervals::{interval_end, is_empty};
use crate::limits;
use quoin_protocol::api::{RangeRequest, RangeSummary, SortTarget};
use quoin_storage::mvcc::View;
use quoin_storage::tree::{Interval, TreeRead};

/// A range over more than one key that is being read. Between two parts nothing is pinned, and the
/// next part may use a later root.
#[derive(Debug)]
pub enum RangeReader<'q> {
    /// A range in key order.
    Keys(RangeWalk<'q>),
    /// A range in another order.
    Sorted(SortedWalk<'q>),
    /// Only the number of keys in the interval.
    Count(RangeWalk<'q>),
}

impl<'q> RangeReader<'q> {
    /// Begins to read a range; returns `None` if the request is for one key, or for none. `size`
    /// returns the size of a pair in the response; see [`RangeReader::totals`].
    pub fn new<T: TreeRead>(
        view: &View<'_, T>,
        request: &RangeRequest<'q>,
        size: PairSize,
    ) -> Result<Option<RangeReader<'q>>, Failure> {
        let interval = Interval {
            start: request.key,
            end: interval_end(request.range_end),
        };
        if request.range_end.is_empty() || is_empty(interval) {
            return Ok(None);
        }
        Ok(Some(match request.sort_target {
            _ if request.count_only => RangeReader::Count(RangeWalk::new(view, request)?),
            SortTarget::Key => RangeReader::Keys(RangeWalk::new(view, request)?),
            _ => RangeReader::Sorted(SortedWalk::new(view, request, size)?),
        }))
    }

    /// Copies the borrowed parts of the request, so that the result can outlive it.
    pub fn into_owned(self) -> RangeReader<'static> {
        match self {
            RangeReader::Keys(walk) => RangeReader::Keys(walk.into_owned()),
            RangeReader::Sorted(walk) => RangeReader::Sorted(walk.into_owned()),
            RangeReader::Count(walk) => RangeReader::Count(walk.into_owned()),
        }
    }

    /// Returns the walk over the keys of the interval.
    pub fn walk(&self) -> &RangeWalk<'q> {
        match self {
            RangeReader::Keys(walk) | RangeReader::Count(walk) => walk,
            RangeReader::Sorted(sorted) => sorted.walk(),
        }
    }

    /// Returns the revision that the range reads.
    pub fn revision(&self) -> i64 {
        self.walk().revision()
    }

    /// Returns the approximate number of tree entries read so far.
    pub fn entries_read(&self) -> usize {
        match self {
            RangeReader::Keys(walk) | RangeReader::Count(walk) => walk.entries_read(),
            RangeReader::Sorted(sorted) => sorted.entries_read(),
        }
    }

    /// Returns how many entries a slice of [`RangeReader::read_pairs`] should read.
    pub fn slice_entries(&self) -> usize {
        if self.walk().reads_all_values() {
            limits::SLICE_VALUES
        } else {
            limits::SLICE_ENTRIES
        }
    }

    /// Returns the bytes of the interval's bounds.
    pub fn bound_bytes(&self) -> usize {
        self.walk().bytes()
    }

    /// Returns the bytes of memory used besides the bounds.
    pub fn bytes(&self) -> usize {
        match self {
            RangeReader::Keys(_) | RangeReader::Count(_) => 0,
            RangeReader::Sorted(sorted) => sorted.bytes(),
        }
    }

    /// Does the work that has to precede the first pair, for about `entries_max` more keys; returns
    /// whether it is complete.
    pub fn prepare<T: TreeRead>(
        &mut self,
        view: &View<'_, T>,
        entries_max: usize,
    ) -> Result<bool, Failure> {
        match self {
            RangeReader::Keys(_) | RangeReader::Count(_) => Ok(true),
            RangeReader::Sorted(sorted) => sorted.prepare(view, entries_max),
        }
    }

    /// Returns the size of all pairs in the response, and their number. Call it after
    /// [`RangeReader::prepare`] is complete. `None` for a range in key order, because its pairs are
    /// found only while they are returned.
    pub fn totals(&self) -> Option<(u64, usize)> {
        match self {
            RangeReader::Keys(_) => None,
            RangeReader::Sorted(sorted) => Some(sorted.totals()),
            RangeReader::Count(_) => Some((0, 0)),
        }
    }

    /// Continues to read: passes pairs to `visit`, until `entries_max` entries were read or `visit`
    /// returns `false`. A pair for which it returns `false` is left for the next part.
    pub fn read_pairs<T: TreeRead>(
        &mut self,
        view: &View<'_, T>,
        entries_max: usize,
        visit: &mut VisitPair<'_>,
    ) -> Result<StopReason, Failure> {
        match self {
            RangeReader::Keys(walk) => walk.read_pairs(view, entries_max, visit),
            RangeReader::Sorted(sorted) => sorted.read_pairs(view, entries_max, visit),
            RangeReader::Count(_) => Ok(StopReason::End),
        }
    }

    /// Returns the summary of a page that ends here, before the range does; `None` if the client
    /// expects the whole range.
    pub fn page_summary(&self) -> Option<RangeSummary> {
        match self {
            RangeReader::Keys(walk) => walk.page_summary(),
            RangeReader::Sorted(_) | RangeReader::Count(_) => None,
        }
    }

    /// Returns the summary that follows the pairs, or `None` if computing it takes more than
    /// `steps_max` steps. Before this call, a range in key order must have been read to its end or
    /// limit, and a sorted range must have been prepared.
    pub fn summary<T: TreeRead>(
        &mut self,
        view: &View<'_, T>,
        steps_max: u64,
    ) -> Result<Option<RangeSummary>, Failure> {
        match self {
            RangeReader::Keys(walk) => walk.summary(view, steps_max),
            RangeReader::Sorted(sorted) => sorted.summary(view, steps_max),
            RangeReader::Count(walk) => {
                let count = walk.count(view, steps_max)?;
                Ok(count.map(|count| RangeSummary { more: false, count }))
            }
        }
    }
}
