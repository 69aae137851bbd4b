//! Commands whose first endpoint is a fenced member.

use super::workplace::{Workplace, assert_says};
use quoin_testkit::Cluster;
use std::fs;

/// Fences the first member, and replaces it through the first `endpoints` members.
fn replace_fenced(mut cluster: Cluster, endpoints: usize, user: &str) {
    let mut place = Workplace::new();
    let all = cluster.endpoints(0);
    place.exports = format!(
        "export QUOINCTL_ENDPOINTS={} QUOINCTL_USER=\"{user}\"",
        all.join(",")
    );
    place.ctl(&format!("put key value; get key --endpoints {}", all[0]));
    cluster.stop(0);
    fs::write(cluster.data_dir(0).join("member/fenced"), "").unwrap();
    let mut fenced = cluster.spawn(0);
    let advice = fenced.wait_for_log("run 'quoinctl member replace");
    let mut quoted = advice.split('\'');
    let command = quoted.find(|it| it.starts_with("quoinctl member")).unwrap();
    place.wait_for(&format!("quoinctl get key --endpoints {}", all[1]), "value");

    assert_says(&place.ctl("member list"), &["m0", "m1", "m2"]);
    place.ctl("role add new; role get new; alarm list");
    let endpoints = format!("--endpoints {}", all[..endpoints].join(","));
    place.refusal(
        &format!("quoinctl member replace m1 {endpoints}"),
        &["still responds"],
    );
    place.run(&format!("{command} {endpoints}"));

    fenced.kill();
    fs::remove_dir_all(cluster.data_dir(0)).unwrap();
    cluster.restart_as(0, &mut cluster.joining(0));
    place.wait_for(&format!("quoinctl get key --endpoints {}", all[0]), "value");
}

#[test]
fn the_command_that_a_fenced_member_prints_replaces_it() {
    replace_fenced(Cluster::direct(3).started(), 3, "");
}

#[test]
fn a_fenced_member_with_users_may_be_the_only_endpoint_of_that_command() {
    replace_fenced(Cluster::start_with_users(3), 1, "root:root's password");
}
