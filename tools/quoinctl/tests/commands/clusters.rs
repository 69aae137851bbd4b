//! quoinctl operates a cluster: three members as real processes on this machine.
//!
//! A busy machine may cause an election at any time, so commands that need a leader are repeated.

mod stale_backups;

use super::workplace::{Workplace, assert_says};
use quoin_testkit::gateway::Gateway;
use quoin_testkit::server::READY;
use quoin_testkit::{Cluster, wait_for, wait_until};
use std::fs;

/// Chooses the addresses of a cluster whose data directories are in the directory `dir` of the
/// place. From now on, `$m0` is quoinctl with the first member as its endpoint, and so on.
pub fn cluster_in(place: &mut Workplace, dir: &str, size: usize) -> Cluster {
    let cluster = Cluster::direct(size).in_dir(&place.dir.path().join(dir));
    for (at, endpoint) in cluster.endpoints(0).iter().enumerate() {
        place.exports += &format!("\nm{at}='quoinctl --endpoints {endpoint}'");
    }
    cluster
}

#[test]
fn every_member_answers_what_operators_ask_and_the_leader_is_moved_on_request() {
    let mut place = Workplace::new();
    let cluster = cluster_in(&mut place, "data", 3).started();
    // Each member publishes its addresses to the others.
    let lists = [0, 1, 2].map(|at| {
        let list = |url: &String| place.wait_for(&format!("$m{at} member list"), url);
        Vec::from_iter(cluster.endpoints(0).iter().map(list)).remove(2)
    });
    assert_eq!(lists[0].lines().count(), 3);
    assert!(lists.iter().all(|list| *list == lists[0]), "{lists:?}");

    let granted = place.wait_for("$m0 lease grant 600", "granted");
    let lease = granted.split(' ').nth(1).expect("an id");
    let is_active =
        |line: &&str| line.starts_with("etcd_network_active_peers{") && line.ends_with("} 1");
    for at in 0..3 {
        place.wait_for(&format!("$m{at} lease list"), lease);
        wait_until("both peers are active", || {
            let metrics = cluster.metrics(at).expect("it runs");
            metrics.lines().filter(is_active).count() == 2
        });
    }

    // Each attempt finds the leader anew. Returns the member after it.
    let ask = |after_leader: usize, id: &dyn Fn(usize) -> u64, expected: &str| {
        wait_for(expected, || {
            let leader = cluster.leader();
            let (asked, next) = ((leader + after_leader) % 3, (leader + 1) % 3);
            let script = format!("$m{asked} move-leader {:x} 2>&1 || echo FAILED", id(next));
            let said = place.run(&script);
            said.contains(expected).then_some(next).ok_or(said)
        })
    };
    wait_until("the chosen member leads", || {
        let next = ask(0, &|next| cluster.ids[next], "Leadership transferred from");
        let status = place.wait_for(&format!("$m{next} endpoint status"), "");
        status.contains("true")
    });
    ask(0, &|_| 0x123, "bad leader transferee");
    ask(2, &|next| cluster.ids[next], "no leader endpoint");
}

#[test]
fn the_member_with_the_highest_priority_leads_and_priorities_are_listed() {
    let mut place = Workplace::new();
    let flags = ["--leader-priority", "-1", "--election-timeout=500"];
    let mut cluster = cluster_in(&mut place, "data", 3)
        .with_flags(&flags)
        .started();
    cluster.kill(2);
    // This needs a leader, so the last member cannot win an election when it returns.
    wait_until("two members report their priority", || {
        let list = place.wait_for("$m0 member list --priorities", ", false, unknown\n");
        list.matches(", false, -1\n").count() == 2
    });
    cluster.set_flags(&["--leader-priority=7", "--election-timeout=500"]);
    cluster.restart(2);
    place.wait_for("$m2 endpoint status", "true");
    for (format, expected) in [
        ("simple", ", false, 7\n"),
        ("json", "\"leaderPriority\":7}"),
        ("fields", "\"LeaderPriority\" : 7\n"),
        ("table", " PRIORITY "),
    ] {
        let list = format!("$m0 member list -w {format}");
        place.wait_for(&format!("{list} --priorities"), expected);
        assert!(!place.wait_for(&list, "").contains(expected));
    }
}

