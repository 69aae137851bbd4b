//! The keys that a user may read, or may write.

/// The smallest key, because none is empty.
const FIRST_KEY: &[u8] = &[0];

/// A first key, and the key after the last; `None` if there is no last key.
type Span = (Box<[u8]>, Option<Box<[u8]>>);

/// A union of keys and intervals.
#[derive(Debug, Default)]
pub struct KeySet {
    /// Invariant: in ascending order; none is empty, and no two overlap or touch.
    spans: Vec<Span>,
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
        KeySet { spans }
    }

    /// If the set contains `key`, returns the first larger key that it lacks: `None` if it has them all.
    #[inline]
    pub fn gap_after(&self, key: &[u8]) -> Option<Option<&[u8]>> {
        let after = self.spans.partition_point(|(start, _)| **start <= *key);
        let end = self.spans[after.checked_sub(1)?].1.as_deref();
        end.is_none_or(|end| key < end).then_some(end)
    }

    /// Returns whether the set contains all keys of a range request. An interval that ends before it
    /// starts counts as its first key.
    #[inline]
    pub fn covers(&self, key: &[u8], range_end: &[u8]) -> bool {
        let key = if key.is_empty() { FIRST_KEY } else { key };
        match (self.gap_after(key), range_end) {
            (None, _) => false,
            (Some(None), _) | (Some(_), []) => true,
            (Some(Some(_)), [0]) => false,
            (Some(Some(gap)), end) => end <= gap,
        }
    }

    /// Returns the approximate bytes of memory.
    pub fn bytes(&self) -> usize {
        let keys = |(start, end): &Span| start.len() + end.as_ref().map_or(0, |end| end.len());
        self.spans.iter().map(keys).sum::<usize>() + self.spans.capacity() * size_of::<Span>()
    }
}
