//! The published root, and the table of slots in which readers pin it.
//!
//! A reader first writes the newest published version to its slot, and then loads the root, which
//! is of that version or a newer one. The writer publishes a root, then reads the slots. Both sides
//! have a sequentially consistent fence between the two steps, so either the writer sees the slot or
//! the reader sees the new root. Therefore nothing that a pinned reader can reach is ever freed.

use super::hints::Hints;
use super::sync::{
    AtomicBool, AtomicPtr, AtomicU64, AtomicUsize, Ordering, fence, track_read, track_write,
};
use crate::page::Root;
use crate::tree::api::TREES;
use crate::tree::version::Version;
use crate::tree::write_buffer::state::BufferState;
use std::collections::VecDeque;
use std::ptr::NonNull;
use std::sync::Arc;

/// The maximum number of readers at a time.
pub const READERS_MAX: usize = if cfg!(loom) { 2 } else { 256 };

/// The slot of one reader.
#[repr(align(64))]
struct Slot {
    taken: AtomicBool,
    /// The version that the reader has pinned; [`Version::NONE`] if it has pinned none.
    pinned: AtomicU64,
}

/// One published state.
pub struct PublishedRoot {
    pub version: Version,
    pub roots: [Root; TREES],
    pub write_buffer: BufferState,
    pub user_data: Vec<u8>,
}

/// What the writer shares with its readers.
pub struct ReaderTable {
    slots: Box<[Slot]>,
    /// Slots at or above this index were never taken.
    used: AtomicUsize,
    version: AtomicU64,
    root: AtomicPtr<PublishedRoot>,
    pub hints: Hints,
}

impl ReaderTable {
    pub fn new(first: PublishedRoot, hints: Hints) -> ReaderTable {
        let slot = || Slot {
            taken: AtomicBool::new(false),
            pinned: AtomicU64::new(Version::NONE.0),
        };
        ReaderTable {
            slots: (0..READERS_MAX).map(|_| slot()).collect(),
            used: AtomicUsize::new(0),
            version: AtomicU64::new(first.version.0),
            root: AtomicPtr::new(Box::into_raw(Box::new(first))),
            hints,
        }
    }

    /// Returns the lowest version that a reader has pinned; [`Version::NONE`] if there is none.
    pub fn oldest_pinned(&self) -> Version {
        let used = self.used.load(Ordering::Relaxed);
        let pinned = self.slots[..used].iter();
        let oldest = pinned.map(|slot| slot.pinned.load(Ordering::Acquire)).min();
        oldest.map_or(Version::NONE, Version)
    }

    /// Takes a free slot; returns `None` if there is none.
    pub fn take_slot(&self) -> Option<usize> {
        let free = |slot: &Slot| {
            slot.taken
                .compare_exchange(false, true, Ordering::Acquire, Ordering::Relaxed)
                .is_ok()
        };
        let index = self.slots.iter().position(free)?;
        // The fence of the first pin covers this store, too.
        self.used.fetch_max(index + 1, Ordering::Relaxed);
        Some(index)
    }

    /// Releases a slot, and unpins it if necessary.
    pub fn release_slot(&self, slot: usize) {
        self.unpin(slot);
        self.slots[slot].taken.store(false, Ordering::Release);
    }

    /// Pins the newest published version: neither it nor a later one is freed until the slot is
    /// unpinned.
    pub fn pin(&self, slot: usize) {
        let version = self.version.load(Ordering::Acquire);
        self.slots[slot].pinned.store(version, Ordering::Release);
        fence(Ordering::SeqCst);
    }

    pub fn unpin(&self, slot: usize) {
        let pinned = &self.slots[slot].pinned;
        pinned.store(Version::NONE.0, Ordering::Release);
    }

    /// Returns the newest root.
    ///
    /// # Safety
    /// The caller has pinned a slot before this call, and keeps it pinned for as long as the
    /// reference lives.
    pub unsafe fn root(&self) -> &PublishedRoot {
        let root = self.root.load(Ordering::Acquire);
        track_read(root);
        // SAFETY: the root is loaded after the slot was set, so the publisher keeps it until the
        // slot is unpinned.
        unsafe { &*root }
    }
}

impl Drop for ReaderTable {
    fn drop(&mut self) {
        // SAFETY: made by `Box::into_raw`; nobody is left to read it.
        drop(unsafe { Box::from_raw(self.root.load(Ordering::Acquire)) });
    }
}

/// The writer's side of [`ReaderTable`].
pub struct Publisher {
    readers: Arc<ReaderTable>,
    /// Replaced roots, each with the version that replaced it.
    replaced: VecDeque<(Version, NonNull<PublishedRoot>)>,
}

// SAFETY: the pointers lead to memory that only readers with a pin and this publisher touch.
unsafe impl Send for Publisher {}

impl Publisher {
    pub fn new(readers: Arc<ReaderTable>) -> Publisher {
        Publisher {
            readers,
            replaced: VecDeque::new(),
        }
    }

    #[inline]
    pub fn hints(&self) -> &Hints {
        &self.readers.hints
    }

    /// See [`ReaderTable::oldest_pinned`].
    pub fn oldest_pinned(&self) -> Version {
        self.readers.oldest_pinned()
    }

    /// Publishes `next` to all readers that pin from now on.
    pub fn publish(&mut self, next: PublishedRoot) {
        let version = next.version;
        let last = Version(self.readers.version.load(Ordering::Relaxed));
        assert!(version > last, "{version:?} follows {last:?}");
        let next = Box::into_raw(Box::new(next));
        track_write(next);
        let old = self.readers.root.swap(next, Ordering::Release);
        self.readers.version.store(version.0, Ordering::Release);
        fence(Ordering::SeqCst);
        let old = NonNull::new(old).expect("there is always a root");
        self.replaced.push_back((version, old));
        let oldest = self.readers.oldest_pinned();
        while let Some(&(at, root)) = self.replaced.front() {
            // A reader that has pinned a version below `at` may still use this root.
            if oldest < at {
                break;
            }
            track_write(root.as_ptr());
            // SAFETY: made by `Box::into_raw`; no reader holds it, by the line above.
            drop(unsafe { Box::from_raw(root.as_ptr()) });
            self.replaced.pop_front();
        }
    }
}

impl Drop for Publisher {
    fn drop(&mut self) {
        let oldest = self.readers.oldest_pinned();
        for (at, root) in self.replaced.drain(..) {
            // A root that a reader still holds is leaked; this happens only once, when the process
            // ends.
            if oldest >= at {
                // SAFETY: as in `publish`.
                drop(unsafe { Box::from_raw(root.as_ptr()) });
            }
        }
    }
}
