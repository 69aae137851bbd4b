//! Volumes that are unmounted, cloned, swapped, or restored from disk snapshots.

use super::site::Site;
use crate::workplace::assert_says;
use quoin_testkit::skip::skip;
use quoin_testkit::{Cluster, succeed, wait_for, wait_until};
use serde_json::json;
use std::fs;
use std::process::Command;

/// The positions of the volumes that no server has mounted.
const SPARE: usize = 10;

/// The number of removals that a cluster remembers.
const REMOVED_MAX: usize = 32;

fn assert_all_have(site: &Site, key: &str, value: &str) {
    for at in 0..3 {
        site.wait_ready(at);
        site.cluster.assert_value(at, key, value);
    }
}

fn assert_refuses_keys(site: &Site, at: usize) {
    let read = json!({"key": "a2V5", "serializable": true});
    let refused = site.cluster.post(at, "kv/range", &read);
    assert_eq!(refused["message"], "etcdserver: no leader");
}

/// Does what the chart's job does.
fn enable_authentication(site: &Site) {
    fs::write(site.cluster.dir().join("password"), "secret").unwrap();
    site.ctl("auth setup --root-password-file password");
}

/// Returns a cluster whose real volumes are unmounted, and which has begun anew without them.
fn booted_without_volumes() -> Site {
    let mut site = Site::bootstrapped(3, 3);
    (0..3).for_each(|at| site.kill(at));
    (0..3).for_each(|at| site.move_volume(at, SPARE + at));
    site.start_ready(0..3);
    site
}

/// Runs the command that `recover` prints for the history of a server. Returns the description of that
/// history.
fn keep_history_of(site: &Site, name: &str) -> String {
    let (description, command) = wait_for("recover prints both histories", || {
        let said = String::from_utf8(site.attempt("recover").stdout).unwrap();
        let mut lines = said.lines().map(|line| line.trim().to_owned());
        let found = lines.find(|line| line.contains("To keep history") && line.contains(name));
        found.zip(lines.next()).ok_or(said.clone())
    });
    site.ctl(command.strip_prefix("quoinctl ").unwrap());
    description
}

#[test]
fn an_empty_cluster_yields_to_the_volumes_that_are_mounted_one_by_one() {
    let mut site = booted_without_volumes();
    enable_authentication(&site);
    site.remount(0, SPARE);
    for at in 1..3 {
        site.wait_until_says(at, "this server's store is empty");
        assert_refuses_keys(&site, at);
    }
    site.remount(1, SPARE + 1);
    assert_all_have(&site, "key", "value");
    site.remount(2, SPARE + 2);
    assert_all_have(&site, "key", "value");
    assert!(site.old_stores(0).is_empty() && site.old_stores(1).is_empty());
}

#[test]
fn the_operator_may_keep_an_empty_cluster_and_that_choice_lasts() {
    let mut site = booted_without_volumes();
    site.remount(0, SPARE);
    site.wait_until_says(1, "this server's store is empty");
    assert_says(&keep_history_of(&site, "m1"), &["revision: 1, keys: 0"]);
    (0..3).for_each(|at| site.wait_ready(at));
    assert_eq!(site.cluster.get(0, "key"), None);
    site.wait_for_audit(0, &["old_store", "kept"]);

    (0..3).for_each(|at| site.kill(at));
    site.move_volume(SPARE + 1, 1);
    site.start_ready(0..3);
    assert_eq!(site.cluster.get(1, "key"), None);
    assert_eq!(site.old_stores(1).len(), 1);
}

#[test]
fn between_two_written_histories_the_older_waits_until_root_keeps_it() {
    let mut site = booted_without_volumes();
    for key in ["one", "two"] {
        site.cluster.put(0, key, "written meanwhile");
    }
    site.cluster.assert_value(2, "two", "written meanwhile");
    site.remount(0, SPARE);
    site.remount(1, SPARE + 1);
    for at in 0..2 {
        site.wait_until_says(at, "has unrelated data");
        assert_refuses_keys(&site, at);
    }
    let unknown = site.attempt("recover --keep 00000000000000ab");
    assert!(!unknown.status.success());
    let said = String::from_utf8(unknown.stderr).unwrap();
    assert_says(&said, &["no reachable server has history"]);
    // The put is not applied if it was the last entry before the kill.
    let kept = keep_history_of(&site, "m0");
    let shows_put = kept.contains("keys: 1") || kept.contains("may hold more writes");
    assert!(shows_put, "{kept}");
    assert_all_have(&site, "key", "value");
    assert_eq!(site.old_stores(2).len(), 1);
    for lost in 0..3 {
        site.kill(lost);
        site.cluster.put((lost + 1) % 3, "lost", &lost.to_string());
        site.start(lost);
        assert_all_have(&site, "lost", &lost.to_string());
    }

    enable_authentication(&site);
    let refused = site.attempt("recover --keep 00000000000000ab").stderr;
    assert_says(
        &String::from_utf8(refused).unwrap(),
        &["user name is empty"],
    );
}

