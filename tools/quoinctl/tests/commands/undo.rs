//! `undo`, and `history --prefix`, which finds its revision.

use super::store::Store;
use super::workplace::{assert_says, sh_blocks};
use quoin_protocol::api::LeaseGrantRequest;

/// Runs commands while an undo waits for confirmation; returns what it prints.
fn undo_around(store: &Store, arguments: &str, meanwhile: &str) -> String {
    store.run(&format!(
        "rm -f said; (until grep -qs y/N said; do sleep 0.02; done; ({meanwhile}) >&2; echo y) |
         quoinctl undo {arguments} >said 2>&1 || true; cat said"
    ))
}

#[test]
fn the_commands_of_the_manual_work() {
    let store = Store::start("--audit-log audit.log");
    let said = store.run(sh_blocks(include_str!("../../../../docs/operating/undo.md"))[0]);
    assert_says(
        &said,
        &[
            "revision 4: 2 deleted at 20",
            "(DeleteRange)",
            "one transaction",
            "at revision 5.",
        ],
    );
    assert_eq!(store.all(), "/app/mode fast /app/size 3");
    assert_says(
        &store.ctl("history /app/ --prefix --limit 1"),
        &["newest 1 of 4", "5: 2 written"],
    );
    assert_eq!(
        store
            .ctl("history /app/ --prefix --deletes -w json")
            .lines()
            .count(),
        1
    );
    assert_eq!(store.ctl("u list; au status").lines().count(), 2);
}

#[test]
fn the_last_change_of_a_key_is_undone_only_with_consent() {
    let store = Store::start("");
    for (change, expected) in [
        ("put a 1", ""),
        ("put a 1; put a 2", "a 1"),
        ("del a; put b ''", "a 1 b"),
    ] {
        store.ctl(change);
        let before = store.all();
        assert_says(&store.ctl("undo a --dry-run --yes"), &["\"a\""]);
        store.refusal("quoinctl undo a", &["--yes"]);
        store.refusal("echo | quoinctl undo a", &["nothing was changed"]);
        assert_eq!(store.all(), before);
        store.run("printf 'Yes\\r\\n' | quoinctl undo a");
        assert_eq!(store.all(), expected);
    }
    for (arguments, error) in [
        ("c", "never written"),
        ("--revision 99", "no revision 99"),
        ("--revision 5..3", "4711..4720"),
        ("a --prefix", "--revision"),
    ] {
        store.refusal(&format!("quoinctl undo -y {arguments}"), &[error]);
    }
}

#[test]
fn later_changes_and_ended_leases_are_skipped() {
    let later =
        "quoinctl put b later; quoinctl put c later; quoinctl del c; quoinctl lease revoke 2";
    for (before, meanwhile) in [(later, "true"), ("true", later)] {
        let store = Store::start("");
        for id in [1, 2] {
            store
                .client
                .lease_grant_with(LeaseGrantRequest { ttl: 600, id })
                .unwrap();
        }
        store.ctl(
            "put a 1 --lease 1; put b 1; put c 1; put d 1 --lease 2; del '' --prefix; put e 1",
        );
        store.run(before);
        let said = undo_around(&store, "--revision 6..7", meanwhile);
        assert_says(
            &said,
            &[
                "\"b\": it was written later",
                "\"c\": it was deleted later",
                "\"d\": its lease",
                "2 undone, 3 skipped",
                "at revision 11.",
            ],
        );
        assert_eq!(store.all(), "a 1 b later");
        store.ctl("lease revoke 1");
        assert_eq!(store.all(), "b later");
    }
}

#[test]
fn a_large_undo_needs_only_its_permissions_and_goes_on_after_an_interruption() {
    let mut store = Store::start("--max-txn-ops 100");
    (0..4).for_each(|part| store.fill(part * 100..(part + 1) * 100, b"v"));
    let whole = store.all();
    store.ctl(
        "put other 1; del '' --prefix; user add root:r; user add app:a; role add app; user grant-role app app; \
         role grant-permission app read /k/ --prefix; role grant-permission app write /k/ /k/0000200; auth enable",
    );
    store.exports += " QUOINCTL_USER=root:r";
    store.refusal(
        "quoinctl --user app:a undo --revision 7 -y",
        &["permission denied", "--prefix"],
    );
    assert_says(
        &store.ctl("--user app:a history /k/ --prefix"),
        &["7: 400 deleted\n", "395 more"],
    );
    let undo = "--user app:a undo /k/ --prefix --revision 7 -y";
    store.refusal(
        &format!("quoinctl {undo} >&2"),
        &["not atomic", "128 of 400", "again with --revision 7"],
    );
    store.ctl("role grant-permission app readwrite /k/ --prefix");
    assert_says(
        &store.ctl(undo),
        &["208 to restore", "0 skipped, 192 already"],
    );
    assert_eq!(store.all(), whole);
    assert_says(&store.ctl(undo), &["nothing to write"]);
}

