//! Sets of pages, as bitmaps.

use crate::page::{PageId, PageRange};

/// A set of pages.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PageSet {
    words: Vec<u64>,
    len: u64,
}

fn word_and_bit(id: PageId) -> (usize, u64) {
    ((id.number() / 64) as usize, 1 << (id.number() % 64))
}

/// Returns the first page at or above `from` whose bit equals `present`.
fn next(len: usize, word_at: impl Fn(usize) -> u64, from: PageId, present: bool) -> Option<PageId> {
    let (mut word, _) = word_and_bit(from);
    let mut mask = u64::MAX << (from.number() % 64);
    while word < len {
        let bits = word_at(word);
        let bits = if present { bits } else { !bits } & mask;
        if bits != 0 {
            let number = word as u64 * 64 + u64::from(bits.trailing_zeros());
            return Some(PageId::new(number));
        }
        mask = u64::MAX;
        word += 1;
    }
    (!present).then_some(PageId::new(len as u64 * 64).max(from))
}

/// Iterates over the extents of consecutive pages in `within`, in ascending order. Extents are cut
/// off at the bounds of `within`, and nothing outside is read.
fn extents(
    len: usize,
    word_at: impl Fn(usize) -> u64,
    within: PageRange,
) -> impl Iterator<Item = PageRange> {
    let len = len.min(within.end.number().div_ceil(64) as usize);
    let mut from = within.start;
    std::iter::from_fn(move || {
        let start = next(len, &word_at, from, true).filter(|start| *start < within.end)?;
        let end = next(len, &word_at, start, false).expect("an extent ends");
        from = end.min(within.end);
        Some(PageRange::between(start, from))
    })
}

impl PageSet {
    pub fn new() -> PageSet {
        PageSet::default()
    }

    /// Returns the number of pages in the set.
    pub fn len(&self) -> u64 {
        self.len
    }

    pub fn contains(&self, id: PageId) -> bool {
        let (word, bit) = word_and_bit(id);
        self.words.get(word).is_some_and(|w| w & bit != 0)
    }

    /// Adds a page; returns whether it is new.
    pub fn insert(&mut self, id: PageId) -> bool {
        let (word, bit) = word_and_bit(id);
        if word >= self.words.len() {
            self.words.resize(word + 1, 0);
        }
        let new = self.words[word] & bit == 0;
        self.words[word] |= bit;
        if new {
            self.len += 1;
        }
        new
    }

    /// Removes a page; returns whether it was in the set.
    pub fn remove(&mut self, id: PageId) -> bool {
        let (word, bit) = word_and_bit(id);
        let Some(word) = self.words.get_mut(word) else {
            return false;
        };
        let had = *word & bit != 0;
        *word &= !bit;
        if had {
            self.len -= 1;
        }
        had
    }

    pub fn insert_extent(&mut self, pages: PageRange) {
        for id in pages {
            self.insert(id);
        }
    }

    pub fn remove_extent(&mut self, pages: PageRange) {
        for id in pages {
            self.remove(id);
        }
    }

    /// Iterates over all extents of consecutive pages, in ascending order.
    pub fn extents(&self) -> impl Iterator<Item = PageRange> {
        self.extents_in(PageRange::between(PageId::default(), PageId::LIMIT))
    }

    /// Iterates over the extents of consecutive pages in `within`, cut off at its bounds.
    pub fn extents_in(&self, within: PageRange) -> impl Iterator<Item = PageRange> {
        extents(self.words.len(), move |at| self.words[at], within)
    }

    /// Like [`PageSet::extents_in`], for pages that are also in `other`.
    pub fn common_extents(
        &self,
        other: &PageSet,
        within: PageRange,
    ) -> impl Iterator<Item = PageRange> {
        let len = self.words.len().min(other.words.len());
        extents(len, move |at| self.words[at] & other.words[at], within)
    }

