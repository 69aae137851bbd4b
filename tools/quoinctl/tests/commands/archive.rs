//! `archive`: its commands, other histories, damaged files and failing disks.

mod buckets;
mod contenders;
mod contents;
mod crashes;
mod disputes;
mod gateway;
mod histories;
mod leases;
mod lists;
mod maintenance;
mod model;
mod probes;
mod profiles;
mod providers;
mod restored_stores;
mod sizes;
mod total_losses;
mod variables;

use self::contents::restored;
use super::store::Store;
use super::workplace::assert_says;
use quoin_protocol::api::{PutRequest, Request};
use quoin_testkit::values::incompressible;

#[test]
fn a_time_restores_its_keys_leases_and_users() {
    for format in ["quoin", "etcd"] {
        let mut store = Store::start(&format!("--snapshot-format {format}"));
        store.exports += " QUOINCTL_USER=root:r TZ=EST5";
        let archiver = store.archive();
        store.wait_for_archive();
        store.ctl("user add root:r; user add old:o; auth enable; put a 1 --ttl 600");
        store.stop(archiver);
        let time = store.run("date '+%F %T.%N'");
        store.ctl("user delete old; del a");
        let archiver = store.archive();
        assert_eq!(store.wait_for_archive(), 1);
        store.stop(archiver);
        assert_says(
            &store.ctl("archive check archive"),
            &["same hash at revision 3"],
        );
        store.refusal(
            "quoinctl archive run archive --user old:o",
            &["authentication failed"],
        );
        for wrong in ["--time '1h ago'", "--time 2999-01-01", "--revision 4"] {
            store.refusal(
                &format!("quoinctl archive restore archive --data-dir new {wrong}"),
                &["lacks", "revisions 1 to 3"],
            );
        }
        let said = store.ctl(&format!(
            "archive restore archive --data-dir new --time '{time}'"
        ));
        assert_says(
            &said,
            &[
                "revision 2 of 20",
                "-05:00",
                "will bump the revision",
                "up to revision 3 are left out",
                "users or roles are left out",
            ],
        );
        store.kill(0);
        store.ctl("data check new");
        store.serve_dir("new");
        assert_eq!(store.all(), "a 1");
        assert_says(&store.ctl("user get old --user old:o; lease timetolive $(quoinctl lease list | tail -1) --keys"), &["TTL(600s)", "[a]"]);
        store.refusal("quoinctl watch a --rev 3", &["compacted"]);
    }
}

/// The id of the cluster, the revision and the last changes are all the same.
#[test]
fn a_restored_server_begins_another_chain() {
    for megabytes in [0, 9] {
        let mut store = Store::start("");
        (0..megabytes).for_each(|at| store.fill(at..at + 1, &incompressible(1 << 20)));
        let archiver = store.archive();
        store.wait_for_archive();
        // These writes are sent together, so that they need few syncs.
        let repeat = |store: &Store| {
            let put = Request::Put(PutRequest::new(b"same", b"same"));
            let sent = Vec::from_iter((0..300).map(|_| store.client.submit(&put).unwrap()));
            sent.into_iter().for_each(|put| drop(put.wait().unwrap()));
        };
        store.ctl("put a 0; snapshot save backup.db; put a first");
        repeat(&store);
        store.wait_for_archive();
        store.kill(archiver);
        let archiver = store.archive();
        store.wait_for_log(archiver, "chain-0001", 1);
        store.kill(archiver);
        store.kill(0);
        store.ctl("snapshot restore backup.db --data-dir again --keep-history");
        store.serve_dir("again");
        store.ctl("put a other");
        repeat(&store);
        store.refusal(
            "quoinctl archive check archive",
            &["not match this server's history"],
        );
        store.archive();
        let status = store.wait_for_status(|it| it["intervals"][1].is_object());
        let revision = &status["revision"];
        store.refusal(
            &format!("quoinctl archive restore archive --data-dir new --revision {revision}"),
            &["--chain"],
        );
        for (at, value) in [(0, "first"), (1, "other")] {
            let flags = format!(
                "--revision {revision} --chain {}",
                status["intervals"][at]["chain"]
            );
            assert_eq!(restored(&store, &flags).keys["a"].0, value);
        }
    }
}

#[test]
fn a_compaction_leaves_a_gap_only_if_it_overtakes_the_archive() {
    let mut store = Store::start("");
    for (lines, intervals) in [
        ("put a 1; put a 2; compaction 3 --physical", 1),
        ("get a", 1),
        ("put a 3", 2),
        ("put a 4", 2),
        ("compaction 5 --physical; put a 5", 2),
        ("put a 6; put a 7; compaction 8 --physical", 3),
    ] {
        store.ctl(lines);
        let archiver = store.archive();
        store.wait_for_log(archiver, "archiving", 1);
        assert_eq!(store.wait_for_archive(), intervals, "{lines}");
        store.kill(archiver);
    }
    store.refusal(
        "quoinctl archive restore archive --data-dir new --revision 7",
        &["lacks revision 7", "a gap"],
    );
}

