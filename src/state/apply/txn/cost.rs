//! Limits how much a transaction may read.
//!
//! While a transaction is applied, every other write waits. So the keys that it will access are
//! counted before it changes anything, and a transaction with more than [`TXN_KEYS_MAX`] is
//! refused. Whether its deletes count depends on the kind of its command: they take as many turns
//! as they need, while a read takes place in one.
//!
//! When a log entry is applied, every member must come to the same result, also after a restart. So
//! only replicated state counts then: keys that exist. When a request is admitted, entries of
//! deleted keys that have to be read count, too, though little (see [`View::scan_part`]); their number
//! depends on how far the member's purge has progressed. Reads of the newest revision skip long
//! sequences of deleted keys. Without that, a transaction on an interval could take seconds to
//! apply if millions of keys were deleted there after it was admitted.

use crate::apply::failure::Failure;
use crate::apply::intervals::{interval_end, is_empty};
use crate::apply::range::{limit, passes};
use crate::apply::replicated_limits::{HISTORY_STEPS, TXN_KEYS_MAX, value_steps};
use crate::command::TxnBound;
use quoin_protocol::api::{
    Compare, CompareTarget, DeleteRangeRequest, Error, RangeRequest, SortOrder, SortTarget,
};
use quoin_storage::mvcc::{self, KeyMetadata, Revision, ScanItem, View};
use quoin_storage::tree::{Interval, TreeRead};

/// The number of keys that a transaction may still visit.
#[derive(Debug)]
pub struct ReadLimit {
    left: u64,
    /// The number of tree entries that may still be read, including those of deleted keys.
    entries: u64,
    bound: TxnBound,
    /// The keys in the intervals of the deletes so far, if those do not count.
    deleted: u64,
}

/// The revision that stands for the newest one in a read.
const NEWEST: i64 = 0;

/// The keys that a scan visits.
struct Scan<'k> {
    interval: Interval<'k>,
    revision: i64,
    descending: bool,
}

impl<'k> Scan<'k> {
    fn newest(interval: Interval<'k>) -> Scan<'k> {
        Scan {
            interval,
            revision: NEWEST,
            descending: false,
        }
    }
}

/// The result of visiting one key.
struct Visited {
    /// The cost of the key.
    steps: u64,
    /// Whether the scan continues with the next key.
    continues: bool,
}

type Visit<'a> = dyn FnMut(&ScanItem<'_>) -> Result<Visited, mvcc::Error> + 'a;

impl ReadLimit {
    /// Returns the limit for a command in the log.
    pub fn replicated(bound: TxnBound) -> ReadLimit {
        ReadLimit {
            left: match bound {
                TxnBound::Nothing => u64::MAX,
                TxnBound::Reads | TxnBound::ReadsAndDeletes => TXN_KEYS_MAX,
            },
            entries: u64::MAX,
            bound,
            deleted: 0,
        }
    }

    /// Returns the limit for a request that is being admitted.
    pub fn admitting(bound: TxnBound) -> ReadLimit {
        ReadLimit {
            entries: TXN_KEYS_MAX,
            ..ReadLimit::replicated(bound)
        }
    }

    /// Returns the cost of all reads and deletes so far, in keys visited.
    pub fn used(&self) -> u64 {
        match self.bound {
            TxnBound::Nothing => 0,
            _ => TXN_KEYS_MAX - self.left.min(self.entries),
        }
    }

    /// Returns the number of keys that may still be visited.
    pub fn keys_left(&self) -> u64 {
        self.left
    }

    /// Returns the number of tree entries that may still be read.
    pub fn entries_left(&self) -> u64 {
        self.entries
    }

    /// Returns whether the tree entries are used up although more keys could be visited.
    pub fn has_passed_too_many_deleted_keys(&self) -> bool {
        self.entries == 0 && self.left > 0
    }

    /// Subtracts the tree entries that the scan for a condition has read. Fails if it `continues`, and none
    /// are left.
    pub fn scanned_entries(&mut self, entries: u64, continues: bool) -> Result<(), Error> {
        self.entries -= entries;
        if continues && self.entries == 0 {
            return Err(Error::TxnTooCostly);
        }
        Ok(())
    }

    fn take(&mut self, steps: u64) -> Result<(), Error> {
        let fits = steps <= self.left;
        // The work is done by now, so it counts as used after a refusal, too.
        self.left = self.left.saturating_sub(steps);
        if fits {
            Ok(())
        } else {
            Err(Error::TxnTooCostly)
        }
    }

    /// Subtracts the cost of a range operation.
    pub fn range<T: TreeRead>(
        &mut self,
        view: &View<'_, T>,
        request: &RangeRequest<'_>,
    ) -> Result<(), Failure> {
        if self.bound == TxnBound::Nothing {
            return Ok(());
        }
        let Some(interval) = interval(request.key, request.range_end) else {
            return Ok(());
        };
        if request.revision > 0 && self.deleted > TXN_KEYS_MAX {
            // At a given revision the deleted keys still exist, and finding or counting them means
            // reading every one of these deletes.
            return Err(Error::TxnTooCostly.into());
        }
        let revision = view.resolve(request.revision)?;
        let is_old = revision < view.horizon().revision;
        let has_more = if request.count_only {
            true
        } else {
            self.range_pairs(view, request, interval, revision)?
        };
        if is_old && has_more {
            // Counting the keys at an older revision requires reading the changes since.
            self.events_after(view, revision)?;
        }
        Ok(())
    }

