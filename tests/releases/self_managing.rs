//! A cluster of a release whose members manage themselves. `self-managing.txt` has the contents of
//! `self-managing.tar.gz`, and `self-managing-old.txt` those of its old data.
//!
//! `m0` has missed some writes, and was then forced to go on alone. `m1` has set aside its store, which
//! has those writes, and has joined again. `m2` has lost its volume, and is a vacancy.

use crate::cluster::ReleaseCluster;
use crate::contents::{self, describe};
use crate::fixtures::Fixtures;
use crate::programs::{Programs, succeed};
use quoin_testkit::{retry, wait_until};
use std::fs;
use std::path::{Path, PathBuf};

const NAME: &str = "self-managing";
const DESCRIPTION: &str = "self-managing.txt";
const OLD_DESCRIPTION: &str = "self-managing-old.txt";
pub const AUTO: &str = "--initial-cluster-state=auto";

pub fn wait_for_voters(cluster: &ReleaseCluster, count: usize) {
    wait_until("the new member votes", || {
        let members = cluster.list_members();
        members.len() == count && members.iter().all(|it| it["isLearner"] != true)
    });
}

pub fn describe_member(cluster: &ReleaseCluster, member: usize) -> Vec<String> {
    retry(|| cluster.client(member).get("config"));
    describe(&cluster.client(member))
}

/// Returns the store that a member has set aside.
pub fn old_store(cluster: &ReleaseCluster, member: usize) -> Option<PathBuf> {
    let entries = fs::read_dir(cluster.data_dir(member).join("member")).expect("a store");
    let mut paths = entries.map(|entry| entry.expect("an entry").path());
    paths.find(|path| path.file_stem().is_some_and(|it| it == "set-aside"))
}

/// Forces a new cluster on a store, and describes its contents.
pub fn describe_old_store(dir: &Path) -> Vec<String> {
    let flags = [
        "--force-new-cluster",
        "--keep-history",
        "--listen-peer-urls=http://127.0.0.1:0",
    ];
    let server = Programs::today().serve(dir, &flags);
    describe(&server.client())
}

pub fn record(programs: &Programs, fixtures: &Fixtures) {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut cluster = ReleaseCluster::new(programs, dir.path(), &[AUTO]);
    cluster.start_all();
    cluster.put(0, "config", "zero");
    contents::write_first_part(&cluster.client(0));
    cluster.stop(0);
    contents::write_second_part(&cluster.client(1));
    fixtures.write(OLD_DESCRIPTION, describe_member(&cluster, 1));
    cluster.kill(2);
    cluster.kill(1);
    fs::remove_dir_all(cluster.data_dir(2)).expect("it exists");

    let mut forced = cluster.command(0);
    cluster.restart_as(0, forced.arg("--force-new-cluster-on=m0"));
    cluster.put(0, "config", "after the recovery");
    let wanted = [0, 1, 2].map(|at| format!("m{at}={}", cluster.peer_url(at)));
    let mut want = programs.command("quoinctl");
    want.arg(format!("--endpoints={}", cluster.address(0)));
    succeed(want.args(["member", "want", &wanted.join(",")]));
    cluster.restart(1);
    wait_for_voters(&cluster, 2);
    fixtures.write(DESCRIPTION, describe_member(&cluster, 1));
    cluster.kill(1);
    cluster.stop(0);

    assert!(old_store(&cluster, 1).is_some_and(|old| old.join("tree").exists()));
    let cluster_file = fs::read(cluster.data_dir(0).join("member/cluster"));
    assert!(
        cluster_file
            .expect("it exists")
            .starts_with(b"quoincls\x02")
    );
    fixtures.pack(NAME, dir.path());
}

pub fn check(fixtures: &Fixtures) {
    let dir = fixtures.unpack(NAME);
    let mut cluster = ReleaseCluster::new(&Programs::today(), dir.path(), &[AUTO]);
    cluster.start_all();
    // Only the stored vacancy admits `m2`.
    wait_for_voters(&cluster, 3);
    for member in 0..3 {
        assert_eq!(
            describe_member(&cluster, member),
            fixtures.read(DESCRIPTION),
            "m{member}"
        );
    }
    wait_until("the old data is counted", || {
        cluster.shows(1, "quoin_member_old_stores 1")
    });

    (0..3).for_each(|member| cluster.kill(member));
    let old = old_store(&cluster, 1).expect("the old data is kept");
    assert_eq!(describe_old_store(&old), fixtures.read(OLD_DESCRIPTION));
}
