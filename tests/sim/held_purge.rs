//! Tests what happens if readers hold the purge while somebody waits for its space.

use super::leases::{Harness, put};
use super::{MS, SECOND};
use quoin_node_base::messages::{DefragmentationFailure, FrontId, FrontMessage, PurgeHolder};
use quoin_protocol::api::{AlarmAction, AlarmKind, AlarmRequest, CompactRequest, Request};
use quoin_replica::messages::{ReplicaInput, TransferStage};

const FRONT: FrontId = FrontId(0);

/// The revisions that the compaction leaves to the purge.
const DEAD: u64 = 50;

/// Less than the five seconds for which `etcdctl` waits.
const SOON: u64 = 4 * SECOND;

#[derive(Debug, Clone, Copy)]
enum Reader {
    Transfer,
    Backup,
    Hash,
    Range,
    Watch,
}

impl Reader {
    const ALL: [Reader; 5] = [
        Reader::Transfer,
        Reader::Backup,
        Reader::Hash,
        Reader::Range,
        Reader::Watch,
    ];

    /// Reports to the replica that such a reader needs the whole history, or no longer does.
    fn report(self, harness: &mut Harness, on: bool) {
        let (front, oldest) = (FRONT, on.then_some(0));
        harness.node.send(match self {
            Reader::Transfer if on => ReplicaInput::SendingSnapshot(TransferStage::Begun),
            Reader::Transfer => ReplicaInput::SendingSnapshot(TransferStage::Sent),
            Reader::Backup => FrontMessage::HoldPurge { front, on }.into(),
            Reader::Hash => FrontMessage::Hashing { front, oldest }.into(),
            Reader::Range => FrontMessage::Reading { front, oldest }.into(),
            Reader::Watch => FrontMessage::WatchState { front, on, seen: 0 }.into(),
        });
        harness.settle();
    }
}

/// Returns a node with a history, and with the alarm *no space* if it `is_full`.
fn written(is_full: bool) -> Harness {
    let mut harness = Harness::new();
    harness.propose(&vec![put("key", 0); DEAD as usize + 1]);
    if is_full {
        alarm(&mut harness, AlarmAction::Activate);
    }
    harness
}

fn alarm(harness: &mut Harness, action: AlarmAction) {
    harness.propose(&[Request::Alarm(AlarmRequest {
        action,
        member_id: 1,
        alarm: Some(AlarmKind::NoSpace),
    })]);
}

fn compact(harness: &mut Harness, physical: bool) {
    let revision = harness.node.replica().state_machine().meta().revision;
    harness.propose(&[Request::Compact(CompactRequest { revision, physical })]);
}

fn defragment(harness: &mut Harness) {
    let (front, call) = (FRONT, 1 + harness.defragmentation_failures.len() as u64);
    harness.node.send(FrontMessage::Defragment { front, call });
    harness.settle();
}

fn removed(harness: &Harness) -> u64 {
    harness.node.replica().counts().purge.removed
}

#[test]
fn no_reader_holds_up_the_defragmentation_of_a_full_store() {
    for reader in Reader::ALL {
        let mut harness = written(true);
        reader.report(&mut harness, true);
        compact(&mut harness, false);
        defragment(&mut harness);
        assert_eq!(removed(&harness), 0, "{reader:?} may be about to end");
        harness.advance_clock(SOON);
        let freed = (harness.defragmented, removed(&harness));
        assert_eq!(freed, (1, DEAD), "{reader:?}");
    }
}

#[test]
fn no_reader_holds_up_the_physical_compaction_of_a_full_store() {
    for reader in Reader::ALL {
        let mut harness = written(true);
        reader.report(&mut harness, true);
        compact(&mut harness, true);
        harness.advance_clock(SOON);
        assert_eq!(removed(&harness), DEAD, "{reader:?}");
    }
}

