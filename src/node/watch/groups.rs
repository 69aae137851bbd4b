//! Groups watches with the same interest, and finds the groups that match a key.

use super::index::ShardedIndex;
use super::interest::{Group, Interest};
use super::intervals::IntervalTree;
use super::lists::{Links, List};
use slab::Slab;
use std::hash::{DefaultHasher, Hash, Hasher};

/// All groups of a front; see the module.
#[derive(Debug)]
pub(super) struct Groups {
    groups: Slab<Group>,
    /// The groups by interest. Groups of a single key are indexed by the hash of the key alone, so
    /// that one search finds all groups of a key, whatever their options.
    index: ShardedIndex,
    /// The number of groups of a single key.
    single_keys: usize,
    /// The intervals with live watches, in three trees: for watches of every event, of puts only,
    /// and of deletes only.
    intervals: [IntervalTree; 3],
    /// Makes hash values unpredictable for clients.
    seed: u64,
    key_bytes: usize,
}

impl Groups {
    pub fn new(seed: u64) -> Groups {
        Groups {
            groups: Slab::new(),
            index: ShardedIndex::new(),
            single_keys: 0,
            intervals: [0, 1, 2].map(|kind| IntervalTree::new(seed.wrapping_add(kind))),
            seed,
            key_bytes: 0,
        }
    }

    /// Adds a watch with that interest; returns its group.
    pub fn join(&mut self, interest: Interest) -> u32 {
        let (seed, groups) = (self.seed, &self.groups);
        let hash = hash(seed, &interest);
        let same = |group: &u32| groups[*group as usize].interest == interest;
        if let Some(group) = self.index.find(hash, same) {
            self.groups[group as usize].watches += 1;
            return group;
        }
        self.key_bytes += interest.bytes();
        self.single_keys += usize::from(!interest.is_interval());
        // The number of groups is bounded by the number of watches.
        let group = self.groups.insert(Group {
            interest,
            watches: 1,
            live: List::default(),
            live_count: 0,
        }) as u32;
        let groups = &self.groups;
        let rehash = |group: &u32| self::hash(seed, &groups[*group as usize].interest);
        self.index.insert(hash, group, rehash);
        group
    }

    /// Removes a watch, which must not be in any list, from its group. Returns whether it was the
    /// last one; the group's number may then be reused.
    pub fn leave(&mut self, group: u32) -> bool {
        let entry = &mut self.groups[group as usize];
        entry.watches -= 1;
        if entry.watches > 0 {
            return false;
        }
        assert!(entry.live.is_empty(), "a watch that leaves is in no list");
        self.key_bytes -= entry.interest.bytes();
        self.single_keys -= usize::from(!entry.interest.is_interval());
        self.index.remove(hash(self.seed, &entry.interest), group);
        self.groups.remove(group as usize);
        true
    }

    pub fn interest(&self, group: u32) -> &Interest {
        &self.groups[group as usize].interest
    }

    /// Returns the live watches of a group.
    pub fn live(&self, group: u32) -> List {
        self.groups[group as usize].live
    }

    /// Returns the number of live watches of a group.
    pub fn live_count(&self, group: u32) -> usize {
        self.groups[group as usize].live_count as usize
    }

    /// Adds a watch to the live ones of its group.
    pub fn add_live(&mut self, group: u32, watch: u32, links: &mut impl Links) {
        let entry = &mut self.groups[group as usize];
        entry.live.push(watch, links);
        entry.live_count += 1;
        if entry.live_count == 1
            && let Some(kind) = kind(&entry.interest)
        {
            self.intervals[kind].insert(group, &self.groups);
        }
    }

    /// Removes a watch from the live ones of its group.
    pub fn remove_live(&mut self, group: u32, watch: u32, links: &mut impl Links) {
        let entry = &mut self.groups[group as usize];
        entry.live.remove(watch, links);
        entry.live_count -= 1;
        if entry.live_count == 0
            && let Some(kind) = kind(&entry.interest)
        {
            self.intervals[kind].remove(group, &self.groups);
        }
    }

