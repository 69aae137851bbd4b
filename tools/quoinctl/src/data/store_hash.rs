//! Computes the result of `HashKV` for a store outside a server.

use crate::error::{CommandError, failed};
use crate::progress::Bar;
use quoin_data::data_dir::convert::NewStore;
use quoin_etcd::hash::Hasher;
use quoin_state::apply::hash_change;
use quoin_storage::mvcc::{self, Revision, View};
use quoin_storage::tree::{Interval, TreeRead};
use std::collections::VecDeque;

/// The number of changes that are hashed between two checks for signals.
const STEP_EVENTS: usize = 16_384;

/// Returns the hash that a server reports at `revision` if it is compacted at `compacted`.
pub fn hash_history(
    store: &mut NewStore,
    compacted: i64,
    revision: i64,
    check_signals: impl Fn() -> Result<(), CommandError>,
) -> Result<u32, CommandError> {
    let mut hash = StoreHash::new(store.bump_records(), compacted, revision);
    loop {
        check_signals()?;
        if let Some(result) = store.read(|view| hash.step(view)).map_err(failed)? {
            return Ok(result);
        }
    }
}

/// The hash of a history, while it is computed.
pub struct StoreHash {
    compacted: i64,
    revision: i64,
    /// Of the compacted changes, etcd hashes those that are current at this revision; `None` before the first step.
    current_at: Option<i64>,
    /// The records of bumps that are not hashed yet.
    bumps: VecDeque<Revision>,
    /// The first change that is not hashed yet.
    next: Revision,
    hasher: Hasher,
    bar: Bar,
}

impl StoreHash {
    /// Begins the hash up to `revision`. `bumps` are the records that `etcdutl --bump-revision` has left, which a
    /// store of quoin lacks.
    pub fn new(bumps: &[Revision], compacted: i64, revision: i64) -> StoreHash {
        let mut bumps = VecDeque::from(bumps.to_vec());
        bumps.retain(|bump| bump.main <= revision);
        // They are versions of the empty key, so of the compacted ones only the newest counts.
        let newest = bumps.back().copied();
        bumps.retain(|bump| bump.main > compacted || Some(*bump) == newest);
        StoreHash {
            compacted,
            revision,
            current_at: newest.map(|_| revision),
            bumps,
            next: Revision::NONE,
            hasher: Hasher::default(),
            bar: Bar::new("hash"),
        }
    }

    /// Hashes the next changes; returns the result after the last one.
    pub fn step<T: TreeRead>(&mut self, view: &View<'_, T>) -> Result<Option<u32>, mvcc::Error> {
        let (compacted, revision) = (self.compacted, self.revision);
        let current_at = match self.current_at {
            Some(known) => known,
            None if has_keys(view, revision)? => revision,
            // If no key exists, etcd hashes all that the compaction has left.
            None => compacted,
        };
        self.current_at = Some(current_at);
        let done = self.next.main.unsigned_abs();
        self.bar.show(done, revision.unsigned_abs());
        let mut events = Vec::new();
        let rest = view.history_part(self.next, revision, STEP_EVENTS, &mut |event| {
            events.push(*event);
            Ok(true)
        })?;
        view.retain_live(&mut events, compacted, current_at)?;
        for event in &events {
            while let Some(bump) = self.bumps.pop_front_if(|bump| *bump < event.revision) {
                add_bump(&mut self.hasher, bump);
            }
            hash_change(&mut self.hasher, event)?;
        }
        if let Some(next) = rest {
            self.next = next;
            return Ok(None);
        }
        for bump in self.bumps.drain(..) {
            add_bump(&mut self.hasher, bump);
        }
        Ok(Some(self.hasher.hash()))
    }
}

fn has_keys<T: TreeRead>(view: &View<'_, T>, revision: i64) -> Result<bool, mvcc::Error> {
    let mut found = false;
    view.scan_at(Interval::ALL, revision, &mut |_| {
        found = true;
        Ok(false)
    })?;
    Ok(found)
}

/// Adds a record that consists of its revision alone.
fn add_bump(hasher: &mut Hasher, revision: Revision) {
    hasher.add_bytes(&revision.main.to_be_bytes());
    hasher.add_bytes(b"_");
    hasher.add_bytes(&i64::from(revision.sub).to_be_bytes());
}
