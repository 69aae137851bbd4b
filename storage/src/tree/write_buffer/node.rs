//! What the leaves and the branches of the write buffer have in common.

use crate::page::{CACHE_LINE, compare_keys, word};
use std::cmp::Ordering;

/// The kind of a node, which decides its size.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NodeKind {
    Leaf,
    /// A new or deleted key copies about one branch, so branches are small...
    SmallBranch,
    /// ...unless long keys would leave them with only a few children.
    LargeBranch,
}

impl NodeKind {
    pub const ALL: [NodeKind; 3] = [NodeKind::Leaf, NodeKind::SmallBranch, NodeKind::LargeBranch];

    /// Returns the size. It is an odd number of cache lines, so that the first lines of all nodes, which
    /// every search reads, do not compete for a few sets of the CPU cache.
    pub const fn bytes(self) -> usize {
        match self {
            NodeKind::SmallBranch => 19 * CACHE_LINE,
            NodeKind::Leaf | NodeKind::LargeBranch => 63 * CACHE_LINE,
        }
    }
}

/// The place and the kind of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct NodeId(u32);

impl NodeId {
    const KIND_BITS: u32 = 2;

    /// Returns the id of the node that begins at `offset` in the memory of all nodes.
    pub fn new(offset: usize, kind: NodeKind) -> NodeId {
        assert!(offset.is_multiple_of(CACHE_LINE), "nodes are aligned");
        let id = (offset / CACHE_LINE) << NodeId::KIND_BITS | kind as usize;
        NodeId(u32::try_from(id).expect("the memory of nodes is bounded"))
    }

    #[inline(always)]
    pub fn offset(self) -> usize {
        (self.0 >> NodeId::KIND_BITS) as usize * CACHE_LINE
    }

    #[inline(always)]
    pub fn kind(self) -> NodeKind {
        match self.0 % (1 << NodeId::KIND_BITS) {
            0 => NodeKind::Leaf,
            1 => NodeKind::SmallBranch,
            _ => NodeKind::LargeBranch,
        }
    }

    #[inline(always)]
    pub fn is_leaf(self) -> bool {
        self.kind() == NodeKind::Leaf
    }
}

/// A node, and what the changes in and below it add to the number of counted entries.
#[derive(Debug, Clone, Copy, Default)]
pub struct Subtree {
    pub id: NodeId,
    pub growth: i32,
}

/// Returns the *head* of a key in a node: the four bytes after the prefix that the node's keys share, as a
/// number. A higher key never has a lower head, so heads decide most comparisons.
#[inline(always)]
pub fn head(key: &[u8], prefix: &[u8]) -> u32 {
    match compare_keys(&key[..prefix.len().min(key.len())], prefix) {
        Ordering::Less => 0,
        Ordering::Equal => head_after(key, prefix.len()),
        Ordering::Greater => u32::MAX,
    }
}

/// Like [`head`], for a key that is known to have the prefix.
#[inline(always)]
pub fn head_after(key: &[u8], prefix_len: usize) -> u32 {
    (word(key, prefix_len) >> u32::BITS) as u32
}