#[test]
fn a_volume_of_an_earlier_cluster_stops_nobody_whatever_the_times_of_its_files() {
    let mut site = booted_without_volumes();
    site.cluster.put(0, "key", "newer");
    site.kill(2);
    site.copy_volume(SPARE + 2, 2);
    site.start(2);
    site.wait_until_says(2, "has unrelated data");
    site.stop(0);
    site.start_ready(0..1);
    site.cluster.assert_value(0, "key", "newer");
    assert!((0..3).all(|at| site.old_stores(at).is_empty()));
}

#[test]
fn a_server_whose_list_is_as_old_as_the_first_member_joins_the_others() {
    let mut site = Site::bootstrapped(1, 3);
    let short_list = site.cluster.dir().join("short");
    fs::copy(site.cluster.dir().join("list"), &short_list).unwrap();
    site.want(3);
    site.start_ready(1..3);
    site.lose(0);
    (1..3).for_each(|at| site.kill(at));
    site.start_with(0, &["--initial-cluster-file", short_list.to_str().unwrap()]);
    site.wait_ready(0);
    site.ctl("member want --file list --keep-others");
    site.start_ready(1..3);
    wait_until("m0 has given way", || site.old_stores(0).len() == 1);
    assert_all_have(&site, "key", "value");
    assert!((1..3).all(|at| site.old_stores(at).is_empty()));
}

#[test]
fn clones_of_a_lone_server_join_it() {
    let mut site = Site::bootstrapped(1, 3);
    site.stop(0);
    (1..3).for_each(|at| site.copy_volume(0, at));
    site.list(3);
    (1..3).for_each(|at| site.start(at));
    site.wait_until_says(1, "has the store of 'm0', which does not respond");
    site.start_ready(0..1);
    for at in 1..3 {
        site.wait_until_says(at, "has a copy of the store of 'm0'");
        assert_refuses_keys(&site, at);
    }
    site.cluster.put(0, "key", "newer");
    site.want(3);
    assert_all_have(&site, "key", "newer");
    (1..3).for_each(|at| site.wait_for_audit(at, &["old_store", "deleted"]));
}

#[test]
fn a_member_on_a_snapshot_from_when_it_was_alone_joins_again() {
    for others_run in [true, false] {
        let mut site = Site::bootstrapped(1, 3);
        site.snapshot(0, SPARE);
        site.want(3);
        site.start_ready(1..3);
        site.cluster.put(1, "key", "newer");
        if !others_run {
            (1..3).for_each(|at| site.kill(at));
        }
        site.remount(0, SPARE);
        if !others_run {
            site.cluster.put(0, "key", "only here");
            // Until the third is back, only the lone server has a leader.
            site.start(1);
            site.wait_until_says(0, "this member is fenced");
            site.start_ready(2..3);
        }
        let action = if others_run { "deleted" } else { "kept" };
        site.wait_for_audit(0, &["old_store", action]);
        assert_all_have(&site, "key", "newer");
    }
}

#[test]
fn a_snapshot_that_is_newer_than_those_of_the_majority_is_kept_aside() {
    for leader_changes in [true, false] {
        let mut site = Site::bootstrapped(3, 3);
        (0..2).for_each(|at| site.snapshot(at, SPARE + at));
        if leader_changes {
            site.move_leader();
        }
        for _ in 0..3 {
            site.cluster.put(2, "key", "of the lost future");
        }
        (0..3).for_each(|at| site.kill(at));
        (0..2).for_each(|at| site.move_volume(SPARE + at, at));
        site.start_ready(0..2);
        for _ in 0..10 {
            site.cluster.put(0, "other", "value");
        }
        site.start_ready(2..3);
        assert_all_have(&site, "key", "value");
        site.wait_for_audit(2, &["old_store", "kept"]);
    }
}

