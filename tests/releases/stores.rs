//! What a release has stored. Each `NAME.tar.gz` has a `NAME.txt` with the contents that the
//! release's server reports for these files.
//!
//! | name | files |
//! |---|---|
//! | `stopped` | a server that was stopped with SIGTERM |
//! | `killed` | a server with a `--wal-dir` that was killed; its last writes are only in the log |
//! | `backup` | a snapshot |
//! | `cluster` | three members: two were killed, and the third was stopped earlier and is behind |
//! | `renewed` | a server with a `--wal-dir` that began a new log from its stop record, and was stopped again; and its backup in etcd's format, `etcd.db` |

use crate::cluster::ReleaseCluster;
use crate::contents::{self, LARGE_REQUESTS, LATE_VALUE, describe};
use crate::fixtures::Fixtures;
use crate::programs::{Programs, succeed};
use crate::server::Server;
use crate::server::ports::free_address;
use crate::two_users::{backup, call};
use quoin::api::{CompactRequest, DeleteRangeRequest, Error};
use quoin::client::{BlockingClient, ClientError};
use quoin_testkit::{PATIENCE, retry};
use serde_json::json;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Starts a server on `dir/data`, with its log in `dir/log` if `has_log_dir`.
fn serve(programs: &Programs, dir: &Path, has_log_dir: bool) -> (Server, BlockingClient) {
    let log_dir = format!("--wal-dir={}", dir.join("log").display());
    let flags = [LARGE_REQUESTS, &log_dir];
    let server = programs.serve(&dir.join("data"), &flags[..1 + usize::from(has_log_dir)]);
    let client = server.client().with_deadline(PATIENCE);
    (server, client)
}

pub fn quoinctl(dir: &Path) -> Command {
    let mut command = Programs::today().command("quoinctl");
    command.current_dir(dir);
    command
}

/// Returns the directory with the files of the store, whichever release has written it.
pub fn store_of(data_dir: &Path) -> PathBuf {
    if data_dir.join("member/identity").exists() {
        data_dir.join("member")
    } else {
        data_dir.to_owned()
    }
}

/// Fails unless a server can have the last writes only from its log.
pub fn assert_tree_is_behind(data_dir: &Path) {
    let tree = fs::read(store_of(data_dir).join("tree")).expect("the tree");
    let has_it = tree.windows(LATE_VALUE.len()).any(|it| it == LATE_VALUE);
    assert!(!has_it, "a checkpoint came before the kill; record again");
}

fn record_stopped(programs: &Programs, fixtures: &Fixtures) {
    let [dir, backup] = [(); 2].map(|()| tempfile::tempdir().expect("a temporary directory"));
    let (server, client) = serve(programs, dir.path(), false);
    contents::write_first_part(&client);
    contents::write_second_part(&client);
    contents::raise_alarm(&client);
    fixtures.write("stopped.txt", describe(&client));
    server.stop();
    fixtures.pack("stopped", dir.path());

    let (server, client) = serve(programs, dir.path(), false);
    disarm(&client);
    contents::write_largest_value(&client);
    fixtures.write("backup.txt", describe(&client));
    let endpoints = format!("--endpoints={}", server.address);
    succeed(quoinctl(backup.path()).args([&endpoints, "snapshot", "save", "backup.db"]));
    fixtures.pack("backup", backup.path());
}

fn record_killed(programs: &Programs, fixtures: &Fixtures) {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let (server, client) = serve(programs, dir.path(), true);
    contents::write_first_part(&client);
    server.stop();
    let (server, client) = serve(programs, dir.path(), true);
    // This comes first, because a checkpoint may follow it.
    contents::write_largest_value(&client);
    contents::write_second_part(&client);
    contents::raise_alarm(&client);
    contents::compact_lazily(&client);
    server.kill();
    assert_tree_is_behind(&dir.path().join("data"));
    fixtures.pack("killed", dir.path());
    let (_server, client) = serve(programs, dir.path(), true);
    fixtures.write("killed.txt", describe(&client));
}

