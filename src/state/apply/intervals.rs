//! Intervals of keys as requests name them, and sets of keys with a fast membership test.

use quoin_storage::tree::Interval;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

/// Returns the end of the interval for a request's non-empty `range_end`: `[0]` means no end.
pub(super) fn interval_end(range_end: &[u8]) -> Option<&[u8]> {
    match range_end {
        [0] => None,
        end => Some(end),
    }
}

/// Returns whether an interval ends before it starts, which is allowed in a request.
pub(super) fn is_empty(interval: Interval<'_>) -> bool {
    interval.end.is_some_and(|end| end <= interval.start)
}

/// The end of an interval of keys. Ends are ordered like keys: `Before(k) < After(k)`, and
/// `After(k)` is less than `Before` of every larger key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum End<'k> {
    /// The key itself is excluded.
    Before(&'k [u8]),
    /// The key is the last one included.
    After(&'k [u8]),
    /// All later keys are included.
    Open,
}

impl<'k> End<'k> {
    fn rank(self) -> (bool, &'k [u8], bool) {
        match self {
            End::Before(key) => (false, key, false),
            End::After(key) => (false, key, true),
            End::Open => (true, b"", false),
        }
    }

    /// Returns whether a key is before the end.
    fn covers(self, key: &[u8]) -> bool {
        End::Before(key).rank() < self.rank()
    }
}

/// A union of intervals, stored as disjoint ones.
#[derive(Debug, Clone, Default)]
pub(super) struct IntervalSet<'k> {
    /// Maps the first key of each interval to its end. Invariant: no two overlap or touch, and none
    /// is empty.
    intervals: BTreeMap<&'k [u8], End<'k>>,
}

impl<'k> IntervalSet<'k> {
    /// Returns the number of disjoint intervals.
    pub fn len(&self) -> usize {
        self.intervals.len()
    }

    /// Adds an interval; one that ends before it starts is ignored.
    pub fn insert(&mut self, mut start: &'k [u8], mut end: End<'k>) {
        if !end.covers(start) {
            return;
        }
        if let Some((&before, &before_end)) = self.intervals.range(..=start).next_back()
            && before_end.rank() >= End::Before(start).rank()
        {
            start = before;
        }
        while let Some((&next, &next_end)) = self.intervals.range(start..).next()
            && End::Before(next).rank() <= end.rank()
        {
            self.intervals.remove(next);
            if next_end.rank() > end.rank() {
                end = next_end;
            }
        }
        self.intervals.insert(start, end);
    }

    /// Returns whether the set contains the key.
    pub fn contains(&self, key: &[u8]) -> bool {
        let up_to = (Bound::Unbounded, Bound::Included(key));
        let before = self.intervals.range::<[u8], _>(up_to).next_back();
        before.is_some_and(|(_, end)| end.covers(key))
    }

    /// Returns whether the set contains any of the keys.
    pub fn contains_any(&self, keys: &BTreeSet<&'k [u8]>) -> bool {
        if keys.len() <= self.len() {
            return keys.iter().any(|key| self.contains(key));
        }
        self.intervals.iter().any(|(start, end)| {
            let from = (Bound::Included(*start), Bound::Unbounded);
            let first = keys.range::<[u8], _>(from).next();
            first.is_some_and(|key| end.covers(key))
        })
    }

    /// Adds all intervals of another set; the cost depends on the smaller of the two.
    pub fn merge(&mut self, mut other: IntervalSet<'k>) {
        if other.len() > self.len() {
            std::mem::swap(self, &mut other);
        }
        for (start, end) in other.intervals {
            self.insert(start, end);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn key() -> impl Strategy<Value = Vec<u8>> {
        prop::collection::vec(0u8..3, 1..4)
    }

    proptest! {
        #[test]
        fn holds_what_one_of_its_intervals_holds(
            spans in prop::collection::vec((key(), 0u8..4, key()), 0..12),
            split in 0usize..12,
            keys in prop::collection::vec(key(), 0..12),
        ) {
            let end = |kind: u8, start: &'static [u8], end: &'static [u8]| match kind {
                0 => End::After(start),
                1 => End::Open,
                _ => End::Before(end),
            };
            let spans: Vec<(&'static [u8], End<'static>)> = spans
                .into_iter()
                .map(|(a, kind, b)| {
                    let (a, b): (&'static [u8], &'static [u8]) = (a.leak(), b.leak());
                    (a, end(kind, a, b))
                })
                .collect();
            let mut sets = [IntervalSet::default(), IntervalSet::default()];
            for (at, &(start, end)) in spans.iter().enumerate() {
                sets[usize::from(at >= split)].insert(start, end);
            }
            let [mut all, second] = sets;
            all.merge(second);
            let holds = |key: &[u8]| {
                spans.iter().any(|&(start, end)| {
                    start <= key && match end {
                        End::Before(e) => key < e,
                        End::After(e) => key <= e,
                        End::Open => true,
                    }
                })
            };
            for key in &keys {
                prop_assert_eq!(all.contains(key), holds(key), "{:?} in {:?}", key, all);
            }
            let set: BTreeSet<&[u8]> = keys.iter().map(|k| &k.clone().leak()[..]).collect();
            prop_assert_eq!(all.contains_any(&set), keys.iter().any(|k| holds(k)));
            let disjoint = all.intervals.iter().zip(all.intervals.iter().skip(1));
            for ((_, end), (next, _)) in disjoint {
                prop_assert!(end.rank() < End::Before(next).rank());
            }
        }
    }
}
