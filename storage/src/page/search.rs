//! Finding a key in a page.
//!
//! Each cell that a search reads is usually a cache miss, and waiting for memory is most of a
//! look-up's time. So the search reads few cells, and prefetches those of a leaf together. If the
//! parent gives the keys on both sides of the page, the search guesses the position by
//! interpolating between them, and uses binary search only for the cells that remain after a few
//! guesses. A guess only chooses where to compare: the comparisons alone decide the result,
//! whatever the keys are like.

use super::cast::{CACHE_LINE, prefetch, prefetch_lines};
use super::format::{BLOB_BYTES, KEY_BLOB, PAGE_SIZE};
use super::layout::Page;
use super::pointer::Blob;
use std::cmp::Ordering;

/// Number of guesses before binary search.
const GUESSES_MAX: usize = 4;
/// Once at most this many cells remain, binary search replaces the guesses.
const BINARY_SEARCH_CELLS: usize = 3;
/// Number of cells on either side of the first guess that are prefetched together with the guessed
/// cell.
const PREFETCH_NEIGHBOURS: usize = 3;
/// If cells have at least this many bytes on average, one whole cell is prefetched instead of its
/// neighbours.
const LARGE_CELL_BYTES: usize = 128;
/// The maximum number of bytes of one cell that are prefetched.
const PREFETCH_BYTES_MAX: usize = 512;
/// Longer keys are compared by `memcmp`.
const SHORT_KEY_BYTES: usize = 32;

/// Bounds of the keys in a page, as far as its ancestors give them: all keys are at or above `low`,
/// and below `high`.
#[derive(Debug, Clone, Copy, Default)]
pub struct KeyBounds<'a> {
    low: Option<&'a [u8]>,
    high: Option<&'a [u8]>,
}

impl KeyBounds<'_> {
    /// Returns bounds that borrow no page.
    #[inline(always)]
    pub fn rough(self) -> RoughBounds {
        RoughBounds {
            low: self.low.map_or(0, |low| word(low, 0)),
            high: self.high.map_or(u64::MAX, |high| word(high, 0)),
        }
    }
}

/// The first eight bytes of [`KeyBounds`].
#[derive(Debug, Clone, Copy)]
pub struct RoughBounds {
    low: u64,
    high: u64,
}

impl RoughBounds {
    /// Returns `false` only if the key lies outside the page.
    #[inline(always)]
    pub fn may_contain(self, key: &[u8]) -> bool {
        (self.low..=self.high).contains(&word(key, 0))
    }
}

/// The bounds as numbers: the eight bytes that follow the common prefix of all keys of the page.
#[derive(Debug, Clone, Copy)]
struct Scale {
    prefix_len: usize,
    low: u64,
    high: u64,
}

impl Scale {
    #[inline(always)]
    fn new(key_bounds: KeyBounds<'_>) -> Option<Scale> {
        let low = key_bounds.low?;
        let high = key_bounds.high?;
        let prefix_len = prefix_len(low, high);
        let scale = Scale {
            prefix_len,
            low: word(low, prefix_len),
            high: word(high, prefix_len),
        };
        (scale.low < scale.high).then_some(scale)
    }

    /// Returns the index that a key would have among `count` cells if keys were spread evenly.
    #[inline(always)]
    fn guess(&self, key: u64, count: usize) -> usize {
        // The product is computed first: for evenly spread keys, such as revisions, the guess is
        // then exact. The lowest bit is dropped, because signed numbers are converted much faster.
        let float = |number: u64| (number >> 1) as i64 as f64;
        let part = float(key.saturating_sub(self.low)) * f64::from(count as u16);
        usize::from((part / float(self.high - self.low)) as u16).min(count - 1)
    }
}

/// Returns the shortest key that separates two keys: it is above `below`, and not above `above`.
pub(crate) fn separator<'k>(below: &[u8], above: &'k [u8]) -> &'k [u8] {
    &above[..=prefix_len(below, above)]
}

