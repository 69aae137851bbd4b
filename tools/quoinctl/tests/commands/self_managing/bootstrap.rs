//! When a cluster is bootstrapped, and when it is not.

use super::site::Site;
use crate::workplace::assert_says;
use quoin_testkit::{Cluster, Process, Server, wait_until};
use serde_json::json;
use std::fs;

#[test]
fn servers_bootstrap_one_cluster_when_all_answer_with_the_same_list() {
    let mut site = Site::new(Cluster::direct(4).with_peer_tls(), 3);
    site.start(2);
    site.start(0);
    site.wait_until_says(0, "waiting for 'm1'");
    site.kill(2);
    site.start(2);

    let entry = |at| format!("m{at}={}", site.cluster.peer_url(at));
    let longer = site.cluster.dir().join("longer");
    fs::write(&longer, [0, 1, 2, 3].map(entry).join(",")).unwrap();
    site.start_with(1, &["--initial-cluster-file", longer.to_str().unwrap()]);
    site.wait_until_says(0, "'m1' has a different member list");
    let said = String::from_utf8(site.attempt("recover").stdout).unwrap();
    assert_says(
        &said,
        &[
            "waits: 'm0' has a different member list",
            "No member is running",
        ],
    );

    fs::copy(site.cluster.dir().join("list"), longer).unwrap();
    (0..3).for_each(|at| site.wait_ready(at));
    site.cluster.put(0, "key", "value");
    (0..3).for_each(|at| site.cluster.assert_value(at, "key", "value"));
    assert_eq!(site.members(), ["m0", "m1", "m2"]);
}

#[test]
fn without_a_majority_nothing_happens_until_the_operator_chooses() {
    let mut site = Site::bootstrapped(3, 3);
    site.kill(1);
    site.process(0).wait_for_log("cannot be reached");
    site.lose(2);
    site.start(2);
    site.wait_until_says(2, "there is data on 'm0', and no response from 'm1'");
    fs::rename(site.cluster.data_dir(1), site.cluster.data_dir(9)).unwrap();
    site.start(1);
    site.wait_until_says(1, "there is data on 'm0';");
    let said = site.ctl("recover");
    assert_says(
        &said,
        &[
            "Quorum is lost",
            "waits: this server is empty",
            "--force-new-cluster-on m0",
        ],
    );

    // The volume of m1 returns, but only after the operator has given it up.
    site.kill(1);
    fs::remove_dir_all(site.cluster.data_dir(1)).unwrap();
    fs::rename(site.cluster.data_dir(9), site.cluster.data_dir(1)).unwrap();
    site.stop(0);
    let force = ["--force-new-cluster-on=m0"];
    site.start_with(0, &force);
    site.wait_ready(0);
    site.start_with(1, &force);
    site.wait_until_says(1, "was removed from the cluster");
    site.wait_until_says(2, "wants no member");
    let want = said.lines().find_map(|line| {
        line.trim()
            .strip_prefix("quoinctl ")
            .filter(|it| it.contains("want"))
    });
    site.ctl(want.expect("a command"));
    (1..3).for_each(|at| site.wait_ready(at));
    site.cluster.assert_value(2, "key", "value");
    site.process(1)
        .wait_for_log("has data that this cluster may lack");
    assert_eq!(site.old_stores(1).len(), 1);
}

#[test]
fn a_new_bootstrap_keeps_the_old_volumes_and_these_prevent_another() {
    let mut site = Site::bootstrapped(3, 3);
    let (old_cluster, _) = site.ids(0);
    site.want(1);
    for at in 1..3 {
        site.wait_until_says(at, "was removed from the cluster");
        site.stop(at);
    }
    site.lose(0);
    site.start_ready(0..1);
    assert_ne!(site.ids(0).0, old_cluster);
    site.want(3);
    site.start_ready(1..3);
    assert_eq!(site.cluster.get(1, "key"), None);
    site.wait_for_audit(1, &["old_store", "kept"]);
    assert!(site.cluster.shows(1, "quoin_member_old_stores 1"));

    // What was set aside is a data directory.
    (0..3).for_each(|at| site.kill(at));
    let [old] = &site.old_stores(1)[..] else {
        panic!("one store was set aside");
    };
    let saved = site.cluster.dir().join("saved");
    fs::rename(old, &saved).unwrap();
    let revived = Server::start_with(&saved, &["--force-new-cluster"]);
    assert!(revived.client().get("key").unwrap().body.is_some());

    let kept = site.old_stores(2).remove(0);
    fs::rename(&kept, site.cluster.dir().join("kept")).unwrap();
    (0..3).for_each(|at| fs::remove_dir_all(site.cluster.data_dir(at)).unwrap());
    site.start(2);
    site.wait_until_says(2, "waiting for 'm0'");
    fs::rename(site.cluster.dir().join("kept"), &kept).unwrap();
    (0..2).for_each(|at| site.start(at));
    (0..3).for_each(|at| site.wait_until_says(at, "there is data on 'm2'"));
    fs::remove_dir_all(kept).unwrap();
    (0..3).for_each(|at| site.wait_ready(at));
}

