//! Reads the write buffer.

use super::node::{Node, NodeId, Subtree};
use crate::tree::api::{Interval, WARM_KEYS};
use crate::tree::memory::Nodes;
use crate::tree::plan::Change;

/// The most levels of branches. Changes bypass a buffer of this height.
pub const LEVELS_MAX: usize = 15;
/// Children are prefetched from branches up to this level. The few higher nodes are usually in the cache.
const PREFETCH_LEVEL_MAX: u8 = 2;

/// Where a key is in the buffer, or belongs.
#[derive(Debug, Clone, Copy)]
pub struct Position {
    /// For each level, the entry that leads to the key.
    pub slots: [u8; LEVELS_MAX + 1],
    /// The leaf; `None` if the buffer is empty.
    pub leaf: Option<NodeId>,
    pub is_found: bool,
}

impl Position {
    /// Returns whether both leaves have the same parent.
    #[inline(always)]
    pub fn is_near(&self, other: &Position) -> bool {
        // Compares all slots at once, except those in the leaf and in its parent.
        const IGNORED_BITS: u32 = 2 * u8::BITS;
        let difference = u128::from_le_bytes(self.slots) ^ u128::from_le_bytes(other.slots);
        difference >> IGNORED_BITS == 0
    }
}

/// One state of the buffer.
#[derive(Clone, Copy)]
pub struct BufferView<'a> {
    pub nodes: Nodes<'a>,
    pub root: Option<Subtree>,
}

impl<'a> BufferView<'a> {
    pub fn top(self) -> Option<&'a Node> {
        self.root.map(|root| self.nodes.get(root.id))
    }

    fn at_top(self) -> Position {
        Position {
            slots: [0; LEVELS_MAX + 1],
            leaf: self.root.map(|root| root.id),
            is_found: false,
        }
    }

    /// Searches the node that a position has reached; returns the next one, unless that was the leaf.
    #[inline(always)]
    fn descend(self, position: &mut Position, key: &[u8]) -> Option<&'a Node> {
        let node = self.nodes.get(position.leaf?);
        if node.level == 0 {
            let found = node.find(key);
            position.slots[0] = found.unwrap_or_else(|at| at) as u8;
            position.is_found = found.is_ok();
            return None;
        }
        let slot = node.find_child(key);
        let child = node.child(slot).id;
        position.slots[usize::from(node.level)] = slot as u8;
        position.leaf = Some(child);
        Some(self.nodes.get(child))
    }

    #[inline]
    pub fn find(self, key: &[u8]) -> Position {
        let mut position = self.at_top();
        while self.descend(&mut position, key).is_some() {}
        position
    }

    /// Finds the first [`WARM_KEYS`] keys level by level, so that they wait for memory together.
    pub fn find_together(self, keys: &[&[u8]]) -> [Position; WARM_KEYS] {
        let mut positions = [self.at_top(); WARM_KEYS];
        let height = self.top().map_or(0, |top| top.level + 1);
        for level in (0..height).rev() {
            for (position, key) in positions.iter_mut().zip(keys) {
                if let Some(child) = self.descend(position, key)
                    && level <= PREFETCH_LEVEL_MAX
                {
                    child.prefetch();
                }
            }
        }
        positions
    }

    /// Returns the leaf and the entry at a position, if the key was found.
    #[inline(always)]
    pub fn entry(self, position: &Position) -> Option<(&'a Node, usize)> {
        if !position.is_found {
            return None;
        }
        let leaf = position.leaf?;
        Some((self.nodes.get(leaf), position.slots[0].into()))
    }

    /// Returns the change of a key.
    #[inline]
    pub fn get(self, key: &[u8]) -> Option<Change<'a>> {
        // An empty buffer needs no search.
        self.root?;
        let (leaf, index) = self.entry(&self.find(key))?;
        Some(leaf.change(index))
    }

    /// Returns what the changes below a key add to the number of counted entries; `None` means all.
    pub fn growth_below(self, key: Option<&[u8]>) -> i64 {
        let (Some(mut node), Some(key)) = (self.top(), key) else {
            return self.root.map_or(0, |root| root.growth.into());
        };
        let mut sum = 0;
        while node.level > 0 {
            let slot = node.find_child(key);
            sum += node.growth(0..slot);
            node = self.nodes.get(node.child(slot).id);
        }
        (sum + node.growth(0..node.lower_bound(key))).into()
    }

    /// Returns the changes in an interval, in ascending or `reverse` order.
    pub fn changes<'k>(self, interval: Interval<'k>, reverse: bool) -> Changes<'a, 'k> {
        let mut changes = Changes {
            nodes: self.nodes,
            interval,
            reverse,
            path: [const { None }; LEVELS_MAX + 1],
        };
        if let Some(top) = self.top() {
            changes.enter(top, true, true);
        }
        changes
    }
}

