//! Tests a full disk: writes that add data are refused and the alarm is raised; operations that
//! free space continue, and so do reads and checkpoints; and only a request that disarms the alarm
//! allows new data again.

mod claims;
mod expiry;
mod freed_space;

use super::leases::{Harness, grant, put};
use super::node::Settings;
use super::{SECOND, rules};
use quoin_node_base::messages::FrontMessage;
use quoin_protocol::api::{
    Alarm, AlarmAction, AlarmKind, AlarmRequest, CompactRequest, DeleteRangeRequest, PutRequest,
    Request,
};
use quoin_state::apply::{alarms, is_raised};
use quoin_state::limits;
use quoin_storage::disk::sim::SimDisk;

const MIB: u64 = 1 << 20;
/// The most space that purging three events may need.
const KEPT: u64 = 3 * limits::PURGE_PAGES_MAX * 4096;

fn settings(boot: u64) -> Settings {
    let mut settings = rules::settings(boot);
    settings.segment_bytes = 64 * 4096;
    settings.tree.reserve_file_bytes = MIB;
    settings.tree.dirty_bytes_max = 8 * MIB;
    settings.checkpoint.interval_ns = SECOND;
    settings.checkpoint.log_bytes = 200_000;
    settings.checkpoint.reserve_kept = KEPT / 2;
    settings
}

/// Settings with a reserve that is large enough for the longest keys.
fn settings_of_long_keys(boot: u64) -> Settings {
    let mut settings = settings(boot);
    settings.tree.reserve_file_bytes = 3 * MIB;
    settings.checkpoint.reserve_kept = KEPT;
    settings
}

impl Harness {
    /// Puts one key; returns whether the put was refused.
    fn put_refused(&mut self, number: u64) -> bool {
        let key = format!("key-{number:06}");
        let put = PutRequest::new(key.as_bytes(), &[b'v'; 2_000]);
        let before = self.failed;
        self.propose(&[Request::Put(put)]);
        self.failed > before
    }

    /// Puts keys without a value, `count` in each batch. `lease` is 0 for keys without a lease.
    fn put_keys(&mut self, keys: &[String], lease: i64, count: usize) {
        for keys in keys.chunks(count) {
            let puts: Vec<_> = keys.iter().map(|key| put(key, lease)).collect();
            self.propose(&puts);
        }
    }

    /// Lets checkpoints write what was put, and then limits the free space on the disk.
    fn leave_space(&mut self, bytes: u64) {
        self.advance_clock(3 * SECOND);
        assert_eq!(self.failed, 0);
        let used = self.disk.used_bytes();
        self.disk.set_capacity(used + bytes);
    }

    /// Puts until one is refused, and lets the alarm be raised.
    fn fill(&mut self) -> u64 {
        let mut number = 0;
        while !self.put_refused(number) {
            number += 1;
            assert!(number < 20_000, "the disk has no end");
            self.advance_clock(SECOND / 50);
        }
        self.advance_clock(SECOND);
        number
    }

    /// Deletes one key; returns whether the delete was refused.
    fn delete_refused(&mut self, key: &str) -> bool {
        let before = self.failed;
        self.delete(key.as_bytes(), b"");
        self.failed > before
    }

    /// Deletes an interval, or one key if `range_end` is empty.
    fn delete(&mut self, key: &[u8], range_end: &[u8]) {
        let delete = DeleteRangeRequest::new(key, range_end);
        self.propose(&[Request::DeleteRange(delete)]);
    }

    /// Compacts all of history, and waits until it is purged.
    fn compact(&mut self) {
        let failed = self.failed;
        let revision = self.node.replica().state_machine().meta().revision;
        self.propose(&[Request::Compact(CompactRequest {
            revision,
            physical: false,
        })]);
        assert_eq!(self.failed, failed, "a compaction was refused");
        let mut waited = 0;
        while self.node.replica().state_machine().has_purge_work() {
            self.advance_clock(SECOND);
            waited += 1;
            assert!(waited < 1_000, "the compaction goes on");
        }
        self.advance_clock(2 * SECOND);
    }

    fn raised(&self) -> Vec<Alarm> {
        let snapshot = self.node.reader.pin();
        let raised = alarms(&snapshot, None).expect("a sound tree");
        let meta = self.node.replica().state_machine().meta();
        assert_eq!(is_raised(meta, AlarmKind::NoSpace), !raised.is_empty());
        raised
    }