/// Returns the length of the common prefix of two keys.
#[inline(always)]
pub(crate) fn prefix_len(a: &[u8], b: &[u8]) -> usize {
    let mut at = 0;
    while let (Some(a), Some(b)) = (a.get(at..at + 8), b.get(at..at + 8)) {
        let a = u64::from_le_bytes(a.try_into().expect("eight bytes"));
        let b = u64::from_le_bytes(b.try_into().expect("eight bytes"));
        if a != b {
            return at + ((a ^ b).trailing_zeros() / 8) as usize;
        }
        at += 8;
    }
    at + a[at..]
        .iter()
        .zip(&b[at..])
        .take_while(|(a, b)| a == b)
        .count()
}

/// Returns up to eight bytes from `at` on as a number. Such numbers sort like the bytes.
#[inline(always)]
pub(crate) fn word(key: &[u8], at: usize) -> u64 {
    if let Some(bytes) = key.get(at..at + 8) {
        return u64::from_be_bytes(bytes.try_into().expect("eight bytes"));
    }
    if let Some(last) = key.last_chunk::<8>() {
        let missing = (at + 8 - key.len()) as u32;
        return u64::from_be_bytes(*last).unbounded_shl(8 * missing);
    }
    // A loop over at most seven bytes is faster here than a call that copies them.
    let rest = key.get(at..).unwrap_or_default();
    let read = rest
        .iter()
        .fold(0u64, |word, &byte| word << 8 | u64::from(byte));
    read.checked_shl(64 - 8 * rest.len() as u32).unwrap_or(0)
}

/// Compares two keys. Most are so short that a call of `memcmp` would cost more than this loop.
#[inline(always)]
pub(crate) fn compare_keys(a: &[u8], b: &[u8]) -> Ordering {
    let len = a.len().min(b.len());
    if !(8..=SHORT_KEY_BYTES).contains(&len) {
        return a.cmp(b);
    }
    let head_a = &a[..len];
    let head_b = &b[..len];
    // The last word may overlap the one before it.
    let last = len - 8;
    for at in [0, 8, 16] {
        if at < last && word(head_a, at) != word(head_b, at) {
            return word(head_a, at).cmp(&word(head_b, at));
        }
    }
    let order = word(head_a, last).cmp(&word(head_b, last));
    order.then(a.len().cmp(&b.len()))
}

/// Returns whether two keys are equal; like [`compare_keys`], it needs no call for keys of a usual length.
#[inline(always)]
pub(crate) fn keys_equal(a: &[u8], b: &[u8]) -> bool {
    const HALF: usize = SHORT_KEY_BYTES / 2;
    if a.len() == b.len() && (HALF..=SHORT_KEY_BYTES).contains(&a.len()) {
        // The two halves may overlap.
        return a.last_chunk::<HALF>() == b.last_chunk()
            && a.first_chunk::<HALF>() == b.first_chunk();
    }
    a == b
}

impl Page {
    /// Returns the bounds of the keys in a child, given the bounds of this branch.
    #[inline(always)]
    pub fn key_bounds<'a>(&'a self, index: usize, own: KeyBounds<'a>) -> KeyBounds<'a> {
        let mut bounds = own;
        if index > 0 {
            bounds.low = self.inline_key(index);
        }
        if index + 1 < self.count() {
            bounds.high = self.inline_key(index + 1);
        }
        bounds
    }

    /// Returns a cell's key, unless it is stored in a blob.
    #[inline(always)]
    fn inline_key(&self, index: usize) -> Option<&[u8]> {
        let key = self.stored_key(index);
        (self.flags(index) & KEY_BLOB == 0).then_some(key)
    }

    /// Returns whether the last key lies in its cell, and is below `key`.
    #[inline(always)]
    pub fn ends_before(&self, key: &[u8]) -> bool {
        let last = self
            .count()
            .checked_sub(1)
            .and_then(|index| self.inline_key(index));
        last.is_some_and(|last| compare_keys(last, key).is_lt())
    }

