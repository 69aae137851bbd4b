//! Static members whose disks go back to snapshots.

use quoin_testkit::{Cluster, succeed, wait_until};
use std::fs;
use std::process::Command;

/// The position of the snapshot of the first member.
const SPARE: usize = 10;

/// Returns a member's command with flags that list no other, as those of a server that began alone.
fn command(cluster: &Cluster, at: usize) -> Command {
    let mut command = cluster.command(at);
    command.arg(format!("--initial-cluster=m{at}={}", cluster.peer_url(at)));
    command
}

fn take_snapshot(cluster: &mut Cluster, at: usize) {
    cluster.stop(at);
    succeed(
        Command::new("cp")
            .arg("-r")
            .args([at, SPARE + at].map(|at| cluster.data_dir(at))),
    );
    cluster.restart_as(at, &mut command(cluster, at));
}

fn roll_back(cluster: &Cluster, at: usize) {
    fs::remove_dir_all(cluster.data_dir(at)).unwrap();
    fs::rename(cluster.data_dir(SPARE + at), cluster.data_dir(at)).unwrap();
}

/// Rolls the first of three voters back, and starts them in order. Only that one may stop.
fn only_the_first_stops(mut cluster: Cluster) {
    cluster.put(1, "key", "newer");
    (0..3).for_each(|at| cluster.stop(at));
    roll_back(&cluster, 0);
    cluster.restart_as(0, &mut command(&cluster, 0));
    let second = cluster.spawn(1);
    let mut first = cluster.take(0);
    first.wait_for_log("replaced by an older copy");
    assert!(!first.wait().success());

    cluster.restart(2);
    cluster.wait_until_serves(1, second);
    (1..3).for_each(|at| cluster.assert_value(at, "key", "newer"));
    cluster
        .spawn_as(0, &mut command(&cluster, 0))
        .wait_for_log("member replace");
}

#[test]
fn a_member_that_goes_back_to_when_it_was_alone_stops() {
    let mut cluster = Cluster::start_alone(3);
    take_snapshot(&mut cluster, 0);
    (1..3).for_each(|at| cluster.join(at));
    only_the_first_stops(cluster);
}

#[test]
fn a_member_that_goes_back_to_when_it_had_a_learner_does_not_fence_that_one() {
    let mut cluster = Cluster::start_alone(3);
    cluster.add(1, true);
    cluster.restart_as(1, &mut cluster.joining(1));
    take_snapshot(&mut cluster, 0);
    wait_until("the learner is promoted", || {
        let learner = cluster
            .list_members()
            .into_iter()
            .find(|member| member["isLearner"] == true);
        learner
            .map(|it| {
                cluster.post(
                    0,
                    "cluster/member/promote",
                    &serde_json::json!({"ID": it["ID"]}),
                )
            })
            .is_none()
    });
    cluster.join(2);
    only_the_first_stops(cluster);
}

#[test]
fn a_member_stops_when_the_majority_has_gone_back_and_continued() {
    let mut cluster = Cluster::start(3);
    (0..2).for_each(|at| take_snapshot(&mut cluster, at));
    (0..3).for_each(|_| cluster.put(2, "key", "of the lost future"));
    (0..3).for_each(|at| cluster.kill(at));
    (0..2).for_each(|at| roll_back(&cluster, at));
    cluster.start_members(0..2);
    cluster.spawn(2).wait_for_log("replaced by an older copy");
    assert_eq!(cluster.get(0, "key"), None);
}
