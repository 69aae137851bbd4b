//! Building cells.

use super::format::{
    BRANCH_CELL_HEADER, COUNTED, KEY_BLOB, KEY_INLINE_MAX, KEY_PREFIX, LEAF_CELL_HEADER, VALUE_BLOB,
};
use super::pointer::{Blob, Child};

/// A key as cells store it: whole, or as a blob pointer and a prefix.
#[derive(Debug, Clone, Copy)]
pub struct StoredKey<'k> {
    flags: u8,
    blob: Option<Blob>,
    bytes: &'k [u8],
}

impl<'k> StoredKey<'k> {
    /// Returns `key` as a cell stores it. `blob`, which holds the key's bytes, must be given if and
    /// only if the key is longer than [`KEY_INLINE_MAX`].
    pub fn new(key: &'k [u8], blob: Option<Blob>) -> StoredKey<'k> {
        let len = key.len();
        let long = len > KEY_INLINE_MAX;
        assert_eq!(long, blob.is_some(), "a key of {len} bytes");
        StoredKey {
            flags: if long { KEY_BLOB } else { 0 },
            blob,
            bytes: if long { &key[..KEY_PREFIX] } else { key },
        }
    }

    /// Returns the key of another cell, given that cell's flags and stored key.
    pub fn copy(flags: u8, bytes: &'k [u8]) -> StoredKey<'k> {
        StoredKey {
            flags: flags & KEY_BLOB,
            blob: None,
            bytes,
        }
    }
}

/// A value as leaf cells store it.
#[derive(Debug, Clone, Copy)]
pub enum StoredValue<'v> {
    /// The whole value, in parts that are stored one after the other.
    Inline(&'v [&'v [u8]]),
    /// A value in a blob that is already written.
    Blob(Blob),
}

/// A buffer in which cells are built before they are inserted into a page.
#[derive(Debug, Default)]
pub struct CellBuf {
    bytes: Vec<u8>,
}

impl CellBuf {
    /// Begins a new cell: writes its header, with the length of the key, and the key.
    fn start(&mut self, cell_header: usize, key: StoredKey<'_>) {
        self.bytes.clear();
        self.bytes.resize(cell_header, 0);
        if let Some(blob) = key.blob {
            self.bytes.extend_from_slice(&blob.encode());
        }
        self.bytes.extend_from_slice(key.bytes);
        self.bytes[0] = key.flags;
        self.set_len(1, self.bytes.len() - cell_header);
    }

    fn set_len(&mut self, at: usize, len: usize) {
        let len = u16::try_from(len).expect("keys and values in cells are short");
        self.bytes[at..at + 2].copy_from_slice(&len.to_le_bytes());
    }

    /// Builds a leaf cell.
    pub fn leaf(&mut self, key: StoredKey<'_>, value: StoredValue<'_>, counted: bool) -> &[u8] {
        self.start(LEAF_CELL_HEADER, key);
        self.bytes[0] |= if counted { COUNTED } else { 0 };
        let start = self.bytes.len();
        match value {
            StoredValue::Inline(parts) => {
                for part in parts {
                    self.bytes.extend_from_slice(part);
                }
            }
            StoredValue::Blob(blob) => {
                self.bytes[0] |= VALUE_BLOB;
                self.bytes.extend_from_slice(&blob.encode());
            }
        }
        self.set_len(3, self.bytes.len() - start);
        &self.bytes
    }

    /// Builds a branch cell.
    pub fn branch(&mut self, key: StoredKey<'_>, child: Child) -> &[u8] {
        self.start(BRANCH_CELL_HEADER, key);
        self.bytes[3..BRANCH_CELL_HEADER].copy_from_slice(&child.encode());
        &self.bytes
    }

    /// Returns the last cell built.
    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }
}
