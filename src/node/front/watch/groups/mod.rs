//! Groups watches with the same interest, and finds the groups that match an event.

pub mod group;
pub mod interest;
pub mod intervals;

use super::collections::ids::{GroupId, WatchIndex};
use super::collections::index::ShardedIndex;
use super::collections::lists::Links;
use group::{Group, GroupSlab};
use interest::Interest;
use intervals::IntervalTree;
use quoin_storage::mvcc::Event;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::ops::ControlFlow;

/// All groups of a front.
#[derive(Debug)]
pub struct Groups {
    groups: GroupSlab,
    /// The groups by interest. Groups of a single key are indexed by the hash of the key alone, so
    /// that one search finds all groups of a key, whatever their options.
    index: ShardedIndex<GroupId>,
    /// The number of groups of a single key.
    single_keys: usize,
    /// The number of live watches, and the intervals among their groups.
    live: usize,
    intervals: GroupIntervals,
    /// Makes hash values unpredictable for clients.
    seed: u64,
    key_bytes: usize,
}

impl Groups {
    pub fn new(seed: u64) -> Groups {
        Groups {
            groups: GroupSlab::new(),
            index: ShardedIndex::new(),
            single_keys: 0,
            live: 0,
            intervals: GroupIntervals::new(seed),
            seed,
            key_bytes: 0,
        }
    }

    /// Adds a watch with that interest; returns its group.
    pub fn join(&mut self, interest: Interest) -> GroupId {
        let hash = hash_interest(self.seed, &interest);
        let is_same = |group: &GroupId| *self.interest(*group) == interest;
        match self.index.find(hash, is_same) {
            Some(group) => {
                self.groups[group].join();
                group
            }
            None => self.insert(hash, interest),
        }
    }

    fn insert(&mut self, hash: u64, interest: Interest) -> GroupId {
        self.key_bytes += interest.bytes();
        if !interest.is_interval() {
            self.single_keys += 1;
        }
        let group = self.groups.insert(Group::new(interest));
        let rehash = |group: &GroupId| hash_interest(self.seed, self.groups[*group].interest());
        self.index.insert(hash, group, rehash);
        group
    }

    /// Removes a watch, which must not be live, from its group. The group ends with its last watch,
    /// and its id may then be reused.
    pub fn leave(&mut self, group: GroupId) {
        self.groups[group].leave();
        if self.groups[group].is_empty() {
            self.remove(group);
        }
    }

    fn remove(&mut self, group: GroupId) {
        let removed = self.groups.remove(group);
        let interest = removed.interest();
        self.key_bytes -= interest.bytes();
        if !interest.is_interval() {
            self.single_keys -= 1;
        }
        self.index.remove(hash_interest(self.seed, interest), group);
    }

    pub fn interest(&self, group: GroupId) -> &Interest {
        self.groups[group].interest()
    }

    pub fn len(&self) -> usize {
        self.groups.len()
    }

    /// Returns the interests of all groups.
    pub fn interests(&self) -> impl Iterator<Item = &Interest> {
        // The index skips the places of ended groups much faster than the slab does.
        self.index.ids().map(|group| self.interest(group))
    }

    /// Returns the first live watch of a group.
    pub fn first_live(&self, group: GroupId) -> Option<WatchIndex> {
        self.groups[group].first_live()
    }

    /// Returns the number of live watches of a group.
    pub fn live_count(&self, group: GroupId) -> usize {
        self.groups[group].live_count()
    }

    /// Adds a watch to the live ones of its group.
    pub fn add_live(&mut self, group: GroupId, watch: WatchIndex, links: &mut impl Links) {
        let entry = &mut self.groups[group];
        let is_first = !entry.has_live();
        entry.add_live(watch, links);
        self.live += 1;
        if is_first && let Some(tree) = self.intervals.tree_for(entry.interest()) {
            tree.insert(group, &self.groups);
        }
    }

    /// Removes a watch from the live ones of its group.
    pub fn remove_live(&mut self, group: GroupId, watch: WatchIndex, links: &mut impl Links) {
        let entry = &mut self.groups[group];
        entry.remove_live(watch, links);
        self.live -= 1;
        if !entry.has_live()
            && let Some(tree) = self.intervals.tree_for(entry.interest())
        {
            tree.remove(group, &self.groups);
        }
    }

    /// Returns the number of live watches of all groups.
    pub fn live_watches(&self) -> usize {
        self.live
    }

    /// Adds a group to an index, if it watches an interval.
    pub fn add_to(&self, intervals: &mut GroupIntervals, group: GroupId) {
        if let Some(tree) = intervals.tree_for(self.interest(group)) {
            tree.insert(group, &self.groups);
        }
    }

    /// Undoes [`Groups::add_to`].
    pub fn remove_from(&self, intervals: &mut GroupIntervals, group: GroupId) {
        if let Some(tree) = intervals.tree_for(self.interest(group)) {
            tree.remove(group, &self.groups);
        }
    }

