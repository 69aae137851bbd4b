//! Computes the hash of the history up to a revision, in slices, with the same result as etcd.
//!
//! The result is that of the store when the hash began, so the purge of later compactions waits for the hash. The store
//! grows while the purge waits; to bound that growth, the hash then reads several slices in a step.

use crate::flow_control::turn::SliceResult;
use quoin_etcd::hash::{self, Hasher};
use quoin_protocol::api::Header;
use quoin_state::apply::{CompactionHash, Failure, hash_change};
use quoin_state::limits;
use quoin_storage::mvcc::state::StateKind;
use quoin_storage::mvcc::{self, EVENT_COST, LiveEvents, Revision, View};
use quoin_storage::tree::{Interval, TreeId, TreeRead};

/// A hash of the history reads this many bytes for each by which the store grows meanwhile. The purge waits
/// for it, so this bounds the space that it costs.
const HASH_BYTES_PER_GROWTH: u64 = 16;
/// The slices that such a hash reads in one turn while it lags behind that rate.
const HASH_SLICES_MAX: usize = 64;

/// A hash that is being computed.
#[derive(Debug)]
pub struct HashStream {
    header: Header,
    /// The last revision to hash.
    revision: i64,
    /// Whether the client chose `revision`.
    named: bool,
    /// Whether the rest of the state is hashed after the history.
    all: bool,
    /// The compacted revision at the beginning.
    compacted: i64,
    /// See [`HashStream::needs_history_after`].
    needed_after: i64,
    covered: Covered,
    /// Changes that `covered` does not include are hashed only if they determine the value of their
    /// key at this revision.
    stands_at: i64,
    stage: Stage,
    hasher: Hasher,
    /// The first change that is not hashed yet.
    next: Revision,
    pace: Pace,
}

/// What the next slice of a hash does.
#[derive(Debug)]
enum Stage {
    /// Looks for a key that exists at the revision, from this one on.
    FindKey(Vec<u8>),
    /// Finds the live ones among the changes that are not covered, and hashes them.
    Uncovered(LiveEvents),
    /// Hashes the covered changes.
    Covered,
    /// Hashes the state tree, from this key on.
    State(Vec<u8>),
    Complete,
}

/// Compares the progress of a hash with the growth of the store, both in the bytes that the quota counts.
#[derive(Debug, Default)]
struct Pace {
    /// The size of the store at the first step.
    first_store_bytes: Option<u64>,
    due_bytes: u64,
    read_bytes: u64,
}

impl Pace {
    fn measure(&mut self, store_bytes: u64) {
        let first = *self.first_store_bytes.get_or_insert(store_bytes);
        self.due_bytes = store_bytes.saturating_sub(first) * HASH_BYTES_PER_GROWTH;
    }

    fn lags(&self) -> bool {
        self.read_bytes < self.due_bytes
    }
}

/// The changes that the hash always includes, even if their keys have changed since.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Covered {
    /// Changes after this revision are included.
    after: i64,
    /// The CRC of all these changes and their length in bytes, if the purge may have removed some
    /// of them.
    purged: Option<(u32, u64)>,
}

impl Covered {
    /// Returns the changes to include: usually those after the last compaction. But if the client names the compacted
    /// revision itself, etcd returns the hash from before that compaction. The changes since the compaction before it
    /// are then included, from their stored CRC if that is complete.
    fn of<T: TreeRead>(view: &View<'_, T>, named_revision: i64) -> Result<Covered, Failure> {
        let compacted = view.horizon().compacted;
        if named_revision != 0
            && named_revision == compacted
            && let Some(hash) = CompactionHash::load(view.tree())?
        {
            let whole = hash.is_complete(compacted);
            return Ok(Covered {
                after: hash.after,
                purged: whole.then_some((hash.crc, hash.bytes)),
            });
        }
        Ok(Covered {
            after: compacted,
            purged: None,
        })
    }
}

