//! Tracks the readers of all fronts, to decide how long the purge of compacted history has to wait.
//!
//! The purge waits for four kinds of readers. Each wait has an end that no client can postpone.
//!
//! - Watches that keep up receive every event, even if a compaction follows at once. The purge
//!   waits until they have received what it removes, for [`WATCH_PURGE_WAIT_MS`] at most.
//! - For long responses that began before the compaction, the purge waits
//!   [`READ_PURGE_WAIT_MS`] at most.
//! - For streamed snapshots, the purge waits [`limits::SNAPSHOT_HOLD_MS`] at most.
//! - A batch waits for the hashes of the history that began before its last compaction, for the same time
//!   at most. Later hashes need none of its events.
//!
//! The purge also waits while a snapshot is sent to another member, however long that takes.
//!
//! If writes wait for the space that the purge frees, it has a *deadline*. After that it waits only for
//! watches, and the other readers fail or begin again.

use crate::messages::{ReplicaOutput, TransferStage};
use quoin_node_base::messages::{FrontId, FrontInput, PurgeHolder};
use quoin_state::limits;
use quoin_storage::mvcc::Horizon;

/// How long after the end of a snapshot the log keeps more entries for the member that has received it.
const SNAPSHOT_CATCH_UP_MS: u64 = 30 * 60 * 1_000;
/// How long the purge of a compaction waits for live watches to receive the events that it removes.
const WATCH_PURGE_WAIT_MS: u64 = 1_000;
/// How long the purge waits for long responses that started before the compaction. A client that
/// reads nothing is disconnected after the same time.
const READ_PURGE_WAIT_MS: u64 = limits::STALLED_READER_DEADLINE_MS;

/// The time that readers get to end while somebody waits for the purge. `etcdctl` waits five seconds for
/// a whole command.
pub const READERS_GRACE_NS: u64 = 2_000_000_000;

/// The end of the waits for readers.
#[derive(Debug, Clone, Copy)]
struct Deadline {
    at_ns: u64,
    /// The deadline applies until the purge of the compaction at this revision is complete.
    compacted: i64,
}

/// The readers of all fronts.
#[derive(Debug)]
pub struct FrontReaders {
    /// For each front with watches, the revision up to which its live watches have received their
    /// events.
    seen: Vec<Option<i64>>,
    /// The end of the wait for watches; `None` while the purge need not wait for them.
    watches_until: Option<u64>,
    /// For each front, whether it streams snapshots.
    held: Vec<bool>,
    /// Fronts whose snapshots begin only after the current purge, which no longer waits for them.
    delayed: Vec<FrontId>,
    /// The compacted revision whose purge waits for snapshots, and the end of that wait. Later
    /// snapshots share this wait until that purge is done.
    held_until: Option<(i64, u64)>,
    /// For each front, the oldest revision that its long responses read.
    reads: Vec<Option<i64>>,
    /// The end of the wait for long responses; `None` while the purge need not wait for them.
    reads_until: Option<u64>,
    /// For each front, the oldest compaction beyond which its hashes need the history.
    hashes: Vec<Option<i64>>,
    /// The end of the wait for hashes; `None` while the purge need not wait for them.
    hashes_until: Option<u64>,
    /// The number of snapshots that are being sent to other members.
    transfers: usize,
    /// Until when the log keeps more entries, for a member that continues from a snapshot.
    catch_up_ns: u64,
    deadline: Option<Deadline>,
}

impl FrontReaders {
    pub fn new(fronts: u16) -> FrontReaders {
        FrontReaders {
            seen: vec![None; usize::from(fronts)],
            watches_until: None,
            held: vec![false; usize::from(fronts)],
            delayed: Vec::new(),
            held_until: None,
            reads: vec![None; usize::from(fronts)],
            reads_until: None,
            hashes: vec![None; usize::from(fronts)],
            hashes_until: None,
            transfers: 0,
            catch_up_ns: 0,
            deadline: None,
        }
    }

    /// Records whether a front has watches, and which revision they have reached.
    pub fn set_watch_state(&mut self, front: FrontId, on: bool, seen: i64) {
        if let Some(slot) = self.seen.get_mut(usize::from(front.0)) {
            *slot = on.then_some(seen);
        }
    }

