//! Members that are far behind, or whose tree file is damaged, fetch a snapshot under load.
//!
//! Half of `QUOIN_CRASH_ROUNDS` is the number of kills, and an eighth the number of repairs.

use crate::chaos::check_consistency;
use crate::damage::flip;
use crate::history::LEASED;
use crate::load::Load;
use crate::server::{ask, rounds_and_seed};
use crate::values::{find_all, incompressible};
use quoin_replica::cluster::cluster_file::{CLUSTER_FILE, ClusterFile};
use quoin_state::rng::Rng;
use quoin_testkit::{Cluster, retry, wait_until};
use serde_json::json;
use std::fs;
use std::path::Path;
use std::thread;
use std::time::Duration;

/// Members keep no entries for others, except those in memory.
const FORGETFUL: &[&str] = &["--catch-up-log-bytes=0", "--snapshot-count=50"];

const VALUE_BYTES: usize = 256 << 10;

/// Writes large values, to keys that the load does not use.
fn fill(cluster: &Cluster, at: usize, count: u8) {
    let client = cluster.client(at);
    for number in 0..count {
        retry(|| client.put([LEASED, number], incompressible(VALUE_BYTES)));
    }
}

fn forget_last_repair(dir: &Path) {
    let cluster_file = ClusterFile::decode(&fs::read(dir.join(CLUSTER_FILE)).expect("it is ours"));
    let cluster_file = ClusterFile {
        repair_after_ms: 0,
        ..cluster_file.expect("it is sound")
    };
    fs::write(dir.join(CLUSTER_FILE), cluster_file.encode()).expect("it is ours");
}

fn assert_same_hashes(cluster: &Cluster, revision: i64) {
    let request = json!({"revision": revision.to_string()});
    let hash = |at| cluster.post(at, "maintenance/hashkv", &request)["hash"].clone();
    let hashes: Vec<_> = cluster.running().map(hash).collect();
    assert!(
        hashes
            .iter()
            .all(|hash| hash.is_number() && *hash == hashes[0]),
        "{hashes:?}"
    );
}

#[test]
fn a_member_that_is_far_behind_catches_up_by_itself() {
    let mut cluster = Cluster::start_with(3, FORGETFUL);
    let load = Load::start(&cluster, &mut Rng::new(1));
    load.wait_for_all();
    cluster.kill(2);
    // This is more than the 16 MiB that stay in memory.
    fill(&cluster, 0, 80);
    cluster.restart(2);
    cluster
        .member(2)
        .assert_start_logged("installed the snapshot");
    cluster.kill(0);
    load.wait_for_write();
    let (_, newest) = check_consistency(&cluster, load);
    assert_same_hashes(&cluster, newest);
}

#[test]
fn a_kill_at_any_moment_of_a_transfer_or_an_installation_loses_nothing() {
    let (rounds, seed) = rounds_and_seed();
    let mut rng = Rng::new(seed);
    let mut cluster = Cluster::start_with(3, FORGETFUL);
    fill(&cluster, 0, 24);
    let load = Load::start(&cluster, &mut rng);
    cluster.kill(2);
    let moments = [
        "receiving a snapshot",
        "received the snapshot",
        "starts again",
        "installed the snapshot",
    ];
    for _ in 0..rounds / 2 {
        // The pause between two repairs would take most of the time.
        forget_last_repair(&cluster.data_dir(2).join("member"));
        // Without its tree file, the member needs a snapshot, unless it has a complete one.
        for file in ["member/tree", "member/tree.install"] {
            let _ = fs::remove_file(cluster.data_dir(2).join(file));
        }
        let moment = moments[rng.below(4) as usize];
        let mut child = cluster.spawn(2);
        child.wait_for_log(moment);
        // The delay of the kill is the input; every moment must be safe.
        thread::sleep(Duration::from_micros(rng.below(20_000)));
        child.kill();
        if rng.one_in(2) {
            cluster.restart(2);
            cluster.get(2, "any");
            cluster.kill(2);
        }
    }
    cluster.restart(2);
    load.wait_for_all();
    let (_, newest) = check_consistency(&cluster, load);
    assert_same_hashes(&cluster, newest);
}

