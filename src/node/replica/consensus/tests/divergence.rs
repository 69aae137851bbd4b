//! Logs that differ at equal terms and indexes, because disks have gone back.

use super::net::{Disk, Net};

/// Returns three members. The third is cut off, and has committed a write that the disks of the others have lost.
/// Those have then committed another one, in a term with the same number.
fn forked(seed: u64) -> Net {
    let mut net = Net::new(&[1, 2, 3], seed);
    let leader = net.elect();
    net.propose(leader, 1, "lost");
    net.tick(3);
    let term = net.node(3).core.term();
    net.isolate(3);
    for id in [1, 2] {
        net.roll_back(id, Disk::bootstrapped());
    }
    net.restart(3);
    net.tick(100);
    let leader = net.leaders()[0];
    assert!(net.node(leader).core.term() >= term);
    net.propose(leader, 1, "new");
    net.tick(3);
    net
}

#[test]
fn a_member_acknowledges_no_entry_of_a_leader_with_another_past() {
    for seed in 0..20 {
        let mut net = forked(seed);
        let leaders = net.leaders();
        net.cuts.clear();
        net.tick(30);
        assert_eq!(
            net.node(3).core.diverged_candidate(),
            Some(leaders[0]),
            "seed {seed}"
        );
        assert_eq!(net.node(leaders[0]).core.stored_by_all(), 0);
        assert_eq!(net.leaders(), leaders);
        assert_eq!(net.node(1).texts(), ["new"]);
    }
}

#[test]
fn members_with_different_pasts_do_not_vote_for_each_other() {
    for seed in 0..20 {
        let mut net = forked(seed);
        net.cuts.clear();
        net.isolate(net.leaders()[0]);
        net.tick(200);
        assert_eq!(net.leaders(), [0; 0], "seed {seed}");
        assert!(net.node(3).core.diverged_candidate().is_some());
    }
}

#[test]
fn a_member_with_a_leader_ignores_one_with_another_past() {
    let (mut net, mut other) = (Net::new(&[1, 2, 3], 1), Net::new(&[1, 2, 3], 50));
    let stray = other.elect();
    other.tick(3);
    net.isolate(stray);
    net.tick(100);
    net.cuts.clear();
    net.nodes.insert(stray, other.nodes.remove(&stray).unwrap());
    assert_eq!(net.leaders().len(), 2);
    net.has_old_disks = true;
    // The stray leader finds no quorum, and steps down.
    net.tick(100);
    assert_eq!(net.node(stray).core.leader(), 0);
    assert_eq!(net.leaders().len(), 1);
}