    /// Notifies the fronts whose snapshots have waited for a purge, when that is done.
    pub fn start_delayed_snapshots(&mut self, now_ns: u64, out: &mut Vec<ReplicaOutput>) {
        if self
            .held_until
            .is_none_or(|(_, until_ns)| now_ns < until_ns)
        {
            for front in self.delayed.drain(..) {
                out.push(ReplicaOutput::Front(front, FrontInput::PurgeHeld));
            }
        }
    }

    /// Records that a front starts to stream snapshots, or has no more to stream.
    pub fn hold_purge(
        &mut self,
        front: FrontId,
        on: bool,
        now_ns: u64,
        out: &mut Vec<ReplicaOutput>,
    ) {
        let Some(held) = self.held.get_mut(usize::from(front.0)) else {
            return;
        };
        *held = on;
        match self.held_until {
            _ if !on => {}
            // The purge no longer waits for snapshots, so this snapshot begins after the purge.
            Some((_, until_ns)) if until_ns <= now_ns => self.delayed.push(front),
            _ => out.push(ReplicaOutput::Front(front, FrontInput::PurgeHeld)),
        }
    }

    /// Records that a snapshot for another member has begun or ended.
    pub fn count_transfer(&mut self, stage: TransferStage, now_ns: u64) {
        self.transfers = match stage {
            TransferStage::Begun => self.transfers + 1,
            TransferStage::Sent | TransferStage::Failed => self.transfers.saturating_sub(1),
        };
        if stage == TransferStage::Sent {
            self.catch_up_ns = now_ns + SNAPSHOT_CATCH_UP_MS * 1_000_000;
        }
    }

    /// Returns whether another member receives a snapshot, or still catches up after one.
    pub fn is_snapshot_followed(&self, now_ns: u64) -> bool {
        self.transfers > 0 || now_ns < self.catch_up_ns
    }

    /// Records the oldest revision that a front's long responses read.
    pub fn reads(&mut self, front: FrontId, oldest: Option<i64>) {
        if let Some(slot) = self.reads.get_mut(usize::from(front.0)) {
            *slot = oldest;
        }
    }

    /// Records the oldest compaction beyond which the hashes of a front need the history.
    pub fn hashes(&mut self, front: FrontId, oldest: Option<i64>) {
        if let Some(slot) = self.hashes.get_mut(usize::from(front.0)) {
            *slot = oldest;
        }
    }

    /// Returns whether a front computes a hash of the history.
    pub fn has_hashes(&self) -> bool {
        self.hashes.iter().any(Option::is_some)
    }

    /// Gives the purge of this compaction a deadline. If the purge has one already, its time stays.
    pub fn set_deadline(&mut self, compacted: i64, now_ns: u64) {
        let at_ns = self.deadline_ns().min(now_ns + READERS_GRACE_NS);
        self.deadline = Some(Deadline { at_ns, compacted });
    }

    /// Removes the deadline if the purge of its compaction is complete.
    pub fn review_deadline(&mut self, has_purged: impl FnOnce(i64) -> bool) {
        self.deadline
            .take_if(|deadline| has_purged(deadline.compacted));
    }

    /// Returns whether writes wait for the space that the purge frees.
    pub fn has_deadline(&self) -> bool {
        self.deadline.is_some()
    }

    fn deadline_ns(&self) -> u64 {
        self.deadline.map_or(u64::MAX, |deadline| deadline.at_ns)
    }

    /// Returns a reader for which a purge with work left waits, and may wait for minutes.
    pub fn holder(&self, now_ns: u64) -> Option<PurgeHolder> {
        let is_ahead = |until_ns| now_ns < until_ns;
        let waits_for_backups = self
            .held_until
            .is_some_and(|(_, until_ns)| is_ahead(until_ns));
        if self.has_deadline() {
            None
        } else if self.transfers > 0 {
            Some(PurgeHolder::Transfer)
        } else if waits_for_backups && self.held.contains(&true) {
            Some(PurgeHolder::Backup)
        } else if self.hashes_until.is_some_and(is_ahead) {
            Some(PurgeHolder::Hash)
        } else {
            None
        }
    }

    /// Returns when the purge may go on, if its next batch was closed for this compacted revision.
    pub fn hash_wait_end(&mut self, closed_for: Option<i64>, now_ns: u64) -> u64 {
        let mut hashes = self.hashes.iter().flatten();
        let is_needed = closed_for.is_some_and(|batch| hashes.any(|hash| *hash < batch));
        let wait_ms = limits::SNAPSHOT_HOLD_MS;
        wait_end(&mut self.hashes_until, is_needed, wait_ms, now_ns).min(self.deadline_ns())
    }

