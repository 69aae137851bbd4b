//! Reads the write buffer.

use super::node::{NodeId, Subtree};
use super::position::Position;
use super::record::Record;
use super::scan::{Changes, LeafRecords, Leaves, Part};
use crate::tree::api::{Interval, LOOKUP_BATCH_KEYS};
use crate::tree::memory::Nodes;
use crate::tree::plan::Change;

/// One state of the buffer.
#[derive(Clone, Copy)]
pub struct BufferView<'a> {
    pub nodes: Nodes<'a>,
    pub root: Option<Subtree>,
    /// The newest transaction whose records are visible.
    pub txn: u64,
}

impl<'a> BufferView<'a> {
    /// Returns the number of levels of branches.
    #[inline]
    pub fn levels(self) -> u8 {
        match self.root {
            Some(root) if !root.id.is_leaf() => self.nodes.branch(root.id).level,
            _ => 0,
        }
    }

    #[inline(always)]
    fn child_for(self, id: NodeId, key: &[u8]) -> NodeId {
        let branch = self.nodes.branch(id);
        branch.child(branch.find_child(key)).id
    }

    /// Returns the position of a key; `None` if the buffer is empty.
    pub fn find(self, key: &[u8]) -> Option<Position> {
        let mut id = self.root?.id;
        while !id.is_leaf() {
            id = self.child_for(id, key);
        }
        self.nodes.leaf(id).prefetch_slots();
        Some(Position::in_leaf(self.nodes, id, key))
    }

    /// Finds the first [`LOOKUP_BATCH_KEYS`] keys level by level, so that they wait for memory together.
    pub fn find_together(self, keys: &[&[u8]]) -> [Option<Position>; LOOKUP_BATCH_KEYS] {
        let mut positions = [None; LOOKUP_BATCH_KEYS];
        let Some(root) = self.root else {
            return positions;
        };
        let mut ids = [root.id; LOOKUP_BATCH_KEYS];
        for level in (0..self.levels()).rev() {
            for (id, key) in ids.iter_mut().zip(keys) {
                *id = self.child_for(*id, key);
                match level {
                    0 => self.nodes.leaf(*id).prefetch_slots(),
                    1 => self.nodes.branch(*id).prefetch(),
                    // The few higher branches are usually in the cache.
                    _ => {}
                }
            }
        }
        for ((position, leaf), key) in positions.iter_mut().zip(ids).zip(keys) {
            *position = Some(Position::by_head(self.nodes, leaf, key));
        }
        for (position, key) in positions.iter_mut().flatten().zip(keys) {
            *position = position.by_key(self.nodes, key);
        }
        positions
    }

    /// Returns the visible record of the key with this position.
    #[inline(always)]
    pub fn record(self, position: Option<Position>) -> Option<Record<'a>> {
        let slot = position?.slot?;
        let leaf = self.nodes.leaf(position?.leaf);
        leaf.visible(leaf.slot(slot), self.txn)
    }

    /// Returns the change of a key.
    #[inline]
    pub fn get(self, key: &[u8]) -> Option<Change<'a>> {
        // An empty buffer needs no search.
        self.root?;
        self.record(self.find(key)).map(Record::change)
    }

    /// Returns what the changes below a key add to the number of counted entries; `None` means all.
    pub fn growth_below(self, key: Option<&[u8]>) -> i64 {
        let (Some(Subtree { mut id, .. }), Some(key)) = (self.root, key) else {
            return self.root.map_or(0, |root| root.growth.into());
        };
        let mut sum = 0;
        while !id.is_leaf() {
            let branch = self.nodes.branch(id);
            let index = branch.find_child(key);
            sum += branch.growth_before(index);
            id = branch.child(index).id;
        }
        let interval = Interval::new(b"", key);
        let records = self.records(Part { id, interval });
        records
            .fold(sum, |sum, record| sum + record.flags().growth())
            .into()
    }

    /// Returns the leaves that cover an interval, in ascending or `reverse` order.
    pub fn leaves<'k>(self, interval: Interval<'k>, reverse: bool) -> Leaves<'a, 'k> {
        let root = self.root.map(|Subtree { id, .. }| Part { id, interval });
        Leaves::new(self.nodes, root, reverse)
    }

    /// Returns the visible records in a part of a leaf, in ascending order.
    pub fn records<'k>(self, part: Part<'k>) -> LeafRecords<'a, 'k> {
        LeafRecords::new(self.nodes, part, self.txn)
    }

    /// Returns the changes in an interval, in ascending or `reverse` order.
    pub fn changes<'k>(self, interval: Interval<'k>, reverse: bool) -> Changes<'a, 'k> {
        Changes::new(self.leaves(interval, reverse), self.txn)
    }
}