fn record_cluster(programs: &Programs, fixtures: &Fixtures) {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut cluster = ReleaseCluster::start(programs, dir.path());
    let client = cluster.client(0);
    contents::write_first_part(&client);
    cluster.stop(2);
    contents::write_second_part(&client);
    contents::compact_lazily(&client);
    cluster.kill(0);
    cluster.kill(1);
    assert_tree_is_behind(&dir.path().join("m0"));
    fixtures.pack("cluster", dir.path());
    drop(cluster);
    let cluster = ReleaseCluster::start(programs, dir.path());
    fixtures.write("cluster.txt", describe(&cluster.client(0)));
}

pub fn record_renewed(programs: &Programs, fixtures: &Fixtures) {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let dir = dir.path();
    let (server, client) = serve(programs, dir, true);
    contents::write_first_part(&client);
    server.stop();
    fs::remove_dir_all(dir.join("log")).expect("it exists");
    let log_dir = format!("--wal-dir={}", dir.join("log").display());
    let server = programs.serve(&dir.join("data"), &[&log_dir, "--snapshot-format=etcd"]);
    let client = server.client().with_deadline(PATIENCE);
    contents::write_second_part(&client);
    // Only the supplement of the backup has the alarm.
    contents::raise_alarm(&client);
    fixtures.write("renewed.txt", describe(&client));
    fs::write(dir.join("etcd.db"), backup(server.address, "")).expect("a new file");
    server.stop();
    for (file, at, magic_and_version) in [
        ("data/identity", 0, b"quoinid\n\x03"),
        ("data/member/identity", 0, b"quoinid\n\x04"),
        ("data/member/stopped.wal", 0, b"quoinend\x01"),
        ("etcd.db", 2 * 4096 + 16, b"quoinsup\x01"),
    ] {
        let bytes = fs::read(dir.join(file)).expect(file);
        assert!(bytes[at..].starts_with(magic_and_version), "{file}");
    }
    let identity = fs::read(dir.join("data/member/identity")).expect("it exists");
    assert_ne!(identity[32..40], [0; 8], "the renewed log id");
    fixtures.pack("renewed", dir);
}

pub fn record(programs: &Programs, fixtures: &Fixtures) {
    record_stopped(programs, fixtures);
    record_killed(programs, fixtures);
    if programs.has_clusters() {
        record_cluster(programs, fixtures);
    }
}

/// Clears all alarms, each of which must have made the server refuse writes.
pub fn disarm(client: &BlockingClient) {
    for alarm in client.alarms().expect("the alarms").body {
        let refused = client.put("new", "refused");
        let is_refused = matches!(refused, Err(ClientError::Refused(Error::NoSpace)));
        assert!(is_refused, "{refused:?}");
        assert!(client.disarm(alarm).expect("a write").body);
    }
}

/// Checks that today's server finds the `expected` contents in `dir`, and that they survive a stop,
/// a new write and a kill. At last it deletes them, which visits every old page.
pub fn check_store(dir: &Path, has_log_dir: bool, expected: &[String]) {
    let today = Programs::today();
    let check_files = || {
        let arguments = ["data", "check", "data", "--wal-dir=log"];
        succeed(quoinctl(dir).args(&arguments[..3 + usize::from(has_log_dir)]));
    };
    check_files();
    let (server, client) = serve(&today, dir, has_log_dir);
    assert_eq!(describe(&client), expected);
    server.stop();

    let (server, client) = serve(&today, dir, has_log_dir);
    assert_eq!(describe(&client), expected, "after a restart");
    disarm(&client);
    client.put("new", "value").expect("a write");
    let extended = describe(&client);
    server.kill();

    let (server, client) = serve(&today, dir, has_log_dir);
    assert_eq!(describe(&client), extended, "after a kill");
    let deleted = client.delete_range(DeleteRangeRequest::new(b"\0", b"\0"));
    let compact = CompactRequest {
        revision: deleted.expect("a delete").header.revision,
        physical: true,
    };
    client.compact(compact).expect("a compaction");
    server.stop();
    check_files();
}

