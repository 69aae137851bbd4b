//! What a published root says about the write buffer.

use super::node::Subtree;
use super::record::KEY_BYTES_MAX;
use crate::page::compare_keys;
use std::sync::Arc;

/// The write buffer after a transaction.
#[derive(Debug, Clone, Default)]
pub struct BufferState {
    /// That transaction. The leaves may also have records of later ones.
    pub txn: u64,
    /// The root of the buffer; `None` if it is empty.
    pub root: Option<Subtree>,
    pub key_tree: KeyTreeVersion,
    /// The number of the journal's first entry that recovery needs.
    pub journal_start: u64,
}

/// Tells whether what was read from the key tree still holds.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct KeyTreeVersion {
    /// The number of the flush's current pass.
    pub pass: u64,
    /// The first key that this pass has not reached.
    pub next_key: Arc<[u8]>,
    /// The number of changes that have bypassed the buffer, although their keys are short enough.
    pub direct_changes: u64,
    /// The number of changes of longer keys. These are never buffered, and say nothing about shorter keys.
    pub long_key_changes: u64,
}

impl KeyTreeVersion {
    /// Records that a key has changed directly in the key tree.
    pub fn count_direct_change(&mut self, key: &[u8]) {
        if key.len() <= KEY_BYTES_MAX {
            self.direct_changes += 1;
        } else {
            self.long_key_changes += 1;
        }
    }

    /// Returns the pass that reaches a key next.
    #[inline]
    pub fn pass_of(&self, key: &[u8]) -> u64 {
        let is_passed = compare_keys(key, &self.next_key).is_lt();
        if is_passed { self.pass + 1 } else { self.pass }
    }

    /// Returns whether the key tree's entry of a key is certainly the same in both versions.
    #[inline]
    pub fn agrees_on(&self, other: &KeyTreeVersion, key: &[u8]) -> bool {
        if key.len() > KEY_BYTES_MAX {
            return self.long_key_changes == other.long_key_changes;
        }
        if self.direct_changes != other.direct_changes {
            return false;
        }
        // Usually no slice was flushed in between, and then no keys have to be compared.
        let is_same_slice = self.pass == other.pass && Arc::ptr_eq(&self.next_key, &other.next_key);
        is_same_slice || self.pass_of(key) == other.pass_of(key)
    }
}
