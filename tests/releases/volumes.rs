//! Self-managing clusters of a release, after a member has returned with an old volume. `NAME.txt` has
//! the cluster's history id and contents, and `NAME-old.txt` the contents of the old volume.
//!
//! | name | members |
//! |---|---|
//! | `fenced` | `m2` was rolled back to a disk snapshot, and is fenced |
//! | `set-aside` | the same, after `m2` has set that store aside, and before it deletes it; has the texts of `fenced` |
//! | `ended` | the operator has ended an earlier history; `m0` has set its store aside, and `m1` still has its own |

use crate::cluster::ReleaseCluster;
use crate::contents;
use crate::fixtures::Fixtures;
use crate::programs::{Programs, succeed};
use crate::self_managing::{AUTO, describe_member, describe_old_store, old_store, wait_for_voters};
use quoin_testkit::{wait_for, wait_until};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use tempfile::TempDir;

const FENCED: &str = "fenced";
const SET_ASIDE: &str = "set-aside";
const ENDED: &str = "ended";

/// A member logs this only if the lineage of its old store is part of the cluster's.
const OLD_STORE_DELETED: &str = "because this cluster has all of its data";

fn store_file(cluster: &ReleaseCluster, member: usize, name: &str) -> PathBuf {
    cluster.data_dir(member).join("member").join(name)
}

fn has_header(file: &Path, header: &[u8]) -> bool {
    fs::read(file).is_ok_and(|bytes| bytes.starts_with(header))
}

/// Starts a new cluster, and waits until each member has stored the history id.
fn bootstrap(cluster: &mut ReleaseCluster) {
    cluster.start_all();
    cluster.put(0, "config", "zero");
    wait_until("the members have stored their history id", || {
        (0..3).all(|member| has_header(&store_file(cluster, member, "cluster"), b"quoincls\x02"))
    });
}

fn history_id(cluster: &ReleaseCluster, member: usize) -> String {
    wait_for("the history id", || {
        let metrics = cluster.metrics(member)?;
        let (_, rest) = metrics.split_once("quoin_member_history{id=\"")?;
        Some(rest.split_once('"')?.0.to_owned())
    })
}

fn describe_history(cluster: &ReleaseCluster, member: usize) -> Vec<String> {
    let mut lines = describe_member(cluster, member);
    lines.push(format!("history {}", history_id(cluster, member)));
    lines
}

/// Copies the volume of a member that does not run.
fn copy_volume(cluster: &ReleaseCluster, member: usize) -> TempDir {
    let copy = tempfile::tempdir().expect("a temporary directory");
    let volume = cluster.data_dir(member).join(".");
    succeed(Command::new("cp").arg("-a").arg(volume).arg(copy.path()));
    copy
}

fn replace_volume(cluster: &ReleaseCluster, member: usize, copy: TempDir) {
    fs::remove_dir_all(cluster.data_dir(member)).expect("it exists");
    fs::rename(copy.path(), cluster.data_dir(member)).expect("one file system");
}

/// Records `fenced` and `set-aside`.
pub fn record_fenced(programs: &Programs, fixtures: &Fixtures) {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut cluster = ReleaseCluster::new(programs, dir.path(), &[AUTO]);
    bootstrap(&mut cluster);
    // The lineage gets several terms.
    cluster.make_leader(1);
    contents::write_first_part(&cluster.client(1));
    cluster.make_leader(0);
    assert!(cluster.member(0).metric("quoin_cluster_version") >= 7);
    fixtures.write(&format!("{FENCED}-old.txt"), describe_member(&cluster, 2));
    cluster.stop(2);
    let snapshot = copy_volume(&cluster, 2);
    cluster.restart(2);
    contents::write_second_part(&cluster.client(0));
    fixtures.write(&format!("{FENCED}.txt"), describe_history(&cluster, 2));
    cluster.kill(2);
    replace_volume(&cluster, 2, snapshot);

    // A self-managing member would set the fenced store aside at once.
    let mut command = cluster.command(2);
    let mut rolled_back = cluster.spawn_as(2, command.arg("--initial-cluster-state=new"));
    wait_until("m2 is fenced", || {
        store_file(&cluster, 2, "fenced").exists()
    });
    rolled_back.kill();
    cluster.kill(1);
    cluster.stop(0);
    fixtures.pack(FENCED, dir.path());

    cluster.start_members(0..2);
    let mut rejoining = cluster.spawn(2);
    let old = wait_for("the store is set aside", || old_store(&cluster, 2));
    rejoining.kill();
    (0..2).for_each(|member| cluster.kill(member));
    assert!(has_header(&old.join("entries"), b"quoinold\x01"));
    fixtures.pack(SET_ASIDE, dir.path());
}

