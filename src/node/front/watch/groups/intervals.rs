//! Finds the intervals that contain a key. The intervals are in a treap ordered by start, in which
//! each node also stores the largest end of the intervals in its subtree. The search for a key that
//! is in no interval takes O(log n).

use super::group::GroupSlab;
use crate::watch::collections::ids::{GroupId, NodeId, TypedSlab};
use quoin_state::rng::Rng;
use std::cmp::Ordering;
use std::ops::ControlFlow;

/// The root of a subtree; `None` if it is empty.
type Subtree = Option<NodeId>;

#[derive(Debug, Clone, Copy)]
struct Node {
    group: GroupId,
    /// The group whose interval has the largest end in this subtree.
    last: GroupId,
    left: Subtree,
    right: Subtree,
    /// The heap priority: no child has a larger one.
    priority: u32,
}

/// The two parts of a subtree that was split at a group.
#[derive(Default)]
struct Split {
    before: Subtree,
    after: Subtree,
}

/// The groups whose interest is an interval. No two have the same interest.
#[derive(Debug)]
pub struct IntervalTree {
    nodes: TypedSlab<NodeId, Node>,
    root: Subtree,
    rng: Rng,
}

impl IntervalTree {
    pub fn new(seed: u64) -> IntervalTree {
        IntervalTree {
            nodes: TypedSlab::new(),
            root: None,
            rng: Rng::new(seed),
        }
    }

    /// Returns whether there are no groups.
    pub fn is_empty(&self) -> bool {
        self.root.is_none()
    }

    /// Adds a group, which must not be in the tree.
    pub fn insert(&mut self, group: GroupId, groups: &GroupSlab) {
        debug_assert!(groups[group].interest().is_interval());
        let new = self.nodes.insert(Node {
            group,
            last: group,
            left: None,
            right: None,
            priority: self.rng.next_u64() as u32,
        });
        self.root = self.insert_at(self.root, new, groups);
    }

    /// Removes a group, which must be in the tree.
    pub fn remove(&mut self, group: GroupId, groups: &GroupSlab) {
        self.root = self.remove_at(self.root, group, groups);
    }

    /// Visits the groups whose interval contains the key, in the order of their starts, until
    /// `visit` breaks.
    pub fn visit_containing(
        &self,
        key: &[u8],
        groups: &GroupSlab,
        visit: &mut impl FnMut(GroupId) -> ControlFlow<()>,
    ) -> ControlFlow<()> {
        self.visit_containing_at(self.root, key, groups, visit)
    }

    fn visit_containing_at(
        &self,
        subtree: Subtree,
        key: &[u8],
        groups: &GroupSlab,
        visit: &mut impl FnMut(GroupId) -> ControlFlow<()>,
    ) -> ControlFlow<()> {
        let Some(at) = subtree else {
            return ControlFlow::Continue(());
        };
        let node = &self.nodes[at];
        if !groups[node.last].interest().ends_after(key) {
            return ControlFlow::Continue(());
        }
        self.visit_containing_at(node.left, key, groups, visit)?;
        let interest = groups[node.group].interest();
        if interest.start() > key {
            return ControlFlow::Continue(());
        }
        if interest.ends_after(key) {
            visit(node.group)?;
        }
        self.visit_containing_at(node.right, key, groups, visit)
    }

    /// Returns the bytes of memory used.
    pub fn memory(&self) -> usize {
        self.nodes.memory()
    }

    /// Updates what a node stores about its subtree.
    fn update_last(&mut self, at: NodeId, groups: &GroupSlab) {
        let node = self.nodes[at];
        let mut last = node.group;
        for child in [node.left, node.right].into_iter().flatten() {
            let last_of_child = self.nodes[child].last;
            if let Some(end) = groups[last].interest().end()
                && groups[last_of_child].interest().ends_after(end)
            {
                last = last_of_child;
            }
        }
        self.nodes[at].last = last;
    }

    /// Compares a group with that of a node.
    fn compare(&self, group: GroupId, at: NodeId, groups: &GroupSlab) -> Ordering {
        let other = self.nodes[at].group;
        groups[group].interest().compare(groups[other].interest())
    }

    /// Adds a node without children to a subtree; returns the new subtree.
    fn insert_at(&mut self, subtree: Subtree, new: NodeId, groups: &GroupSlab) -> Subtree {
        let Some(at) = subtree else {
            return Some(new);
        };
        let group = self.nodes[new].group;
        if self.nodes[new].priority > self.nodes[at].priority {
            let Split { before, after } = self.split(subtree, group, groups);
            self.nodes[new].left = before;
            self.nodes[new].right = after;
            self.update_last(new, groups);
            return Some(new);
        }
        if self.compare(group, at, groups).is_lt() {
            self.nodes[at].left = self.insert_at(self.nodes[at].left, new, groups);
        } else {
            self.nodes[at].right = self.insert_at(self.nodes[at].right, new, groups);
        }
        self.update_last(at, groups);
        subtree
    }

    /// Splits a subtree into the part before a group and the part after it.
    fn split(&mut self, subtree: Subtree, group: GroupId, groups: &GroupSlab) -> Split {
        let Some(at) = subtree else {
            return Split::default();
        };
        let parts = if self.compare(group, at, groups).is_lt() {
            let Split { before, after } = self.split(self.nodes[at].left, group, groups);
            self.nodes[at].left = after;
            Split {
                before,
                after: subtree,
            }
        } else {
            let Split { before, after } = self.split(self.nodes[at].right, group, groups);
            self.nodes[at].right = before;
            Split {
                before: subtree,
                after,
            }
        };
        self.update_last(at, groups);
        parts
    }

    /// Removes a group from a subtree; returns the new subtree.
    fn remove_at(&mut self, subtree: Subtree, group: GroupId, groups: &GroupSlab) -> Subtree {
        let at = subtree.expect("a group that is removed is in the tree");
        match self.compare(group, at, groups) {
            Ordering::Equal => {
                let node = self.nodes.remove(at);
                return self.merge(node.left, node.right, groups);
            }
            Ordering::Less => {
                self.nodes[at].left = self.remove_at(self.nodes[at].left, group, groups);
            }
            Ordering::Greater => {
                self.nodes[at].right = self.remove_at(self.nodes[at].right, group, groups);
            }
        }
        self.update_last(at, groups);
        subtree
    }

    /// Joins two subtrees; everything in the first must come before everything in the second.
    fn merge(&mut self, before: Subtree, after: Subtree, groups: &GroupSlab) -> Subtree {
        let (Some(left), Some(right)) = (before, after) else {
            return before.or(after);
        };
        let root = if self.nodes[left].priority >= self.nodes[right].priority {
            self.nodes[left].right = self.merge(self.nodes[left].right, after, groups);
            left
        } else {
            self.nodes[right].left = self.merge(before, self.nodes[right].left, groups);
            right
        };
        self.update_last(root, groups);
        Some(root)
    }
}