pub fn check_stopped(fixtures: &Fixtures) {
    let dir = fixtures.unpack("stopped");
    check_store(dir.path(), false, &fixtures.read("stopped.txt"));
}

pub fn check_killed(fixtures: &Fixtures) {
    let dir = fixtures.unpack("killed");
    check_store(dir.path(), true, &fixtures.read("killed.txt"));
    if fixtures.has("cluster.txt") {
        check_cluster(fixtures);
    }
}

/// Restores a backup in `dir` with its revisions and its history.
pub fn restore_whole(dir: &Path, backup: &str, data_dir: &str) {
    let restore = ["snapshot", "restore", backup, "--keep-history"];
    succeed(quoinctl(dir).args(restore).args(["--data-dir", data_dir]));
}

pub fn check_backup(fixtures: &Fixtures) {
    let dir = fixtures.unpack("backup");
    restore_whole(dir.path(), "backup.db", "data");
    check_store(dir.path(), false, &fixtures.read("backup.txt"));
}

pub fn check_renewed(fixtures: &Fixtures) {
    let expected = fixtures.read("renewed.txt");
    let dir = fixtures.unpack("renewed");
    check_store(dir.path(), true, &expected);
    // Either of the two is enough.
    for lost in ["log", "data/member/stopped.wal"] {
        let dir = fixtures.unpack("renewed");
        fs::rename(dir.path().join(lost), dir.path().join("lost")).expect("it exists");
        let (_server, client) = serve(&Programs::today(), dir.path(), true);
        assert_eq!(describe(&client), expected, "without {lost}");
    }
}

pub fn check_etcd_backup(fixtures: &Fixtures) {
    let dir = fixtures.unpack("renewed");
    fs::remove_dir_all(dir.path().join("data")).expect("it exists");
    restore_whole(dir.path(), "etcd.db", "data");
    check_store(dir.path(), false, &fixtures.read("renewed.txt"));
}

/// Adds a second member to a server with the data of a release, which must arrive there whole.
pub fn check_growth(fixtures: &Fixtures) {
    let dir = fixtures.unpack("stopped");
    let urls = [(); 2].map(|()| format!("http://{}", free_address()));
    let start = |at: usize, name: &str, more: &[&str]| {
        let own = [
            &format!("--name={name}"),
            &format!("--listen-peer-urls={}", urls[at]),
            &format!("--initial-advertise-peer-urls={}", urls[at]),
            LARGE_REQUESTS,
        ];
        Programs::today().serve(&dir.path().join(name), &[&own, more].concat())
    };
    let first = start(0, "data", &[]);
    retry(|| {
        call(
            first.address,
            "",
            "cluster/member/add",
            &json!({"peerURLs": [urls[1]]}),
        )
    });
    let list = format!("--initial-cluster=data={},second={}", urls[0], urls[1]);
    let second = start(1, "second", &[&list, "--initial-cluster-state=existing"]);
    let client = second.client().with_deadline(PATIENCE);
    retry(|| client.get("config"));
    assert_eq!(describe(&client), fixtures.read("stopped.txt"));
    disarm(&client);
    retry(|| client.put("new", "value"));
    let read = first.client().with_deadline(PATIENCE).get("new");
    assert!(read.expect("a read").body.is_some());
}

fn check_cluster(fixtures: &Fixtures) {
    let dir = fixtures.unpack("cluster");
    let cluster = crate::cluster_versions::upgrade_together(fixtures, dir.path());
    let expected = fixtures.read("cluster.txt");
    for member in 0..3 {
        retry(|| cluster.client(member).get("config"));
        assert_eq!(describe(&cluster.client(member)), expected, "m{member}");
    }
    // Two of the three members are followers, which forward the write to the leader.
    let value = contents::value(contents::LARGE_VALUE_BYTES);
    for writer in 0..2 {
        let key = format!("largest/{writer}");
        retry(|| cluster.client(writer).put(&key, &value));
        let read = retry(|| cluster.client(2).get(&key)).body;
        assert!(read.is_some_and(|pair| pair.value == value));
    }
}