#[test]
fn no_reader_that_begins_later_holds_up_the_defragmentation_of_a_full_store() {
    for reader in Reader::ALL {
        let mut harness = written(true);
        harness.node.are_jobs_stalled = true;
        compact(&mut harness, false);
        defragment(&mut harness);
        reader.report(&mut harness, true);
        // Operators do not always wait for one step before they take the next.
        alarm(&mut harness, AlarmAction::Deactivate);
        harness.node.are_jobs_stalled = false;
        harness.advance_clock(SOON);
        assert_eq!(harness.defragmented, 1, "{reader:?}");
    }
}

#[test]
fn no_reader_holds_up_refused_writes_and_the_next_purge_waits_again() {
    for reader in Reader::ALL {
        let mut harness = written(false);
        reader.report(&mut harness, true);
        compact(&mut harness, false);
        // Further refusals do not postpone the deadline.
        for _ in 0..SOON / SECOND {
            harness.node.send(FrontMessage::WritesNeedPurge);
            harness.advance_clock(SECOND);
        }
        assert_eq!(removed(&harness), DEAD, "{reader:?}");
        harness.propose(&[put("key", 0)]);
        compact(&mut harness, false);
        harness.advance_clock(SOON);
        let has_purged = removed(&harness) > DEAD;
        assert_eq!(has_purged, matches!(reader, Reader::Watch), "{reader:?}");
    }
}

#[test]
fn a_defragmentation_of_a_store_with_space_spares_the_reader_and_names_it() {
    let holders = [
        (Reader::Transfer, PurgeHolder::Transfer),
        (Reader::Backup, PurgeHolder::Backup),
        (Reader::Hash, PurgeHolder::Hash),
    ];
    for (reader, holder) in holders {
        let mut harness = written(false);
        reader.report(&mut harness, true);
        compact(&mut harness, false);
        defragment(&mut harness);
        harness.advance_clock(SOON);
        let failure = DefragmentationFailure::Held(holder);
        assert_eq!(harness.defragmentation_failures, [failure]);
        assert_eq!(removed(&harness), 0, "{reader:?}");

        // A reader that ends soon fails no call.
        defragment(&mut harness);
        harness.advance_clock(SECOND);
        reader.report(&mut harness, false);
        harness.advance_clock(SOON);
        assert_eq!((harness.defragmented, removed(&harness)), (2, DEAD));
    }
}

/// An operator may well save a backup first, while automatic compactions go on.
#[test]
fn a_backup_of_a_full_store_holds_a_purge_for_which_nobody_waits() {
    let mut harness = written(true);
    Reader::Backup.report(&mut harness, true);
    compact(&mut harness, false);
    harness.advance_clock(60 * SECOND);
    assert_eq!(removed(&harness), 0);
}

#[test]
fn a_backup_that_is_requested_during_a_defragmentation_begins_after_its_purge() {
    let mut harness = written(false);
    harness.node.are_jobs_stalled = true;
    compact(&mut harness, false);
    defragment(&mut harness);
    Reader::Backup.report(&mut harness, true);
    // The purge makes slow progress, for longer than a backup waits for one that makes none.
    for _ in 0..20 {
        harness.node.are_jobs_stalled = false;
        harness.node.turn(harness.now_ns).expect("nothing fails");
        harness.node.are_jobs_stalled = true;
        harness.advance_clock(300 * MS);
    }
    assert_eq!(harness.purge_holds, 0);
    harness.node.are_jobs_stalled = false;
    harness.advance_clock(SECOND);
    assert_eq!((harness.defragmented, harness.purge_holds), (1, 1));
}

#[test]
fn a_backup_does_not_wait_for_a_purge_that_stands_still() {
    let mut harness = written(true);
    harness.node.are_jobs_stalled = true;
    compact(&mut harness, false);
    defragment(&mut harness);
    Reader::Backup.report(&mut harness, true);
    harness.advance_clock(SOON);
    assert_eq!((harness.defragmented, harness.purge_holds), (0, 1));
}
