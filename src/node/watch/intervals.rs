//! Finds the intervals that contain a key. The intervals are in a treap ordered by start, in which
//! each node also stores the largest end of the intervals in its subtree. The search for a key that
//! is in no interval takes O(log n).

use super::interest::Group;
use quoin_state::rng::Rng;
use slab::Slab;
use std::cmp::Ordering;

const NONE: u32 = u32::MAX;

#[derive(Debug, Clone, Copy)]
struct Node {
    group: u32,
    /// The group whose interval has the largest end in this subtree.
    last: u32,
    left: u32,
    right: u32,
    /// The heap priority: no child has a larger one.
    priority: u32,
}

/// The groups whose interest is an interval. No two have the same interest.
#[derive(Debug)]
pub(super) struct IntervalTree {
    nodes: Slab<Node>,
    root: u32,
    rng: Rng,
}

impl IntervalTree {
    pub fn new(seed: u64) -> IntervalTree {
        IntervalTree {
            nodes: Slab::new(),
            root: NONE,
            rng: Rng::new(seed),
        }
    }

    /// Returns whether there are no groups.
    pub fn is_empty(&self) -> bool {
        self.root == NONE
    }

    /// Adds a group, which must not be in the tree.
    pub fn insert(&mut self, group: u32, groups: &Slab<Group>) {
        let node = Node {
            group,
            last: group,
            left: NONE,
            right: NONE,
            priority: self.rng.next_u64() as u32,
        };
        // The index fits in a `u32`, because the number of watches is bounded.
        let new = self.nodes.insert(node) as u32;
        self.root = self.insert_at(self.root, new, groups);
    }

    /// Removes a group, which must be in the tree.
    pub fn remove(&mut self, group: u32, groups: &Slab<Group>) {
        self.root = self.remove_at(self.root, group, groups);
    }

    /// Visits the groups whose interval contains the key, in the order of their starts, until
    /// `visit` returns `false`. Returns whether it visited all of them.
    pub fn visit_containing(
        &self,
        key: &[u8],
        groups: &Slab<Group>,
        visit: &mut impl FnMut(u32) -> bool,
    ) -> bool {
        self.visit_containing_at(self.root, key, groups, visit)
    }

    fn visit_containing_at(
        &self,
        at: u32,
        key: &[u8],
        groups: &Slab<Group>,
        visit: &mut impl FnMut(u32) -> bool,
    ) -> bool {
        if at == NONE {
            return true;
        }
        let node = self.node(at);
        if !groups[node.last as usize].interest.ends_after(key) {
            return true;
        }
        if !self.visit_containing_at(node.left, key, groups, visit) {
            return false;
        }
        let interest = &groups[node.group as usize].interest;
        if interest.start() > key {
            return true;
        }
        (!interest.ends_after(key) || visit(node.group))
            && self.visit_containing_at(node.right, key, groups, visit)
    }

    /// Returns the bytes of memory used.
    pub fn memory(&self) -> usize {
        self.nodes.capacity() * size_of::<Node>()
    }

    fn node(&self, at: u32) -> &Node {
        &self.nodes[at as usize]
    }

    /// Updates what a node stores about its subtree.
    fn update_last(&mut self, at: u32, groups: &Slab<Group>) {
        let node = *self.node(at);
        let mut last = node.group;
        for child in [node.left, node.right] {
            if child != NONE {
                let other = self.node(child).last;
                let (a, b) = (&groups[last as usize], &groups[other as usize]);
                if let Some(end) = a.interest.end()
                    && b.interest.end().is_none_or(|other| other > end)
                {
                    last = other;
                }
            }
        }
        self.nodes[at as usize].last = last;
    }

    fn compare(&self, group: u32, at: u32, groups: &Slab<Group>) -> Ordering {
        let other = self.node(at).group;
        let interest = |group: u32| &groups[group as usize].interest;
        interest(group).compare(interest(other))
    }

    fn insert_at(&mut self, at: u32, new: u32, groups: &Slab<Group>) -> u32 {
        if at == NONE {
            return new;
        }
        let group = self.node(new).group;
        if self.node(new).priority > self.node(at).priority {
            let (left, right) = self.split(at, group, groups);
            let node = &mut self.nodes[new as usize];
            (node.left, node.right) = (left, right);
            self.update_last(new, groups);
            return new;
        }
        if self.compare(group, at, groups) == Ordering::Less {
            let left = self.insert_at(self.node(at).left, new, groups);
            self.nodes[at as usize].left = left;
        } else {
            let right = self.insert_at(self.node(at).right, new, groups);
            self.nodes[at as usize].right = right;
        }
        self.update_last(at, groups);
        at
    }

    /// Splits a subtree into the part before a group and the part after it.
    fn split(&mut self, at: u32, group: u32, groups: &Slab<Group>) -> (u32, u32) {
        if at == NONE {
            return (NONE, NONE);
        }
        let parts = if self.compare(group, at, groups) == Ordering::Less {
            let (left, middle) = self.split(self.node(at).left, group, groups);
            self.nodes[at as usize].left = middle;
            (left, at)
        } else {
            let (middle, right) = self.split(self.node(at).right, group, groups);
            self.nodes[at as usize].right = middle;
            (at, right)
        };
        self.update_last(at, groups);
        parts
    }

    fn remove_at(&mut self, at: u32, group: u32, groups: &Slab<Group>) -> u32 {
        assert!(at != NONE, "a group that is removed is in the tree");
        match self.compare(group, at, groups) {
            Ordering::Equal => {
                let node = self.nodes.remove(at as usize);
                return self.merge(node.left, node.right, groups);
            }
            Ordering::Less => {
                let left = self.remove_at(self.node(at).left, group, groups);
                self.nodes[at as usize].left = left;
            }
            Ordering::Greater => {
                let right = self.remove_at(self.node(at).right, group, groups);
                self.nodes[at as usize].right = right;
            }
        }
        self.update_last(at, groups);
        at
    }

    /// Joins two subtrees; everything in the first must come before everything in the second.
    fn merge(&mut self, left: u32, right: u32, groups: &Slab<Group>) -> u32 {
        if left == NONE || right == NONE {
            return if left == NONE { right } else { left };
        }
        let root = if self.node(left).priority >= self.node(right).priority {
            let merged = self.merge(self.node(left).right, right, groups);
            self.nodes[left as usize].right = merged;
            left
        } else {
            let merged = self.merge(left, self.node(right).left, groups);
            self.nodes[right as usize].left = merged;
            right
        };
        self.update_last(root, groups);
        root
    }
}