#[test]
fn a_revision_in_fragments_is_archived_whole() {
    let mut store = Store::start("--max-txn-ops 10000 --max-request-bytes 200000");
    store.archive();
    store.wait_for_archive();
    (0..30).for_each(|part| store.fill(part * 2_000..(part + 1) * 2_000, b""));
    store.ctl("del /k/ --prefix; put a 1");
    assert_eq!(store.wait_for_archive(), 1);
    assert_says(
        &store.ctl("archive check archive"),
        &["same hash at revision 33"],
    );
}

#[test]
fn a_second_archiver_waits_and_a_missing_or_full_disk_loses_nothing() {
    let mut store = Store::start("");
    // The limit of the file size stands for a full disk, which only root could mount.
    store.exports += "; trap '' XFSZ";
    let first = store.archive();
    store.wait_for_archive();
    let second = store.archive();
    store.wait_for_log(second, "another archiver", 1);
    store.kill(first);
    store.ctl("put a 1");
    store.wait_for_archive();
    store.run("mv archive away; quoinctl put b 2");
    store.wait_for_log(second, "must exist", 1);
    store.refusal(
        "quoinctl archive status archive --prometheus - >&2",
        &["complete_timestamp_seconds{dir=\"archive\"} 0\n"],
    );
    store.run("mv -T away archive");
    store.wait_for_archive();
    let limit = format!("prlimit --pid {} --fsize=", store.processes[second].id());
    store.run(&format!("{limit}10000:"));
    store.fill(0..1, &incompressible(20_000));
    store.wait_for_log(second, "File too large", 2);
    store.run(&format!("{limit}unlimited:"));
    assert_eq!(store.wait_for_archive(), 1);
    assert_says(
        &store.ctl("archive check archive"),
        &["same hash at revision 4"],
    );
}

/// Copies the archive of format 1 into a workplace. Its revision N sets the key `a` to N.
fn golden() -> Store {
    let store = Store::new();
    store.run(concat!(
        "cp -r ",
        env!("CARGO_MANIFEST_DIR"),
        "/tests/commands/archive/format-1 archive"
    ));
    store
}

#[test]
fn an_archive_of_format_1_is_restored() {
    let store = golden();
    for revision in 2..=5 {
        assert_eq!(
            restored(&store, &format!("--revision {revision}")).keys["a"].0,
            revision.to_string()
        );
    }
    let newest = restored(&store, "");
    assert_eq!(
        (
            newest.leases[&newest.keys["a"].1],
            Vec::from_iter(newest.users)
        ),
        (600, vec!["alice".to_owned()])
    );
    store.refusal(
        "quoinctl archive status archive --max-age 1ms --prometheus metrics",
        &["the archive"],
    );
    assert_says(
        &store.run("stat -c %a metrics; cat metrics"),
        &["644\n", "quoin_archive_revision{dir=\"archive\"} 5\n"],
    );
}

#[test]
fn a_damaged_or_missing_file_is_named_and_what_precedes_it_is_restored() {
    let flip = |at| format!("printf U | dd of=$f bs=1 seek={at} conv=notrunc");
    for fault in [
        "rm $f",
        "truncate -s -1 $f",
        ": >$f",
        "cp archive/*/*1.segment $f",
        &flip(9),
        &flip(16),
        &flip(30),
    ] {
        for name in ["000000000003.segment", "000000000001.snapshot"] {
            let store = golden();
            store.run(&format!("f=$(echo archive/*/{name}); {fault}"));
            for command in [
                "check archive",
                "restore archive --data-dir new",
                "restore archive --data-dir new --revision 5",
            ] {
                store.refusal(&format!("quoinctl archive {command} >&2"), &[name]);
            }
            assert!(!store.dir.path().join("new").exists());
            if name.ends_with("segment") {
                assert_eq!(restored(&store, "--revision 3").keys["a"].0, "3", "{fault}");
            }
        }
    }
}

#[test]
fn what_an_archive_lacks_or_cannot_know_is_said() {
    for (change, expected) in [
        (
            "touch $c/000000000004.first; rm $c/*2.segment",
            "000000000002.segment is missing",
        ),
        ("cp -r $c ${c/0001/0003}", "chain-0002-* is missing"),
        (
            "mkdir ${c/0001/0002}; cp $c/*1.segment ${c/0001/0002}",
            "has no snapshot yet",
        ),
        (
            "quoinctl archive restore archive --data-dir new --revision 4",
            "for the earlier ones, use --time",
        ),
    ] {
        let said = golden().run(&format!(
            "c=$(echo archive/*); {change}; quoinctl archive status archive || true"
        ));
        assert_says(&said, &[expected]);
    }
}