    /// Visits the groups with live watches that match an event, until `visit` returns `false`.
    /// Returns whether it visited all of them.
    pub fn visit_interested(
        &self,
        key: &[u8],
        tombstone: bool,
        visit: &mut impl FnMut(u32) -> bool,
    ) -> bool {
        if self.single_keys > 0 {
            let hash = hash_key(self.seed, key);
            if !self.visit_single_keys(hash, key, tombstone, visit) {
                return false;
            }
        }
        self.visit_intervals(key, tombstone, visit)
    }

    /// Like [`Groups::visit_interested`], for many events, given as keys and whether they are
    /// tombstones. `visit` also gets the index of the event.
    ///
    /// Most keys are not watched, and with many watches the table does not fit in a nearby cache.
    /// So all keys are looked up in a row, with no other work in between, which lets the processor
    /// wait for several memory accesses at once.
    pub fn visit_interested_batch<'k>(
        &self,
        events: impl Iterator<Item = (&'k [u8], bool)> + Clone,
        visit: &mut impl FnMut(u32, u32) -> bool,
    ) -> bool {
        let each = || (0u32..).zip(events.clone());
        if self.single_keys > 0 {
            let hashes: Vec<u64> = each()
                .map(|(_, (key, _))| hash_key(self.seed, key))
                .collect();
            // In rare cases this is true for a key that is not watched, but has the same hash as
            // one that is.
            let perhaps = |hash: &u64| self.index.find(*hash, |_| true).is_some();
            let found: Vec<bool> = hashes.iter().map(perhaps).collect();
            for ((at, (key, tombstone)), hash) in each()
                .zip(&hashes)
                .zip(found)
                .filter_map(|(event, found)| found.then_some(event))
            {
                let mut one = |group| visit(group, at);
                if !self.visit_single_keys(*hash, key, tombstone, &mut one) {
                    return false;
                }
            }
        }
        if self.intervals.iter().all(IntervalTree::is_empty) {
            return true;
        }
        each().all(|(at, (key, tombstone))| {
            self.visit_intervals(key, tombstone, &mut |group| visit(group, at))
        })
    }

    fn visit_single_keys(
        &self,
        hash: u64,
        key: &[u8],
        tombstone: bool,
        visit: &mut impl FnMut(u32) -> bool,
    ) -> bool {
        self.index.with_hash(hash).all(|group| {
            let entry = &self.groups[group as usize];
            let interest = &entry.interest;
            let matches_event = interest.matches_event(key, tombstone) && !interest.is_interval();
            !matches_event || entry.live.is_empty() || visit(group)
        })
    }

    fn visit_intervals(
        &self,
        key: &[u8],
        tombstone: bool,
        visit: &mut impl FnMut(u32) -> bool,
    ) -> bool {
        let [every, puts, deletes] = &self.intervals;
        let some = if tombstone { deletes } else { puts };
        every.visit_containing(key, &self.groups, visit)
            && some.visit_containing(key, &self.groups, visit)
    }

    /// Returns the bytes of all watched keys.
    pub fn key_bytes(&self) -> usize {
        self.key_bytes
    }

    /// Returns the bytes of memory used, without the allocator's overhead.
    pub fn memory(&self) -> usize {
        self.groups.capacity() * size_of::<Option<Group>>()
            + self.index.memory()
            + self
                .intervals
                .iter()
                .map(IntervalTree::memory)
                .sum::<usize>()
            + self.key_bytes
    }
}

/// Returns which of the trees contains the group while it has live watches. `None` means no tree,
/// because the interest is a single key, or matches no events.
fn kind(interest: &Interest) -> Option<usize> {
    match (interest.matches_kind(false), interest.matches_kind(true)) {
        _ if !interest.is_interval() => None,
        (true, true) => Some(0),
        (true, false) => Some(1),
        (false, true) => Some(2),
        (false, false) => None,
    }
}

fn hash(seed: u64, interest: &Interest) -> u64 {
    if interest.is_interval() {
        let mut hasher = DefaultHasher::new();
        hasher.write_u64(!seed);
        interest.hash(&mut hasher);
        hasher.finish()
    } else {
        hash_key(seed, interest.start())
    }
}

fn hash_key(seed: u64, key: &[u8]) -> u64 {
    let mut hasher = DefaultHasher::new();
    hasher.write_u64(seed);
    hasher.write(key);
    hasher.finish()
}