    fn disarm(&mut self) {
        self.propose(&[Request::Alarm(AlarmRequest {
            action: AlarmAction::Deactivate,
            member_id: 1,
            alarm: Some(AlarmKind::NoSpace),
        })]);
    }

    /// Runs the turns that the replica asks for without delay, such as those of a long delete.
    fn finish_work(&mut self) {
        for _ in 0..10_000 {
            if !self.node.next.now {
                return;
            }
            self.settle();
        }
        panic!("the replica never finishes its work");
    }

    fn delete_all(&mut self) {
        let failed = self.failed;
        self.delete(b"key-", b"key.");
        self.finish_work();
        assert_eq!(self.failed, failed, "what frees is not refused");
        self.compact();
    }
}

const ALARM: Alarm = Alarm {
    kind: AlarmKind::NoSpace,
    member_id: 1,
};

#[test]
fn a_full_disk_raises_the_alarm_and_deletes_and_compaction_go_on() {
    let disk = SimDisk::new(5);
    disk.set_capacity(6 * MIB);
    let mut harness = Harness::on(disk, settings);
    let written = harness.fill();
    assert!(written > 100, "{written} writes");
    assert_eq!(harness.raised(), [ALARM]);
    assert!(harness.put_refused(0), "what replaces adds, too");
    assert_eq!(harness.keys().0.len() as u64, written, "reads go on");
    // Neither more space nor a restart disarms the alarm: only an operator can.
    harness.delete_all();
    harness.disk.set_capacity(100 * MIB);
    harness.advance_clock(5 * SECOND);
    assert_eq!(harness.raised(), [ALARM]);
    assert!(harness.put_refused(0));
    for power in [false, true] {
        harness.restart(power, SECOND);
        assert_eq!(harness.raised(), [ALARM]);
        assert!(harness.put_refused(0));
    }
    harness.disarm();
    assert_eq!(harness.raised(), []);
    assert!(!harness.put_refused(0));
    harness.advance_clock(5 * SECOND);
    assert_eq!(harness.raised(), [], "nothing was refused since");
}

#[test]
fn a_disk_that_is_still_full_raises_the_alarm_again() {
    let disk = SimDisk::new(6);
    disk.set_capacity(6 * MIB);
    let mut harness = Harness::on(disk, settings);
    harness.fill();
    assert_eq!(harness.raised(), [ALARM]);
    harness.disarm();
    assert_eq!(harness.raised(), []);
    assert!(harness.put_refused(0), "there is no more space than before");
    assert_eq!(harness.raised(), [ALARM]);
    assert_eq!(harness.refused_early, 0, "the alarm comes first");
    harness.delete_all();
    harness.disarm();
    assert!(!harness.put_refused(0), "what was freed is used");
}

#[test]
fn a_log_without_space_raises_the_alarm_as_soon_as_it_has_some() {
    let disk = SimDisk::new(7);
    let mut harness = Harness::on(disk, settings);
    for number in 0..50 {
        assert!(!harness.put_refused(number));
    }
    // From now on the disk is full: the tree keeps its reserve, and the log cannot create a
    // segment.
    let used = harness.disk.used_bytes();
    harness.disk.set_capacity(used);
    let mut refused = false;
    for number in 0..400 {
        refused |= harness.put_refused(number);
    }
    assert!(refused, "a log that is full takes no writes");
    harness.disk.set_capacity(100 * MIB);
    harness.advance_clock(5 * SECOND);
    assert_eq!(harness.raised(), [ALARM]);
    harness.disarm();
    assert!(!harness.put_refused(0));
}

/// Clients only delete, on a disk on which other processes take all free space at any moment.
/// Deletes continue until their history has used up its part of the reserve. A compaction always
/// succeeds and frees that part again, so in the end all keys are deleted. No checkpoint fails, and
/// every start succeeds.
#[test]
fn deletes_compactions_checkpoints_and_starts_go_on_while_others_take_all_space() {
    let mut harness = Harness::on(SimDisk::new(11), settings_of_long_keys);
    let keys: Vec<String> = (0..120)
        .map(|n| format!("key-{n:06}-kkkkkkkkkkkkkkkkkkkk"))
        .collect();
    for key in &keys {
        harness.propose(&[Request::Put(PutRequest::new(key.as_bytes(), &[b'v'; 218]))]);
    }
    assert_eq!(harness.failed, 0);
    harness.disk_full = true;
    let (mut compactions, mut starts) = (0, 1);
    for (number, key) in keys.iter().enumerate() {
        while harness.delete_refused(key) {
            harness.compact();
            compactions += 1;
            assert!(compactions <= keys.len(), "no compaction frees space");
        }
        if number % 17 == 16 {
            harness.restart(number % 2 == 0, SECOND);
            starts += 1;
        }
        let dirty = harness.node.replica().state_machine().store().dirty_bytes();
        assert!(dirty < 4 * MIB, "{dirty} bytes in memory alone");
        assert_eq!(harness.node.refused_checkpoints, 0, "after {number}");
    }
    harness.compact();
    assert_eq!(harness.keys().0, Vec::<String>::new());
    println!("{compactions} compactions, {starts} starts");
}