#[test]
fn a_member_that_has_noticed_lost_entries_never_votes_again_but_can_be_saved_and_forced() {
    let mut site = Site::bootstrapped(3, 3);
    let leader = site.leader();
    let (behind, restored) = ((leader + 1) % 3, (leader + 2) % 3);
    site.snapshot(restored, SPARE);
    site.cluster.put(leader, "key", "acknowledged");
    site.cluster.assert_value(restored, "key", "acknowledged");
    // Without the setting, the member ends as soon as it has noticed.
    site.kill(restored);
    site.move_volume(SPARE, restored);
    let plain = ["--initial-cluster-state=new", "--initial-cluster-file="];
    site.start_with(restored, &plain);
    site.process(restored)
        .wait_for_log("although it has acknowledged");
    [restored, leader].into_iter().for_each(|at| site.kill(at));

    site.start_with(restored, &plain);
    site.wait_until_says(restored, "run 'quoinctl member replace");
    site.kill(restored);
    site.start(restored);
    site.wait_until_says(restored, "this member is fenced");
    assert_says(&site.ctl("recover"), &["Quorum is lost", "fenced"]);
    assert!(site.cluster.shows(behind, "etcd_server_has_leader 0"));

    site.kill(behind);
    site.ctl("snapshot save --allow-stale fenced.db");
    site.kill(restored);
    site.start_with(restored, &["--force-new-cluster"]);
    site.wait_ready(restored);
    site.cluster.assert_value(restored, "key", "value");
}

#[test]
fn a_survivor_that_a_rollback_names_again_forces_nothing_at_a_cold_start() {
    let mut site = Site::bootstrapped(3, 3);
    site.stop(0);
    site.cluster.put(1, "key", "missed by m0");
    (1..3).for_each(|at| site.kill(at));
    site.start_with(0, &["--force-new-cluster-on=m0"]);
    site.wait_until_says(0, "forces a new cluster unless a quorum responds");
    site.start_ready(1..3);
    assert_all_have(&site, "key", "missed by m0");
    site.process(0).wait_for_log("no new cluster is forced");
}

#[test]
fn the_form_that_names_a_history_acts_once() {
    let mut site = Site::bootstrapped(3, 3);
    let status = site.cluster.post(0, "maintenance/status", &json!({}));
    let cluster: u64 = status["header"]["cluster_id"]
        .as_str()
        .unwrap()
        .parse()
        .unwrap();
    wait_until("the leader has chosen the id of the history", || {
        let metrics = site.cluster.metrics(0).unwrap();
        !metrics.contains(&format!("quoin_member_history{{id=\"{cluster:016x}\"}}"))
    });
    (1..3).for_each(|at| site.lose(at));
    (1..3).for_each(|at| site.start(at));
    let survivor = wait_for("recover names the survivor", || {
        let said = site.ctl("recover");
        let mut words = said.split([' ', ',', '\'']);
        let survivor = words.find(|word| word.starts_with("m0@"));
        survivor.map(str::to_owned).ok_or(said.clone())
    });
    let force = ["--force-new-cluster-on", &survivor];
    site.stop(0);
    site.start_with(0, &force);
    site.want(3);
    assert_all_have(&site, "key", "value");

    site.stop(0);
    site.start_ready(0..1);
    (0..3).for_each(|at| site.kill(at));
    site.start_with(0, &force);
    site.process(0).wait_for_log("names a different history");
    site.start_ready(1..3);
    assert_eq!(site.members(), ["m0", "m1", "m2"]);
}

#[test]
fn a_member_that_has_lost_only_its_log_joins_again() {
    let cluster = Cluster::direct(3);
    let dir = cluster.dir().to_owned();
    let log = move |at| dir.join(format!("wal{at}"));
    let mut site = Site::new(cluster, 3);
    let start =
        |site: &mut Site, at| site.start_with(at, &["--wal-dir", log(at).to_str().unwrap()]);
    (0..3).for_each(|at| start(&mut site, at));
    site.cluster.put(0, "key", "value");
    assert_all_have(&site, "key", "value");
    (0..3).for_each(|at| site.kill(at));
    fs::remove_dir_all(log(2)).unwrap();
    start(&mut site, 2);
    site.wait_until_says(2, "if the WAL disk is not mounted");
    (0..2).for_each(|at| start(&mut site, at));
    assert_all_have(&site, "key", "value");
}

#[test]
fn a_store_that_its_cluster_has_forgotten_joins_again() {
    let mut site = Site::bootstrapped(3, 3);
    site.kill(2);
    site.want(2);
    // Each removal takes the place of an older one in the cluster's memory.
    for _ in 0..REMOVED_MAX {
        let add = json!({"peerURLs": ["unix:///nowhere"], "isLearner": true});
        let added = site.cluster.post(0, "cluster/member/add", &add);
        let remove = json!({"ID": added["member"]["ID"]});
        site.cluster.post(0, "cluster/member/remove", &remove);
    }
    site.want(3);
    site.start(2);
    assert_all_have(&site, "key", "value");
}