    /// Finds `key` in a leaf whose keys have these bounds. Returns its cell, or the index at which
    /// to insert it. `load` reads a blob.
    #[inline]
    pub fn find<'a, E>(
        &'a self,
        key: &[u8],
        key_bounds: KeyBounds<'_>,
        load: &impl Fn(Blob) -> Result<&'a [u8], E>,
    ) -> Result<Result<usize, usize>, E> {
        self.search(0, key, key_bounds, load)
    }

    /// Returns the cell of a branch whose child covers `key`; arguments as for [`Page::find`].
    #[inline]
    pub fn find_child<'a, E>(
        &'a self,
        key: &[u8],
        key_bounds: KeyBounds<'_>,
        load: &impl Fn(Blob) -> Result<&'a [u8], E>,
    ) -> Result<usize, E> {
        // The first cell has no key: its child covers all keys below that of the second cell.
        let found = self.search(1, key, key_bounds, load)?;
        Ok(found.unwrap_or_else(|place| place - 1))
    }

    /// Returns whether a search moves among many cells.
    #[inline(always)]
    fn has_small_cells(&self) -> bool {
        self.used() < LARGE_CELL_BYTES * self.count()
    }

    /// Prefetches the cells that a search reads if it begins at `index`. If cells are
    /// small, these are the cells around `index`, among which the search moves. A large cell is
    /// fetched whole, because it has few neighbours and a look-up that finds it reads all of it.
    #[inline(always)]
    fn prefetch_near(&self, index: usize) {
        let count = self.count();
        let cell = self.cell_to_end(index);
        prefetch(cell.as_ptr());
        if self.has_small_cells() {
            for step in 1..=PREFETCH_NEIGHBOURS {
                if let Some(before) = index.checked_sub(step) {
                    prefetch(self.cell_to_end(before).as_ptr());
                }
                if index + step < count {
                    prefetch(self.cell_to_end(index + step).as_ptr());
                }
            }
            return;
        }
        // Cells that were inserted in key order lie below each other, so this cell ends where the
        // previous one begins.
        let end = match index.checked_sub(1) {
            Some(before) => self.slot(before),
            None => PAGE_SIZE,
        };
        let len = end.saturating_sub(self.slot(index)).min(PREFETCH_BYTES_MAX);
        prefetch_lines(cell.as_ptr(), CACHE_LINE..len);
    }

    /// Finds `key` among the cells from `first` on.
    #[inline(always)]
    fn search<'a, E>(
        &'a self,
        first: usize,
        key: &[u8],
        key_bounds: KeyBounds<'_>,
        load: &impl Fn(Blob) -> Result<&'a [u8], E>,
    ) -> Result<Result<usize, usize>, E> {
        let mut low = first;
        let mut high = self.count();
        if let Some(mut scale) = Scale::new(key_bounds) {
            let wanted = word(key, scale.prefix_len);
            if self.is_leaf() && low < high {
                self.prefetch_near(low + scale.guess(wanted, high - low));
            }
            for _ in 0..GUESSES_MAX {
                if high - low <= BINARY_SEARCH_CELLS || scale.low >= scale.high {
                    break;
                }
                let at = low + scale.guess(wanted, high - low);
                let Some(stored) = self.inline_key(at) else {
                    break;
                };
                let found = word(stored, scale.prefix_len);
                let order = match found.cmp(&wanted) {
                    Ordering::Equal => compare_keys(stored, key),
                    other => other,
                };
                match order {
                    Ordering::Less => {
                        low = at + 1;
                        scale.low = found;
                    }
                    Ordering::Greater => {
                        high = at;
                        scale.high = found;
                    }
                    Ordering::Equal => return Ok(Ok(at)),
                }
            }
        }
        while low < high {
            let middle = (low + high) / 2;
            match self.compare(middle, key, load)? {
                Ordering::Less => low = middle + 1,
                Ordering::Greater => high = middle,
                Ordering::Equal => return Ok(Ok(middle)),
            }
        }
        Ok(Err(low))
    }

    /// Compares the stored key with `key`.
    #[inline(always)]
    pub(super) fn compare<'a, E>(
        &'a self,
        index: usize,
        key: &[u8],
        load: &impl Fn(Blob) -> Result<&'a [u8], E>,
    ) -> Result<Ordering, E> {
        let stored = self.stored_key(index);
        if self.flags(index) & KEY_BLOB == 0 {
            return Ok(compare_keys(stored, key));
        }
        let prefix = stored.get(BLOB_BYTES..).unwrap_or_default();
        let prefix_len = prefix.len().min(key.len());
        match prefix.cmp(&key[..prefix_len]) {
            // Equal prefixes do not decide the order. The blob contains the whole stored key.
            Ordering::Equal => Ok(load(Blob::decode(stored))?.cmp(key)),
            other => Ok(other),
        }
    }
}
