//! Leases whose keys need much space expire on an almost full disk.

use super::{Harness, KEPT, MIB, SECOND, grant, put, settings};
use crate::MS;
use quoin_node_base::messages::FrontMessage;
use quoin_protocol::api::{PutRequest, Request};
use quoin_storage::disk::sim::SimDisk;

/// Returns long keys that begin with these numbers.
fn long_keys(numbers: std::ops::Range<usize>) -> Vec<String> {
    let long = "k".repeat(300);
    numbers.map(|n| format!("{n:06}-{long}")).collect()
}

/// Puts a key in each of `steps` turns, which are 100 ms apart, so that the log is never empty. A
/// checkpoint ends after every `checkpoint_steps` turns.
fn write_steadily(harness: &mut Harness, steps: usize, checkpoint_steps: usize) {
    for step in 1..=steps {
        let batch = harness.batch(&[put("busy", 0)]);
        harness.node.send(FrontMessage::Propose(batch));
        harness.now_ns += 100 * MS;
        harness.node.turn(harness.now_ns).expect("nothing fails");
        harness.node.log_step(100).expect("nothing fails");
        if step % checkpoint_steps == 0 {
            while harness.node.checkpoint_step().expect("nothing fails") {}
        }
    }
}

/// The keys of an expired lease can need more than the reserve. They are deleted only when there is
/// space for all of them, so no checkpoint fails.
#[test]
fn a_lease_whose_keys_need_more_than_the_reserve_expires_when_there_is_space() {
    for (space, expires) in [(0, false), (4 * MIB, false), (100 * MIB, true)] {
        let mut harness = Harness::on(SimDisk::new(18), settings);
        harness.propose(&[grant(1, 60)]);
        let keys = long_keys(0..10_000);
        harness.put_keys(&keys, 1, 100);
        harness.advance_clock(3 * SECOND);
        assert_eq!(harness.failed, 0);
        let used = harness.disk.used_bytes();
        harness.disk.set_capacity(used + space);
        harness.advance_clock(90 * SECOND);
        let left = if expires { 0 } else { keys.len() };
        assert_eq!(harness.keys().0.len(), left, "{space}");
        assert_eq!(harness.node.refused_checkpoints, 0, "{space}");
        harness.disk.set_capacity(used + 100 * MIB);
        harness.advance_clock(30 * SECOND);
        assert_eq!(harness.keys().0, Vec::<String>::new(), "{space}");
    }
}

/// While the log is slow, several leases expire. The reserve has space to delete the keys of each,
/// but not of all.
#[test]
fn leases_that_expire_together_do_not_need_space_at_the_same_time() {
    let mut harness = Harness::on(SimDisk::new(19), |boot| {
        let mut settings = settings(boot);
        settings.tree.reserve_file_bytes = 4 * MIB;
        settings.checkpoint.reserve_kept = 2 * KEPT;
        settings
    });
    for id in 1..=12 {
        harness.propose(&[grant(id, 60)]);
        let first = 1_000 * id as usize;
        harness.put_keys(&long_keys(first..first + 1_000), id, 100);
    }
    harness.advance_clock(59 * SECOND);
    assert_eq!(harness.failed, 0);
    let used = harness.disk.used_bytes();
    harness.disk.set_capacity(used);
    for _ in 0..50 {
        harness.now_ns += 100 * MS;
        harness.node.turn(harness.now_ns).expect("nothing fails");
    }
    harness.advance_clock(5 * SECOND);
    assert_eq!(harness.node.refused_checkpoints, 0);
    harness.disk.set_capacity(used + 100 * MIB);
    harness.advance_clock(30 * SECOND);
    assert_eq!(harness.keys().0, Vec::<String>::new());
}

/// While the reserve is extended for the expiry of a lease, a client requests a delete that needs a
/// larger reserve, too.
#[test]
fn a_large_delete_and_the_expiry_of_a_large_lease_extend_the_reserve_one_after_the_other() {
    let mut harness = Harness::on(SimDisk::new(20), settings);
    harness.propose(&[grant(1, 60)]);
    harness.put_keys(&long_keys(0..10_000), 1, 100);
    harness.put_keys(&long_keys(10_000..15_000), 0, 100);
    harness.advance_clock(59 * SECOND);
    assert_eq!(harness.failed, 0);
    let extra = |harness: &Harness| {
        let store = harness.node.replica().state_machine().store();
        store.extra_reserve()
    };
    while extra(&harness) == 0 {
        harness.now_ns += 100 * MS;
        harness.node.turn(harness.now_ns).expect("nothing fails");
    }
    harness.delete(b"01", b"02");
    for _ in 0..80 {
        harness.finish_work();
        harness.advance_clock(100 * MS);
    }
    assert_eq!(harness.keys().0, Vec::<String>::new());
    assert_eq!(harness.failed, 0);
    assert_eq!(harness.node.refused_checkpoints, 0);
}

/// Each checkpoint takes 15 seconds, so the reserve is extended only after half a minute. Other
/// leases must not wait that long.
#[test]
fn a_lease_whose_keys_need_more_than_the_reserve_expires_on_a_slow_disk() {
    let mut harness = Harness::on(SimDisk::new(21), settings);
    harness.propose(&[grant(1, 60), grant(2, 60), put("small", 2)]);
    harness.put_keys(&long_keys(0..10_000), 1, 100);
    harness.advance_clock(59 * SECOND);
    assert_eq!(harness.failed, 0);
    for (steps, left) in [(200, 10_001), (500, 1)] {
        write_steadily(&mut harness, steps, 150);
        assert_eq!(harness.keys().0.len(), left);
    }
}

/// While the log is never empty, the reserve stays extended after a large change of a client.
#[test]
fn a_lease_that_fits_the_usual_reserve_expires_while_the_reserve_is_extended() {
    let mut harness = Harness::on(SimDisk::new(22), |boot| {
        let mut settings = settings(boot);
        settings.tree.reserve_file_bytes = 4 * MIB;
        settings
    });
    harness.propose(&[grant(1, 60), put("kept", 0)]);
    let keys: Vec<_> = (0..1_100).map(|n| format!("{n:06}")).collect();
    harness.put_keys(&keys, 1, 100);
    harness.advance_clock(55 * SECOND);
    assert_eq!(harness.failed, 0);
    // The server assumes that the kept value may be as long as the longest one in the batch.
    let keep = Request::Put(PutRequest {
        key: b"kept",
        ignore_value: true,
        ..PutRequest::default()
    });
    let mut puts = vec![keep; 1_000];
    puts.push(Request::Put(PutRequest::new(b"long", &[b'v'; 20_000])));
    let batch = harness.batch(&puts);
    harness.node.send(FrontMessage::Propose(batch));
    write_steadily(&mut harness, 300, 1);
    let store = harness.node.replica().state_machine().store();
    assert!(store.extra_reserve() > 0);
    assert_eq!(harness.keys().0, ["busy", "kept", "long"]);
}
