//! Retired pages that cannot be reused yet.

use crate::page::PageRange;
use crate::tree::version::Version;
use std::collections::VecDeque;

/// Pages that were retired together, and the conditions for their reuse.
struct Retired {
    /// Number of checkpoints begun before the pages were retired.
    generation: u64,
    /// The newest version in which one of the pages was retired.
    version: Version,
    pages: Vec<PageRange>,
}

/// The queues of retired pages.
#[derive(Default)]
pub struct PendingPages {
    /// Pages retired while dirty, each with the first version that does not reach them.
    /// Invariant: versions ascend.
    dirty: VecDeque<(Version, PageRange)>,
    /// Pages that a meta page may reach. Invariant: generations ascend.
    durable: VecDeque<Retired>,
    /// Number of pages in both queues.
    len: u64,
}

impl PendingPages {
    /// Returns the number of pages.
    pub fn len(&self) -> u64 {
        self.len
    }

    /// Returns whether pages wait that were retired before the checkpoint after `generation` began.
    pub fn has_retired_until(&self, generation: u64) -> bool {
        let oldest = self.durable.front();
        oldest.is_some_and(|oldest| oldest.generation <= generation)
    }

    /// Iterates over all pages.
    pub fn iter(&self) -> impl Iterator<Item = &PageRange> {
        let durable = self.durable.iter().flat_map(|retired| &retired.pages);
        durable.chain(self.dirty.iter().map(|(_, pages)| pages))
    }

    pub fn push_dirty(&mut self, pages: PageRange, version: Version) {
        let last = self.dirty.back();
        assert!(
            last.is_none_or(|(last, _)| *last <= version),
            "{version:?} is not the newest"
        );
        self.len += pages.len();
        self.dirty.push_back((version, pages));
    }

    pub fn push_durable(&mut self, pages: PageRange, version: Version, generation: u64) {
        self.len += pages.len();
        match self.durable.back_mut() {
            Some(last) if last.generation == generation => {
                last.version = last.version.max(version);
                last.pages.push(pages);
            }
            last => {
                let ascends = last.is_none_or(|last| last.generation < generation);
                assert!(ascends, "checkpoint {generation} is not the newest");
                self.durable.push_back(Retired {
                    generation,
                    version,
                    pages: vec![pages],
                });
            }
        }
    }

    /// See [`super::PageAllocator::pop_dirty`].
    pub fn pop_dirty(&mut self, oldest_pinned: Version) -> Option<PageRange> {
        let &(version, pages) = self.dirty.front()?;
        if version > oldest_pinned {
            return None;
        }
        self.dirty.pop_front();
        self.len -= pages.len();
        Some(pages)
    }

    /// See [`super::PageAllocator::pop_durable`].
    pub fn pop_durable(
        &mut self,
        oldest_pinned: Version,
        older_meta: u64,
        extents_max: usize,
    ) -> Vec<PageRange> {
        let Some(first) = self
            .durable
            .front_mut()
            .filter(|first| first.generation < older_meta && first.version <= oldest_pinned)
        else {
            return Vec::new();
        };
        let kept = first.pages.len().saturating_sub(extents_max);
        let gone = first.pages.split_off(kept);
        if first.pages.is_empty() {
            self.durable.pop_front();
        }
        self.len -= gone.iter().copied().map(PageRange::len).sum::<u64>();
        gone
    }
}