    /// Returns when the history before the newest compaction may be purged. It may be purged at
    /// once, unless a front still needs it for live watches or for long responses, or streams a
    /// snapshot. `pending` says whether there is anything left to remove.
    pub fn purge_at(&mut self, horizon: &Horizon, pending: bool, now_ns: u64) -> u64 {
        self.held_until
            .take_if(|(compacted, _)| !pending || horizon.kept > *compacted);
        if !pending {
            self.watches_until = None;
            self.reads_until = None;
            return 0;
        }
        let deadline_ns = self.deadline_ns();
        if self.transfers > 0 && now_ns < deadline_ns {
            return deadline_ns;
        }
        let held_ns = self.snapshot_wait_end(horizon, now_ns).min(deadline_ns);
        if horizon.kept >= horizon.compacted {
            // Only snapshots can still see what is being removed now.
            self.watches_until = None;
            self.reads_until = None;
            return held_ns;
        }
        let compacted = horizon.compacted;
        let needed = |by: &[Option<i64>]| by.iter().flatten().any(|revision| *revision < compacted);
        let for_watches = wait_end(
            &mut self.watches_until,
            needed(&self.seen),
            WATCH_PURGE_WAIT_MS,
            now_ns,
        );
        let for_reads = wait_end(
            &mut self.reads_until,
            needed(&self.reads),
            READ_PURGE_WAIT_MS,
            now_ns,
        );
        for_watches.max(for_reads.min(deadline_ns)).max(held_ns)
    }

    /// Returns when the purge stops waiting for snapshots. Snapshots that begin during the wait do
    /// not extend it; otherwise a series of snapshots could keep history for ever.
    fn snapshot_wait_end(&mut self, horizon: &Horizon, now_ns: u64) -> u64 {
        if !self.held.contains(&true) {
            return 0;
        }
        let until_ns = now_ns + limits::SNAPSHOT_HOLD_MS * 1_000_000;
        let (_, until_ns) = self.held_until.get_or_insert((horizon.compacted, until_ns));
        *until_ns
    }
}

/// Returns when the purge stops waiting for watches, long responses or hashes. Compactions during the
/// wait do not extend it; otherwise a slow client could delay one purge after the other.
fn wait_end(until_ns: &mut Option<u64>, is_needed: bool, wait_ms: u64, now_ns: u64) -> u64 {
    if !is_needed {
        *until_ns = None;
        return 0;
    }
    *until_ns.get_or_insert(now_ns + wait_ms * 1_000_000)
}

#[cfg(test)]
mod tests {
    use super::*;

    const FRONT: FrontId = FrontId(1);

    fn horizon(revision: i64, compacted: i64, kept: i64) -> Horizon {
        Horizon {
            revision,
            compacted,
            kept,
        }
    }

    #[test]
    fn a_purge_waits_for_watches_that_keep_up_and_not_for_long() {
        let wait = WATCH_PURGE_WAIT_MS * 1_000_000;
        let mut front_readers = FrontReaders::new(3);
        assert_eq!(
            front_readers.purge_at(&horizon(9, 5, 1), true, 10),
            0,
            "nobody watches"
        );
        front_readers.set_watch_state(FRONT, true, 4);
        assert_eq!(
            front_readers.purge_at(&horizon(9, 5, 5), true, 10),
            0,
            "all is purged"
        );
        assert_eq!(
            front_readers.purge_at(&horizon(9, 5, 1), true, 10),
            10 + wait
        );
        assert_eq!(
            front_readers.purge_at(&horizon(9, 5, 1), true, 20),
            10 + wait
        );
        // Other compactions during the wait do not extend it.
        assert_eq!(
            front_readers.purge_at(&horizon(9, 8, 1), true, 30),
            10 + wait
        );
        front_readers.set_watch_state(FRONT, true, 7);
        assert_eq!(
            front_readers.purge_at(&horizon(9, 8, 1), true, 40),
            10 + wait
        );
        front_readers.set_watch_state(FRONT, true, 8);
        assert_eq!(front_readers.purge_at(&horizon(9, 8, 1), true, 50), 0);
    }

