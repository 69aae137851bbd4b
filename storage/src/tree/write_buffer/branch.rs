//! A branch of the write buffer. Published branches never change.

use super::node::{NodeKind, Subtree, head, head_after};
use super::record::KEY_BYTES_MAX;
use crate::page::{CACHE_LINE, compare_keys, prefetch_lines, prefix_len};
use std::ops::{Deref, DerefMut, Range};

/// The most children of a branch.
const CHILDREN: usize = 32;
/// The bytes of a branch before its keys.
pub const HEADER_BYTES: usize = std::mem::offset_of!(Branch<[u8; 0]>, keys);
const SMALL_KEY_BYTES: usize = NodeKind::SmallBranch.bytes() - HEADER_BYTES;
const LARGE_KEY_BYTES: usize = NodeKind::LargeBranch.bytes() - HEADER_BYTES;
/// A small branch that is full with fewer children becomes a large one, and is not split.
const SPLIT_CHILDREN_MIN: usize = 6;

// A full large branch has four children or more, so a split leaves two on each side, and the buffer stays low.
const _: () = assert!(4 * KEY_BYTES_MAX <= LARGE_KEY_BYTES);
const _: () = assert!(size_of::<Draft>() == NodeKind::LargeBranch.bytes());

/// Children in key order, each with the lowest key that it covers. The first key has no meaning.
#[repr(C, align(64))]
pub struct Branch<Keys: ?Sized = [u8]> {
    /// The [`head`] of each key; the highest number for the first key, and for unused ones.
    heads: [u32; CHILDREN],
    children: [Subtree; CHILDREN],
    /// The transaction that has written the branch.
    pub txn: u64,
    /// The length of the prefix that all keys share.
    prefix_len: u16,
    /// 1 if the children are leaves.
    pub level: u8,
    count: u8,
    /// The offset of each key, followed by the end of the last one.
    starts: [u16; CHILDREN + 1],
    keys: Keys,
}

/// A large branch outside the buffer, in which a branch is built before its size is known.
pub struct Draft(Branch<[u8; LARGE_KEY_BYTES]>);

impl Draft {
    pub fn empty(level: u8) -> Draft {
        Draft(Branch {
            heads: [u32::MAX; CHILDREN],
            children: Default::default(),
            txn: 0,
            prefix_len: 0,
            level,
            count: 0,
            starts: [0; CHILDREN + 1],
            keys: [0; LARGE_KEY_BYTES],
        })
    }

    pub fn copy_of(branch: &Branch) -> Draft {
        let mut draft = Draft::empty(branch.level);
        draft.copy_from(branch);
        draft
    }

    /// Returns the second half of the children, and keeps the first. Any key fits into either.
    pub fn split(&mut self) -> Draft {
        let count = self.count();
        let half = self.key_bytes() / 2;
        let middle = (2..=count - 2).min_by_key(|&at| self.start(at).abs_diff(half));
        let middle = middle.expect("a branch that is split has four children");
        let mut right = Draft::copy_of(self);
        right.remove(0..middle);
        self.remove(middle..count);
        right
    }
}

impl Deref for Draft {
    type Target = Branch;

    fn deref(&self) -> &Branch {
        &self.0
    }
}

impl DerefMut for Draft {
    fn deref_mut(&mut self) -> &mut Branch {
        &mut self.0
    }
}

impl Branch {
    /// Replaces the level and the children by those of another branch, whose keys must fit.
    #[inline]
    pub fn copy_from(&mut self, other: &Branch) {
        self.heads = other.heads;
        self.children = other.children;
        self.prefix_len = other.prefix_len;
        self.level = other.level;
        self.count = other.count;
        self.starts = other.starts;
        let used = other.key_bytes();
        self.keys[..used].copy_from_slice(&other.keys[..used]);
    }

    #[inline(always)]
    fn key_bytes(&self) -> usize {
        self.start(self.count())
    }

    /// Returns the smallest kind that holds the keys.
    pub fn needed_kind(&self) -> NodeKind {
        if self.key_bytes() <= SMALL_KEY_BYTES {
            NodeKind::SmallBranch
        } else {
            NodeKind::LargeBranch
        }
    }

    /// Returns whether a branch that has no space for a key becomes a large one, and is not split.
    pub fn should_grow(&self) -> bool {
        self.keys.len() < LARGE_KEY_BYTES && self.count() < SPLIT_CHILDREN_MIN
    }

    #[inline(always)]
    pub fn count(&self) -> usize {
        self.count.into()
    }

    #[inline(always)]
    fn start(&self, index: usize) -> usize {
        self.starts[index].into()
    }

    #[inline(always)]
    pub fn key(&self, index: usize) -> &[u8] {
        &self.keys[self.start(index)..self.start(index + 1)]
    }

    #[inline(always)]
    pub fn child(&self, index: usize) -> Subtree {
        self.children[index]
    }

    #[inline(always)]
    pub fn set_child(&mut self, index: usize, child: Subtree) {
        self.children[index] = child;
    }

    /// Returns the sum of [`Subtree::growth`] for the children before an index.
    pub fn growth_before(&self, index: usize) -> i32 {
        self.children[..index]
            .iter()
            .map(|child| child.growth)
            .sum()
    }

    /// Prefetches what a search usually reads, without waiting for any of it.
    #[inline(always)]
    pub fn prefetch(&self) {
        prefetch_lines(
            std::ptr::from_ref(self).cast(),
            0..HEADER_BYTES.next_multiple_of(CACHE_LINE),
        );
    }

    /// Returns the index of the child that covers a key.
    #[inline(always)]
    pub fn find_child(&self, key: &[u8]) -> usize {
        let wanted = head(key, &self.keys[self.start(1)..][..self.prefix_len.into()]);
        // This loop has a fixed length, and needs no jump.
        let below: u32 = self.heads.iter().map(|&of| u32::from(of < wanted)).sum();
        let mut next = below as usize + 1;
        while next < self.count()
            && self.heads[next] == wanted
            && compare_keys(self.key(next), key).is_le()
        {
            next += 1;
        }
        next - 1
    }

    /// Inserts a child; returns `false` if it does not fit.
    #[must_use]
    pub fn insert(&mut self, index: usize, key: &[u8], child: Subtree) -> bool {
        let count = self.count();
        let start = self.start(index);
        let end = self.key_bytes();
        if count == CHILDREN || end + key.len() > self.keys.len() {
            return false;
        }
        self.keys.copy_within(start..end, start + key.len());
        self.keys[start..][..key.len()].copy_from_slice(key);
        for at in (index..=count).rev() {
            self.starts[at + 1] = self.starts[at] + key.len() as u16;
        }
        self.children.copy_within(index..count, index + 1);
        self.children[index] = child;
        self.count += 1;
        self.compute_heads();
        true
    }

    pub fn remove(&mut self, children: Range<usize>) {
        let count = self.count();
        let start = self.start(children.start);
        let rest = self.start(children.end)..self.key_bytes();
        for at in children.end..=count {
            self.starts[at - children.len()] = self.starts[at] - (rest.start - start) as u16;
        }
        self.keys.copy_within(rest, start);
        self.children
            .copy_within(children.end..count, children.start);
        self.count -= children.len() as u8;
        self.compute_heads();
    }

    fn compute_heads(&mut self) {
        let shared = match self.count() {
            0 | 1 => 0,
            count => prefix_len(self.key(1), self.key(count - 1)),
        };
        self.prefix_len = shared as u16;
        self.heads = [u32::MAX; CHILDREN];
        for index in 1..self.count() {
            self.heads[index] = head_after(self.key(index), shared);
        }
    }
}
