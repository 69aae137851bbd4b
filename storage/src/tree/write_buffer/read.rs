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
/// A leap over more leaves of the buffer than this saves more than it costs.
const SHORT_LEAP_LEAVES: usize = 4;

/// Why a part of a scan has ended.
enum ScanEnd<'a> {
    /// The interval has ended, or the visitor needs no more.
    Done,
    /// The change of this key follows many uncounted ones, which the caller does not need.
    Uncounted(&'a [u8]),
}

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
        let mut rest = interval;
        let mut uncounted_max = UNCOUNTED_MAX;
        while let ScanEnd::Uncounted(key) =
            self.scan_until_uncounted(rest, mode, uncounted_max, visit)?
        {
            if mode.reverse {
                rest.end = Some(key);
            } else {
                rest.start = key;
            }
            rest = self.skip_uncounted(rest, mode.reverse)?;
            let skipped = match rest.end {
                Some(end) if mode.reverse => Interval::new(end, key),
                _ => Interval::new(key, rest.start),
            };
            // After a short leap, the next one would probably be short, too.
            if self
                .buffer
                .leaves(skipped, false)
                .nth(SHORT_LEAP_LEAVES)
                .is_none()
            {
                uncounted_max *= 2;
            } else {
                uncounted_max = UNCOUNTED_MAX;
            }
        }
        Ok(())
    }

    /// Visits the entries of the tree and of the buffer in order. A scan for counted entries ends after
    /// `uncounted_max` uncounted changes in a row.
    fn scan_until_uncounted(
        &self,
        interval: Interval<'_>,
        mode: ScanMode,
        uncounted_max: usize,
        visit: Visit<'_, 'a>,
    ) -> Result<ScanEnd<'a>, TreeError> {
        let mut uncounted = 0;
        let mut visit_change = |change: Change<'a>, visit: Visit<'_, 'a>| {
            uncounted = if change.counted { 0 } else { uncounted + 1 };
            if uncounted > uncounted_max && mode.only_counted {
                return ControlFlow::Break(ScanEnd::Uncounted(change.key));
            }
            let value = match change.value {
                Some(value) => value,
                None if mode.with_removed => &[],
                None => return ControlFlow::Continue(()),
            };
            if visit(change.key, value) {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(ScanEnd::Done)
            }
        };
        let mut changes = self.buffer.changes(interval, mode.reverse);
        let mut next = changes.next();
        let mut flow = ControlFlow::Continue(());
        read::scan(self.source, self.root, interval, mode, &mut |key, value| {
            while let Some(change) = next {
                let order = compare_keys(change.key, key);
                let comes_later = if mode.reverse {
                    order.is_lt()
                } else {
                    order.is_gt()
                };
                if comes_later {
                    break;
                }
                next = changes.next();
                flow = visit_change(change, visit);
                // A buffered change hides the tree's entry of the same key.
                if flow.is_break() || order.is_eq() {
                    return flow.is_continue();
                }
            }
            if !visit(key, value) {
                flow = ControlFlow::Break(ScanEnd::Done);
            }
            flow.is_continue()
        })?;
        if flow.is_continue() {
            // These changes come after the tree's last entry.
            flow = next
                .into_iter()
                .chain(changes)
                .try_for_each(|change| visit_change(change, visit));
        }
        Ok(flow.break_value().unwrap_or(ScanEnd::Done))
    }

    /// Returns `rest` without most of the uncounted keys that a scan would meet first. Bisects the
    /// keys of the buffer's branches, because a queue leaves any number of deleted keys behind.
    fn skip_uncounted<'k>(
        &self,
        mut rest: Interval<'k>,
        reverse: bool,
    ) -> Result<Interval<'k>, TreeError>
    where
        'a: 'k,
    {
        let mut next = self.buffer.root;
        while let Some(subtree) = next.filter(|subtree| !subtree.id.is_leaf()) {
            let node = self.buffer.nodes.branch(subtree.id);
            let mut low = 0;
            let mut high = node.count();
            while high - low > 1 {
                let middle = (low + high) / 2;
                let key = node.key(middle);
                let mut goes_right = key < rest.start;
                if rest.contains(key) {
                    let below = Interval::new(rest.start, key);
                    let above = Interval { start: key, ..rest };
                    let before_key = if reverse { above } else { below };
                    let is_skipped = self.count(before_key)? == 0;
                    if is_skipped {
                        rest = if reverse { below } else { above };
                    }
                    goes_right = if reverse { !is_skipped } else { is_skipped };
                }
                if goes_right {
                    low = middle;
                } else {
                    high = middle;
                }
            }
            next = Some(node.child(low));
        }
        Ok(rest)
    }
}