impl HashStream {
    /// Hashes the history up to a revision, or up to the newest one if `revision` is 0. With `all`,
    /// hashes the rest of the state, too.
    pub fn new<T: TreeRead>(
        view: &View<'_, T>,
        header: Header,
        revision: i64,
        all: bool,
    ) -> Result<HashStream, Failure> {
        let horizon = view.horizon();
        let covered = Covered::of(view, revision)?;
        let named = revision != 0;
        let revision = if named { revision } else { horizon.revision };
        let needed_after = match covered.purged {
            Some(_) => horizon.compacted,
            None => covered.after,
        };
        let mut hash = HashStream {
            header: Header {
                revision: horizon.revision,
                ..header
            },
            revision,
            named,
            all,
            compacted: horizon.compacted,
            // The first compaction raises `kept` to 0 before anything is purged. With a lower value here, `step` would
            // take that for a purge of needed changes, and begin again.
            needed_after: needed_after.max(horizon.kept).max(0),
            covered,
            stands_at: revision,
            stage: Stage::Covered,
            hasher: Hasher::default(),
            next: Revision::NONE,
            pace: Pace::default(),
        };
        // With a revision below 0 there is no history to hash.
        if revision > 0 {
            view.resolve(revision)?;
            let can_be_empty = hash.compacted > 0 && covered.after == hash.compacted;
            hash.stage = if can_be_empty {
                Stage::FindKey(Vec::new())
            } else {
                hash.history_stage(view)?
            };
        }
        Ok(hash)
    }

    /// Returns the compaction that the purge must not pass.
    pub fn needs_history_after(&self) -> i64 {
        self.needed_after
    }

    /// Returns the next change that is read.
    pub fn position(&self) -> Revision {
        match &self.stage {
            Stage::Uncovered(live) => live.next_unread().unwrap_or(self.next),
            _ => self.next,
        }
    }

    /// Returns how many slices the next step probably reads.
    pub fn slices_in_next_step(&self) -> usize {
        if self.pace.lags() { HASH_SLICES_MAX } else { 1 }
    }

    /// Returns the bytes of memory that the hash holds.
    pub fn memory(&self) -> usize {
        match &self.stage {
            Stage::Uncovered(live) => live.memory(),
            _ => 0,
        }
    }

    /// Processes one slice, or several if the store, which has this size, grows quickly.
    pub fn step<T: TreeRead>(
        &mut self,
        view: &View<'_, T>,
        store_bytes: u64,
        out: &mut Vec<u8>,
    ) -> Result<SliceResult, Failure> {
        if view.horizon().kept > self.needed_after {
            // The purge may have removed changes that the hash needs: it had begun before it learned of this hash, or
            // has waited long enough. So the hash begins again, at the newest revision unless the client has named one.
            let revision = if self.named { self.revision } else { 0 };
            *self = HashStream::new(view, self.header, revision, self.all)?;
        }
        self.pace.measure(store_bytes);
        for _ in 0..HASH_SLICES_MAX {
            self.slice(&view.unpurged())?;
            if matches!(self.stage, Stage::Complete) {
                self.encode(out);
                return Ok(SliceResult::Complete);
            }
            if !self.pace.lags() {
                break;
            }
        }
        Ok(SliceResult::Working)
    }

    fn slice<T: TreeRead>(&mut self, view: &View<'_, T>) -> Result<(), Failure> {
        self.stage = match std::mem::replace(&mut self.stage, Stage::Complete) {
            Stage::FindKey(from) => self.find_key(view, &from)?,
            Stage::Uncovered(live) => self.add_uncovered(view, live)?,
            Stage::Covered => self.add_covered(view)?,
            Stage::State(from) => match add_state(view.tree(), &mut self.hasher, &from)? {
                Some(next) => Stage::State(next),
                None => Stage::Complete,
            },
            Stage::Complete => Stage::Complete,
        };
        Ok(())
    }

    /// Continues to look for a key that exists at the revision. If there is none, etcd hashes the state at
    /// the compaction.
    ///
    /// This takes several slices if many keys were created or deleted since.
    fn find_key<T: TreeRead>(&mut self, view: &View<'_, T>, from: &[u8]) -> Result<Stage, Failure> {
        let rest = Interval {
            start: from,
            end: None,
        };
        let mut steps = limits::SLICE_ENTRIES as u64;
        let mut found = false;
        let next = view.scan_part(rest, self.revision, false, &mut steps, &mut |_| {
            found = true;
            Ok(false)
        })?;
        match next {
            _ if found => {}
            Some(next) => return Ok(Stage::FindKey(next)),
            None => self.stands_at = self.compacted,
        }
        self.history_stage(view)
    }