pub fn record_ended(programs: &Programs, fixtures: &Fixtures) {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut cluster = ReleaseCluster::new(programs, dir.path(), &[AUTO]);
    bootstrap(&mut cluster);
    contents::write_first_part(&cluster.client(0));
    let old_contents = describe_member(&cluster, 0);
    assert_eq!(describe_member(&cluster, 1), old_contents);
    fixtures.write(&format!("{ENDED}-old.txt"), old_contents);
    (0..3).for_each(|member| cluster.stop(member));
    let [first, second] = [0, 1].map(|member| copy_volume(&cluster, member));
    (0..3).for_each(|member| fs::remove_dir_all(cluster.data_dir(member)).expect("it exists"));

    bootstrap(&mut cluster);
    cluster.put(0, "config", "in the second history");
    cluster.stop(0);
    replace_volume(&cluster, 0, first);
    let waiting = cluster.spawn(0);
    waiting.wait_for_log("has unrelated data");
    // Just after a bootstrap, a server may not recognise the id of its own history yet.
    wait_until("the choice is accepted", || {
        let mut keep = programs.command("quoinctl");
        // `m0` restarts when its history ends, and may not confirm the choice.
        let endpoints = [1, 2].map(|member| cluster.address(member).to_string());
        keep.arg(format!("--endpoints={}", endpoints.join(",")));
        keep.args(["recover", "--keep", &history_id(&cluster, 1)]);
        keep.status().is_ok_and(|status| status.success())
    });
    cluster.wait_until_serves(0, waiting);
    wait_for_voters(&cluster, 3);
    fixtures.write(&format!("{ENDED}.txt"), describe_history(&cluster, 0));
    wait_until("the members have stored the choice", || {
        (0..3).all(|member| has_header(&store_file(&cluster, member, "ended"), b"quoinend\x01"))
    });
    (0..3).for_each(|member| cluster.stop(member));
    replace_volume(&cluster, 1, second);
    fixtures.pack(ENDED, dir.path());
}

/// Fails unless three members vote, and each has the recorded history id and contents.
fn assert_whole(cluster: &ReleaseCluster, fixtures: &Fixtures, name: &str) {
    wait_for_voters(cluster, 3);
    let expected = fixtures.read(&format!("{name}.txt"));
    for member in 0..3 {
        assert_eq!(describe_history(cluster, member), expected, "m{member}");
    }
}

pub fn check_fenced(fixtures: &Fixtures) {
    let dir = fixtures.unpack(FENCED);
    let mut cluster = ReleaseCluster::new(&Programs::today(), dir.path(), &[AUTO]);
    let forced = describe_old_store(copy_volume(&cluster, 2).path());
    assert_eq!(forced, fixtures.read(&format!("{FENCED}-old.txt")));

    // No leader runs, so only the file can fence the member.
    let fenced = cluster.spawn(2);
    fenced.wait_for_log("this member is fenced");
    cluster.start_members(0..2);
    fenced.wait_until_logged(OLD_STORE_DELETED, 1);
    cluster.wait_until_serves(2, fenced);
    assert_whole(&cluster, fixtures, FENCED);
}

pub fn check_lineage(fixtures: &Fixtures) {
    let dir = fixtures.unpack(SET_ASIDE);
    let mut cluster = ReleaseCluster::new(&Programs::today(), dir.path(), &[AUTO]);
    cluster.start_all();
    cluster.member(2).wait_until_logged(OLD_STORE_DELETED, 1);
    assert_eq!(old_store(&cluster, 2), None);
    assert_whole(&cluster, fixtures, FENCED);
}

pub fn check_ended(fixtures: &Fixtures) {
    let dir = fixtures.unpack(ENDED);
    let mut cluster = ReleaseCluster::new(&Programs::today(), dir.path(), &[AUTO]);
    // Without the others' files `ended`, `m1` would wait for the operator.
    cluster.start_all();
    assert_whole(&cluster, fixtures, ENDED);
    for member in 0..2 {
        let server = cluster.member(member);
        server.wait_until_logged("has data that this cluster may lack", 1);
    }
    (0..3).for_each(|member| cluster.kill(member));
    let expected = fixtures.read(&format!("{ENDED}-old.txt"));
    for member in 0..2 {
        let old = old_store(&cluster, member).expect("the old data is kept");
        assert_eq!(describe_old_store(&old), expected, "m{member}");
    }
}
