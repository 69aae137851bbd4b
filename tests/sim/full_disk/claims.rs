//! Claims at the limit of the reserve, and on a full disk.

use super::{ALARM, Harness, MIB, SECOND, grant, settings};
use quoin_node_base::messages::FrontMessage;
use quoin_protocol::api::{ClaimAction, ClaimPrefixes, ClaimRequest, Request};
use quoin_storage::disk::sim::SimDisk;

const LEASE: i64 = 1;
const MARK: ClaimAction = ClaimAction::Mark { lease: LEASE };

fn claim(limit: u32, action: ClaimAction) -> Request<'static> {
    let prefixes = ClaimPrefixes::new(b"key-", b"own-");
    Request::Claim(ClaimRequest::new(prefixes, limit, action))
}

/// Returns a node whose reserve has space for about eighty claims of 32 items.
fn with_larger_reserve() -> Harness {
    let mut harness = Harness::on(SimDisk::new(21), |boot| {
        let mut settings = settings(boot);
        settings.tree.reserve_file_bytes = 8 * MIB;
        settings
    });
    harness.advance_clock(3 * SECOND);
    harness
}

/// Sends a batch of `count` claims of 32 items, and runs one turn. Returns how many appends then wait for the log.
fn send_claims(harness: &mut Harness, count: usize) -> usize {
    let batch = harness.batch(&vec![claim(32, ClaimAction::Delete); count]);
    harness.node.send(FrontMessage::Propose(batch));
    harness.node.turn(harness.now_ns).expect("nothing fails");
    harness.node.appends_waiting()
}

#[test]
fn claims_enter_the_log_at_once_until_they_would_exceed_the_reserve() {
    let mut harness = with_larger_reserve();
    assert_eq!(send_claims(&mut harness, 50), 1);
    assert_eq!(send_claims(&mut harness, 50), 1, "the second batch waits");
    harness.settle();
    assert_eq!(harness.node.replica().writes_in_flight(), 0);
    assert_eq!(harness.failed, 0);
}

#[test]
fn applied_claims_return_their_space_although_the_log_is_never_empty() {
    let mut harness = with_larger_reserve();
    send_claims(&mut harness, 12);
    for round in 0..20 {
        assert_eq!(send_claims(&mut harness, 12), 2, "round {round}");
        harness.node.log_step(1).expect("nothing fails");
    }
}

#[test]
fn a_claim_that_needs_more_than_the_reserve_is_applied_completely_or_refused() {
    const COUNT: usize = 3_000;
    for (space, is_applied) in [(0, false), (32 * MIB, true)] {
        let mut harness = Harness::on(SimDisk::new(22), settings);
        harness.propose(&[grant(LEASE, 1_000)]);
        let keys = Vec::from_iter((0..COUNT).map(|n| format!("key-{n:06}")));
        harness.put_keys(&keys, 0, 100);
        harness.leave_space(space);
        harness.propose(&[claim(COUNT as u32, MARK)]);
        harness.advance_clock(3 * SECOND);
        assert_eq!(harness.failed, usize::from(!is_applied), "{space}");
        assert_eq!(harness.node.refused_checkpoints, 0, "{space}");
        harness.restart(true, SECOND);
        harness.advance_clock(3 * SECOND);
        let marks = if is_applied { COUNT } else { 0 };
        assert_eq!(harness.keys().0.len(), COUNT + marks, "{space}");
    }
}

#[test]
fn on_a_full_disk_a_claim_may_delete_but_not_mark() {
    let disk = SimDisk::new(5);
    disk.set_capacity(6 * MIB);
    let mut harness = Harness::on(disk, settings);
    harness.propose(&[grant(LEASE, 10_000)]);
    harness.fill();
    assert_eq!(harness.raised(), [ALARM]);
    let (items, failed) = (harness.keys().0, harness.failed);
    for action in [MARK, ClaimAction::Delete] {
        harness.propose(&[claim(5, action)]);
        harness.advance_clock(SECOND);
        assert_eq!(harness.failed, failed + 1, "{action:?}");
    }
    assert_eq!(harness.keys().0, items[5..]);
}