    /// Returns the stage that hashes the next change.
    fn history_stage<T: TreeRead>(&self, view: &View<'_, T>) -> Result<Stage, Failure> {
        let uncovered = self.next..Revision::first(self.covered.after + 1);
        if uncovered.is_empty() {
            return Ok(Stage::Covered);
        }
        let live = LiveEvents::new(view, uncovered, self.stands_at)?;
        Ok(Stage::Uncovered(live))
    }

    fn add_uncovered<T: TreeRead>(
        &mut self,
        view: &View<'_, T>,
        mut live: LiveEvents,
    ) -> Result<Stage, Failure> {
        if live.next_unread().is_some() {
            let bytes_max = limits::CHUNK_BYTES as u64;
            self.pace.read_bytes += live.collect(view, limits::SLICE_ENTRIES, bytes_max)?;
            return Ok(Stage::Uncovered(live));
        }
        self.add_changes(view, live.end(), Some(&live))?;
        if self.next < live.end() {
            return Ok(Stage::Uncovered(live));
        }
        self.history_stage(view)
    }

    fn add_covered<T: TreeRead>(&mut self, view: &View<'_, T>) -> Result<Stage, Failure> {
        if let Some((crc, bytes)) = self.covered.purged {
            self.hasher.append(crc, bytes);
        } else if self.revision > 0 {
            let end = Revision::first(self.revision + 1);
            self.add_changes(view, end, None)?;
            if self.next < end {
                return Ok(Stage::Covered);
            }
        }
        if self.all {
            return Ok(Stage::State(Vec::new()));
        }
        Ok(Stage::Complete)
    }

    /// Hashes the next changes before `end`, as many as a slice has: all of them, or only the `live` ones.
    fn add_changes<T: TreeRead>(
        &mut self,
        view: &View<'_, T>,
        end: Revision,
        live: Option<&LiveEvents>,
    ) -> Result<(), mvcc::Error> {
        let mut bytes = 0;
        let rest = view.history_part(self.next, end.main, limits::SLICE_ENTRIES, &mut |event| {
            if event.revision >= end || bytes >= limits::CHUNK_BYTES {
                return Ok(false);
            }
            bytes += event.key.len() + event.value.len() + EVENT_COST as usize;
            if live.is_none_or(|live| live.contains(event)) {
                hash_change(&mut self.hasher, event)?;
            }
            Ok(true)
        })?;
        self.pace.read_bytes += bytes as u64;
        self.next = rest.map_or(end, |rest| rest.min(end));
        Ok(())
    }

    fn encode(&self, out: &mut Vec<u8>) {
        let revisions = (!self.all).then_some((self.covered.after, self.revision));
        hash::encode(&self.header, self.hasher.hash(), revisions, out);
    }
}

/// Adds the entries of the state tree to the hash; returns the key at which to continue.
fn add_state<T: TreeRead>(
    tree: &T,
    hasher: &mut Hasher,
    from: &[u8],
) -> Result<Option<Vec<u8>>, Failure> {
    // Members with the same data must have the same hash, but may differ in the progress of the purge, so that is left
    // out. The records of the members and the key of the tokens are left out, too, as they are in backups.
    let left_out = StateKind::PURGE.0..StateKind::AUTH.0;
    let rest = Interval {
        start: from,
        end: Some(&[StateKind::TOKEN_KEY.0]),
    };
    let mut entries = 0;
    let mut next = None;
    let scanned = tree.scan(TreeId::State, rest, &mut |key, value| {
        if key.first().is_some_and(|kind| left_out.contains(kind)) {
            return true;
        }
        if entries == limits::SLICE_ENTRIES {
            next = Some(key.to_vec());
            return false;
        }
        entries += 1;
        hasher.add_bytes(key);
        hasher.add_bytes(value);
        true
    });
    scanned.map_err(mvcc::Error::from)?;
    Ok(next)
}

#[cfg(test)]
mod tests {
    use super::*;
    use quoin_storage::mvcc::{Meta, WriteTxn};
    use quoin_storage::tree::model::ModelTree;

