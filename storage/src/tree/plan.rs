//! Changes of many neighbouring keys that one thread plans, and the writer carries out.

use crate::page::{PageBytes, PagePointer, compare_keys, keys_equal};
use std::ops::Range;

/// The new state of a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Change<'a> {
    pub key: &'a [u8],
    /// `None` if the key has no entry.
    pub value: Option<&'a [u8]>,
    pub counted: bool,
}

impl<'a> Change<'a> {
    pub fn removal(key: &'a [u8]) -> Change<'a> {
        Change {
            key,
            value: None,
            counted: false,
        }
    }
}

/// Copies of changes.
#[derive(Debug, Default)]
pub struct ChangeList {
    bytes: Vec<u8>,
    changes: Vec<ListedChange>,
}

#[derive(Debug)]
struct ListedChange {
    start: usize,
    key_len: u32,
    value_len: Option<u32>,
    counted: bool,
}

impl ChangeList {
    pub fn len(&self) -> usize {
        self.changes.len()
    }

    /// Reserves memory for changes of a usual size.
    pub fn reserve(&mut self, count: usize) {
        self.changes.reserve(count);
        self.bytes.reserve(48 * count);
    }

    pub fn clear(&mut self) {
        self.bytes.clear();
        self.changes.clear();
    }

    #[inline(always)]
    pub fn push(&mut self, change: Change<'_>) {
        self.changes.push(ListedChange {
            start: self.bytes.len(),
            key_len: change.key.len() as u32,
            value_len: change.value.map(|value| value.len() as u32),
            counted: change.counted,
        });
        self.bytes.extend_from_slice(change.key);
        self.bytes
            .extend_from_slice(change.value.unwrap_or_default());
    }

    #[inline(always)]
    pub fn key(&self, index: usize) -> &[u8] {
        self.key_of(&self.changes[index])
    }

    #[inline(always)]
    pub fn has_key(&self, index: usize, key: &[u8]) -> bool {
        keys_equal(self.key(index), key)
    }

    #[inline(always)]
    fn key_of(&self, listed: &ListedChange) -> &[u8] {
        &self.bytes[listed.start..][..listed.key_len as usize]
    }

    /// Returns the change of a key, in a list whose keys ascend.
    pub fn find(&self, key: &[u8]) -> Option<Change<'_>> {
        let index = self
            .changes
            .binary_search_by(|listed| compare_keys(self.key_of(listed), key));
        index.ok().map(|index| self.get(index))
    }

    #[inline(always)]
    pub fn get(&self, index: usize) -> Change<'_> {
        let listed = &self.changes[index];
        let (key, rest) = self.bytes[listed.start..].split_at(listed.key_len as usize);
        Change {
            key,
            value: listed.value_len.map(|len| &rest[..len as usize]),
            counted: listed.counted,
        }
    }
}

/// New leaves for neighbouring children of one branch. None of them has a long key or value.
#[derive(Debug)]
pub struct Rewrite {
    /// The changes of the plan that the new leaves contain. The first one lies in the first old leaf.
    pub changes: Range<usize>,
    pub old: Vec<PagePointer>,
    pub new: Vec<NewLeaf>,
}

/// A leaf without a place in the file.
#[derive(Debug)]
pub struct NewLeaf {
    pub bytes: Box<PageBytes>,
    pub counted: u64,
    /// The key for its branch; the first leaf of a rewrite has none.
    pub separator: Vec<u8>,
}

/// Changes in ascending order, with finished leaves for those that lie close together.
#[derive(Debug, Default)]
pub struct EditPlan {
    pub(super) changes: ChangeList,
    pub(super) rewrites: Vec<Rewrite>,
}

impl EditPlan {
    /// Returns the number of changes.
    pub fn planned(&self) -> usize {
        self.changes.len()
    }
}

impl From<ChangeList> for EditPlan {
    fn from(changes: ChangeList) -> EditPlan {
        let rewrites = Vec::new();
        EditPlan { changes, rewrites }
    }
}