    #[test]
    fn a_purge_waits_for_a_snapshot() {
        let hold = limits::SNAPSHOT_HOLD_MS * 1_000_000;
        let (mut front_readers, mut out) = (FrontReaders::new(3), Vec::new());
        front_readers.hold_purge(FRONT, true, 10, &mut out);
        assert!(matches!(
            out[..],
            [ReplicaOutput::Front(FRONT, FrontInput::PurgeHeld)]
        ));
        assert_eq!(
            front_readers.purge_at(&horizon(9, 5, 1), true, 20),
            20 + hold
        );
        front_readers.hold_purge(FRONT, false, 30, &mut out);
        assert_eq!(front_readers.purge_at(&horizon(9, 5, 1), true, 40), 0);
        assert_eq!(out.len(), 1);
    }

    #[test]
    fn a_purge_waits_once_for_snapshots_that_follow_each_other() {
        let hold = limits::SNAPSHOT_HOLD_MS * 1_000_000;
        let (mut front_readers, mut out) = (FrontReaders::new(3), Vec::new());
        let held = |out: &mut Vec<ReplicaOutput>| {
            let held = |output: &ReplicaOutput| {
                matches!(output, ReplicaOutput::Front(_, FrontInput::PurgeHeld))
            };
            out.drain(..).filter(held).count()
        };
        front_readers.hold_purge(FRONT, true, 10, &mut out);
        assert_eq!(
            front_readers.purge_at(&horizon(9, 5, 1), true, 20),
            20 + hold
        );
        // Other snapshots begin before the first has ended, and one more after a moment without
        // snapshots. None of them extends the wait.
        front_readers.hold_purge(FrontId(0), true, 1_000, &mut out);
        front_readers.hold_purge(FRONT, true, 2_000, &mut out);
        assert_eq!(
            front_readers.purge_at(&horizon(9, 7, 1), true, 3_000),
            20 + hold
        );
        front_readers.hold_purge(FRONT, false, 4_000, &mut out);
        front_readers.hold_purge(FrontId(0), false, 4_000, &mut out);
        assert_eq!(front_readers.purge_at(&horizon(9, 7, 2), true, 4_000), 0);
        front_readers.hold_purge(FRONT, true, 5_000, &mut out);
        assert_eq!(
            front_readers.purge_at(&horizon(9, 7, 2), true, 5_000),
            20 + hold
        );
        assert_eq!(held(&mut out), 4);
        // A snapshot that arrives while the purge is running begins after it.
        let late = 20 + hold;
        front_readers.hold_purge(FrontId(2), true, late, &mut out);
        assert_eq!(front_readers.purge_at(&horizon(9, 7, 3), true, late), late);
        front_readers.start_delayed_snapshots(late, &mut out);
        // The purge removes the last compacted changes.
        assert_eq!(front_readers.purge_at(&horizon(9, 5, 5), true, late), late);
        front_readers.start_delayed_snapshots(late, &mut out);
        assert_eq!(held(&mut out), 0);
        assert_eq!(front_readers.purge_at(&horizon(9, 7, 7), false, late), 0);
        front_readers.start_delayed_snapshots(late, &mut out);
        assert_eq!(held(&mut out), 1);
        // The next purge waits again.
        let next = front_readers.purge_at(&horizon(9, 8, 7), true, late + 5);
        assert_eq!(next, late + 5 + hold);
    }

    #[test]
    fn a_purge_waits_once_for_answers_that_began_before_the_compaction() {
        let wait_ns = READ_PURGE_WAIT_MS * 1_000_000;
        let mut front_readers = FrontReaders::new(2);
        front_readers.reads(FrontId(1), Some(40));
        // These long responses read a revision that the compaction keeps.
        assert_eq!(front_readers.purge_at(&horizon(100, 40, 10), true, 5), 0);
        assert_eq!(
            front_readers.purge_at(&horizon(100, 50, 10), true, 5),
            5 + wait_ns
        );
        // Other compactions during the wait do not extend it.
        assert_eq!(
            front_readers.purge_at(&horizon(100, 60, 10), true, 900),
            5 + wait_ns
        );
        front_readers.reads(FrontId(1), Some(55));
        front_readers.reads(FrontId(0), Some(60));
        assert_eq!(
            front_readers.purge_at(&horizon(100, 60, 10), true, 1_000),
            5 + wait_ns
        );
        front_readers.reads(FrontId(1), None);
        assert_eq!(
            front_readers.purge_at(&horizon(100, 60, 10), true, 1_000),
            0
        );
        // The next compaction starts a new wait.
        assert_eq!(
            front_readers.purge_at(&horizon(100, 70, 10), true, 2_000),
            2_000 + wait_ns
        );
        assert_eq!(
            front_readers.purge_at(&horizon(100, 70, 70), true, 3_000),
            0
        );
    }
}