    /// Subtracts the cost of finding the pairs that a range returns. Returns whether the interval
    /// has more pairs than the request's limit.
    fn range_pairs<T: TreeRead>(
        &mut self,
        view: &View<'_, T>,
        request: &RangeRequest<'_>,
        interval: Interval<'_>,
        revision: i64,
    ) -> Result<bool, Failure> {
        let is_old = revision < view.horizon().revision;
        let by_key = request.sort_target == SortTarget::Key;
        let by_value = request.sort_target == SortTarget::Value;
        let sorts = !by_key && (request.sort_order != SortOrder::None || request.has_filters());
        let pairs_max = limit(request.limit);
        let visits_all = sorts || pairs_max == usize::MAX;
        if visits_all && !is_old {
            self.check_count(view, interval)?;
        }

        let scan = Scan {
            interval,
            revision,
            descending: by_key && request.sort_order == SortOrder::Descend,
        };
        let mut pairs = 0;
        self.scan(view, scan, &mut |item| {
            let mut steps = if is_old { HISTORY_STEPS } else { 1 };
            if passes(request, &item.latest) {
                pairs += 1;
                let returns_value = pairs <= pairs_max && !request.keys_only;
                if by_value || returns_value {
                    steps += value_steps(item.latest.value_len.into());
                }
            }
            let continues = sorts || pairs <= pairs_max;
            Ok(Visited { steps, continues })
        })?;
        Ok(pairs > pairs_max)
    }

    /// Subtracts the cost of reading all events after `revision`.
    fn events_after<T: TreeRead>(
        &mut self,
        view: &View<'_, T>,
        revision: i64,
    ) -> Result<(), Failure> {
        let mut events = 0;
        view.events(Revision::first(revision + 1), &mut |_| {
            events += 1;
            Ok(events <= self.left)
        })?;
        Ok(self.take(events)?)
    }

    /// Subtracts the cost of a delete operation.
    pub fn delete<T: TreeRead>(
        &mut self,
        view: &View<'_, T>,
        request: &DeleteRangeRequest<'_>,
    ) -> Result<(), Failure> {
        match (interval(request.key, request.range_end), self.bound) {
            (Some(interval), TxnBound::Reads) => {
                self.deleted = self
                    .deleted
                    .saturating_add(view.count_at(interval, NEWEST)?);
                Ok(())
            }
            (Some(interval), TxnBound::ReadsAndDeletes) => {
                self.check_count(view, interval)?;
                self.scan(view, Scan::newest(interval), &mut |_| {
                    Ok(Visited {
                        steps: 1,
                        continues: true,
                    })
                })
            }
            (None, _) | (_, TxnBound::Nothing) => Ok(()),
        }
    }

    /// Subtracts the cost of one key in the interval of a condition.
    pub fn compared_key(&mut self, compare: &Compare<'_>, key: &KeyMetadata) -> Result<(), Error> {
        self.take(match compare.target {
            CompareTarget::Value(operand) => {
                1 + value_steps(operand.len().min(key.value_len as usize) as u64)
            }
            _ => 1,
        })
    }

    /// Refuses an interval that has more keys than may be visited. The tree stores the number of
    /// keys, so this check visits none of them.
    fn check_count<T: TreeRead>(
        &self,
        view: &View<'_, T>,
        interval: Interval<'_>,
    ) -> Result<(), Failure> {
        if view.count_at(interval, NEWEST)? > self.left {
            return Err(Error::TxnTooCostly.into());
        }
        Ok(())
    }

    /// Visits keys, and subtracts the cost that `visit` returns for each.
    fn scan<T: TreeRead>(
        &mut self,
        view: &View<'_, T>,
        scan: Scan<'_>,
        visit: &mut Visit<'_>,
    ) -> Result<(), Failure> {
        let Scan {
            interval,
            revision,
            descending,
        } = scan;
        let ReadLimit { left, entries, .. } = self;
        let mut is_out_of_steps = false;
        let mut continues = true;
        let rest = view.scan_part(interval, revision, descending, entries, &mut |item| {
            let visited = visit(item)?;
            is_out_of_steps = visited.steps > *left;
            *left = left.saturating_sub(visited.steps);
            continues = visited.continues;
            Ok(continues && !is_out_of_steps)
        })?;
        let is_out_of_entries = rest.is_some() && continues;
        if is_out_of_steps || is_out_of_entries {
            return Err(Error::TxnTooCostly.into());
        }
        Ok(())
    }
}

/// Returns the requested interval, if it is more than a single key.
pub fn interval<'k>(key: &'k [u8], range_end: &'k [u8]) -> Option<Interval<'k>> {
    let interval = Interval {
        start: key,
        end: interval_end(range_end),
    };
    (!range_end.is_empty() && !is_empty(interval)).then_some(interval)
}