/// A delete of many keys can need more than the reserve. With any amount of free space besides the
/// reserve, it is either applied completely or refused before it enters the log. No checkpoint
/// fails, and every start succeeds.
#[test]
fn a_delete_that_needs_more_than_the_reserve_is_applied_completely_or_refused() {
    let mut outcomes = Vec::new();
    for space in [0, MIB, 4 * MIB, 32 * MIB] {
        let mut harness = Harness::on(SimDisk::new(12), settings);
        let long = "k".repeat(300);
        let keys: Vec<String> = (0..3_000).map(|n| format!("key-{n:06}-{long}")).collect();
        harness.put_keys(&keys, 0, 100);
        harness.leave_space(space);
        harness.delete(b"key-", b"key.");
        harness.advance_clock(3 * SECOND);
        let left = harness.keys().0.len();
        let deleted = harness.failed == 0;
        assert_eq!(left, if deleted { 0 } else { keys.len() }, "{space}");
        outcomes.push(deleted);
        if space > 0 {
            assert_eq!(harness.raised(), [], "there is space for puts: {space}");
        }
        assert_eq!(harness.node.refused_checkpoints, 0, "{space}");
        for power in [false, true] {
            harness.restart(power, SECOND);
            harness.advance_clock(3 * SECOND);
            assert_eq!(harness.keys().0.len(), left, "{space}");
            assert_eq!(harness.node.refused_checkpoints, 0, "{space}");
        }
        harness.compact();
    }
    assert_eq!((outcomes[0], outcomes[3]), (false, true), "{outcomes:?}");
}

/// A put that keeps the value of its key writes this value again. So a small batch of such puts can
/// need more than the reserve.
#[test]
fn puts_that_keep_long_values_are_applied_completely_or_refused() {
    const COUNT: usize = 200;
    for (space, is_applied) in [(0, false), (32 * MIB, true)] {
        let mut harness = Harness::on(SimDisk::new(14), settings);
        let keys: Vec<String> = (0..COUNT).map(|n| format!("key-{n:06}")).collect();
        for key in &keys {
            let put = PutRequest::new(key.as_bytes(), &[b'v'; 30_000]);
            harness.propose(&[Request::Put(put)]);
        }
        harness.leave_space(space);
        let (_, before) = harness.keys();
        let puts = keys.iter().map(|key| {
            Request::Put(PutRequest {
                key: key.as_bytes(),
                ignore_value: true,
                ..PutRequest::default()
            })
        });
        harness.propose(&Vec::from_iter(puts));
        harness.advance_clock(3 * SECOND);
        let (left, revision) = harness.keys();
        let written = if is_applied { COUNT } else { 0 };
        assert_eq!(harness.failed, COUNT - written, "{space}");
        assert_eq!(revision - before, written as i64, "{space}");
        assert_eq!(left, keys);
        assert_eq!(harness.node.refused_checkpoints, 0, "{space}");
        // The applier does not wait for space: deletes and compactions go on.
        harness.delete_all();
    }
}

/// When puts that keep a value arrive, this value may be in the log, and not in the store yet.
#[test]
fn puts_that_keep_a_new_value_are_applied_completely_or_refused() {
    const COUNT: usize = 100;
    for (space, is_applied) in [(0, false), (32 * MIB, true)] {
        let mut harness = Harness::on(SimDisk::new(17), settings);
        harness.leave_space(space);
        let (_, before) = harness.keys();
        let put = harness.batch(&[Request::Put(PutRequest::new(b"key-a", &[b'v'; 20_000]))]);
        let keep = PutRequest {
            key: b"key-a",
            ignore_value: true,
            ..PutRequest::default()
        };
        let keep = harness.batch(&vec![Request::Put(keep); COUNT]);
        for batch in [put, keep] {
            harness.node.send(FrontMessage::Propose(batch));
        }
        harness.advance_clock(3 * SECOND);
        let (left, revision) = harness.keys();
        let kept = if is_applied { COUNT } else { 0 };
        assert_eq!(harness.failed, COUNT - kept, "{space}");
        assert_eq!(revision - before, 1 + kept as i64, "{space}");
        assert_eq!(left, ["key-a"]);
        assert_eq!(harness.node.refused_checkpoints, 0, "{space}");
        harness.delete_all();
    }
}

