//! Servers that start on a data directory which has outlived its member or its cluster say what to do,
//! and that works.

use crate::server::{Server, refused};
use quoin_testkit::{Cluster, Process};
use std::fs;

const ADVICE: &str = "empty its data directory";

/// Bitnami's start script waits for this field, without a time limit.
#[test]
fn a_member_of_an_earlier_cluster_logs_the_mismatch_as_etcd_does() {
    let mut cluster = Cluster::start_with(2, &["--initial-cluster-token=earlier"]);
    (0..2).for_each(|at| cluster.kill(at));
    fs::remove_dir_all(cluster.data_dir(0)).expect("it is ours");
    cluster.set_flags(&["--initial-cluster-token=later"]);
    let old = cluster.spawn(1);
    // Another failure comes first.
    old.wait_until_logged("cannot be reached", 1);
    let _new = cluster.spawn(0);
    old.wait_until_logged(r#""error":"cluster ID mismatch""#, 1);
    assert!(!old.log().contains("established TCP streaming connection"));
}

#[test]
fn a_member_that_was_added_again_says_to_empty_its_directory() {
    let mut cluster = Cluster::start_alone(2);
    cluster.add(1, true);
    Server::start_as(&mut cluster.joining(1)).kill();
    cluster.remove(1);
    cluster.add(1, true);
    let (_, said) = refused(&mut cluster.joining(1));
    assert!(said.contains(ADVICE), "{said}");
    assert!(!said.contains("--initial-cluster"), "{said}");
    fs::remove_dir_all(cluster.data_dir(1)).expect("it is ours");
    Server::start_as(&mut cluster.joining(1));
}

#[test]
fn a_member_that_was_added_to_a_forced_cluster_says_to_empty_its_directory() {
    let mut cluster = Cluster::start(2);
    (0..2).for_each(|at| cluster.kill(at));
    let forced = Server::start_as(cluster.command(0).arg("--force-new-cluster"));
    cluster.members[0] = Some(forced);
    cluster.add(1, true);
    let old = Process::start(&mut cluster.joining(1));
    old.wait_until_logged("--force-new-cluster", 1);
    old.wait_until_logged(
        &format!("was removed and added again, stop it, and {ADVICE}"),
        1,
    );
    let said = old.log();
    // The second text would ask the operator to replace the only member that has the data.
    for wrong in ["--initial-cluster", "has lost its data"] {
        assert!(!said.contains(wrong), "{said}");
    }
}

#[test]
fn a_second_force_says_how_to_force_again() {
    let mut cluster = Cluster::start_alone(2);
    cluster.put(0, "key", "value");
    cluster.kill(0);
    let forced = |cluster: &Cluster| {
        let mut command = cluster.command(0);
        command.arg("--force-new-cluster");
        command
    };
    let own = format!(
        "--initial-cluster=m0=http://{}",
        cluster.addresses[0].advertised
    );
    cluster.restart_as(0, forced(&cluster).arg(own));
    cluster.join(1);
    (0..2).for_each(|at| cluster.kill(at));

    let ignored = Process::start(&mut forced(&cluster));
    ignored.wait_until_logged("start the member once without the flag", 1);
    drop(ignored);
    let without = cluster.spawn(0);
    without.wait_until_logged("--force-new-cluster acts again", 1);
    drop(without);
    cluster.restart_as(0, &mut forced(&cluster));
    assert_eq!(cluster.list_members().len(), 1);
    cluster.assert_value(0, "key", "value");
}
