//! Reads the journal of a tree file without the server's code. The offsets are those of
//! docs/reference/formats.md, so that they stay right for the fixtures when the code moves on to
//! another format.

use crate::stores::store_of;
use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

const PAGE_BYTES: usize = 4096;
/// As the length of a record's key, says that the real length follows.
const LONG_KEY: usize = 255;
/// The flag of a record whose key is removed.
const REMOVED: u8 = 4;

type Page = [u8; PAGE_BYTES];

fn number(bytes: &[u8], at: usize, length: usize) -> usize {
    let from_highest = bytes[at..at + length].iter().rev();
    from_highest.fold(0, |sum, byte| sum << 8 | usize::from(*byte))
}

/// Returns the bytes that follow their length, which is at `at` and takes `length_bytes`.
fn with_length(bytes: &[u8], at: usize, length_bytes: usize) -> &[u8] {
    &bytes[at + length_bytes..][..number(bytes, at, length_bytes)]
}

fn read_page(tree: &File, id: usize) -> Page {
    let mut page = [0; PAGE_BYTES];
    let read = tree.read_exact_at(&mut page, (id * PAGE_BYTES) as u64);
    read.expect("a page");
    page
}

/// A change that a start must put into the write buffer.
#[derive(Debug, PartialEq, Eq)]
pub struct Change {
    pub key_bytes: usize,
    pub is_removal: bool,
}

/// The journal, as the newer meta page describes it.
pub struct Journal {
    tree: File,
    meta: Page,
}

impl Journal {
    /// Opens that of the data directory `dir/data`.
    pub fn open(dir: &Path) -> Journal {
        let tree = File::open(store_of(&dir.join("data")).join("tree")).expect("the tree");
        let pages = [0, 1].map(|id| read_page(&tree, id)).into_iter();
        let meta = pages.max_by_key(|page| number(page, 16, 8));
        Journal {
            tree,
            meta: meta.expect("two pages"),
        }
    }

    /// Returns the version of the file's format.
    pub fn format(&self) -> usize {
        number(&self.meta, 8, 4)
    }

    /// Returns the number of the current pass of the flush.
    pub fn pass(&self) -> u8 {
        self.meta[1212]
    }

    /// Returns the first key that the flush has not reached; it is empty between two passes.
    pub fn next_key(&self) -> String {
        let start = with_length(&self.meta, 1213, 1);
        let rest = with_length(&self.meta, 2471, 2);
        String::from_utf8_lossy(&[start, rest].concat()).into_owned()
    }

    /// Returns the unflushed changes in the meta page.
    pub fn changes_in_tail(&self) -> Vec<Change> {
        self.unflushed(with_length(&self.meta, 1469, 2))
    }

    /// Returns the unflushed changes in the pages of the journal. No server may have the file open.
    pub fn changes_in_pages(&self) -> Vec<Change> {
        match number(&self.meta, 1164, 8) {
            0 => Vec::new(),
            root => self.changes_below(root),
        }
    }

    fn changes_below(&self, id: usize) -> Vec<Change> {
        let page = read_page(&self.tree, id);
        let replayed = number(&self.meta, 1188, 8)..number(&self.meta, 1204, 8);
        let mut changes = Vec::new();
        for slot in 0..number(&page, 2, 2) {
            let cell = &page[number(&page, 24 + 2 * slot, 2)..];
            if page[0] == b'B' {
                changes.extend(self.changes_below(number(cell, 3, 8)));
                continue;
            }
            let entry = u64::from_be_bytes(cell[5..13].try_into().expect("eight bytes"));
            if replayed.contains(&(entry as usize)) {
                changes.extend(self.unflushed(&cell[13..][..number(cell, 3, 2)]));
            }
        }
        changes
    }

    /// Decodes records, and leaves out those that the flush has passed.
    fn unflushed(&self, mut records: &[u8]) -> Vec<Change> {
        let (next_key, mut changes) = (self.next_key(), Vec::new());
        while let [flags, key_bytes, value_bytes, ..] = *records {
            let (key_at, key_bytes) = match key_bytes.into() {
                LONG_KEY => (5, number(records, 3, 2)),
                short => (3, short),
            };
            let is_passed = &records[key_at..][..key_bytes] < next_key.as_bytes();
            if flags >> 4 == self.pass().wrapping_add(is_passed.into()) % 16 {
                changes.push(Change {
                    key_bytes,
                    is_removal: flags & REMOVED != 0,
                });
            }
            records = &records[key_at + key_bytes + usize::from(value_bytes)..];
        }
        changes
    }
}