#[test]
fn a_backup_or_an_archive_has_what_is_compacted() {
    let mut store = Store::start("");
    store.archive();
    store.wait_for_archive();
    store.ctl("put a 1; put b 1; put c 1; snapshot save early.db; put a 2; snapshot export before.db; del '' --prefix");
    store.ctl("put b later; put c later; del c; put d later; snapshot save after.db");
    store.wait_for_archive();
    store.ctl("compaction 10 --physical; snapshot save late.db");
    for arguments in ["a", "--revision 6", "--revision 6 --from late.db"] {
        store.refusal(
            &format!("quoinctl undo -y {arguments}"),
            &["compacted", "--from"],
        );
    }
    for (source, expected) in [
        ("archive", "\"c\": it was deleted later"),
        ("after.db", "\"c\": it was deleted later"),
        ("before.db", "revisions 7 to 9 are compacted"),
        ("early.db", "ends at revision 4"),
    ] {
        let said = store.ctl(&format!("undo --revision 6 --from {source} --dry-run"));
        assert_says(
            &said,
            &[
                "restore \"a\"",
                "\"b\": it was written later",
                "0 to delete",
                expected,
            ],
        );
        assert!(!said.contains("\"d\""), "{said}");
        assert_says(
            &store.ctl(&format!("undo a --from {source} --dry-run")),
            &["restore \"a\""],
        );
    }
    let said = undo_around(
        &store,
        "--revision 6 --from archive",
        "quoinctl put e 1; quoinctl compaction 11",
    );
    assert_eq!(store.all(), "a 2 b later d later e 1", "{said}");
}

#[test]
fn a_revision_that_no_watch_receives_is_found_and_leaves_the_archive_before_it() {
    let mut store = Store::start("--max-txn-ops 10000");
    (0..105).for_each(|part| store.fill(part * 10_000..(part + 1) * 10_000, b""));
    let archiver = store.archive();
    store.wait_for_archive();
    store.ctl("put a 1; del /k/ --prefix; put /k/new 1; del /k/new");
    assert_says(
        &store.ctl("history /k/ --prefix --deletes"),
        &["108: 1050000 deleted", "110: 1 deleted"],
    );
    store.wait_for_log(archiver, "revision 108 is too large", 1);
    assert_eq!(store.wait_for_archive(), 2);
    assert_eq!(store.status()["intervals"][0]["last_revision"], 107);
    assert_says(
        &store.ctl("undo /k/0000 --prefix --revision 108 -y"),
        &["1000 undone"],
    );
}

#[test]
fn a_backup_of_another_store_is_refused() {
    let [ours, other] = ["ours", "other"].map(|name| {
        let store = Store::start(&format!("--initial-cluster-token {name}"));
        store.ctl(&format!(
            "put a {name}; put b {name}; del a; snapshot save backup.db; compaction 4"
        ));
        store
    });
    let undo = format!(
        "quoinctl undo -y --revision 4 --from {}/backup.db",
        other.dir.path().display()
    );
    ours.refusal(&undo, &["belongs to cluster"]);
    ours.refusal(&format!("{undo} --ignore-cluster-id"), &["differ in \"b\""]);
}

#[test]
fn a_script_must_allow_an_undo_across_a_gap_in_the_history() {
    for (changes, undo, warning) in [
        (
            "snapshot save backup.db; put a 2; del a; put b 1; compaction 5",
            "a",
            "--from ends at revision 2",
        ),
        (
            "snapshot save backup.db; put a 2; del a; put b 1; compaction 5",
            "a --revision 4",
            "--from ends at revision 2",
        ),
        (
            "del a; snapshot save backup.db; put a 2; del a; put b 1; put b 2; compaction 7",
            "a --revision 3",
            "revisions 4 to 6 are compacted",
        ),
    ] {
        let store = Store::start("");
        store.ctl(&format!("put a 1; {changes} --physical"));
        let undo = format!("undo {undo} --from backup.db -y");
        store.refusal(&format!("quoinctl {undo}"), &[warning, "--allow-inexact"]);
        assert_eq!(store.ctl("get a"), "");
        assert_says(
            &store.ctl(&format!("{undo} --allow-inexact")),
            &["1 undone"],
        );
    }
}

#[test]
fn the_largest_value_comes_back_and_a_larger_one_stops_no_other() {
    let mut store = Store::start("--max-request-bytes 5001");
    for (key, bytes) in [("a", 1), ("b", 5000), ("c", 4999), ("d", 1)] {
        store.client.put(key, vec![b'v'; bytes]).unwrap();
    }
    store.ctl("del '' --prefix");
    store.kill(0);
    store.serve_dir("data --max-request-bytes 5000");
    store.refusal(
        "quoinctl undo --revision 6 -y >&2",
        &["\"b\": it is too large", "3 undone, 1 skipped"],
    );
}
