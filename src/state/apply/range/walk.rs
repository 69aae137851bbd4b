//! Reads an interval in key order, in parts. Between two parts only the next key and the revision
//! are kept, and nothing is pinned.

use super::page_counts::{PageCount, PageCounts};
use super::pairs::{VisitPair, limit, pair, passes};
use crate::apply::failure::Failure;
use crate::apply::intervals::{interval_end, is_empty};
use quoin_protocol::api::{RangeRequest, RangeSummary, SortOrder, SortTarget};
use quoin_storage::mvcc::{self, KeyCounter, ReadAhead, ScanItem, View};
use quoin_storage::tree::{Interval, TreeRead};
use std::borrow::Cow;

/// The first key of an interval, and its exclusive end; `None` means no end.
type CowInterval<'q> = (Cow<'q, [u8]>, Option<Cow<'q, [u8]>>);

/// An interval that is being read in key order.
#[derive(Debug, Clone)]
pub struct RangeWalk<'q> {
    whole: CowInterval<'q>,
    /// The part that has not been read.
    rest: CowInterval<'q>,
    revision: i64,
    descending: bool,
    /// The request, for its filters and the fields to leave out.
    request: RangeRequest<'static>,
    /// The number of pairs that may still be returned.
    left: usize,
    /// The number of live keys seen.
    live: i64,
    /// The number of tree entries read.
    steps: u64,
    /// Whether the limit has left out a pair.
    more: bool,
    /// The count of all keys in the interval, while it is in progress.
    counting: Option<KeyCounter>,
    page_count: Option<PageCount>,
}

/// Why a walk stopped reading.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StopReason {
    /// Everything was returned.
    End,
    /// The limit is reached, and there are more pairs.
    Limit,
    /// The limit on entries for this part is reached.
    Pause,
    /// The next pair was not accepted.
    Full,
}

fn borrow<'b>(bounds: &'b CowInterval<'_>) -> Interval<'b> {
    Interval {
        start: &bounds.0,
        end: bounds.1.as_deref(),
    }
}