#[test]
fn flipped_bytes_in_the_tree_file_of_a_running_member_are_healed() {
    let (rounds, seed) = rounds_and_seed();
    let mut rng = Rng::new(seed);
    let cluster = Cluster::start_with(3, &["--snapshot-count=50"]);
    fill(&cluster, 0, 16);
    let load = Load::start(&cluster, &mut rng);
    for round in 0..rounds.div_ceil(8) {
        let at = (round % 3) as usize;
        let (tree, repaired) = (
            cluster.data_dir(at).join("member/tree"),
            format!("quoin_repairs_total {}", round / 3 + 1),
        );
        // Most of the file is in the large values. Its length does not show that they are written: a
        // checkpoint extends the file first, and would overwrite the damage. One of their bytes in 256 is 0.
        let mut bytes = 0;
        wait_until("a checkpoint", || {
            let file = fs::read(&tree).unwrap_or_default();
            bytes = file.len() as u64;
            file.len() - find_all(&file, &[0]).len() >= 16 * VALUE_BYTES * 255 / 256
        });
        (0..30).for_each(|_| flip(&tree, rng.below(bytes), 1));
        wait_until("the member is repaired", || cluster.shows(at, &repaired));
        load.wait_for_all();
    }
    let (_, newest) = check_consistency(&cluster, load);
    assert_same_hashes(&cluster, newest);
}

#[test]
fn the_snapshot_and_the_promotion_of_a_learner_are_in_the_metrics() {
    let mut cluster = Cluster::start_alone(2);
    cluster.add(1, true);
    let learner = json!({"ID": cluster.ids[1].to_string()});
    let promote = |cluster: &Cluster| cluster.post(0, "cluster/member/promote", &learner);
    let shows = |cluster: &Cluster, at: usize, sample: &str| {
        wait_until(sample, || cluster.shows(at, sample));
    };
    let refused = promote(&cluster)["message"].to_string();
    let sample = format!("etcd_server_learner_promote_failures{{Reason={refused}}} 1");
    shows(&cluster, 0, &sample);
    cluster.restart_as(1, &mut cluster.joining(1));
    wait_until("it is promoted", || promote(&cluster)["message"].is_null());
    shows(&cluster, 0, "etcd_server_learner_promote_successes 1");
    // The learner has started again since it received the snapshot.
    shows(
        &cluster,
        1,
        "etcd_snap_db_save_total_duration_seconds_count 1",
    );
    shows(
        &cluster,
        1,
        "etcd_server_snapshot_apply_in_progress_total 0",
    );
    for (at, verb, label) in [(0, "send", "To"), (1, "receive", "From")] {
        let other = format!("{label}=\"{:x}\"", cluster.ids[1 - at]);
        for (end, value) in [
            ("success", 1),
            ("total_duration_seconds_count", 1),
            ("failures", 0),
            ("inflights_total", 0),
        ] {
            let sample = format!("etcd_network_snapshot_{verb}_{end}{{{other}}} {value}");
            shows(&cluster, at, &sample);
        }
    }
}

#[test]
fn a_member_that_waits_for_its_first_snapshot_answers_probes_and_no_reads() {
    let mut cluster = Cluster::start_alone(3);
    cluster.put(0, "key", "value");
    cluster.add(1, false);
    cluster.restart_as(1, &mut cluster.joining(1));
    // Only a voter can lead.
    cluster.make_leader(1);
    cluster.add(2, true);
    // Without a quorum, the cluster cannot record the new member.
    wait_until("all know it", || {
        cluster.post(0, "cluster/member/list", &json!({}))["members"][2].is_object()
    });
    cluster.kill(1);
    let mut new = cluster.spawn_as(2, &mut cluster.joining(2));
    wait_until("it answers", || cluster.status(2).is_some());
    let live = ask(cluster.addresses[2].clients, "GET /livez HTTP/1.0\r\n\r\n");
    let read = cluster.post(2, "kv/range", &json!({"key": "a2V5", "serializable": true}));
    let status = cluster.post(2, "maintenance/status", &json!({}));
    new.kill();
    assert_eq!(live.as_deref(), Some("ok\n"));
    assert_eq!(read["message"], "etcdserver: no leader");
    assert!(
        status["isLearner"] == true && status["errors"].is_null(),
        "{status}"
    );
    cluster.restart(1);
    cluster.restart(2);
    cluster.assert_value(2, "key", "value");
}
