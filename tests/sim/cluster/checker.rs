//! Conditions that must hold between members at any time.

use super::atomic::calls::SHARED;
use super::atomic::check::SharedChanges;
use super::held_leases::{FIRST_HELD, LeaseHistory};
use super::history::{Changes, change};
use super::member::LoggedEntry;
use crate::node::Node;
use quoin_storage::mvcc::state::StateKind;
use quoin_storage::mvcc::{Revision, View};
use quoin_storage::tree::{Interval, TreeId, TreeRead};
use std::collections::{BTreeMap, BTreeSet};

/// Checks the elections of leaders, and the logs of all members.
#[derive(Default)]
pub struct Leaders {
    by_term: BTreeMap<u64, u64>,
    /// For each entry that was ever logged, its checksum and the term of the entry before it.
    entries: BTreeMap<(u64, u64), (u32, Option<u64>)>,
    /// For each member, the entry that it logged last since its process began.
    last: BTreeMap<u64, (u64, u64)>,
    /// The terms of which a follower has logged an entry.
    shared: BTreeSet<u64>,
}

impl Leaders {
    pub fn terms(&self) -> usize {
        self.by_term.len()
    }

    /// Checks that a term has at most one leader.
    pub fn check(&mut self, member: u64, led_term: Option<u64>) {
        if let Some(term) = led_term {
            let leader = *self.by_term.entry(term).or_insert(member);
            assert_eq!(leader, member, "term {term} has two leaders");
        }
    }

    /// Checks the log matching property: logs that contain the same entry are equal up to it.
    pub fn check_entries(&mut self, member: u64, entries: &[LoggedEntry]) {
        for &(index, term, crc) in entries {
            if self.by_term.get(&term) != Some(&member) {
                self.shared.insert(term);
            }
            let last = self.last.insert(member, (index, term));
            let before = last.filter(|last| last.0 + 1 == index).map(|last| last.1);
            let known = self.entries.entry((index, term)).or_insert((crc, before));
            assert_eq!(
                known.0, crc,
                "entry {index} of term {term} has two contents"
            );
            known.1 = known.1.or(before);
            assert!(
                before.is_none() || known.1 == before,
                "entry {index} of term {term} follows entries of two terms"
            );
        }
    }

    /// Records that a member has started in `term`. A sole voter leads before its term is durable, and
    /// may use that term again after a crash, as long as nobody has seen its entries.
    pub fn started(&mut self, member: u64, term: u64) {
        let led = self
            .by_term
            .range(term + 1..)
            .filter(|(_, leader)| **leader == member);
        let lost: Vec<u64> = led
            .map(|(term, _)| *term)
            .filter(|term| !self.shared.contains(term))
            .collect();
        if !lost.is_empty() {
            self.entries.retain(|(_, term), _| !lost.contains(term));
        }
    }

    /// Forgets the terms after `term`: all members that knew of them are lost.
    pub fn forget_after(&mut self, term: u64) {
        self.by_term.retain(|led, _| *led <= term);
        self.shared.retain(|shared| *shared <= term);
        self.entries.retain(|(_, logged), _| *logged <= term);
    }

    pub fn restarted(&mut self, member: u64) {
        self.last.remove(&member);
    }
}

/// Everything that any member has ever applied. Members must not contradict each other.
#[derive(Default)]
pub struct StoreHistory {
    /// The term, the revision, and a checksum of the leases and alarms at each applied index that was
    /// seen.
    applied: BTreeMap<u64, (u64, i64, u32)>,
    pub changes: Changes,
    /// The changes that the atomic operations make, which `changes` lacks.
    pub shared: SharedChanges,
    pub leases: LeaseHistory,
    /// How far each member's store was compared: its applied index and revision.
    compared: BTreeMap<u64, (u64, i64)>,
}

impl StoreHistory {
    /// Compares what a member has published since the last call.
    pub fn check(&mut self, member: u64, node: &Node, now_ns: u64) {
        let meta = node.replica().state_machine().meta();
        let (index, seen) = self.compared.get(&member).copied().unwrap_or((0, 0));
        if index == meta.applied_index {
            return;
        }
        assert!(
            index < meta.applied_index,
            "member {member} goes back in time"
        );
        let (snapshot, horizon) = node.published();
        let (checksum, leases) = leases_and_alarms(&snapshot);
        self.leases.observe(&leases, meta.applied_index, now_ns);
        let checksum = checksum ^ crc32fast::hash(&meta.conf_state);
        let state = (meta.applied_term, meta.revision, checksum);
        let known = *self.applied.entry(meta.applied_index).or_insert(state);
        assert_eq!(
            known, state,
            "two members differ in term, revision, leases, alarms or members at entry {}",
            meta.applied_index
        );
        let from = (seen + 1).max(horizon.compacted).max(0);
        let mut found = 0;
        let read = View::new(&snapshot, horizon).events(Revision::first(from), &mut |event| {
            let value = event.value.decompress(event.key)?;
            let value = (!event.tombstone).then_some(&*value);
            let at = (event.revision.main, event.revision.sub);
            if event.key.starts_with(SHARED.as_bytes()) {
                self.shared.record(at, event.key, value, event.lease);
            } else {
                self.changes.record(at, change(event.key, value));
            }
            found += 1;
            Ok(true)
        });
        read.expect("events are readable");
        let shared = self.shared.between(from, meta.revision).count();
        let known = self.changes.count(from, meta.revision) + shared;
        assert_eq!(known, found, "member {member} lacks changes");
        self.compared
            .insert(member, (meta.applied_index, meta.revision));
    }

    /// Returns the newest term that was seen at each revision.
    pub fn terms(&self) -> BTreeMap<i64, u64> {
        let mut terms = BTreeMap::new();
        for (term, revision, _) in self.applied.values() {
            terms.insert(*revision, *term);
        }
        terms
    }

    /// Records that a member's process has ended: it may start from an older state.
    pub fn restarted(&mut self, member: u64) {
        self.compared.remove(&member);
    }
}

/// Returns a checksum of all leases, their keys, all alarms and members, and the ids of the leases that clients
/// hold.
fn leases_and_alarms(tree: &impl TreeRead) -> (u32, Vec<i64>) {
    let (mut checksum, mut held) = (crc32fast::Hasher::new(), Vec::new());
    let read = tree.scan(TreeId::State, Interval::ALL, &mut |key, value| {
        // These depend on the progress of each member's purge.
        if [StateKind::PURGE.0, StateKind::COMPACTION_HASH.0].contains(&key[0]) {
            return true;
        }
        checksum.update(key);
        checksum.update(value);
        if key[0] == StateKind::LEASE.0 {
            let id = key.last_chunk::<8>().copied().map(i64::from_be_bytes);
            held.extend(id.filter(|id| *id >= FIRST_HELD));
        }
        true
    });
    read.expect("the state is readable");
    (checksum.finalize(), held)
}