/// Returns a cluster whose member m0 was forced, and has taken a write with two new members. The old volumes of
/// m1 and m2 are then mounted again, and these servers are stopped.
fn with_old_majority() -> Site {
    let mut site = Site::bootstrapped(3, 3);
    (0..3).for_each(|at| site.stop(at));
    let (volume, old) = (
        |at| site.cluster.data_dir(at),
        |at| site.cluster.data_dir(10 + at),
    );
    let moves = [1, 2].map(|at| (volume(at), old(at)));
    moves
        .iter()
        .for_each(|(volume, old)| fs::rename(volume, old).unwrap());
    site.start_with(0, &["--force-new-cluster-on=m0"]);
    site.want(3);
    site.start_ready(1..3);
    site.cluster.put(0, "key", "newer");
    (1..3).for_each(|at| site.lose(at));
    moves
        .iter()
        .for_each(|(volume, old)| fs::rename(old, volume).unwrap());
    site
}

#[test]
fn old_volumes_that_return_together_do_not_undo_a_forced_cluster() {
    let mut site = with_old_majority();
    wait_until("m0 has no leader", || {
        site.cluster.shows(0, "etcd_server_has_leader 0")
    });
    (1..3).for_each(|at| site.start(at));
    (1..3).for_each(|at| site.wait_until_says(at, "was removed from the cluster"));
    assert!(site.old_stores(0).is_empty());

    // If the survivor cannot be reached, they do serve, but only until it can.
    (1..3).for_each(|at| site.kill(at));
    site.process(0).freeze();
    site.start_ready(1..3);
    site.process(0).resume();
    (1..3).for_each(|at| site.wait_until_says(at, "was removed from the cluster"));
    assert!(site.old_stores(0).is_empty());
    let read = site
        .cluster
        .post(0, "kv/range", &json!({"key": "a2V5", "serializable": true}));
    assert_eq!(read["kvs"][0]["value"], "bmV3ZXI=");
}

#[test]
fn a_survivor_that_is_named_again_leaves_a_cluster_with_a_leader_alone() {
    let mut site = Site::bootstrapped(3, 3);
    let force = ["--force-new-cluster-on=m0"];
    site.stop(0);
    site.cluster.put(1, "key", "missed by m0");
    site.start_with(0, &force);
    site.wait_ready(0);
    site.cluster.assert_value(0, "key", "missed by m0");
    site.process(0).wait_for_log("no new cluster is forced");

    // Nor does the flag act later, when all servers restart together.
    (0..3).for_each(|at| site.kill(at));
    site.start_with(0, &force);
    site.start_ready(1..3);
    assert_eq!(site.members(), ["m0", "m1", "m2"]);
}

#[test]
fn copies_of_a_volume_found_as_different_members() {
    let mut site = Site::new(Cluster::direct(3), 3);
    let missing = "--bootstrap-archive=/nonexistent";
    site.start_with(2, &[missing]);
    (0..2).for_each(|at| site.start(at));
    site.wait_until_says(0, "has yet to agree");
    (0..3).for_each(|at| site.kill(at));
    let ticket = |at| site.cluster.data_dir(at).join("member/ticket");
    fs::copy(ticket(0), ticket(1)).unwrap();
    site.start_ready(0..3);
    site.cluster.put(0, "key", "value");
    assert_eq!(site.members(), ["m0", "m1", "m2"]);
    assert_ne!(site.ids(0), site.ids(1));
}

#[test]
fn a_server_with_a_cluster_of_its_own_is_not_swallowed() {
    let mut site = Site::bootstrapped(1, 2);
    let mut alone = Server::start(&site.cluster.data_dir(1));
    alone.client().put("own", "data").unwrap();
    Process::terminate(&mut alone);
    site.want(2);
    site.start(1);
    site.wait_until_says(1, "this server has data of its own");
    assert!(site.old_stores(1).is_empty());
}