#[test]
fn a_member_that_is_far_behind_catches_up_with_a_snapshot() {
    let mut place = Workplace::new();
    // With these flags, the log keeps no old entries for members that are behind. Only the newest
    // 16 MiB stay in memory, and the puts below write more than that.
    let flags = [
        "--catch-up-log-bytes=0",
        "--snapshot-count=5",
        "--compress-values=false",
    ];
    let mut cluster = cluster_in(&mut place, "data", 3)
        .with_flags(&flags)
        .started();
    cluster.kill(2);
    let value = "v".repeat(500_000);
    (0..40).for_each(|number| cluster.put(0, &number.to_string(), &value));
    // The member starts itself again in the same process.
    let member = cluster.spawn(2);
    member.wait_for_log("installed the snapshot");
    place.wait_for("$m2 get 39", &value);
    let metrics = cluster.metrics(2).expect("it runs");
    assert_says(&metrics, &["\nquoin_needs_snapshot 0\n"]);
    place.wait_for("$m2 put key value && $m2 snapshot save backup.db", "OK");
}

/// Restores the data directory of a member from `backup.db`.
pub fn restore(place: &Workplace, cluster: &Cluster, at: usize) {
    restore_with(place, cluster, at, "");
}

/// Like [`restore`], with more flags.
pub fn restore_with(place: &Workplace, cluster: &Cluster, at: usize, more: &str) {
    let (dir, flags) = (cluster.data_dir(at), cluster.bootstrap_flags(at).join(" "));
    let dir = dir.display();
    place.ctl(&format!(
        "snapshot restore backup.db --data-dir {dir} --name m{at} {flags} {more}"
    ));
}

/// Restores `backup.db` into a new cluster, and starts it.
fn start_restored(place: &mut Workplace) -> Cluster {
    let cluster = cluster_in(place, "new", 3);
    (0..3).for_each(|at| restore(place, &cluster, at));
    cluster.without_bootstrap_flags().started()
}

#[test]
fn a_backup_becomes_a_new_cluster_but_not_one_member_of_the_old() {
    let mut place = Workplace::new();
    let mut old = cluster_in(&mut place, "old", 3).started();
    old.put(0, "key", "saved");
    place.wait_for("$m1 get key && $m1 snapshot save backup.db", "saved");
    // The restored data would differ from that of the other members.
    old.kill(2);
    fs::remove_dir_all(old.data_dir(2)).expect("it is ours");
    restore(&place, &old, 2);
    let alone = old.spawn(2);
    alone.wait_for_log("restored from the same backup");
    assert!(!alone.log().contains(READY));
    drop((alone, old));

    let cluster = start_restored(&mut place);
    for at in 0..3 {
        assert_eq!(
            place.wait_for(&format!("$m{at} get key"), ""),
            "key\nsaved\n"
        );
        place.wait_for(&format!("$m{at} put from{at} new"), "OK");
        for other in 0..3 {
            assert_eq!(
                cluster.get(other, &format!("from{at}")),
                Some(b"new".into())
            );
        }
    }
}

#[test]
fn the_last_member_gives_its_data_to_a_new_cluster() {
    let mut place = Workplace::new();
    let mut old = cluster_in(&mut place, "old", 3).started();
    old.put(2, "key", "saved");
    // Only with this write does the log record that the first one is committed.
    old.put(2, "later", "value");
    (0..3).for_each(|at| old.kill(at));
    let _last = old.spawn(2);
    place.wait_for("$m2 endpoint status", "");
    let get = |path| Gateway::new(old.addresses[2].clients).send(path, "");
    assert_eq!((get("/livez").0, get("/readyz").0), (200, 503));
    assert_says(&get("/metrics").1, &["\netcd_server_has_leader 0\n"]);
    place.run("$m2 snapshot save --allow-stale backup.db");

    let _new = start_restored(&mut place);
    assert_eq!(place.wait_for("$m0 get key", ""), "key\nsaved\n");
}
