//! Iterates over the write buffer in key order.

use super::branch::Branch;
use super::node::NodeId;
use super::position::Position;
use super::record::Record;
use crate::page::compare_keys;
use crate::tree::api::Interval;
use crate::tree::memory::{Leaf, Nodes, Slot, SlotId};
use crate::tree::plan::Change;
use std::ops::Range;

/// The keys of a subtree that lie in an interval. A bound that all its keys satisfy is usually left out.
#[derive(Clone, Copy)]
pub struct Part<'k> {
    pub id: NodeId,
    pub interval: Interval<'k>,
}

/// The children of a branch that cover an interval.
pub struct Cover<'k> {
    pub children: Range<usize>,
    interval: Interval<'k>,
}

impl<'k> Cover<'k> {
    pub fn new(branch: &Branch, interval: Interval<'k>) -> Cover<'k> {
        let first = branch.find_child(interval.start);
        // The child that contains the end also has keys before it.
        let end = interval
            .end
            .map_or(branch.count(), |end| branch.find_child(end) + 1);
        Cover {
            children: first..end,
            interval,
        }
    }

    /// Returns the part of one of the children.
    pub fn part(&self, branch: &Branch, index: usize) -> Part<'k> {
        let mut interval = Interval::ALL;
        if index == self.children.start {
            interval.start = self.interval.start;
        }
        if index + 1 == self.children.end {
            interval.end = self.interval.end;
        }
        Part {
            id: branch.child(index).id,
            interval,
        }
    }
}

/// A branch, and the children that an iteration has yet to visit.
struct Visit<'a, 'k> {
    branch: &'a Branch,
    cover: Cover<'k>,
    rest: Range<usize>,
}

/// Iterates over leaves.
pub struct Leaves<'a, 'k> {
    nodes: Nodes<'a>,
    reverse: bool,
    /// The root, until the iteration begins.
    root: Option<Part<'k>>,
    path: Vec<Visit<'a, 'k>>,
}

impl<'a, 'k> Leaves<'a, 'k> {
    pub fn new(nodes: Nodes<'a>, root: Option<Part<'k>>, reverse: bool) -> Leaves<'a, 'k> {
        Leaves {
            nodes,
            reverse,
            root,
            path: Vec::new(),
        }
    }

    /// Returns the next child of the lowest branch that has one left.
    fn next_child(&mut self) -> Option<Part<'k>> {
        loop {
            let visit = self.path.last_mut()?;
            let index = if self.reverse {
                visit.rest.next_back()
            } else {
                visit.rest.next()
            };
            if let Some(index) = index {
                return Some(visit.cover.part(visit.branch, index));
            }
            self.path.pop();
        }
    }
}

impl<'k> Iterator for Leaves<'_, 'k> {
    type Item = Part<'k>;

    fn next(&mut self) -> Option<Part<'k>> {
        let mut part = self.root.take().or_else(|| self.next_child())?;
        while !part.id.is_leaf() {
            let branch = self.nodes.branch(part.id);
            let cover = Cover::new(branch, part.interval);
            let rest = cover.children.clone();
            self.path.push(Visit {
                branch,
                cover,
                rest,
            });
            part = self.next_child()?;
        }
        Some(part)
    }
}

/// Iterates over the visible records in a part of a leaf.
pub struct LeafRecords<'a, 'k> {
    leaf: Leaf<'a>,
    txn: u64,
    previous: Slot,
    /// A slot could not mark the end, because an abort may unlink it meanwhile.
    end: Option<&'k [u8]>,
}

impl<'a, 'k> LeafRecords<'a, 'k> {
    pub fn new(nodes: Nodes<'a>, part: Part<'k>, txn: u64) -> LeafRecords<'a, 'k> {
        let leaf = nodes.leaf(part.id);
        if part.interval == Interval::ALL {
            leaf.prefetch_whole();
        } else {
            leaf.prefetch_slots();
        }
        let previous = match part.interval.start {
            [] => SlotId::START,
            start => Position::in_leaf(nodes, part.id, start).previous,
        };
        LeafRecords {
            leaf,
            txn,
            previous: leaf.slot(previous),
            end: part.interval.end,
        }
    }
}

impl<'a> Iterator for LeafRecords<'a, '_> {
    type Item = Record<'a>;

    #[inline(always)]
    fn next(&mut self) -> Option<Record<'a>> {
        loop {
            self.previous = self.leaf.next(self.previous)?;
            if let Some(record) = self.leaf.visible(self.previous, self.txn) {
                let is_inside = self
                    .end
                    .is_none_or(|end| compare_keys(record.key(), end).is_lt());
                return is_inside.then_some(record);
            }
        }
    }
}

/// Iterates over changes.
pub struct Changes<'a, 'k> {
    leaves: Leaves<'a, 'k>,
    txn: u64,
    /// The rest of the current leaf. Its slots are linked only forwards, so a reverse iteration collects them.
    ascending: Option<LeafRecords<'a, 'k>>,
    descending: Vec<Record<'a>>,
}

impl<'a, 'k> Changes<'a, 'k> {
    pub fn new(leaves: Leaves<'a, 'k>, txn: u64) -> Changes<'a, 'k> {
        Changes {
            leaves,
            txn,
            ascending: None,
            descending: Vec::new(),
        }
    }

    fn enter_next_leaf(&mut self) -> Option<()> {
        let records = LeafRecords::new(self.leaves.nodes, self.leaves.next()?, self.txn);
        if self.leaves.reverse {
            self.descending.extend(records);
        } else {
            self.ascending = Some(records);
        }
        Some(())
    }
}

impl<'a> Iterator for Changes<'a, '_> {
    type Item = Change<'a>;

    #[inline(always)]
    fn next(&mut self) -> Option<Change<'a>> {
        loop {
            let record = match &mut self.ascending {
                Some(records) => records.next(),
                None => self.descending.pop(),
            };
            if let Some(record) = record {
                return Some(record.change());
            }
            self.enter_next_leaf()?;
        }
    }
}