    #[test]
    fn the_hash_of_the_state_covers_what_a_backup_contains() {
        for kind in 1..=StateKind::TOKEN_KEY.0 {
            let (mut tree, mut hasher) = (ModelTree::new(), Hasher::resume(0));
            mvcc::state::put(&mut tree, StateKind(kind), b"name", b"value").unwrap();
            assert_eq!(add_state(&tree, &mut hasher, b"").unwrap(), None);
            assert_eq!(hasher.hash() != 0, matches!(kind, 1..=3 | 8), "{kind}");
        }
    }

    #[test]
    fn keys_that_are_newer_than_the_revision_are_skipped_in_slices() {
        const SLICES: usize = 5;
        let (mut tree, mut meta) = (ModelTree::new(), Meta::default());
        let newer = (0..SLICES * limits::SLICE_ENTRIES).map(|n| n.to_be_bytes().to_vec());
        for keys in [vec![b"y".to_vec()], vec![b"z".to_vec()], newer.collect()] {
            let mut txn = WriteTxn::begin(&mut tree, &mut meta);
            for key in keys {
                txn.put(&key, b"v", 0).unwrap();
            }
            txn.finish();
        }
        mvcc::compact(&mut meta, 2).unwrap();
        let view = View::new(&tree, meta.horizon());
        let mut hash = HashStream::new(&view, Header::default(), 3, false).unwrap();
        for _ in 0..SLICES {
            let slice = hash.step(&view, 0, &mut Vec::new()).unwrap();
            assert_eq!(slice, SliceResult::Working);
            assert!(matches!(hash.stage, Stage::FindKey(_)));
        }
        hash.step(&view, 0, &mut Vec::new()).unwrap();
        assert!(matches!(hash.stage, Stage::Uncovered(_)));
    }

    /// A store whose keys were written twice, in scattered order, with a compaction in between.
    struct Store {
        tree: ModelTree,
        meta: Meta,
        puts: u64,
    }

    impl Store {
        const KEYS: u64 = 8 * limits::SLICE_ENTRIES as u64;

        fn new() -> Store {
            let mut store = Store {
                tree: ModelTree::new(),
                meta: Meta::default(),
                puts: 0,
            };
            store.write(Store::KEYS * 3 / 2);
            store.compact();
            store.write(Store::KEYS / 4);
            store
        }

        fn write(&mut self, puts: u64) {
            for _ in 0..puts {
                self.puts += 1;
                let key = (self.puts * 389 % Store::KEYS).to_be_bytes();
                let mut txn = WriteTxn::begin(&mut self.tree, &mut self.meta);
                txn.put(&key, b"value", 0).unwrap();
                txn.finish();
            }
        }

        fn compact(&mut self) {
            let newest = self.meta.revision;
            mvcc::compact(&mut self.meta, newest).unwrap();
        }

        /// Returns the response to `HashKV`, and its number of steps. `between` runs after each.
        fn hash(&mut self, mut between: impl FnMut(&mut Store)) -> (Vec<u8>, usize) {
            let view = View::new(&self.tree, self.meta.horizon());
            let mut hash = HashStream::new(&view, Header::default(), 0, false).unwrap();
            let (mut out, mut steps) = (Vec::new(), 0);
            while out.is_empty() {
                let view = View::new(&self.tree, self.meta.horizon());
                hash.step(&view, self.meta.live_bytes, &mut out).unwrap();
                between(self);
                steps += 1;
                assert!(steps < 100, "the hash does not end");
            }
            (out, steps)
        }
    }

    #[test]
    fn a_hash_outlasts_compactions_and_outruns_the_writes() {
        let (expected, quiet_steps) = Store::new().hash(|_| {});
        let (response, steps) = Store::new().hash(|store| {
            store.write(limits::SLICE_ENTRIES as u64);
            store.compact();
        });
        assert_eq!(response, expected);
        assert!(quiet_steps > 20 && steps <= 4, "{quiet_steps}, {steps}");
    }

    #[test]
    fn a_hash_that_the_purge_overtakes_begins_again_at_the_newest_revision() {
        let mut store = Store::new();
        let mut is_first = true;
        let (response, _) = store.hash(|store| {
            if std::mem::take(&mut is_first) {
                store.write(10);
                store.compact();
                while !mvcc::compact_step(&mut store.tree, &mut store.meta, 2_000).unwrap() {}
            }
        });
        assert_eq!(response, store.hash(|_| {}).0);
    }
}
