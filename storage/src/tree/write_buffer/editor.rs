//! Changes the write buffer. Sparse nodes are never joined: the flush empties each of them.
//!
//! A change is appended to its leaf. The branches above are copied only if the number of keys changes, or if
//! the leaf is full: a copy without the outdated records then replaces it, or two if that frees too little.

use super::branch::{Branch, Draft};
use super::node::{NodeId, Subtree};
use super::position::Position;
use super::record::NewRecord;
use super::scan::{Cover, Part};
use super::view::BufferView;
use crate::page;
use crate::tree::api::{Interval, LOOKUP_BATCH_KEYS};
use crate::tree::memory::{LEAF_CAPACITY, NodeOwner, SLOT_BYTES, Slot, SlotId};
use crate::tree::plan::{Change, ChangeList};
use arrayvec::ArrayVec;
use std::cell::Cell;

/// The most levels of branches. Changes bypass a buffer of this height.
const LEVELS_MAX: usize = 15;
/// A full leaf is split if its newest records take more than this, because its copy would soon be full again.
const UNSPLIT_BYTES_MAX: usize = LEAF_CAPACITY / 5 * 4;

// A new leaf has space for any record. The larger half of a split exceeds the middle by less than a record.
const _: () = assert!(UNSPLIT_BYTES_MAX + NewRecord::BYTES_MAX + SLOT_BYTES <= LEAF_CAPACITY);
const _: () = assert!(LEAF_CAPACITY / 2 + NewRecord::BYTES_MAX + SLOT_BYTES <= UNSPLIT_BYTES_MAX);

/// A writable branch, and the index of the child to which a path continues.
#[derive(Clone, Copy)]
struct Step {
    branch: NodeId,
    index: usize,
}

/// The keys that are about to change, so that one search serves their reads and their change.
#[derive(Default)]
struct PreparedKeys {
    keys: ChangeList,
    /// `None` if the key has to be searched again.
    positions: [Cell<Option<Position>>; LOOKUP_BATCH_KEYS],
    /// The key that was asked for last.
    current: Cell<usize>,
}

impl PreparedKeys {
    /// Returns the position of a key, if that is the current or the next one.
    #[inline(always)]
    fn advance_to(&self, key: &[u8]) -> Option<&Cell<Option<Position>>> {
        let current = self.current.get();
        for at in current..self.keys.len().min(current + 2) {
            if self.keys.has_key(at, key) {
                self.current.set(at);
                return Some(&self.positions[at]);
            }
        }
        None
    }

    /// Forgets the positions in a leaf that is replaced, or loses a key.
    #[inline(always)]
    fn forget(&mut self, leaf: NodeId) {
        for position in &mut self.positions {
            position.get_mut().take_if(|position| position.leaf == leaf);
        }
    }
}

/// The buffer, as the open transaction has changed it.
pub struct BufferEditor {
    pub owner: NodeOwner,
    root: Option<Subtree>,
    prepared: PreparedKeys,
}

impl BufferEditor {
    pub fn new(owner: NodeOwner) -> BufferEditor {
        BufferEditor {
            owner,
            root: None,
            prepared: PreparedKeys::default(),
        }
    }

    /// Discards the changes of the open transaction, which began with this root.
    pub fn abort(&mut self, root: Option<Subtree>) {
        self.owner.abort();
        self.root = root;
        self.prepared.keys.clear();
    }

    /// Like [`BufferView::find_together`], for keys that are about to change in this order.
    pub fn prepare(&mut self, keys: &[&[u8]]) -> [Option<Position>; LOOKUP_BATCH_KEYS] {
        let positions = self.view().find_together(keys);
        self.prepared.positions = positions.map(Cell::new);
        self.prepared.current.set(0);
        self.prepared.keys.clear();
        for (key, position) in keys.iter().zip(positions) {
            self.prepared.keys.push(Change::removal(key));
            if let Some(position) = position {
                self.owner
                    .inspect_leaf(position.leaf, |leaf| leaf.prefetch_free());
            }
        }
        positions
    }

    /// Like [`BufferView::find`], but faster for the current prepared key, and for the next one.
    #[inline(always)]
    pub fn find(&self, key: &[u8]) -> Option<Position> {
        match self.prepared.advance_to(key) {
            Some(known) => self.refresh(known, key),
            None => self.view().find(key),
        }
    }

    /// Like [`BufferEditor::find`], and prepares the key for its change if it is not prepared yet.
    #[inline(always)]
    pub fn find_for_update(&mut self, key: &[u8]) -> Option<Position> {
        match self.prepared.advance_to(key) {
            Some(known) => self.refresh(known, key),
            None => self.prepare(&[key])[0],
        }
    }

    /// Brings the position of a prepared key up to date.
    #[inline(always)]
    fn refresh(&self, known: &Cell<Option<Position>>, key: &[u8]) -> Option<Position> {
        let position = match known.get() {
            Some(position) if position.slot.is_some() => return Some(position),
            // This key, or a lower one, may have been inserted after `previous`.
            Some(position) => Some(position.by_key(self.owner.nodes(), key)),
            None => self.view().find(key),
        };
        known.set(position);
        position
    }

