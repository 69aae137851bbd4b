//! Servers that start on a data directory which has outlived its member or its cluster say what to do,
//! and that works.

use crate::cluster::{Cluster, wait_until};
use crate::members::{add, alone, join, joining, listed, remove};
use crate::server::{Server, refused};
use std::fs;
use std::process::{Child, Command};
use tempfile::NamedTempFile;

const ADVICE: &str = "empty its data directory";

/// A process that may never serve, and its log.
pub struct Logged(Child, NamedTempFile);

impl Logged {
    pub fn start(command: &mut Command) -> Logged {
        let log = NamedTempFile::new().expect("a file");
        command.stderr(log.reopen().expect("it is ours"));
        Logged(command.spawn().expect("it starts"), log)
    }

    fn log(&self) -> String {
        fs::read_to_string(self.1.path()).expect("it is ours")
    }

    #[track_caller]
    fn wait_for(&self, text: &str) {
        wait_until(text, || self.log().contains(text));
    }
}

impl Drop for Logged {
    fn drop(&mut self) {
        let _ = (self.0.kill(), self.0.wait());
        if std::thread::panicking() {
            eprintln!("{}", self.log());
        }
    }
}

/// Bitnami's start script waits for this field, without a time limit.
#[test]
fn a_member_of_an_earlier_cluster_logs_the_mismatch_as_etcd_does() {
    let mut cluster = Cluster::start_with(2, &["--initial-cluster-token=earlier"]);
    (0..2).for_each(|at| cluster.kill(at));
    fs::remove_dir_all(cluster.data_dir(0)).expect("it is ours");
    cluster.flags = &["--initial-cluster-token=later"];
    let old = Logged::start(&mut cluster.command(1));
    // Another failure comes first.
    old.wait_for("cannot be reached");
    let _new = Logged::start(&mut cluster.command(0));
    old.wait_for(r#""error":"cluster ID mismatch""#);
    assert!(!old.log().contains("established TCP streaming connection"));
}

#[test]
fn a_member_that_was_added_again_says_to_empty_its_directory() {
    let mut cluster = alone(2);
    add(&mut cluster, 1, true);
    Server::start_as(&mut joining(&cluster, 1)).kill();
    remove(&mut cluster, 1);
    add(&mut cluster, 1, true);
    let (_, said) = refused(&mut joining(&cluster, 1));
    assert!(said.contains(ADVICE), "{said}");
    assert!(!said.contains("--initial-cluster"), "{said}");
    fs::remove_dir_all(cluster.data_dir(1)).expect("it is ours");
    Server::start_as(&mut joining(&cluster, 1));
}

#[test]
fn a_member_that_was_added_to_a_forced_cluster_says_to_empty_its_directory() {
    let mut cluster = Cluster::start(2);
    (0..2).for_each(|at| cluster.kill(at));
    let forced = Server::start_as(cluster.command(0).arg("--force-new-cluster"));
    cluster.members[0] = Some(forced);
    add(&mut cluster, 1, true);
    let old = Logged::start(&mut joining(&cluster, 1));
    old.wait_for("--force-new-cluster");
    old.wait_for(&format!(
        "was removed and added again, stop it, and {ADVICE}"
    ));
    let said = old.log();
    // The second text would ask the operator to replace the only member that has the data.
    for wrong in ["--initial-cluster", "has lost its data"] {
        assert!(!said.contains(wrong), "{said}");
    }
}

#[test]
fn a_second_force_says_how_to_force_again() {
    let mut cluster = alone(2);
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
    cluster.members[0] = Some(Server::start_as(forced(&cluster).arg(own)));
    join(&mut cluster, 1);
    (0..2).for_each(|at| cluster.kill(at));

    let ignored = Logged::start(&mut forced(&cluster));
    ignored.wait_for("start the member once without the flag");
    drop(ignored);
    let without = Logged::start(&mut cluster.command(0));
    without.wait_for("--force-new-cluster acts again");
    drop(without);
    cluster.members[0] = Some(Server::start_as(&mut forced(&cluster)));
    assert_eq!(listed(&cluster).len(), 1);
    assert_eq!(cluster.get(0, "key").as_deref(), Some(&b"value"[..]));
}