#[test]
fn swapped_volumes_are_named_and_repaired() {
    for one_is_wiped in [false, true] {
        let mut site = Site::bootstrapped(3, 3);
        (1..3).for_each(|at| site.stop(at));
        site.move_volume(1, SPARE);
        site.move_volume(2, 1);
        if !one_is_wiped {
            site.move_volume(SPARE, 2);
        }
        (1..3).for_each(|at| site.start(at));
        site.process(1).wait_for_log("has the volume of 'm2'");
        site.cluster.put(0, "key", "newer");
        wait_until("the member has its new URLs", || {
            site.cluster.shows(1, "quoin_member_misplaced 0")
        });
        assert_all_have(&site, "key", "newer");
        site.want(3);
        assert_eq!(site.members(), ["m0", "m1", "m2"]);
        site.kill(0);
        site.cluster.put(1, "key", "without m0");
    }
}

#[test]
fn wanted_urls_ignore_case_and_keep_their_names() {
    let site = Site::bootstrapped(3, 3);
    let ids = site.ids(2);
    let list = |name: &str, url: String| {
        let entry = |at| format!("m{at}={}", site.cluster.peer_url(at));
        format!("member want {},{},{name}={url}", entry(0), entry(1))
    };
    let url = site.cluster.peer_url(2);
    site.ctl(&list("m2", url.to_uppercase()));
    for mistaken in [
        list("M2", url.to_uppercase().replace("127.0.0.1", "LOCALHOST")),
        list("other", url),
    ] {
        let refused = String::from_utf8(site.attempt(&mistaken).stderr).unwrap();
        assert_says(&refused, &["a member with another name"]);
    }
    assert_eq!(site.ids(2), ids);
}

#[test]
fn a_server_waits_for_an_empty_volume_that_it_cannot_write() {
    const NAMESPACES: [&str; 2] = ["--user", "--mount"];
    let unshare = || {
        let mut command = Command::new("unshare");
        command.args(NAMESPACES).arg("--map-root-user");
        command
    };
    if !unshare().arg("true").status().is_ok_and(|it| it.success()) {
        return skip("no user namespace can be created");
    }
    // With 8 MiB, the server fails only when it creates its store.
    for fault in ["ro", "size=4k", "size=8m"] {
        let mut site = Site::new(Cluster::direct(1), 1);
        let (volume, server) = (site.cluster.data_dir(0), site.cluster.command(0));
        fs::create_dir(&volume).unwrap();
        let script = format!("mount -t tmpfs -o mode=700,{fault} none \"$0\" && exec \"$@\"");
        let mut command = unshare();
        command.args(["sh", "-c", &script]).arg(&volume);
        site.start_as(0, command.arg(server.get_program()).args(server.get_args()));
        site.wait_until_says(0, "the server starts when its volume can be written");
        let metrics = site.cluster.metrics(0).unwrap();
        assert_says(&metrics, &["quoin_member_waiting{reason=\"fault\""]);

        let mut remount = Command::new("nsenter");
        remount.arg(format!("--target={}", site.process(0).id()));
        remount.args(NAMESPACES).arg("--preserve-credentials");
        remount.args(["mount", "--options-mode=ignore", "-o", "remount,rw,size=1g"]);
        succeed(remount.arg(&volume));
        site.wait_ready(0);
        site.cluster.put(0, "key", "value");
    }
}

#[test]
fn volumes_of_an_earlier_restore_of_the_same_backup_wait_for_the_operator() {
    let mut site = Site::bootstrapped(3, 3);
    site.ctl(&format!(
        "snapshot save backup --endpoints {}",
        site.cluster.addresses[0].clients
    ));
    let restore = |site: &mut Site| {
        (0..3).for_each(|at| site.kill(at));
        for at in 0..3 {
            site.move_volume(at, SPARE + at);
            let mut command =
                site.command(&format!("snapshot restore backup --name m{at} --data-dir"));
            succeed(
                command
                    .arg(site.cluster.data_dir(at))
                    .args(site.cluster.bootstrap_flags(at))
                    .env_remove("QUOINCTL_ENDPOINTS"),
            );
        }
        site.start_ready(0..3);
    };
    restore(&mut site);
    site.lose(0);
    site.start_ready(0..1);
    restore(&mut site);
    site.cluster.put(0, "key", "current");

    site.remount(2, SPARE + 2);
    site.wait_until_says(2, "has unrelated data");
    site.cluster.assert_value(0, "key", "current");
    site.remount(1, SPARE + 1);
    site.wait_until_says(1, "has unrelated data");
    assert!((0..3).all(|at| site.old_stores(at).is_empty()));
}