    #[inline(always)]
    pub fn view(&self) -> BufferView<'_> {
        BufferView {
            nodes: self.owner.nodes(),
            root: self.root,
            txn: u64::MAX,
        }
    }

    /// Returns whether the buffer takes at most `bytes_max`, and may become higher.
    #[inline]
    pub fn has_capacity(&self, bytes_max: u64) -> bool {
        self.owner.bytes() < bytes_max && usize::from(self.view().levels()) < LEVELS_MAX
    }

    /// Returns the changes in an interval that were made after the transaction `txn`. A copy of a leaf has
    /// no older stamps, so all its changes are among them.
    pub fn changes_after(
        &mut self,
        txn: u64,
        interval: Interval<'_>,
    ) -> impl Iterator<Item = Change<'_>> {
        let mut parts = Vec::from_iter(self.view().leaves(interval, false));
        parts.retain(|part| {
            self.owner
                .inspect_leaf(part.id, |leaf| leaf.last_txn() > txn)
        });
        let view = self.view();
        parts.into_iter().flat_map(move |part| {
            let built = view.nodes.leaf(part.id).txn();
            let late = view
                .records(part)
                .filter(move |record| built + record.stamp() > txn);
            late.map(|record| record.change())
        })
    }

    /// Sets the change of a key, which has this position.
    #[inline(always)]
    pub fn set(&mut self, position: Option<Position>, record: NewRecord<'_>) {
        let old = self.view().record(position);
        let growth = record.flags.growth() - old.map_or(0, |old| old.flags().growth());
        let position = match position {
            Some(position)
                if self
                    .owner
                    .inspect_leaf(position.leaf, |leaf| leaf.can_append(record)) =>
            {
                position
            }
            _ => self.make_space(position, record.key),
        };
        if growth != 0 {
            self.make_path_writable(record.key, growth);
        }
        let mut leaf = self.owner.leaf_mut(position.leaf);
        if let Some(slot) = position.slot {
            leaf.overwrite(slot, record);
        } else {
            leaf.insert_after(position.previous, position.head, record);
        }
    }

    /// Gives a key a new leaf, which has space for any record. Returns the key's position there.
    fn make_space(&mut self, position: Option<Position>, key: &[u8]) -> Position {
        if let Some(position) = position {
            let path = self.make_path_writable(key, 0);
            self.replace_leaf(&path, position.leaf);
        } else {
            let id = self.owner.add_empty_leaf();
            self.root = Some(Subtree { id, growth: 0 });
        }
        self.view().find(key).expect("the buffer has a leaf")
    }

    /// Makes the branches that lead to a key writable, and adds `growth` to the pointers on the way.
    fn make_path_writable(&mut self, key: &[u8], growth: i32) -> ArrayVec<Step, LEVELS_MAX> {
        let mut path = ArrayVec::new();
        let mut next = self.root.expect("the buffer has a leaf");
        loop {
            next.growth += growth;
            if next.id.is_leaf() {
                self.link(&path, next);
                return path;
            }
            next.id = self.owner.make_writable(next.id);
            self.link(&path, next);
            let branch = self.owner.nodes().branch(next.id);
            let index = branch.find_child(key);
            path.push(Step {
                branch: next.id,
                index,
            });
            next = branch.child(index);
        }
    }

    /// Sets the pointer at which a path ends.
    #[inline(always)]
    fn link(&mut self, path: &[Step], subtree: Subtree) {
        match path.last() {
            Some(step) => self
                .owner
                .branch_mut(step.branch)
                .set_child(step.index, subtree),
            None => self.root = Some(subtree),
        }
    }

    /// Replaces the leaf at the end of a path by one or two that have only its newest records.
    fn replace_leaf(&mut self, path: &[Step], id: NodeId) {
        self.prepared.forget(id);
        let slots = self.slots_of(id);
        let leaf = self.owner.nodes().leaf(id);
        let mut sizes = slots
            .iter()
            .map(|slot| SLOT_BYTES + leaf.newest(*slot).copy_len());
        let bytes: usize = sizes.clone().sum();
        if bytes <= UNSPLIT_BYTES_MAX {
            let copy = self.copy_leaf(id, &slots);
            self.link(path, copy);
        } else {
            let mut passed = 0;
            let middle = sizes.position(|size| {
                passed += size;
                passed > bytes / 2
            });
            let middle = middle.expect("the sizes add up to `bytes`");
            let key = |index: usize| leaf.newest(slots[index]).key();
            let separator = page::separator(key(middle - 1), key(middle)).to_vec();
            let left = self.copy_leaf(id, &slots[..middle]);
            let right = self.copy_leaf(id, &slots[middle..]);
            self.link_halves(path, left, &separator, right);
        }
        self.owner.retire(id);
    }

    /// Returns the slots of a leaf's keys, in order.
    fn slots_of(&self, id: NodeId) -> Vec<Slot> {
        let leaf = self.owner.nodes().leaf(id);
        leaf.prefetch_whole();
        let mut slots = Vec::with_capacity(2 * leaf.sorted_slots());
        let first = leaf.next(leaf.slot(SlotId::START));
        slots.extend(std::iter::successors(first, |slot| leaf.next(*slot)));
        slots
    }

    fn copy_leaf(&mut self, from: NodeId, slots: &[Slot]) -> Subtree {
        let leaf = self.owner.nodes().leaf(from);
        Subtree {
            growth: slots
                .iter()
                .map(|slot| leaf.newest(*slot).flags().growth())
                .sum(),
            id: self.owner.copy_leaf(from, slots),
        }
    }

    fn add_branch(&mut self, branch: &Branch) -> Subtree {
        Subtree {
            id: self.owner.add_branch(branch),
            growth: branch.growth_before(branch.count()),
        }
    }

    /// Puts the halves of a split node at the end of a path. Recursion is bounded by the path.
    fn link_halves(&mut self, path: &[Step], left: Subtree, separator: &[u8], right: Subtree) {
        self.link(path, left);
        let Some((parent, above)) = path.split_last() else {
            let mut top = Draft::empty(self.view().levels() + 1);
            let fits = top.insert(0, &[], left) && top.insert(1, separator, right);
            assert!(fits, "a branch holds two children");
            self.root = Some(self.add_branch(&top));
            return;
        };
        let index = parent.index + 1;
        let branch = self.owner.branch_mut(parent.branch);
        if branch.insert(index, separator, right) {
            return;
        }

        let mut lower = Draft::copy_of(branch);
        let mut upper = (!branch.should_grow()).then(|| lower.split());
        let fits = match &mut upper {
            Some(upper) if index > lower.count() => {
                upper.insert(index - lower.count(), separator, right)
            }
            _ => lower.insert(index, separator, right),
        };
        assert!(fits, "a draft has space for any key");
        self.owner.retire(parent.branch);
        let stored_lower = self.add_branch(&lower);
        match upper {
            Some(upper) => {
                let stored_upper = self.add_branch(&upper);
                self.link_halves(above, stored_lower, upper.key(0), stored_upper);
            }
            None => self.link(above, stored_lower),
        }
    }

    /// Removes the change of a key, if it has one.
    pub fn remove_key(&mut self, key: &[u8]) {
        let position = self.view().find(key);
        let (Some(position), Some(record)) = (position, self.view().record(position)) else {
            return;
        };
        let growth = record.flags().growth();
        // A long delete removes one key after the other, and copies each leaf only for the first.
        if self
            .owner
            .leaf_mut(position.leaf)
            .remove_after(position.previous)
        {
            self.prepared.forget(position.leaf);
            if growth != 0 {
                self.make_path_writable(key, -growth);
            }
        } else {
            self.remove(Interval::new(key, &[key, &[0]].concat()));
        }
    }

    /// Removes the changes in an interval.
    pub fn remove(&mut self, interval: Interval<'_>) {
        self.prepared.keys.clear();
        self.root = self
            .root
            .and_then(|Subtree { id, .. }| self.remove_part(Part { id, interval }));
        // A root with a single child is replaced by it.
        while let Some(root) = self.root.filter(|root| !root.id.is_leaf())
            && let top = self.owner.nodes().branch(root.id)
            && top.count() == 1
        {
            self.root = Some(top.child(0));
            self.owner.retire(root.id);
        }
    }

    /// Returns what is left of a subtree. Recursion is bounded by the level.
    fn remove_part(&mut self, part: Part<'_>) -> Option<Subtree> {
        if part.id.is_leaf() {
            return self.remove_from_leaf(part);
        }
        let id = self.owner.make_writable(part.id);
        let cover = Cover::new(self.owner.nodes().branch(id), part.interval);
        let mut emptied = cover.children.clone();
        for index in cover.children.clone() {
            // Only the two outermost children can keep anything.
            if let Some(rest) = self.remove_part(cover.part(self.owner.nodes().branch(id), index)) {
                self.owner.branch_mut(id).set_child(index, rest);
                if index == emptied.start {
                    emptied.start += 1;
                } else {
                    emptied.end = index;
                }
            }
        }
        let branch = self.owner.branch_mut(id);
        if emptied.len() == branch.count() {
            self.owner.retire(id);
            return None;
        }
        if !emptied.is_empty() {
            branch.remove(emptied);
        }
        let growth = branch.growth_before(branch.count());
        Some(Subtree { id, growth })
    }

    fn remove_from_leaf(&mut self, Part { id, interval }: Part<'_>) -> Option<Subtree> {
        let mut kept = Vec::new();
        if interval != Interval::ALL {
            kept = self.slots_of(id);
            let leaf = self.owner.nodes().leaf(id);
            let below = |key| kept.partition_point(|slot| leaf.newest(*slot).key() < key);
            kept.drain(below(interval.start)..interval.end.map_or(kept.len(), below));
        }
        let rest = (!kept.is_empty()).then(|| self.copy_leaf(id, &kept));
        self.owner.retire(id);
        rest
    }
}
