//! What a release has compressed. `compressed.tar.gz` has the `data` of a killed server, with compressed
//! values in its tree file and its log, and the `backup.db` that the release's own quoinctl has saved.
//! `compressed.txt` has the contents of both.

use crate::contents::{self, describe};
use crate::fixtures::Fixtures;
use crate::programs::{Programs, succeed};
use crate::stores;
use quoin::api::{DeleteRangeRequest, PutRequest, Request, RequestOp, TxnRequest};
use quoin::client::BlockingClient;
use quoin_storage::snapshot::stated_file_bytes;
use quoin_testkit::PATIENCE;
use std::fs;
use std::path::Path;
use std::process::Command;

const NAME: &str = "compressed";
const DESCRIPTION: &str = "compressed.txt";
/// The first bytes of a frame of Zstandard.
const ZSTD_MAGIC: [u8; 4] = [0x28, 0xb5, 0x2f, 0xfd];

/// Writes each kind of command that can have compressed values: a put, and a transaction with and
/// without a delete. One frame fits into a leaf, and the others do not.
fn write_compressible_values(client: &BlockingClient, prefix: &str) {
    let text = |lines: u32| {
        String::from_iter((0..lines).map(|it| format!("{prefix}: line {}\n", it * it)))
    };
    client
        .put(format!("{prefix}/put"), text(100))
        .expect("a write");
    let delete = RequestOp::DeleteRange(DeleteRangeRequest::new(b"many/7/", b"many/70"));
    for (name, mut success) in [("txn", vec![]), ("deleting-txn", vec![delete])] {
        let key = format!("{prefix}/{name}");
        let value = text(1000);
        success.push(RequestOp::Put(PutRequest::new(
            key.as_bytes(),
            value.as_bytes(),
        )));
        let txn = TxnRequest {
            success,
            ..TxnRequest::default()
        };
        client.request(&Request::Txn(txn)).expect("a transaction");
    }
}

/// Returns the contents of the files below `dir` whose names match a pattern of the shell.
fn files(dir: &Path, pattern: &str) -> Vec<Vec<u8>> {
    let paths = succeed(Command::new("find").arg(dir).args(["-name", pattern]));
    paths
        .lines()
        .map(|path| fs::read(path).expect(path))
        .collect()
}

fn has_frame(file: &[u8]) -> bool {
    file.windows(ZSTD_MAGIC.len()).any(|it| it == ZSTD_MAGIC)
}

fn is_compressed_snapshot(file: &[u8]) -> bool {
    stated_file_bytes(file) == Some(file.len() as u64)
}

pub fn record(programs: &Programs, fixtures: &Fixtures) {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let data = dir.path().join("data");
    let server = programs.serve(&data, &[]);
    let client = server.client().with_deadline(PATIENCE);
    contents::write_first_part(&client);
    write_compressible_values(&client, "in the tree");
    server.stop();

    let server = programs.serve(&data, &[]);
    let client = server.client().with_deadline(PATIENCE);
    contents::write_second_part(&client);
    write_compressible_values(&client, "in the log");
    let mut save = programs.command("quoinctl");
    save.arg(format!("--endpoints={}", server.address));
    succeed(
        save.args(["snapshot", "save"])
            .arg(dir.path().join("backup.db")),
    );
    server.kill();
    stores::assert_tree_is_behind(&data);
    for pattern in ["tree", "log-*.seg"] {
        assert!(
            files(&data, pattern).iter().any(|it| has_frame(it)),
            "{pattern}"
        );
    }
    fixtures.pack(NAME, dir.path());
    fixtures.write(DESCRIPTION, describe(&programs.serve(&data, &[]).client()));
}

pub fn check_store(fixtures: &Fixtures) {
    stores::check_store(
        fixtures.unpack(NAME).path(),
        false,
        &fixtures.read(DESCRIPTION),
    );
}

pub fn check_backup(fixtures: &Fixtures) {
    let dir = fixtures.unpack(NAME);
    assert!(is_compressed_snapshot(&files(dir.path(), "backup.db")[0]));
    fs::remove_dir_all(dir.path().join("data")).expect("it exists");
    stores::restore_whole(dir.path(), "backup.db", "data");
    stores::check_store(dir.path(), false, &fixtures.read(DESCRIPTION));
}

/// Checks that the archive which [`crate::archives`] restores and continues has compressed files.
pub fn check_archive(fixtures: &Fixtures) {
    let dir = fixtures.unpack("archive");
    let segments = files(dir.path(), "*.segment");
    assert!(
        segments
            .iter()
            .any(|it| it.starts_with(b"quoinarc\x02") && has_frame(it))
    );
    let snapshots = files(dir.path(), "*.snapshot");
    assert!(snapshots.iter().any(|it| is_compressed_snapshot(it)));
}
