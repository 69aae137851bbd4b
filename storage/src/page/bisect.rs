//! Finding a key in a page that is in the processor's cache.
//!
//! The writer loads the whole of each page that it is about to copy. Its search therefore does not
//! wait for memory, and most of the remaining cost is mispredicted jumps. This binary search
//! compares eight bytes of each key as a number, and chooses the next half without a jump.

use super::cast::prefetch;
use super::format::KEY_RUN;
use super::layout::{Page, u16_at};
use super::pointer::Run;
use super::search::word;
use std::cmp::Ordering;
use std::hint::select_unpredictable;

/// Finds in each page the last cell whose key is not above the page's key in `keys`, or else its first
/// cell. The searches advance in turns, so that they wait for memory together. The results are only
/// hints, because long keys are not read.
#[inline(always)]
pub fn bisect_together<const N: usize>(pages: &[&Page], keys: &[&[u8]]) -> [usize; N] {
    let (mut low, mut len, mut skipped, mut wanted) = ([0; N], [0; N], [0; N], [0; N]);
    for (page, len) in pages.iter().zip(&mut len) {
        *len = page.count();
        for cell in [usize::from(!page.is_leaf()), *len / 2, *len - 1] {
            prefetch(page.cell_to_end(cell).as_ptr());
        }
    }
    for (at, (page, key)) in pages.iter().zip(keys).enumerate() {
        if len[at] > 1 {
            skipped[at] = page.shared_prefix_len(usize::from(!page.is_leaf()), key);
            wanted[at] = word(key, skipped[at]);
        }
    }
    while len.iter().any(|len| *len > 1) {
        for (at, (page, key)) in pages.iter().zip(keys).enumerate() {
            let middle = low[at] + len[at] / 2;
            let found = page.key_word(middle, skipped[at]).unwrap_or(0);
            let mut is_above = found > wanted[at];
            if key.len() >= skipped[at] + 8 && found == wanted[at] {
                is_above = page.stored_key(middle) > *key;
            }
            low[at] = select_unpredictable(is_above, low[at], middle);
            len[at] -= len[at] / 2;
            let next = page.cell_to_end(low[at] + len[at] / 2).as_ptr();
            prefetch(next);
            prefetch(next.wrapping_add(page.cell_header() + skipped[at] + 7));
        }
    }
    low
}

impl Page {
    /// Like [`Page::find`], but faster if the whole page is in the processor's cache.
    #[inline]
    pub fn bisect<'a, E>(
        &'a self,
        key: &[u8],
        load: &impl Fn(Run) -> Result<&'a [u8], E>,
    ) -> Result<Result<usize, usize>, E> {
        self.bisect_from(0, key, load)
    }

    /// Like [`Page::find_child`], but faster if the whole page is in the processor's cache.
    #[inline]
    pub fn bisect_child<'a, E>(
        &'a self,
        key: &[u8],
        load: &impl Fn(Run) -> Result<&'a [u8], E>,
    ) -> Result<usize, E> {
        // The first cell has no key: its child covers all keys below that of the second cell.
        let found = self.bisect_from(1, key, load)?;
        Ok(found.unwrap_or_else(|place| place - 1))
    }

    /// Finds `key` among the cells from `first` on.
    #[inline(always)]
    fn bisect_from<'a, E>(
        &'a self,
        first: usize,
        key: &[u8],
        load: &impl Fn(Run) -> Result<&'a [u8], E>,
    ) -> Result<Result<usize, usize>, E> {
        if self.count() <= first {
            return Ok(Err(first));
        }
        let skipped = self.shared_prefix_len(first, key);
        let wanted = word(key, skipped);
        // Invariant: all cells before `low` are below `key`, all from `low + len` on are above it.
        let (mut low, mut len) = (first, self.count() - first);
        loop {
            let middle = low + len / 2;
            let is_above = match self.key_word(middle, skipped) {
                Some(found) if found != wanted => found > wanted,
                _ => match self.compare(middle, key, load)? {
                    Ordering::Equal => return Ok(Ok(middle)),
                    order => order.is_gt(),
                },
            };
            if len == 1 {
                return Ok(Err(low + usize::from(!is_above)));
            }
            low = select_unpredictable(is_above, low, middle);
            len -= len / 2;
        }
    }

    /// Returns how many leading bytes `key` has in common with all cells from `first` on; 0 if the
    /// first or the last of their keys is stored in a run.
    #[inline(always)]
    fn shared_prefix_len(&self, first: usize, key: &[u8]) -> usize {
        let ends = (self.key_to_end(first), self.key_to_end(self.count() - 1));
        let (Some((lowest, lowest_len)), Some((highest, highest_len))) = ends else {
            return 0;
        };
        let len_max = key.len().min(lowest_len).min(highest_len);
        let mut len = 0;
        while len < len_max {
            let wanted = word(key, len);
            let different = (wanted ^ word(lowest, len)) | (wanted ^ word(highest, len));
            if different != 0 {
                return len_max.min(len + different.leading_zeros() as usize / 8);
            }
            len += 8;
        }
        len_max
    }

    /// Returns [`word`] of a cell's key, unless the key is stored in a run.
    #[inline(always)]
    fn key_word(&self, index: usize, at: usize) -> Option<u64> {
        let (bytes, len) = self.key_to_end(index)?;
        // Reads beyond the key and clears those bytes, because a test of its length is a jump.
        let beyond = u64::MAX.unbounded_shr(8 * len.saturating_sub(at) as u32);
        Some(word(bytes, at) & !beyond)
    }

    /// Returns the bytes from a cell's key to the end of the page, and the length of the key,
    /// unless the key is stored in a run.
    #[inline(always)]
    fn key_to_end(&self, index: usize) -> Option<(&[u8], usize)> {
        let cell = self.cell_to_end(index);
        let (head, bytes) = cell.split_at(self.cell_header());
        (head[0] & KEY_RUN == 0).then(|| (bytes, u16_at(head, 1)))
    }
}
