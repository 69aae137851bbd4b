//! The space that entries take in a tree file.

use crate::page::{Blob, KEY_INLINE_MAX, LEAF_CELL_HEADER, PAGE_SIZE, VALUE_INLINE_MAX};

/// A leaf takes at most this many times the size of its entries, because it is at least half full.
const LEAF_SPACE: u64 = 2;

/// Returns an upper bound for the bytes of a leaf that one entry accounts for: its own size, and a
/// part of the leaf's free space.
pub fn leaf_bytes(key_len: usize, value_len: usize) -> u64 {
    let len = LEAF_CELL_HEADER + key_len.min(KEY_INLINE_MAX) + value_len.min(VALUE_INLINE_MAX);
    LEAF_SPACE * (len + size_of::<u16>()) as u64
}

/// Returns an upper bound for the bytes of pages that a new entry takes, including the pages of a
/// long key and of a long value.
pub fn entry_bytes(key_len: usize, value_len: usize) -> u64 {
    let blob_bytes = |len: usize, inline_max: usize| {
        if len > inline_max {
            Blob::pages_for(u32::try_from(len).unwrap_or(u32::MAX)) * PAGE_SIZE as u64
        } else {
            0
        }
    };
    leaf_bytes(key_len, value_len)
        + blob_bytes(key_len, KEY_INLINE_MAX)
        + blob_bytes(value_len, VALUE_INLINE_MAX)
}
