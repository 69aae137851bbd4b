//! Finding a key in a page whose keys begin with nearly consecutive numbers, as revisions do.
//!
//! The number alone predicts the cell, so a search usually reads two or three neighbouring cells. As in
//! [`super::search`], the comparisons decide the result, whatever the keys are like.

use super::cast::prefetch_lines;
use super::layout::Page;
use super::pointer::Blob;
use super::search::word;

/// A search that has moved this far from its guess becomes a binary search.
const STEPS_MAX: usize = 4;

/// The numbers with which the keys of a page begin, as far as its ancestors give them.
#[derive(Debug, Clone, Copy, Default)]
pub struct NumberBounds {
    low: Option<u64>,
    high: Option<u64>,
}

impl Page {
    /// Returns the cell in which a key probably lies, and prefetches that and the next one.
    #[inline(always)]
    pub fn guess_cell(&self, key: &[u8], bounds: NumberBounds) -> usize {
        let last = self.count().saturating_sub(1);
        let number = |index: usize| self.key_word(index.min(last), 0).unwrap_or_default();
        let low = bounds
            .low
            .unwrap_or_else(|| number(usize::from(!self.is_leaf())));
        let high = bounds.high.unwrap_or_else(|| number(last));
        // Signed numbers are converted much faster.
        let distance = |to: u64| to.wrapping_sub(low) as i64 as f32;
        let guess = distance(word(key, 0)) * f32::from(self.count() as u16) / distance(high);
        let guess = usize::from(guess as u16).min(last);
        self.prefetch_key(guess, 0);
        self.prefetch_key((guess + 1).min(last), 0);
        guess
    }

    /// Returns the last cell whose key is not above `key`, or else the first cell. `load` reads a
    /// blob.
    #[inline(always)]
    pub fn find_near<'a, E>(
        &'a self,
        guess: usize,
        key: &[u8],
        load: &impl Fn(Blob) -> Result<&'a [u8], E>,
    ) -> Result<usize, E> {
        let wanted = word(key, 0);
        // Invariant: the result is at least `low`, and below `high`.
        let mut low = 0;
        let mut high = self.count();
        let mut steps = 0;
        while low + 1 < high {
            let at = if steps < STEPS_MAX {
                guess.clamp(low + 1, high - 1)
            } else {
                low.midpoint(high)
            };
            let is_above = match self.key_word(at, 0) {
                Some(found) if found != wanted => found > wanted,
                _ => self.compare(at, key, load)?.is_gt(),
            };
            if is_above {
                high = at;
            } else {
                low = at;
            }
            steps += 1;
        }
        Ok(low)
    }

    /// Returns the bounds of a child, given those of this branch.
    #[inline(always)]
    pub fn number_bounds(&self, index: usize, mut own: NumberBounds) -> NumberBounds {
        if index > 0 {
            own.low = self.key_word(index, 0);
        }
        if index + 1 < self.count() {
            own.high = self.key_word(index + 1, 0);
        }
        own
    }

    /// Prefetches the value that lies in a leaf's cell.
    #[inline(always)]
    pub fn prefetch_value(&self, index: usize) {
        let value = self.stored_value(index);
        prefetch_lines(value.as_ptr(), 0..value.len());
    }
}