/// The entries of a node that an iteration has yet to visit.
struct Visit<'a> {
    node: &'a Node,
    rest: std::ops::Range<u8>,
    /// The children that contain the bounds of the interval.
    start_slot: Option<u8>,
    end_slot: Option<u8>,
}

/// Iterates over changes.
pub struct Changes<'a, 'k> {
    nodes: Nodes<'a>,
    interval: Interval<'k>,
    reverse: bool,
    /// The node that is visited at each level; the leaf comes first.
    path: [Option<Visit<'a>>; LEVELS_MAX + 1],
}

impl<'a> Changes<'a, '_> {
    /// Begins to visit a node. `has_start` and `has_end` say which bounds of the interval may lie in it.
    fn enter(&mut self, node: &'a Node, has_start: bool, has_end: bool) {
        let slot = |key| match node.level {
            0 => node.lower_bound(key) as u8,
            _ => node.find_child(key) as u8,
        };
        let start_slot = has_start.then(|| slot(self.interval.start));
        let end_slot = self.interval.end.filter(|_| has_end).map(slot);
        let end = match end_slot {
            None => node.count() as u8,
            Some(slot) if node.level == 0 => slot,
            // The child that contains the end also has keys before it.
            Some(slot) => slot + 1,
        };
        self.path[usize::from(node.level)] = Some(Visit {
            node,
            rest: start_slot.unwrap_or(0)..end,
            start_slot,
            end_slot,
        });
    }

    /// Takes the next slot of the node that is visited at this level.
    #[inline(always)]
    fn take(&mut self, level: usize) -> Option<(&Visit<'a>, u8)> {
        let visit = self.path[level].as_mut()?;
        let slot = if self.reverse {
            visit.rest.next_back()
        } else {
            visit.rest.next()
        };
        Some((visit, slot?))
    }

    /// Enters the next node below the lowest branch that has one left.
    fn advance(&mut self) -> Option<()> {
        let has_rest = |visit: &Visit<'_>| !visit.rest.is_empty();
        let level = self
            .path
            .iter()
            .position(|visit| visit.as_ref().is_some_and(has_rest))?;
        let nodes = self.nodes;
        let (visit, slot) = self.take(level)?;
        let child = |slot: u8| nodes.get(visit.node.child(slot.into()).id);
        if visit.rest.contains(&(slot + 1)) {
            child(slot + 1).prefetch();
        }
        let has_start = visit.start_slot == Some(slot);
        let has_end = visit.end_slot == Some(slot);
        let child = child(slot);
        self.enter(child, has_start, has_end);
        Some(())
    }

    /// Returns the transaction that has written the leaf of the last change.
    pub fn leaf_txn(&self) -> u64 {
        self.path[0].as_ref().map_or(0, |visit| visit.node.txn)
    }
}

impl<'a> Iterator for Changes<'a, '_> {
    type Item = Change<'a>;

    #[inline(always)]
    fn next(&mut self) -> Option<Change<'a>> {
        loop {
            if let Some((visit, slot)) = self.take(0) {
                return Some(visit.node.change(slot.into()));
            }
            self.advance()?;
        }
    }
}
