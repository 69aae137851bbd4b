//! The last part of the file's address space. It is used only for long extents of pages that find
//! no place elsewhere.
//!
//! A large file may reach its size limit although many pages are free, but only in short extents.
//! Each checkpoint still needs a long extent for its bitmap, and so may a value that is already in
//! the log.

use super::page_set::PageSet;
use crate::page::{PageId, PageRange};

/// The tail takes 1/`TAIL_PART` of the address space. This is as much as 2048 bitmaps take.
const TAIL_PART: u64 = 16;

/// The pages of the tail: see the [module](self).
pub struct Tail {
    /// All pages of the tail.
    pages: PageRange,
    /// Pages from this one on do not exist yet.
    end: PageId,
    free: PageSet,
}

impl Tail {
    /// Creates the tail of a file that may grow up to `limit`. The pages below `end` exist, and
    /// `used` are those that are not free.
    pub fn new(used: &PageSet, end: PageId, limit: PageId) -> Tail {
        let start = PageId::new(limit.number() - limit.number() / TAIL_PART);
        let free = if end > start {
            used.complement(end).difference(&used.complement(start))
        } else {
            PageSet::new()
        };
        Tail {
            pages: PageRange::between(start, limit),
            end: end.max(start),
            free,
        }
    }

    /// Returns the first page.
    pub fn start(&self) -> PageId {
        self.pages.start
    }

    /// Returns the pages that exist.
    pub fn existing(&self) -> PageRange {
        PageRange::between(self.pages.start, self.end)
    }

    /// Returns the free pages among those that exist.
    pub fn free(&self) -> &PageSet {
        &self.free
    }

    /// Returns whether more than half of the tail is in use. The other half is for bitmaps, and for
    /// values that are already in the log.
    pub fn is_half_used(&self) -> bool {
        self.existing().len() - self.free.len() > self.pages.len() / 2
    }

    /// Frees pages.
    pub fn insert_free(&mut self, pages: PageRange) {
        self.free.insert_extent(pages);
    }

    /// Allocates consecutive pages; returns `None` if there is no space.
    pub fn take(&mut self, pages: u64) -> Option<PageRange> {
        if let Some(extent) = self.free.find_extent(self.existing(), pages) {
            let taken = extent.first(pages);
            self.free.remove_extent(taken);
            return Some(taken);
        }
        let new = PageRange::new(self.end, pages);
        if new.end > self.pages.end {
            return None;
        }
        self.end = new.end;
        Some(new)
    }
}

#[cfg(test)]
mod tests {
    use crate::disk::Disk;
    use crate::disk::sim::SimDisk;
    use crate::page::{PageId, PageRange};
    use crate::tree::space::PageUse;
    use crate::tree::{TreeId, TreeOptions, TreeWrite, open};
    use std::sync::Arc;

    /// Without the tail, no checkpoint could be written here, not even after a restart.
    #[test]
    #[cfg_attr(miri, ignore = "too slow")]
    fn a_file_at_its_limit_without_two_consecutive_free_pages_still_works() {
        let options = TreeOptions {
            // So large that a bitmap takes two pages.
            address_space_bytes: 160 << 20,
            reserve_file_bytes: 0,
            ..TreeOptions::default()
        };
        let disk: Arc<dyn Disk> = Arc::new(SimDisk::new(1));
        let (mut writer, shared) =
            open(Arc::clone(&disk), "tree", options.clone()).expect("a new file");
        let allocator = &mut writer.editor.allocator;
        let mut ids: Vec<PageId> = std::iter::from_fn(|| allocator.take(PageUse::Change)).collect();
        ids.sort();
        for &id in ids.iter().step_by(2) {
            allocator.release(PageRange::new(id, 1));
        }
        let mut values = 0_u64;
        while !writer.full() {
            let mut txn = writer.begin();
            txn.insert(
                TreeId::Revision,
                &values.to_be_bytes(),
                &[&[5; 20_000]],
                true,
            )
            .expect("there is space");
            txn.commit(b"");
            assert!(writer.checkpoint_now().expect("no fault"));
            values += 1;
        }
        // Half of the tail has 1280 pages, and each value takes five.
        assert!((240..=256).contains(&values), "{values} values");
        drop((writer, shared));

        let (mut writer, _shared) = open(disk, "tree", options).expect("a sound file");
        let report = writer.check().expect("sound");
        assert_eq!(report.entries[TreeId::Revision as usize], values);
        let mut txn = writer.begin();
        for n in 0..values {
            assert!(
                txn.remove(TreeId::Revision, &n.to_be_bytes())
                    .expect("sound")
            );
        }
        txn.commit(b"");
        assert!(writer.checkpoint_now().expect("no fault"));
        assert!(!writer.full());
        writer.check().expect("sound");
    }
}
