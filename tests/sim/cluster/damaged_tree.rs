//! Pages of a member's tree file have changed on the disk, and a write meets them before any scrub.

use super::member::Role;
use super::scenarios::{pass_time, put_keys, recovered, wait_for};
use super::{Cluster, SECOND};
use crate::node::TREE;

/// No other key is near this one, so only its writes read its leaf.
fn key(number: u8) -> Vec<u8> {
    [&b"~damaged"[..], &[number; 200]].concat()
}

#[test]
fn a_member_that_meets_damage_skips_no_write_and_is_repaired_by_a_snapshot() {
    for seed in 0..8 {
        let mut cluster = Cluster::new(3 * seed);
        cluster.changes = Some(Default::default());
        let (mut cluster, leader) = recovered(cluster);
        let victim = (leader + seed as usize) % cluster.members.len();
        put_keys(
            &mut cluster.members[leader],
            &Vec::from_iter((0..100).map(key)),
        );
        pass_time(&mut cluster, 20 * SECOND);

        let key = key(50 + cluster.rng.below(50) as u8);
        let member = &mut cluster.members[victim];
        let (file, revision) = (member.disk.bytes(TREE).unwrap(), member.revision());
        // In a leaf of the key tree, the key follows its length and that of its value.
        let is_key =
            |&at: &usize| at >= 4 && file[at - 4..at - 2] == (key.len() as u16).to_le_bytes();
        for at in crate::values::find_all(&file, &key)
            .into_iter()
            .filter(is_key)
        {
            member.disk.flip_bit(
                TREE,
                at as u64 + cluster.rng.below(200),
                cluster.rng.below(8) as u8,
            );
        }
        member.is_altered = true;
        put_keys(&mut cluster.members[leader], &[key]);
        wait_for(&mut cluster, "it meets the damage", |it| {
            !it.members[victim].is_up()
        });

        let member = &mut cluster.members[victim];
        assert!(
            member.stopped.contains("damaged at page"),
            "{}",
            member.stopped
        );
        // From here on, the cluster compares the member's history with that of the others again.
        (member.role, member.is_altered) = (Role::Repairing(0, u64::MAX), false);
        wait_for(&mut cluster, "all members have the write", |it| {
            it.agree() && it.members[victim].revision() > revision
        });
    }
}