    /// Returns a group that matches an event, from a set whose intervals are in `intervals`.
    pub fn find_interested(
        &self,
        event: &Event<'_>,
        intervals: &GroupIntervals,
        is_in_set: impl Fn(GroupId) -> bool,
    ) -> Option<GroupId> {
        let mut found = None;
        let search = intervals.visit(event, &self.groups, &mut |group| {
            found = Some(group);
            ControlFlow::Break(())
        });
        if search.is_break() || self.single_keys == 0 {
            return found;
        }
        let mut of_key = self.index.with_hash(hash_key(self.seed, event.key));
        of_key.find(|group| self.interest(*group).matches_event(event) && is_in_set(*group))
    }

    /// Visits the groups with live watches that match an event, until `visit` breaks.
    pub fn visit_interested(
        &self,
        event: &Event<'_>,
        visit: &mut impl FnMut(GroupId) -> ControlFlow<()>,
    ) -> ControlFlow<()> {
        if self.single_keys > 0 {
            self.visit_single_keys(hash_key(self.seed, event.key), event, visit)?;
        }
        self.intervals.visit(event, &self.groups, visit)
    }

    /// Like [`Groups::visit_interested`], for many events. `visit` also gets the index of the event.
    pub fn visit_interested_batch(
        &self,
        events: &[Event<'_>],
        visit: &mut impl FnMut(GroupId, usize) -> ControlFlow<()>,
    ) -> ControlFlow<()> {
        if self.single_keys > 0 {
            self.visit_single_keys_batch(events, visit)?;
        }
        if !self.intervals.is_empty() {
            for (at, event) in events.iter().enumerate() {
                self.intervals
                    .visit(event, &self.groups, &mut |group| visit(group, at))?;
            }
        }
        ControlFlow::Continue(())
    }

    /// Most keys are not watched, and with many watches the table does not fit in a nearby cache.
    /// So all keys are looked up in a row, with no other work in between, which lets the CPU
    /// wait for several memory accesses at once.
    fn visit_single_keys_batch(
        &self,
        events: &[Event<'_>],
        visit: &mut impl FnMut(GroupId, usize) -> ControlFlow<()>,
    ) -> ControlFlow<()> {
        let hashes: Vec<u64> = events
            .iter()
            .map(|event| hash_key(self.seed, event.key))
            .collect();
        let may_be_watched: Vec<bool> = hashes
            .iter()
            .map(|hash| self.index.may_contain(*hash))
            .collect();
        for (at, event) in events.iter().enumerate() {
            if may_be_watched[at] {
                self.visit_single_keys(hashes[at], event, &mut |group| visit(group, at))?;
            }
        }
        ControlFlow::Continue(())
    }

    fn visit_single_keys(
        &self,
        key_hash: u64,
        event: &Event<'_>,
        visit: &mut impl FnMut(GroupId) -> ControlFlow<()>,
    ) -> ControlFlow<()> {
        for group in self.index.with_hash(key_hash) {
            let entry = &self.groups[group];
            let interest = entry.interest();
            if interest.matches_event(event) && !interest.is_interval() && entry.has_live() {
                visit(group)?;
            }
        }
        ControlFlow::Continue(())
    }

    /// Returns the bytes of all watched keys.
    pub fn key_bytes(&self) -> usize {
        self.key_bytes
    }

    /// Returns the bytes of memory used, without the allocator's overhead.
    pub fn memory(&self) -> usize {
        self.groups.memory() + self.index.memory() + self.intervals.memory() + self.key_bytes
    }
}

/// An index of groups whose interest is an interval, such as those with live watches, or those of a pass. It has one
/// tree for each choice of the kinds of events, so that a search visits no group that filters the event out.
#[derive(Debug)]
pub struct GroupIntervals {
    all_events: IntervalTree,
    only_puts: IntervalTree,
    only_deletes: IntervalTree,
}

impl GroupIntervals {
    /// Creates an empty index. Clients must not know the seed: it determines the shape of the trees, so they could
    /// choose intervals that make every search slow.
    pub fn new(seed: u64) -> GroupIntervals {
        let [all_events, only_puts, only_deletes] =
            std::array::from_fn(|tree| IntervalTree::new(seed.wrapping_add(tree as u64)));
        GroupIntervals {
            all_events,
            only_puts,
            only_deletes,
        }
    }

    fn is_empty(&self) -> bool {
        self.all_events.is_empty() && self.only_puts.is_empty() && self.only_deletes.is_empty()
    }

    /// Returns the tree for an interest; `None` if it is a single key, or matches no events.
    fn tree_for(&mut self, interest: &Interest) -> Option<&mut IntervalTree> {
        if !interest.is_interval() {
            return None;
        }
        match (interest.matches_puts(), interest.matches_deletes()) {
            (true, true) => Some(&mut self.all_events),
            (true, false) => Some(&mut self.only_puts),
            (false, true) => Some(&mut self.only_deletes),
            (false, false) => None,
        }
    }

    fn visit(
        &self,
        event: &Event<'_>,
        groups: &GroupSlab,
        visit: &mut impl FnMut(GroupId) -> ControlFlow<()>,
    ) -> ControlFlow<()> {
        let only_this_kind = if event.tombstone {
            &self.only_deletes
        } else {
            &self.only_puts
        };
        self.all_events.visit_containing(event.key, groups, visit)?;
        only_this_kind.visit_containing(event.key, groups, visit)
    }

    fn memory(&self) -> usize {
        self.all_events.memory() + self.only_puts.memory() + self.only_deletes.memory()
    }
}

fn hash_interest(seed: u64, interest: &Interest) -> u64 {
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
