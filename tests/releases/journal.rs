//! The journal of the write buffer. `journal.tar.gz` has the `data` of a server that was
//! killed in the middle of a flush, and `journal.txt` has the contents that the release finds there.

use crate::contents::{self, describe};
use crate::fixtures::Fixtures;
use crate::programs::Programs;
use crate::stores::{check_store, store_of};
use quoin::api::{DeleteRangeRequest, PutRequest, RequestOp, TxnRequest};
use quoin::client::BlockingClient;
use quoin_testkit::retry;
use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::time::Duration;

const NAME: &str = "journal";
const DESCRIPTION: &str = "journal.txt";

/// The changes of the keys from this one on must not be flushed. They take far more than a meta page.
const FIRST_UNFLUSHED: usize = 3_000;
const KEYS: usize = 4_000;

fn key(number: usize) -> String {
    format!("waiting/{number:04}")
}

/// What the newer meta page says about the journal. The offsets are those of docs/reference/formats.md,
/// so that they stay right for the fixtures when the code moves on to another format.
#[derive(Debug)]
struct Head {
    format: u64,
    /// The entries in pages that a start replays.
    entries: u64,
    tail_bytes: u64,
    pass: u8,
    /// The first key that the flush has not reached; empty between two passes.
    next_key: String,
}

impl Head {
    fn read(dir: &Path) -> Head {
        let tree = File::open(store_of(&dir.join("data")).join("tree")).expect("the tree");
        let mut pages = [0; 2 * 4096];
        tree.read_exact_at(&mut pages, 0).expect("two meta pages");
        let number = |page: &[u8], at: usize, bytes: usize| {
            let from_highest = page[at..at + bytes].iter().rev();
            from_highest.fold(0, |sum, byte| sum << 8 | u64::from(*byte))
        };
        let newer = pages.chunks(4096).max_by_key(|page| number(page, 16, 8));
        let page = newer.expect("two pages");
        Head {
            format: number(page, 8, 4),
            entries: number(page, 1204, 8).saturating_sub(number(page, 1188, 8)),
            tail_bytes: number(page, 1469, 2),
            pass: page[1212],
            next_key: String::from_utf8_lossy(&page[1214..][..page[1213].into()]).into_owned(),
        }
    }

    /// Returns whether some changes are flushed, while others are in pages and in the meta page.
    fn is_partly_flushed(&self) -> bool {
        let has_records = self.format == 3 && self.entries > 0 && self.tail_bytes > 0;
        has_records && (key(0)..key(FIRST_UNFLUSHED)).contains(&self.next_key)
    }
}

fn put_all(client: &BlockingClient, keys: impl Iterator<Item = String>, value: &[u8]) {
    for keys in Vec::from_iter(keys).chunks(100) {
        let puts = (keys.iter()).map(|key| RequestOp::Put(PutRequest::new(key.as_bytes(), value)));
        let txn = TxnRequest {
            success: puts.collect(),
            ..TxnRequest::default()
        };
        client.txn(txn).expect("a transaction");
    }
}

/// Overwrites, adds and deletes keys, so fast that the server leaves the flush for later.
fn write_changes(client: &BlockingClient) {
    put_all(client, (0..KEYS).map(key), b"waits");
    for first in [100, FIRST_UNFLUSHED + 100] {
        let (from, to) = (key(first), key(first + 100));
        let delete = DeleteRangeRequest::new(from.as_bytes(), to.as_bytes());
        client.delete_range(delete).expect("a delete");
    }
    // The entry of a key grows with its versions. So some of these changes are buffered, and are withdrawn
    // when a later one is too long for the journal.
    for _ in 0..6 {
        let long = (160..200).map(|bytes| format!("{:x<bytes$}", key(KEYS)));
        put_all(client, long, b"long");
    }
}

/// Kills a server while it flushes. The flush takes only milliseconds, so the kill may come too late.
fn kill_during_flush(programs: &Programs, dir: &Path) {
    let server = programs.serve(&dir.join("data"), &[]);
    contents::write_first_part(&server.client());
    put_all(&server.client(), (0..KEYS).step_by(2).map(key), b"merged");
    server.stop();

    let server = programs.serve(&dir.join("data"), &["--snapshot-count=1"]);
    let client = server.client();
    write_changes(&client);
    let pass = Head::read(dir).pass;
    // These few writes slow the flush down and cause checkpoints. Their key lies behind the flush, so
    // their records name the next pass.
    let has_begun = |head: Head| head.is_partly_flushed() || head.pass != pass;
    while !has_begun(Head::read(dir)) {
        // With more than a thousand writes a second, the server would stay busy.
        std::thread::sleep(Duration::from_millis(1));
        client.put("config", "again").expect("a write");
        contents::compact_lazily(&client);
    }
    server.kill();
}

pub fn record(programs: &Programs, fixtures: &Fixtures) {
    let dir = retry(|| {
        let dir = tempfile::tempdir().expect("a temporary directory");
        kill_during_flush(programs, dir.path());
        let head = Head::read(dir.path());
        head.is_partly_flushed().then_some(dir).ok_or(head)
    });
    fixtures.pack(NAME, dir.path());
    let server = programs.serve(&dir.path().join("data"), &[]);
    fixtures.write(DESCRIPTION, describe(&server.client()));
}

pub fn check(fixtures: &Fixtures) {
    let dir = fixtures.unpack(NAME);
    let head = Head::read(dir.path());
    assert!(head.is_partly_flushed(), "the fixture has {head:?}");
    check_store(dir.path(), false, &fixtures.read(DESCRIPTION));
}
