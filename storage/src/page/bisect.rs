//! Finding a key in a page that is in the CPU cache.
//!
//! The writer loads the whole of each page that it is about to copy. Its search therefore does not
//! wait for memory, and most of the remaining cost is mispredicted jumps. This binary search
//! compares eight bytes of each key as a number, and chooses the next half without a jump.

use super::cast::{as_bytes, prefetch};
use super::format::{KEY_BLOB, PAGE_SIZE};
use super::layout::{Page, u16_at};
use super::pointer::Blob;
use super::search::word;
use arrayvec::ArrayVec;
use std::cmp::Ordering;
use std::hint::select_unpredictable;

/// One search of [`bisect_together`].
#[derive(Clone, Copy)]
struct Search<'a, 'k> {
    page: &'a Page,
    key: &'k [u8],
    /// The number of cells that may still be the result.
    len: usize,
    /// The bytes that all keys share, and the word of `key` after them.
    skipped: usize,
    wanted: u64,
}

/// Finds in each page the last cell whose key is not above the page's key in `keys`, or else its first
/// cell. All pages are of one level. The searches advance in turns, so that they wait for memory together.
/// `load` reads a blob of a page.
#[inline]
pub fn bisect_together<'a, const N: usize, E>(
    pages: &[&'a Page],
    keys: &[&[u8]],
    load: impl Fn(&Page, Blob) -> Result<&'a [u8], E>,
) -> Result<[usize; N], E> {
    let mut cells = [0; N];
    let Some(&page) = pages.first() else {
        return Ok(cells);
    };
    let cell_header = page.cell_header();
    let first_key = usize::from(!page.is_leaf());
    // The few pages of the higher levels are usually in the cache.
    let prefetches = page.level() <= 1;
    for page in pages.iter().filter(|_| prefetches) {
        for cell in [first_key, page.count() / 2, page.count().saturating_sub(1)] {
            page.prefetch_key(cell, 0);
        }
    }
    let mut searches = ArrayVec::<_, N>::new();
    let mut longest = 0;
    for (&page, &key) in pages.iter().zip(keys) {
        let skipped = page.shared_prefix_len(first_key, key);
        searches.push(Search {
            page,
            key,
            len: page.count(),
            skipped,
            wanted: word(key, skipped),
        });
        longest = page.count().max(longest);
    }
    for _ in 0..longest.next_power_of_two().trailing_zeros() {
        for (search, low) in searches.iter_mut().zip(&mut cells) {
            let page = search.page;
            let middle = *low + search.len / 2;
            let is_above = match page.key_word_after(cell_header, middle, search.skipped) {
                Some(found) if found != search.wanted => found > search.wanted,
                _ => search.is_below(middle, &load)?,
            };
            *low = select_unpredictable(is_above, *low, middle);
            search.len -= search.len / 2;
            if prefetches {
                let next = page.slot(*low + search.len / 2);
                prefetch(
                    as_bytes(page)
                        .as_ptr()
                        .wrapping_add(next + cell_header + search.skipped),
                );
            }
        }
    }
    Ok(cells)
}

impl<'a> Search<'a, '_> {
    /// Returns whether the whole key is below that of a cell. It is not inlined, so that the loop over
    /// the words keeps its values in registers.
    #[inline(never)]
    fn is_below<E>(
        &self,
        cell: usize,
        load: &impl Fn(&Page, Blob) -> Result<&'a [u8], E>,
    ) -> Result<bool, E> {
        Ok(self
            .page
            .compare(cell, self.key, &|blob| load(self.page, blob))?
            .is_gt())
    }
}

impl Page {
    /// Like [`Page::find`], but faster if the whole page is in the CPU cache.
    #[inline]
    pub fn bisect<'a, E>(
        &'a self,
        key: &[u8],
        load: &impl Fn(Blob) -> Result<&'a [u8], E>,
    ) -> Result<Result<usize, usize>, E> {
        self.bisect_from(0, key, load)
    }

    /// Like [`Page::find_child`], but faster if the whole page is in the CPU cache.
    #[inline]
    pub fn bisect_child<'a, E>(
        &'a self,
        key: &[u8],
        load: &impl Fn(Blob) -> Result<&'a [u8], E>,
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
        load: &impl Fn(Blob) -> Result<&'a [u8], E>,
    ) -> Result<Result<usize, usize>, E> {
        if self.count() <= first {
            return Ok(Err(first));
        }
        let skipped = self.shared_prefix_len(first, key);
        let wanted = word(key, skipped);
        // Invariant: all cells before `low` are below `key`, all from `low + len` on are above it.
        let mut low = first;
        let mut len = self.count() - first;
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
    /// first or the last of their keys is stored in a blob.
    #[inline(always)]
    fn shared_prefix_len(&self, first: usize, key: &[u8]) -> usize {
        let ends = (
            self.key_to_end(first),
            self.key_to_end(self.count().saturating_sub(1)),
        );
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

    /// Prefetches what [`Page::key_word`] reads.
    #[inline(always)]
    pub(super) fn prefetch_key(&self, index: usize, at: usize) {
        let cell = std::ptr::from_ref(self)
            .cast::<u8>()
            .wrapping_add(self.slot(index));
        prefetch(cell);
        prefetch(cell.wrapping_add(self.cell_header() + at + 7));
    }

    /// Returns [`word`] of a cell's key, unless the key is stored in a blob.
    #[inline(always)]
    pub(super) fn key_word(&self, index: usize, at: usize) -> Option<u64> {
        self.key_word_after(self.cell_header(), index, at)
    }

    /// Like [`Page::key_word`], for a caller that knows the size of a cell's header.
    #[inline(always)]
    fn key_word_after(&self, cell_header: usize, index: usize, at: usize) -> Option<u64> {
        let bytes = as_bytes(self);
        // Offsets are clamped, because each test would be a jump. The eight bytes that are loaded end
        // with the key at the latest, and those before `at` are shifted out.
        let cell = self.slot(index).min(PAGE_SIZE - 3);
        let end = u16_at(bytes, cell + 1).min(at + 8);
        let start = (cell + cell_header + end)
            .wrapping_sub(8)
            .min(PAGE_SIZE - 8);
        let found = word(bytes, start).unbounded_shl(8 * (at + 8 - end) as u32);
        (bytes[cell] & KEY_BLOB == 0).then_some(found)
    }

    /// Returns the bytes from a cell's key to the end of the page, and the length of the key,
    /// unless the key is stored in a blob.
    #[inline(always)]
    fn key_to_end(&self, index: usize) -> Option<(&[u8], usize)> {
        let cell = self.cell_to_end(index);
        let (head, bytes) = cell.split_at_checked(self.cell_header())?;
        (head[0] & KEY_BLOB == 0).then(|| (bytes, u16_at(head, 1)))
    }
}
