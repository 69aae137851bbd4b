//! The journal of the write buffer. Each `NAME.tar.gz` has the `data` of a server that was killed in
//! the middle of a flush, and `NAME.txt` has the contents that the release finds there.
//!
//! | name | journal |
//! |---|---|
//! | `journal` | format 3, with short keys |
//! | `journal-long-keys` | format 4, with keys of up to 512 bytes; the flush has stopped at such a key |

use crate::contents::{self, describe};
use crate::fixtures::Fixtures;
use crate::journal_format::{Change, Journal};
use crate::programs::Programs;
use crate::stores::check_store;
use quoin::api::{DeleteRangeRequest, PutRequest, RequestOp, TxnRequest};
use quoin::client::BlockingClient;
use quoin_testkit::{repeat_until, retry};
use std::path::Path;
use std::time::Duration;

/// The changes of the keys from this one on must not be flushed. They take far more than a meta page.
const FIRST_UNFLUSHED: usize = 3_200;
const KEYS: usize = 4_000;

/// What distinguishes the fixtures.
struct Variant {
    name: &'static str,
    format: usize,
    /// The lengths of the keys, which take turns.
    key_bytes: &'static [usize],
    /// The least length of the key at which the flush has stopped.
    next_key_bytes: usize,
    /// The length of the key whose changes are in the meta page.
    tail_key_bytes: usize,
}

const SHORT_KEYS: Variant = Variant {
    name: "journal",
    format: 3,
    key_bytes: &[12],
    next_key_bytes: 1,
    tail_key_bytes: 6,
};

/// From 255 bytes on, a record has a longer header. From 256 on, *next key* has a second part.
const LONG_KEYS: Variant = Variant {
    name: "journal-long-keys",
    format: 4,
    key_bytes: &[12, 200, 254, 255, 256, 400, 512],
    next_key_bytes: 256,
    tail_key_bytes: 300,
};

fn padded(key: &str, bytes: usize) -> String {
    format!("{key:x<bytes$}")
}

fn put_all(client: &BlockingClient, keys: impl Iterator<Item = String>, value: &[u8]) {
    for keys in Vec::from_iter(keys).chunks(100) {
        let puts = keys
            .iter()
            .map(|key| RequestOp::Put(PutRequest::new(key.as_bytes(), value)));
        let txn = TxnRequest {
            success: puts.collect(),
            ..TxnRequest::default()
        };
        client.txn(txn).expect("a transaction");
    }
}

impl Variant {
    fn key(&self, number: usize) -> String {
        let bytes = self.key_bytes[number % self.key_bytes.len()];
        padded(&format!("waiting/{number:04}"), bytes)
    }

    /// Returns whether some changes are flushed, while others are in the meta page.
    fn is_partly_flushed(&self, journal: &Journal) -> bool {
        let next_key = journal.next_key();
        (self.key(0)..self.key(FIRST_UNFLUSHED)).contains(&next_key)
            && next_key.len() >= self.next_key_bytes
            && journal
                .changes_in_tail()
                .iter()
                .any(|it| it.key_bytes == self.tail_key_bytes)
    }

    /// Says what the files in `dir` lack to be this fixture.
    fn verify(&self, dir: &Path) -> Result<(), String> {
        let journal = Journal::open(dir);
        if journal.format() != self.format || !self.is_partly_flushed(&journal) {
            let (format, next_key) = (journal.format(), journal.next_key());
            let tail = journal.changes_in_tail();
            return Err(format!("format {format}, next key '{next_key}', {tail:?}"));
        }
        let changes = journal.changes_in_pages();
        for &key_bytes in self.key_bytes {
            for is_removal in [false, true] {
                let wanted = Change {
                    key_bytes,
                    is_removal,
                };
                if !changes.contains(&wanted) {
                    return Err(format!("the pages of the journal lack {wanted:?}"));
                }
            }
        }
        Ok(())
    }

    /// Overwrites, adds and deletes keys, so fast that the server leaves the flush for later.
    fn write_changes(&self, client: &BlockingClient) {
        put_all(client, (0..KEYS).map(|it| self.key(it)), b"waits");
        for first in [100, FIRST_UNFLUSHED + 100] {
            let (from, to) = (self.key(first), self.key(first + 100));
            let delete = DeleteRangeRequest::new(from.as_bytes(), to.as_bytes());
            client.delete_range(delete).expect("a delete");
        }
    }

    /// The entry of a key grows with its versions. So a release without long records buffers some of these
    /// changes, and withdraws them when a later one is too long for its journal.
    fn write_withdrawn_changes(&self, client: &BlockingClient) {
        for _ in 0..6 {
            let long = (160..200).map(|bytes| padded(&self.key(KEYS), bytes));
            put_all(client, long, b"long");
        }
    }

    /// Kills a server while it flushes. The flush takes only milliseconds, so the kill may come too late.
    fn kill_during_flush(&self, programs: &Programs, commit: &str, dir: &Path) {
        let server = programs.serve(&dir.join("data"), &[]);
        contents::write_first_part(&server.client());
        let every_other = (0..KEYS).step_by(2).map(|it| self.key(it));
        put_all(&server.client(), every_other, b"merged");
        server.stop();

        let server = programs.serve(&dir.join("data"), &["--snapshot-count=1"]);
        let client = server.client();
        self.write_changes(&client);
        if crate::BEFORE_LONG_RECORDS.contains(&commit) {
            self.write_withdrawn_changes(&client);
        }
        // On a fast machine, no checkpoint has recorded the first pass yet.
        let pass = Journal::open(dir).pass().max(1);
        // These few writes slow the flush down and cause checkpoints. Their key lies behind the flush, so
        // their records name the next pass.
        let key = padded("config", self.tail_key_bytes);
        let has_begun = |it: Journal| self.is_partly_flushed(&it) || it.pass() > pass;
        repeat_until("the flush has begun", || {
            if has_begun(Journal::open(dir)) {
                return true;
            }
            // With more than a thousand writes a second, the server would stay busy.
            std::thread::sleep(Duration::from_millis(1));
            client.put(&key, "again").expect("a write");
            contents::compact_lazily(&client);
            false
        });
        server.kill();
    }

    fn record(&self, programs: &Programs, fixtures: &Fixtures) {
        let dir = retry(|| {
            let dir = tempfile::tempdir().expect("a temporary directory");
            self.kill_during_flush(programs, &fixtures.commit, dir.path());
            self.verify(dir.path()).map(|()| dir)
        });
        fixtures.pack(self.name, dir.path());
        let server = programs.serve(&dir.path().join("data"), &[]);
        fixtures.write(&format!("{}.txt", self.name), describe(&server.client()));
    }

    fn check(&self, fixtures: &Fixtures) {
        let dir = fixtures.unpack(self.name);
        assert_eq!(self.verify(dir.path()), Ok(()));
        let expected = fixtures.read(&format!("{}.txt", self.name));
        check_store(dir.path(), false, &expected);
    }
}

pub fn record(programs: &Programs, fixtures: &Fixtures) {
    SHORT_KEYS.record(programs, fixtures);
}

pub fn record_long_keys(programs: &Programs, fixtures: &Fixtures) {
    LONG_KEYS.record(programs, fixtures);
}

pub fn check(fixtures: &Fixtures) {
    SHORT_KEYS.check(fixtures);
}

pub fn check_long_keys(fixtures: &Fixtures) {
    LONG_KEYS.check(fixtures);
}
