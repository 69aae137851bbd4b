//! The operator changes the wanted members.

use super::site::Site;
use crate::workplace::assert_says;
use quoin_testkit::{Cluster, wait_for, wait_until};
use std::fs;

#[test]
fn a_cluster_grows_and_shrinks_while_a_client_writes() {
    let mut site = Site::bootstrapped(3, 5);
    let writer = site.start_writer();
    site.want(5);
    site.start_ready(3..5);
    assert_eq!(site.members(), ["m0", "m1", "m2", "m3", "m4"]);

    // The leader leaves, and a member that is down learns of its removal only at its next start.
    site.ctl(&format!(
        "move-leader {:x}",
        site.ids(3).1.parse::<u64>().unwrap()
    ));
    site.kill(4);
    site.want(3);
    assert_eq!(site.members(), ["m0", "m1", "m2"]);
    site.wait_until_says(3, "was removed from the cluster");
    site.stop(3);
    for at in 3..5 {
        site.start(at);
        site.wait_until_says(at, "was removed from the cluster");
    }

    site.want(1);
    assert_eq!(site.members(), ["m0"]);
    (0..5).rev().for_each(|at| site.stop(at));
    // A lone server accepts a longer list.
    site.list(3);
    site.start_ready(0..1);
    site.want(3);
    site.start_ready(1..3);
    site.check(writer);
    for at in 1..3 {
        wait_until("the old data is deleted", || site.old_stores(at).is_empty());
        site.cluster.assert_value(at, "key", "value");
    }
}

#[test]
fn a_list_that_would_cost_good_members_is_refused() {
    let mut site = Site::bootstrapped(3, 5);
    let refusal = |site: &Site, list: String| {
        let output = site.attempt(&format!("member want --wait 2s {list}"));
        assert!(!output.status.success(), "{list}");
        String::from_utf8(output.stderr).unwrap()
    };
    let [m0, m1, m2, m3, m4] = [0, 1, 2, 3, 4].map(|at| site.cluster.peer_url(at));
    assert_says(
        &refusal(&site, format!("m0={m0},m1={m3}")),
        &["other peer URLs"],
    );
    assert_says(
        &refusal(&site, format!("m0={m0},m1={m0}")),
        &["same name or peer URL"],
    );
    assert_says(
        &refusal(&site, format!("m0={m0},m3={m3},m4={m4}")),
        &["most of the wanted ones"],
    );
    site.kill(2);
    assert_says(
        &refusal(&site, format!("m2={m2}")),
        &["most of the wanted ones"],
    );
    assert_eq!(site.members(), ["m0", "m1", "m2"]);

    // Only what the previous list has and the new one lacks is removed.
    site.ctl(&format!("member want --keep-others m4={m4}"));
    let shorter = format!("m0={m0},m1={m1}");
    let left = site.ctl(&format!("member want {shorter} --previous list"));
    assert!(
        left.contains("vacancy, m4") && !left.contains("m2"),
        "{left}"
    );
    (0..2).for_each(|at| site.kill(at));
    site.ctl("member want --file list --previous list --cacert missing --endpoints 127.0.0.1:1");
    site.ctl(&format!(
        "member want {shorter} --previous missing --endpoints 127.0.0.1:1"
    ));
}

#[test]
fn an_existing_cluster_takes_the_setting_and_the_member_calls_stay_in_force() {
    let mut cluster = Cluster::direct(4);
    let entry = |at| format!("m{at}={}", cluster.peer_url(at));
    let initial_members = format!("--initial-cluster={}", [0, 1, 2].map(entry).join(","));
    cluster.set_flags(&[&initial_members]);
    cluster.start_members(0..3);
    cluster.set_flags(&[]);
    cluster.add(3, true);
    cluster.restart_as(3, &mut cluster.joining(3));
    cluster.put(0, "key", "value");
    let before = cluster.list_members().len();
    let plain = std::mem::take(&mut cluster.members);

    // The list lacks the learner.
    let mut site = Site::new(cluster, 3);
    for (at, server) in plain.into_iter().flatten().enumerate() {
        server.stop();
        site.start(at);
        site.wait_until_serves(at);
        assert_eq!(site.ids(at).1, site.cluster.ids[at].to_string());
    }
    assert_eq!(site.members().len(), before);
    site.lose(3);
    site.start(3);
    site.wait_until_serves(3);
    // A member is ready after an election timeout, even if a slow machine has yet to list its name.
    wait_for("m3 is a learner again", || {
        let list = site.ctl("member list");
        let is_learner = |line: &str| line.contains("m3") && line.ends_with("true");
        list.lines().any(is_learner).then_some(()).ok_or(list)
    });

    site.ctl("member remove m2");
    site.wait_until_says(2, "was removed from the cluster");
    site.kill(2);
    fs::remove_dir_all(site.cluster.data_dir(2)).unwrap();
    site.start(2);
    site.wait_until_says(2, "wants no member");
    site.ctl(&format!(
        "member add m2 --peer-urls {}",
        site.cluster.peer_url(2)
    ));
    site.wait_ready(2);
    site.cluster.assert_value(2, "key", "value");
}