/// On a full disk there may be no space to delete the keys of an expired lease. Other leases must
/// still be renewed.
#[test]
fn a_lease_that_cannot_expire_does_not_keep_others_from_being_renewed() {
    let mut harness = Harness::on(SimDisk::new(15), |boot| Settings {
        segment_bytes: 4 * MIB,
        ..settings(boot)
    });
    harness.propose(&[grant(1, 400), grant(2, 1_000)]);
    let long = "k".repeat(300);
    let keys: Vec<String> = (0..3_000).map(|n| format!("{n:06}-{long}")).collect();
    harness.put_keys(&keys, 1, 100);
    // After 300 seconds, the log records the remaining time of the second lease. A renewal is then
    // acknowledged only after the log records that the lease has its full time again.
    harness.advance_clock(350 * SECOND);
    assert_eq!(harness.failed, 0);
    harness.disk_full = true;
    harness.fill();
    harness.advance_clock(60 * SECOND);
    assert!(harness.node.replica().state_machine().store().full());
    assert!(
        harness.keys().0.len() > keys.len(),
        "the first lease expired"
    );
    assert_eq!(harness.keep_alive(2), None);
    harness.advance_clock(3 * SECOND);
    assert_eq!(harness.keep_alive(2), Some(1_000));
}

/// Two leases expire together, and there is space to delete the keys of only one of them.
#[test]
fn a_lease_that_cannot_expire_does_not_keep_others_from_expiring() {
    let mut harness = Harness::on(SimDisk::new(16), |boot| Settings {
        segment_bytes: 4 * MIB,
        ..settings(boot)
    });
    harness.propose(&[grant(1, 100), grant(2, 100)]);
    let long = "k".repeat(490);
    let keys: Vec<String> = (0..1_000).map(|n| format!("{n:06}-{long}")).collect();
    harness.put_keys(&keys, 1, 50);
    harness.propose(&[put("small", 2)]);
    harness.advance_clock(3 * SECOND);
    assert_eq!(harness.failed, 0);
    harness.disk_full = true;
    harness.fill();
    harness.advance_clock(150 * SECOND);
    let left = harness.keys().0;
    assert!(left.starts_with(&keys), "the first lease expired");
    assert!(!left.contains(&"small".to_owned()));
}

/// While one delete is applied over several turns, another one waits for a checkpoint, because it
/// needs a larger reserve. That checkpoint must not contain a part of the first delete.
#[test]
fn a_checkpoint_for_a_larger_reserve_contains_no_part_of_a_delete() {
    let mut harness = Harness::on(SimDisk::new(13), settings_of_long_keys);
    let long = "k".repeat(300);
    let small = (0..4_500).map(|n| format!("a-{n:06}"));
    let large = (0..3_000).map(|n| format!("b-{n:06}-{long}"));
    let keys: Vec<String> = small.chain(large).collect();
    harness.put_keys(&keys, 0, 100);
    harness.advance_clock(3 * SECOND);
    assert_eq!(harness.failed, 0);
    // The log is slow, so the server computes the space for both deletes before it applies the
    // first.
    for (key, range_end) in [(b"a", b"b"), (b"b", b"c")] {
        let delete = DeleteRangeRequest::new(key, range_end);
        let batch = harness.batch(&[Request::DeleteRange(delete)]);
        harness.node.send(FrontMessage::Propose(batch));
        for _ in 0..4 {
            harness.node.turn(harness.now_ns).expect("nothing fails");
        }
    }
    let checkpoints = |harness: &Harness| {
        let store = harness.node.replica().state_machine().store();
        store.stats().checkpoints
    };
    let before = checkpoints(&harness);
    for _ in 0..1_000 {
        harness.node.turn(harness.now_ns).expect("nothing fails");
        if checkpoints(&harness) > before {
            break;
        }
        harness.node.log_step(100).expect("nothing fails");
        harness.node.checkpoint_step().expect("nothing fails");
    }
    assert!(checkpoints(&harness) > before);
    harness.restart(true, SECOND);
    // The log had not written the second delete when the power failed.
    let left = harness.keys().0;
    assert!(left == keys[4_500..], "{} keys are left", left.len());
}
