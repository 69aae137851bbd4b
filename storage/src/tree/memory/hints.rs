//! A lossy table from the hash of a key to a number that changes with the key. It lives only in memory, and
//! belongs to one opening of one tree file.
//!
//! The writer stores a key's slot at each change, before it publishes the root, and a reader loads the slot after
//! it has pinned a root. The root's release and acquire order these accesses, so the reader gets the slot's last
//! store before that root, or a later one. A hint may thus belong to another key, or to a change that the reader
//! cannot see, but never to one that its root has superseded.
#![forbid(unsafe_code)]

use super::sync::{AtomicU64, Ordering::Relaxed};
use crate::page::prefetch;
use std::hash::{BuildHasher, Hasher};

/// The number of bits in a hint. The other bits of its slot come from the hash, and tell most keys apart.
pub const HINT_BITS: u32 = 56;

const HINT_MASK: u64 = (1 << HINT_BITS) - 1;
/// A slot that was never written.
const UNUSED: u64 = 0;
/// A slot whose last change has no hint.
const CLEARED: u64 = !HINT_MASK;

/// The slots of the table. An entry may be missing, so every reader has a way without it.
pub struct Hints {
    slots: Box<[AtomicU64]>,
}

/// The slot of one key.
pub struct HintSlot<'h> {
    slot: &'h AtomicU64,
    tag: u64,
}

impl Hints {
    /// Creates a table of this size, with at least one slot.
    pub(crate) fn new(bytes: u64) -> Hints {
        let slots = (bytes / size_of::<u64>() as u64).max(1);
        Hints {
            slots: (0..slots).map(|_| AtomicU64::new(UNUSED)).collect(),
        }
    }

    /// Returns a key's slot. The hash needs no secret, because a collision only costs a search.
    #[inline]
    pub(crate) fn slot(&self, key: &[u8]) -> HintSlot<'_> {
        let mut hasher = foldhash::quality::FixedState::default().build_hasher();
        hasher.write(key);
        let hash = hasher.finish();
        let slot = &self.slots[((u128::from(hash) * self.slots.len() as u128) >> 64) as usize];
        HintSlot {
            slot,
            tag: hash << HINT_BITS,
        }
    }
}

impl HintSlot<'_> {
    /// Lets the CPU begin to fetch the slot.
    #[inline]
    pub fn prefetch(&self) {
        prefetch(std::ptr::from_ref(self.slot).cast());
    }

    /// Returns the hint, which the caller has to verify.
    #[inline]
    pub fn load(&self) -> Option<u64> {
        Some(self.slot.load(Relaxed) ^ self.tag).filter(is_hint)
    }

    /// Records a change of the key. Only the writer may call this, and it must do so for every change.
    #[inline]
    pub fn store(&self, hint: Option<u64>) {
        debug_assert!(hint.iter().all(is_hint));
        let content = hint.map_or(CLEARED, |hint| self.tag | hint);
        // A plain store would also win the race with `fill`, but loom can verify that only for a swap.
        if self.slot.load(Relaxed) == UNUSED {
            self.slot.swap(content, Relaxed);
        } else {
            self.slot.store(content, Relaxed);
        }
    }

    /// Stores what a reader finds, if the slot was never written. Otherwise the reader's root may be too old.
    #[inline]
    pub fn fill(&self, find_hint: impl FnOnce() -> Option<u64>) {
        if self.slot.load(Relaxed) == UNUSED
            && let Some(hint) = find_hint()
        {
            debug_assert!(is_hint(&hint));
            let _ = self
                .slot
                .compare_exchange(UNUSED, self.tag | hint, Relaxed, Relaxed);
        }
    }
}

#[inline]
fn is_hint(number: &u64) -> bool {
    (1..=HINT_MASK).contains(number)
}