fn own(bounds: CowInterval<'_>) -> CowInterval<'static> {
    let (start, end) = bounds;
    (
        Cow::Owned(start.into_owned()),
        end.map(|end| Cow::Owned(end.into_owned())),
    )
}

impl<'q> RangeWalk<'q> {
    /// Begins a walk over the interval of a request: descending if the request asks for keys in
    /// descending order, otherwise ascending.
    pub fn new<T: TreeRead>(
        view: &View<'_, T>,
        request: &RangeRequest<'q>,
    ) -> Result<RangeWalk<'q>, Failure> {
        let by_key = request.sort_target == SortTarget::Key;
        let revision = view.resolve(request.revision)?;
        let start = Cow::Borrowed(request.key);
        let end = interval_end(request.range_end).map(Cow::Borrowed);
        let whole = (start, end);
        Ok(RangeWalk {
            rest: whole.clone(),
            whole,
            revision,
            descending: by_key && request.sort_order == SortOrder::Descend,
            request: RangeRequest {
                key: &[],
                range_end: &[],
                ..*request
            },
            left: limit(request.limit),
            live: 0,
            steps: 0,
            more: false,
            counting: None,
            page_count: None,
        })
    }

    /// Copies the borrowed parts of the request, so that the result can outlive it.
    pub fn into_owned(self) -> RangeWalk<'static> {
        RangeWalk {
            whole: own(self.whole),
            rest: own(self.rest),
            ..self
        }
    }

    /// Shares the count with the other pages of a list, if this walk may be one and reads an old revision.
    pub fn share_count(&mut self, counts: &mut PageCounts, newest_revision: i64, now_ns: u64) {
        if self.revision < newest_revision && self.request.limit > 0 {
            self.page_count =
                Some(counts.begin(borrow(&self.whole), self.revision, self.descending, now_ns));
        }
    }

    /// Returns the bytes of the interval's bounds.
    pub fn bytes(&self) -> usize {
        let (start, end) = &self.whole;
        start.len() + end.as_ref().map_or(0, |end| end.len())
    }

    /// Returns the revision that the walk reads.
    pub fn revision(&self) -> i64 {
        self.revision
    }

    /// Returns the number of tree entries read so far.
    pub fn entries_read(&self) -> usize {
        let counted = self.counting.as_ref().map_or(0, KeyCounter::steps);
        (self.steps + counted) as usize
    }

    /// Allows this many pairs from here on.
    pub fn set_limit(&mut self, pairs: usize) {
        self.left = pairs;
        self.more = false;
    }

    /// Looks up the old versions of up to `entries` further keys, until `failures` of them have failed.
    pub fn probe_versions<T: TreeRead>(
        &self,
        view: &View<'_, T>,
        entries: usize,
        mut failures: usize,
    ) {
        let mut entries = entries.min(self.left);
        view.probe_versions(
            borrow(&self.rest),
            self.revision,
            self.descending,
            |is_read| {
                (entries, failures) = (entries.saturating_sub(1), failures - usize::from(!is_read));
                entries > 0 && failures > 0
            },
        );
    }

    /// Continues to read: passes pairs to `visit`, until `entries_max` entries were read or `visit`
    /// returns `false`. A pair for which it returns `false` is left for the next part.
    pub fn step<T: TreeRead>(
        &mut self,
        view: &View<'_, T>,
        entries_max: usize,
        visit: &mut dyn FnMut(&ScanItem<'_>) -> Result<bool, mvcc::Error>,
    ) -> Result<StopReason, Failure> {
        self.read(view, entries_max, 0, visit)
    }

    /// Like [`RangeWalk::step`], and reads the values that the request asks for.
    pub(super) fn read_pairs<T: TreeRead>(
        &mut self,
        view: &View<'_, T>,
        entries_max: usize,
        visit: &mut VisitPair<'_>,
    ) -> Result<StopReason, Failure> {
        let keys_only = self.request.keys_only;
        let values = if self.reads_all_values() {
            self.left
        } else {
            0
        };
        self.read(view, entries_max, values, |item| {
            visit(&pair(keys_only, item)?)
        })
    }

    /// Reads the next part, and looks up the first `values` values ahead of `visit`.
    fn read<T: TreeRead>(
        &mut self,
        view: &View<'_, T>,
        entries_max: usize,
        values: usize,
        mut visit: impl FnMut(&ScanItem<'_>) -> Result<bool, mvcc::Error>,
    ) -> Result<StopReason, Failure> {
        let interval = borrow(&self.rest);
        if is_empty(interval) {
            return Ok(StopReason::End);
        }
        let mut left = self.left;
        let mut live = self.live;
        let mut stop = StopReason::Pause;
        let request = &self.request;
        let mut each = |item: &ScanItem<'_>| {
            if !passes(request, &item.latest) {
                live += 1;
                return Ok(true);
            }
            stop = match left {
                0 => StopReason::Limit,
                _ if visit(item)? => StopReason::Pause,
                _ => StopReason::Full,
            };
            if stop == StopReason::Pause {
                left -= 1;
                live += 1;
            }
            Ok(stop == StopReason::Pause)
        };
        let steps_max = entries_max as u64;
        let mut steps = steps_max;
        let RangeWalk {
            revision,
            descending,
            ..
        } = *self;
        let next = if values > 1 {
            let mut ahead = ReadAhead::new(view.tree(), values, &mut each);
            let scanned = view.scan_part(interval, revision, descending, &mut steps, &mut |item| {
                ahead.push(item)
            });
            ahead.finish(scanned)?
        } else {
            view.scan_part(interval, revision, descending, &mut steps, &mut each)?
        };
        self.steps += steps_max.max(1) - steps;
        (self.left, self.live) = (left, live);
        let Some(mut next) = next else {
            let end = self.rest.0.clone();
            self.rest.1 = Some(end);
            return Ok(StopReason::End);
        };
        if self.descending {
            next.push(0);
            self.rest.1 = Some(Cow::Owned(next));
        } else {
            self.rest.0 = Cow::Owned(next);
        }
        self.more |= stop == StopReason::Limit;
        Ok(stop)
    }

    /// Returns the summary. Call it after a part has reached the end or the limit. If the limit has
    /// left out pairs, the keys have to be counted; see [`RangeWalk::count`].
    pub fn summary<T: TreeRead>(
        &mut self,
        view: &View<'_, T>,
        steps_max: u64,
    ) -> Result<Option<RangeSummary>, Failure> {
        let more = self.more;
        let count = if more {
            self.count(view, steps_max)?
        } else {
            Some(self.live)
        };
        Ok(count.map(|count| RangeSummary { more, count }))
    }

    /// Returns the summary of a page that ends here; `None` if the request is not for a page. The
    /// keys after the page are not counted, because counting keys of an old revision takes longer
    /// with each later change.
    pub fn page_summary(&self) -> Option<RangeSummary> {
        let is_page = self.request.limit == RangeRequest::PAGE_LIMIT;
        is_page.then_some(RangeSummary {
            more: true,
            count: self.live,
        })
    }

    /// Counts all keys of the interval in about `steps_max` steps; returns `None` if it needs more.
    pub fn count<T: TreeRead>(
        &mut self,
        view: &View<'_, T>,
        steps_max: u64,
    ) -> Result<Option<i64>, Failure> {
        let whole = borrow(&self.whole);
        let page = self.page_count.as_ref();
        let interval = page.map_or(whole, |page| page.interval_to_count(whole));
        let counting = match &mut self.counting {
            Some(counting) => counting,
            none => none.insert(KeyCounter::new(view, interval, self.revision)?),
        };
        let counted = counting.step(view, interval, steps_max)?;
        let count = counted.map(|counted| page.map_or(counted, |page| page.finish(counted)));
        // Only a page that was damaged just now can count more.
        Ok(count.map(|count| i64::try_from(count).unwrap_or(i64::MAX)))
    }

    /// Returns whether the value of each key is needed. Those of keys that a filter leaves out must not be read.
    pub fn reads_all_values(&self) -> bool {
        !self.request.keys_only && !self.request.has_filters()
    }

    /// Returns whether values are left out.
    pub fn is_keys_only(&self) -> bool {
        self.request.keys_only
    }
}
