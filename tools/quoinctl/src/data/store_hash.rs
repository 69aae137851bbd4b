//! Computes the result of `HashKV` for a copy of a store.

use crate::error::{CommandError, failed};
use crate::progress::Bar;
use quoin_data::data_dir::convert::NewStore;
use quoin_etcd::hash::Hasher;
use quoin_state::apply::hash_change;
use quoin_storage::mvcc::{self, Revision, View};
use quoin_storage::tree::{Interval, TreeRead};

/// The number of changes that are hashed between two checks for signals.
const STEP_EVENTS: usize = 16_384;

/// Returns the hash that a server reports at `revision` if it is compacted at `compacted`.
pub fn hash_history(
    store: &mut NewStore,
    compacted: i64,
    revision: i64,
    check_signals: impl Fn() -> Result<(), CommandError>,
) -> Result<u32, CommandError> {
    // `etcdutl --bump-revision` has left these records, which the copy lacks. They are versions of the
    // empty key, so of the compacted ones only the newest counts.
    let mut bumps = store.bump_records().to_vec();
    let newest = bumps.last().copied();
    bumps.retain(|bump| bump.main > compacted || Some(*bump) == newest);
    // Of the compacted changes, etcd hashes those that are still current. If no key exists, it
    // hashes all that the compaction has left.
    let has_keys = store.read(|view| has_keys(view, revision));
    let current_at = if has_keys.map_err(failed)? || newest.is_some() {
        revision
    } else {
        compacted
    };
    let mut bumps = bumps.into_iter().peekable();
    let mut hasher = Hasher::default();
    let mut bar = Bar::new("hash");
    let mut next = Some(Revision::NONE);
    while let Some(from) = next {
        check_signals()?;
        bar.show(from.main.unsigned_abs(), revision.unsigned_abs());
        let rest = store.read(|view| {
            let mut events = Vec::new();
            let rest = view.history_part(from, revision, STEP_EVENTS, &mut |event| {
                events.push(*event);
                Ok(true)
            })?;
            view.retain_live(&mut events, compacted, current_at)?;
            for event in &events {
                while let Some(bump) = bumps.next_if(|bump| *bump < event.revision) {
                    add_bump(&mut hasher, bump);
                }
                hash_change(&mut hasher, event)?;
            }
            Ok(rest)
        });
        next = rest.map_err(failed)?;
    }
    bumps.for_each(|bump| add_bump(&mut hasher, bump));
    Ok(hasher.hash())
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