    /// Iterates over the extents in `within` of the pages that `other` does not contain.
    pub fn extents_without(
        &self,
        other: &PageSet,
        within: PageRange,
    ) -> impl Iterator<Item = PageRange> {
        let word_at = move |at: usize| self.words[at] & !other.words.get(at).unwrap_or(&0);
        extents(self.words.len(), word_at, within)
    }

    /// Returns the first extent of consecutive pages that begins at or above `from`.
    pub fn extent_from(&self, from: PageId) -> Option<PageRange> {
        self.extents_in(PageRange::between(from, PageId::LIMIT))
            .next()
    }

    /// Iterates over all pages in ascending order.
    pub fn iter(&self) -> impl Iterator<Item = PageId> + '_ {
        self.extents().flatten()
    }

    /// Returns the first extent of at least `pages` pages that lies in `within`.
    pub fn find_extent(&self, within: PageRange, pages: u64) -> Option<PageRange> {
        self.extents_in(within).find(|extent| extent.len() >= pages)
    }

    /// Returns the highest page.
    pub fn last(&self) -> Option<PageId> {
        let (word, bits) = self
            .words
            .iter()
            .enumerate()
            .rev()
            .find(|&(_, &bits)| bits != 0)?;
        let number = word as u64 * 64 + 63 - u64::from(bits.leading_zeros());
        Some(PageId::new(number))
    }

    /// Encodes the pages below `end` as a bitmap: bit i of byte j is page 8 j + i.
    pub fn to_bytes(&self, end: PageId) -> Vec<u8> {
        let len = end.number().div_ceil(8) as usize;
        let mut bytes: Vec<u8> = self
            .words
            .iter()
            .flat_map(|word| word.to_le_bytes())
            .collect();
        bytes.resize(len.max(1), 0);
        bytes
    }

    /// Decodes a bitmap made by [`PageSet::to_bytes`].
    pub fn from_bytes(bytes: &[u8]) -> PageSet {
        let words: Vec<u64> = bytes
            .chunks(8)
            .map(|chunk| {
                let mut word = [0; 8];
                word[..chunk.len()].copy_from_slice(chunk);
                u64::from_le_bytes(word)
            })
            .collect();
        PageSet::from_words(words)
    }

    /// Returns the pages below `end`, without the meta pages, that are not in the set.
    pub fn complement(&self, end: PageId) -> PageSet {
        let end = end.number();
        let mut words: Vec<u64> = self.words.iter().map(|word| !word).collect();
        words.resize(end.div_ceil(64) as usize, u64::MAX);
        if let Some(first) = words.first_mut() {
            *first &= u64::MAX << PageId::FIRST.number();
        }
        if !end.is_multiple_of(64)
            && let Some(last) = words.last_mut()
        {
            *last &= (1 << (end % 64)) - 1;
        }
        PageSet::from_words(words)
    }

    /// Returns the pages that are not in `other`.
    pub fn difference(&self, other: &PageSet) -> PageSet {
        let theirs = other.words.iter().copied().chain(std::iter::repeat(0));
        let words = self.words.iter().zip(theirs);
        PageSet::from_words(words.map(|(mine, theirs)| mine & !theirs).collect())
    }

    /// Returns the number of pages that are also in `other`.
    pub fn intersection_len(&self, other: &PageSet) -> u64 {
        let words = self.words.iter().zip(&other.words);
        words
            .map(|(mine, theirs)| u64::from((mine & theirs).count_ones()))
            .sum()
    }

    fn from_words(words: Vec<u64>) -> PageSet {
        let len = words.iter().map(|word| u64::from(word.count_ones())).sum();
        PageSet { words, len }
    }

    /// Adds all pages of `other`.
    pub fn union(&mut self, other: &PageSet) {
        if self.words.len() < other.words.len() {
            self.words.resize(other.words.len(), 0);
        }
        for (mine, theirs) in self.words.iter_mut().zip(&other.words) {
            *mine |= theirs;
        }
        self.len = self.words.iter().map(|w| u64::from(w.count_ones())).sum();
    }
}
