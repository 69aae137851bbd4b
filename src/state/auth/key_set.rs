//! Sets of keys, such as those that a user may read, or may write.

/// The smallest key, because none is empty.
const FIRST_KEY: &[u8] = &[0];

/// A first key, and the key after the last; `None` if there is no last key.
type Span = (Box<[u8]>, Option<Box<[u8]>>);

/// A union of keys and intervals.
#[derive(Debug, Default)]
pub struct KeySet {
    /// Invariant: in ascending order; none is empty, and no two overlap or touch.
    spans: Vec<Span>,
    /// The number of bytes with which the first keys of all spans begin alike.
    common: usize,
    /// The next bytes of each of these keys; see [`head`]. A search among these numbers takes a fraction
    /// of the time of one among keys, and it is part of every request.
    heads: Vec<u64>,
}

impl KeySet {
    /// Merges keys and intervals, each given as in a range request.
    pub fn new<'k>(ranges: impl Iterator<Item = (&'k [u8], &'k [u8])>) -> KeySet {
        let span = |(key, range_end): (&[u8], &[u8])| -> Span {
            let end = match range_end {
                [] => Some([key, &[0]].concat().into()),
                [0] => None,
                end => Some(end.into()),
            };
            (key.into(), end)
        };
        let mut spans: Vec<Span> = ranges.map(span).collect();
        spans.retain(|(start, end)| end.as_ref().is_none_or(|end| start < end));
        spans.sort_unstable_by(|a, b| a.0.cmp(&b.0));
        spans.dedup_by(|(start, end), (_, merged)| {
            let touches = merged.as_ref().is_none_or(|merged| *start <= *merged);
            if touches && merged.is_some() && (end.is_none() || end > merged) {
                *merged = end.take();
            }
            touches
        });
        let first = spans.first();
        let last = spans.last();
        let alike =
            |(a, b): (&Span, &Span)| a.0.iter().zip(&b.0).take_while(|(a, b)| a == b).count();
        let common = first.zip(last).map_or(0, alike);
        let heads = spans
            .iter()
            .map(|(start, _)| head(&start[common..]))
            .collect();
        KeySet {
            spans,
            common,
            heads,
        }
    }

    /// Returns the number of spans that begin with `key` or before it.
    #[inline]
    fn count_up_to(&self, key: &[u8]) -> usize {
        let Some((first, _)) = self.spans.first() else {
            return 0;
        };
        let Some(rest) = key.strip_prefix(&first[..self.common]) else {
            return if *key < **first { 0 } else { self.spans.len() };
        };
        let own = head(rest);
        let before = self.heads.partition_point(|head| *head < own);
        let equal = self.heads[before..].partition_point(|head| *head == own);
        before + self.spans[before..][..equal].partition_point(|(start, _)| **start <= *key)
    }

    /// If the set contains `key`, returns the first larger key that it lacks: `None` if it has them all.
    #[inline]
    pub fn gap_after(&self, key: &[u8]) -> Option<Option<&[u8]>> {
        let after = self.count_up_to(key);
        let end = self.spans[after.checked_sub(1)?].1.as_deref();
        end.is_none_or(|end| key < end).then_some(end)
    }

    /// Returns whether the set contains one of these keys, which must be sorted.
    pub fn contains_any(&self, sorted_keys: &[&[u8]]) -> bool {
        if sorted_keys.len() <= self.spans.len() {
            return sorted_keys.iter().any(|key| self.gap_after(key).is_some());
        }
        self.spans.iter().any(|(start, end)| {
            let first = sorted_keys.get(sorted_keys.partition_point(|key| **key < **start));
            first.is_some_and(|key| end.as_deref().is_none_or(|end| *key < end))
        })
    }

    /// Returns the approximate bytes of memory.
    pub fn bytes(&self) -> usize {
        let keys = |(start, end): &Span| start.len() + end.as_ref().map_or(0, |end| end.len());
        self.spans.iter().map(keys).sum::<usize>()
            + self.spans.capacity() * size_of::<(Span, u64)>()
    }
}

/// The keys of several sets, which are searched one by one.
pub(super) struct Union<I>(pub I);

impl<'s, I: Iterator<Item = &'s KeySet> + Clone> Union<I> {
    /// Returns the furthest [`KeySet::gap_after`] of the sets. Another set may continue from there.
    #[inline]
    pub fn span_end(&self, key: &[u8]) -> Option<Option<&'s [u8]>> {
        let ends = self.0.clone().filter_map(|set| set.gap_after(key));
        ends.max_by_key(|end| (end.is_none(), *end))
    }

    /// Returns whether the sets together contain all keys of a range request. An interval that ends
    /// before it starts counts as its first key.
    #[inline]
    pub fn covers(&self, key: &[u8], range_end: &[u8]) -> bool {
        let mut from = if key.is_empty() { FIRST_KEY } else { key };
        if range_end.is_empty() {
            return self.0.clone().any(|set| set.gap_after(from).is_some());
        }
        loop {
            match self.span_end(from) {
                None => return false,
                Some(Some(end)) if range_end == [0] || end < range_end => from = end,
                Some(_) => return true,
            }
        }
    }
}

/// Returns the first eight bytes as a number, which never falls as the bytes grow.
#[inline]
fn head(bytes: &[u8]) -> u64 {
    let mut first = [0; 8];
    first
        .iter_mut()
        .zip(bytes)
        .for_each(|(to, byte)| *to = *byte);
    u64::from_be_bytes(first)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// Keys that often share more than eight bytes, and end in zeros.
    fn key() -> impl Strategy<Value = Vec<u8>> {
        let byte = prop_oneof![6 => Just(0u8), 1 => Just(1u8)];
        (0..2u8, prop::collection::vec(byte, 0..14))
            .prop_map(|(first, rest)| [vec![first], rest].concat())
    }

    proptest! {
        #[test]
        fn a_set_of_long_keys_has_what_one_of_its_ranges_has(
            ranges in prop::collection::vec((key(), prop_oneof![Just(Vec::new()), key()]), 0..8),
            keys in prop::collection::vec(key(), 40),
        ) {
            let set = KeySet::new(ranges.iter().map(|(key, end)| (&key[..], &end[..])));
            for key in keys.iter().chain(ranges.iter().map(|(key, _)| key)) {
                let has = |(start, end): &(Vec<u8>, Vec<u8>)| match end[..] {
                    [] => key == start,
                    [0] => key >= start,
                    _ => key >= start && key < end,
                };
                prop_assert_eq!(set.gap_after(key).is_some(), ranges.iter().any(has));
            }
        }
    }
}
