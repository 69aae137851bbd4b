//! An archive with lock records and a report. `claims.tar.gz` has the directory `archive`, which is a
//! copy of a bucket, and the `data` of the archived server. The lists are like those of
//! [`crate::archives`].
//!
//! The bucket has refused packs, so the archiver has reported that its merges fail. Then it was killed
//! while it had the lease, so its lock records have stayed.

use crate::archives::{self, Archive};
use crate::bucket::Bucket;
use crate::contents;
use crate::fixtures::Fixtures;
use crate::programs::Programs;
use crate::protected::{describe, root_client};
use crate::two_users::{CHEAP_HASHES, enable};
use quoin_testkit::{Process, wait_until};
use serde_json::{Value, json};
use std::fs;

const NAME: &str = "claims";
/// With short segments, the first merge comes soon, and a lock record counts for only four seconds.
const SHORT_SEGMENTS: &str = "--interval=20ms";

pub fn record(programs: &Programs, fixtures: &Fixtures) {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let dir = dir.path();
    let bucket = Bucket::start().expect("MinIO; tools/test --all installs it");
    bucket.deny_writes("*.pack");
    let archive = Archive::in_bucket(programs, dir, &bucket);
    let server = programs.serve(&dir.join("data"), &[CHEAP_HASHES]);
    enable(server.address);
    let client = root_client(server.address);
    let archive_a_write = || {
        let written = client.put("archived", "").expect("a write");
        archive.wait_for(written.header.revision);
    };
    let mut archiver = Process::start(&mut archive.archiver(&server, SHORT_SEGMENTS));
    wait_until("the report, and a second lock record", || {
        archive_a_write();
        let paths = bucket.paths();
        let count = |part| paths.iter().filter(|it| it.contains(part)).count();
        count("/report-") > 0 && count("/lease-") > 1
    });
    contents::write_first_part(&client);
    archive_a_write();
    archiver.kill();
    let moment = (String::new(), describe(server.address));
    server.stop();

    bucket.download(dir);
    let copy = Archive::in_directory(programs, dir);
    assert_has_lock_records_and_a_report(&copy);
    copy.save(fixtures, NAME, &[moment]);
}

/// Release 0.5.0 has none. Its lock records lie beside the chains, where archivers ignore them.
fn has_lock_directories(copy: &Archive<'_>) -> bool {
    !copy.find("leases").is_empty()
}

fn assert_has_lock_records_and_a_report(copy: &Archive<'_>) {
    let read = |name: &str| fs::read_to_string(copy.dir.join("archive").join(name)).expect(name);
    let lock_records = copy.find("lease-*");
    assert!(lock_records.len() > 1, "{lock_records:?}");
    let directory = if has_lock_directories(copy) {
        "leases/0/"
    } else {
        ""
    };
    for record in lock_records {
        // One without a length would have given up the lease.
        assert!(record.ends_with("-4000"), "{record}");
        assert_eq!(read(&format!("{directory}{record}")), record);
    }
    let reports = copy.find("report-*");
    assert_eq!(reports.len(), 1, "{reports:?}");
    let report: Value = serde_json::from_str(&read(&reports[0])).expect("JSON");
    let has_failure = report["format"] == 1 && report["failing"]["merging"].is_string();
    assert!(has_failure, "{report}");
}

/// Checks a copy of the bucket in a directory, which needs no MinIO.
pub fn check_restores(fixtures: &Fixtures) {
    let dir = fixtures.unpack(NAME);
    assert_has_lock_records_and_a_report(&Archive::in_directory(&Programs::today(), dir.path()));
    archives::check_restores_of(fixtures, NAME);
}

/// Checks that today's archiver waits for the end of the lease, removes the lock records, and withdraws the
/// report when it has merged.
pub fn check_continuation(fixtures: &Fixtures) {
    let Some(bucket) = Bucket::start() else {
        return;
    };
    let (programs, dir) = (&Programs::today(), fixtures.unpack(NAME));
    let dir = dir.path();
    let copy = Archive::in_directory(programs, dir);
    let (lock_records, has_lease) = (copy.find("lease-*"), has_lock_directories(&copy));
    bucket.upload(dir);
    let archive = Archive::in_bucket(programs, dir, &bucket);
    assert!(archive.status()["failing"]["merging"].is_string());
    archive.assert_continued(fixtures, NAME, |server| {
        let archiver = Process::start(&mut archive.archiver(server, SHORT_SEGMENTS));
        if has_lease {
            archiver.wait_for_log("another archiver is writing to this archive");
        }
        archive.run_as_during(archiver, server, || {
            let is_withdrawn = || archive.status()["failing"] == json!({});
            wait_until("the report is withdrawn", is_withdrawn);
        })
    });
    let paths = bucket.paths();
    let has = |end: &str| paths.iter().any(|path| path.ends_with(end));
    let has_old_records = lock_records.iter().any(|record| has(record));
    assert!(has(".pack"), "{paths:#?}");
    assert_eq!(has_old_records, !has_lease, "{paths:#?}");
}
