//! Restored clusters whose revision bump is due, under all faults from their first moment on.

use super::{Cluster, SECOND};
use crate::node::TREE;
use quoin_storage::disk::sim::SimDisk;
use quoin_storage::mvcc::Meta;
use quoin_storage::tree::{self, TreeOptions};
use std::sync::Arc;

/// The clocks of the simulation stand before the epoch, so one bump of a small revision ends in this range.
const BUMPED_ONCE: std::ops::Range<i64> = 1_000_000_000..3_000_000_000;

/// Gives an empty disk the store that a restore of an empty backup leaves.
fn restore(disk: &SimDisk) {
    let opened = tree::open(Arc::new(disk.clone()), TREE, TreeOptions::default());
    let (mut writer, _shared) = opened.expect("a new tree");
    let mut meta = Meta::default();
    meta.set_bump_due(true);
    writer.begin().commit(&meta.encode());
    assert!(writer.checkpoint_now().expect("the disk works"));
}

#[test]
fn a_restored_cluster_is_bumped_once_and_no_member_is_ready_before() {
    for seed in 0..12 {
        let mut cluster = Cluster::new(seed);
        for member in &cluster.members {
            restore(&member.disk);
        }
        while cluster.now_ns < 12 * SECOND {
            cluster.step();
            for member in cluster.members.iter().filter(|member| member.is_up()) {
                let meta = member.replica().state_machine().meta();
                assert!(!(member.is_ready && meta.is_bump_due()), "seed {seed}");
                assert_eq!(meta.is_bump_due(), meta.revision < BUMPED_ONCE.start);
            }
        }
        cluster.recover();
        for member in &cluster.members {
            let meta = member.replica().state_machine().meta();
            assert!(
                BUMPED_ONCE.contains(&meta.revision),
                "seed {seed}: {meta:?}"
            );
            assert!(
                BUMPED_ONCE.contains(&meta.compacted),
                "seed {seed}: {meta:?}"
            );
        }
    }
}
