//! Finds a key in a leaf of the write buffer.

use super::node::{NodeId, head};
use crate::page::compare_keys;
use crate::tree::memory::{Leaf, Nodes, Slot, SlotId};
use std::cmp::Ordering;
use std::hint::select_unpredictable;

/// Where a key is in the buffer, or belongs.
#[derive(Debug, Clone, Copy)]
pub struct Position {
    pub leaf: NodeId,
    /// The key's head in that leaf.
    pub head: u32,
    /// The slot before the key's.
    pub previous: SlotId,
    /// The key's slot, if it has one. All its records may be newer than a reader's root.
    pub slot: Option<SlotId>,
}

impl Position {
    /// Searches the leaf that covers a key.
    pub fn in_leaf(nodes: Nodes<'_>, leaf: NodeId, key: &[u8]) -> Position {
        Position::by_head(nodes, leaf, key).by_key(nodes, key)
    }

    /// The first half of a search, which passes the slots with a lower head. Prefetches the record that
    /// [`Position::by_key`] reads first.
    #[inline(always)]
    pub fn by_head(nodes: Nodes<'_>, id: NodeId, key: &[u8]) -> Position {
        let leaf = nodes.leaf(id);
        let head = head(key, leaf.prefix());
        let mut previous = bisect(leaf, 0, |slot| slot.head < head);
        while let Some(slot) = leaf.next(previous) {
            if slot.head >= head {
                leaf.prefetch_record(slot);
                break;
            }
            previous = slot;
        }
        Position {
            leaf: id,
            head,
            previous: previous.id,
            slot: None,
        }
    }

    /// The second half, which compares the keys that have the same head.
    #[inline(always)]
    pub fn by_key(mut self, nodes: Nodes<'_>, key: &[u8]) -> Position {
        let leaf = nodes.leaf(self.leaf);
        let head = self.head;
        let mut previous = leaf.slot(self.previous);
        while let Some(slot) = leaf.next(previous) {
            match order(leaf, slot, head, key) {
                // Many keys can have the same head, such as the pods of one namespace.
                Ordering::Less if slot.id.index() < leaf.sorted_slots() => {
                    previous = bisect(leaf, slot.id.index(), |slot| {
                        order(leaf, slot, head, key).is_lt()
                    });
                }
                Ordering::Less => previous = slot,
                Ordering::Equal => {
                    self.slot = Some(slot.id);
                    break;
                }
                Ordering::Greater => break,
            }
        }
        self.previous = previous.id;
        self
    }
}

/// Compares the key in a slot with a key that has this head.
#[inline(always)]
fn order(leaf: Leaf<'_>, slot: Slot, head: u32, key: &[u8]) -> Ordering {
    match slot.head.cmp(&head) {
        Ordering::Equal => compare_keys(leaf.newest(slot).key(), key),
        unequal => unequal,
    }
}

/// Returns the last sorted slot that `is_below`, given that the one at `low` is.
#[inline(always)]
fn bisect(leaf: Leaf<'_>, mut low: usize, is_below: impl Fn(Slot) -> bool) -> Slot {
    let mut len = leaf.sorted_slots() - low;
    while len > 1 {
        let middle = low + len / 2;
        low = select_unpredictable(is_below(leaf.sorted_slot(middle)), middle, low);
        len -= len / 2;
    }
    leaf.sorted_slot(low)
}
