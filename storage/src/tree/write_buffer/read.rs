//! Reads a tree together with its write buffer.

use super::view::BufferView;
use crate::page::{Root, compare_keys};
use crate::tree::api::{Interval, ScanMode, TreeError};
use crate::tree::page_source::PageSource;
use crate::tree::plan::Change;
use crate::tree::read::{self, Visit};
use std::ops::ControlFlow;

/// A scan for counted entries searches for the next one after this many uncounted changes in a row.
const UNCOUNTED_MAX: usize = 256;

/// One state of a tree. The buffer is empty for all but the key tree.
pub(in crate::tree) struct TreeView<'a, S> {
    pub source: &'a S,
    pub root: &'a Root,
    pub buffer: BufferView<'a>,
}

impl<'a, S: PageSource> TreeView<'a, S> {
    #[inline]
    pub fn get(&self, key: &[u8]) -> Result<Option<&'a [u8]>, TreeError> {
        match self.buffer.get(key) {
            Some(change) => Ok(change.value),
            None => read::get(self.source, self.root, key),
        }
    }

    pub fn count(&self, interval: Interval<'_>) -> Result<u64, TreeError> {
        if interval.end.is_some_and(|end| end <= interval.start) {
            return Ok(0);
        }
        let growth =
            self.buffer.growth_below(interval.end) - self.buffer.growth_below(Some(interval.start));
        Ok(read::count(self.source, self.root, interval)?.saturating_add_signed(growth))
    }

    pub fn scan(
        &self,
        interval: Interval<'_>,
        mode: ScanMode,
        visit: Visit<'_, 'a>,
    ) -> Result<(), TreeError> {
        if self.buffer.root.is_none() {
            return read::scan(self.source, self.root, interval, mode, visit);
        }
        let (mut rest, mut uncounted_max) = (interval, UNCOUNTED_MAX);
        while let Some(key) = self.scan_until_uncounted(rest, mode, uncounted_max, visit)? {
            match mode.reverse {
                true => rest.end = Some(key),
                false => rest.start = key,
            }
            rest = self.skip_uncounted(rest, mode.reverse)?;
            let reached = match rest.end {
                Some(end) if mode.reverse => end,
                _ => rest.start,
            };
            // A short leap costs more than it saves, and the next one would probably be short, too.
            if self.buffer.find(key).is_near(&self.buffer.find(reached)) {
                uncounted_max *= 2;
            } else {
                uncounted_max = UNCOUNTED_MAX;
            }
        }
        Ok(())
    }

    /// Scans to the end, or returns the key of a change that follows `uncounted_max` uncounted ones
    /// which the caller does not need.
    fn scan_until_uncounted(
        &self,
        interval: Interval<'_>,
        mode: ScanMode,
        uncounted_max: usize,
        visit: Visit<'_, 'a>,
    ) -> Result<Option<&'a [u8]>, TreeError> {
        let mut uncounted = 0;
        let mut visit_change = |change: Change<'a>, visit: Visit<'_, 'a>| {
            uncounted = if change.counted { 0 } else { uncounted + 1 };
            if uncounted > uncounted_max && mode.only_counted {
                return ControlFlow::Break(Some(change.key));
            }
            let value = change.value.or(mode.with_removed.then_some(&[]));
            match value.is_none_or(|value| visit(change.key, value)) {
                true => ControlFlow::Continue(()),
                false => ControlFlow::Break(None),
            }
        };
        let mut changes = self.buffer.changes(interval, mode.reverse);
        let (mut next, mut flow) = (changes.next(), ControlFlow::Continue(()));
        read::scan(self.source, self.root, interval, mode, &mut |key, value| {
            while let Some(change) = next {
                let order = compare_keys(change.key, key);
                if order.is_ne() && order.is_gt() != mode.reverse {
                    break;
                }
                (next, flow) = (changes.next(), visit_change(change, visit));
                if flow.is_break() || order.is_eq() {
                    return flow.is_continue();
                }
            }
            if !visit(key, value) {
                flow = ControlFlow::Break(None);
            }
            flow.is_continue()
        })?;
        if flow.is_continue() {
            flow = (next.into_iter().chain(changes))
                .try_for_each(|change| visit_change(change, visit));
        }
        Ok(flow.break_value().flatten())
    }

    /// Shortens an interval at the end at which a scan begins, by keys that are not counted. Bisects the
    /// keys of the buffer's branches, because a queue leaves any number of deleted keys behind.
    fn skip_uncounted<'k>(
        &self,
        mut rest: Interval<'k>,
        reverse: bool,
    ) -> Result<Interval<'k>, TreeError>
    where
        'a: 'k,
    {
        let mut next = self.buffer.top();
        while let Some(node) = next.filter(|node| node.level > 0) {
            let (mut low, mut high) = (0, node.count());
            while high - low > 1 {
                let middle = (low + high) / 2;
                let key = node.key(middle);
                let mut goes_right = key < rest.start;
                if rest.contains(key) {
                    let (below, above) = (
                        Interval::new(rest.start, key),
                        Interval { start: key, ..rest },
                    );
                    let (passed, left) = if reverse {
                        (above, below)
                    } else {
                        (below, above)
                    };
                    let is_skipped = self.count(passed)? == 0;
                    rest = if is_skipped { left } else { rest };
                    goes_right = is_skipped != reverse;
                }
                (low, high) = if goes_right {
                    (middle, high)
                } else {
                    (low, middle)
                };
            }
            next = Some(self.buffer.nodes.get(node.child(low).id));
        }
        Ok(rest)
    }
}
