//! A restore or a forced recovery begins above all old revisions, so that old clients read their keys again.

use super::clusters::{cluster_in, restore};
use super::store::Store;
use super::workplace::{Workplace, assert_says};
use quoin_testkit::gateway::Gateway;
use quoin_testkit::wait_until;
use serde_json::Value;

const BILLION: i64 = 1_000_000_000;
const COMPACTED: &str = "required revision has been compacted";

/// Returns the revision of the member at which `ctl` is directed.
fn revision(place: &Workplace, ctl: &str) -> i64 {
    let read = place.wait_for(&format!("{ctl} get key -w json"), "");
    let read: Value = serde_json::from_str(&read).expect("JSON");
    read["header"]["revision"].as_i64().expect("a number")
}

/// Asserts that a client which has seen the revision `seen` cannot resume its watch.
#[track_caller]
fn assert_must_reread(place: &Workplace, ctl: &str, seen: i64) {
    let next = seen + 1;
    place.refusal(&format!("{ctl} watch key --rev {next}"), &[COMPACTED]);
}

#[test]
fn each_restore_begins_above_all_revisions_that_clients_have_seen() {
    let mut store = Store::start("");
    store.run("ln -s $(command -v quoinctl) etcdutl");
    store.ctl("put key saved; snapshot save backup.db; snapshot export etcd.db");
    let restores = [
        "quoinctl snapshot restore backup.db",
        "./etcdutl snapshot restore backup.db",
        "./etcdutl snapshot restore etcd.db --mark-compacted",
        // The store of this backup has just been bumped.
        "quoinctl snapshot restore bumped.db",
        "quoinctl snapshot restore bumped.db",
    ];
    for (at, restore) in restores.into_iter().enumerate() {
        if at == 3 {
            store.ctl("snapshot save bumped.db");
        }
        store.ctl("put key lost; put key lost; put key lost");
        let seen = revision(&store, "quoinctl");
        store.kill(at);
        store.run(&format!("{restore} --data-dir new{at}"));
        store.serve_dir(&format!("new{at}"));
        assert_must_reread(&store, "quoinctl", seen);
        assert_eq!(store.all(), "key saved");
        let bumped = revision(&store, "quoinctl");
        assert!((BILLION..10i64.pow(14)).contains(&bumped), "{bumped}");
    }

    let bumped = revision(&store, "quoinctl");
    store.kill(restores.len());
    store.serve_dir("new4");
    assert_eq!(revision(&store, "quoinctl"), bumped, "after a restart");
}

#[test]
fn flags_choose_an_exact_bump_or_keep_the_history() {
    let mut store = Store::start("");
    store.ctl("put key old; put key saved; snapshot save backup.db");
    let cases = [
        ("--keep-history", 3, true),
        ("--mark-compacted=false", 3, true),
        ("--bump-revision 0", 3, true),
        ("--bump-revision 100", 103, false),
        ("--bump-revision 100 --mark-compacted", 103, false),
        ("--bump-revision 100 --keep-history", 103, true),
    ];
    for (at, (flags, expected, has_history)) in cases.into_iter().enumerate() {
        store.kill(at);
        store.ctl(&format!(
            "snapshot restore backup.db --data-dir new{at} {flags}"
        ));
        store.serve_dir(&format!("new{at}"));
        assert_eq!(revision(&store, "quoinctl"), expected, "{flags}");
        let old = store.attempt("quoinctl get key --rev 2");
        assert_eq!(old.status.success(), has_history, "{flags}: {old:?}");
    }
    store.refusal(
        "quoinctl snapshot restore backup.db --keep-history --mark-compacted",
        &["cannot be used with"],
    );
}

#[test]
fn a_restored_member_serves_no_key_and_no_watch_before_the_bump() {
    let mut place = Workplace::with_server("");
    place.ctl("put key saved; snapshot save backup.db");
    let mut cluster = cluster_in(&mut place, "new", 3);
    (0..3).for_each(|at| restore(&place, &cluster, at));
    let first = cluster.spawn(0);
    place.wait_for("$m0 endpoint status", "");
    assert_eq!(
        Gateway::new(cluster.addresses[0].clients)
            .send("/livez", "")
            .0,
        200
    );
    for (call, request) in [
        ("kv/range", r#"{"key": "a2V5", "serializable": true}"#),
        ("watch", r#"{"create_request": {"key": "a2V5"}}"#),
    ] {
        let address = cluster.addresses[0].clients;
        let response = place.run(&format!("curl -sS {address}/v3/{call} -d '{request}'"));
        assert_says(&response, &["no leader"]);
    }

    cluster.start_members(1..3);
    cluster.wait_until_serves(0, first);
    let bumped = revision(&place, "$m0");
    assert!(bumped > BILLION);
    for member in ["$m0", "$m1", "$m2"] {
        assert_eq!(revision(&place, member), bumped);
        assert_must_reread(&place, member, 7);
    }
}

#[test]
fn a_forced_recovery_bumps_unless_it_keeps_the_history() {
    for keeps_history in [false, true] {
        let mut place = Workplace::new();
        let mut cluster = cluster_in(&mut place, "data", 3).started();
        cluster.put(2, "key", "kept");
        cluster.stop(2);
        (0..3).for_each(|_| cluster.put(0, "key", "lost"));
        let seen = revision(&place, "$m0");
        (0..2).for_each(|at| cluster.kill(at));
        let flags = [
            "--force-new-cluster".to_owned(),
            format!("--keep-history={keeps_history}"),
        ];
        cluster.restart_as(2, cluster.command(2).args(&flags));
        cluster.assert_value(2, "key", "kept");
        let forced = revision(&place, "$m2");
        if keeps_history {
            assert!(forced < seen);
            continue;
        }
        assert!(forced > seen + BILLION);
        assert_must_reread(&place, "$m2", seen);

        // The flag acts only once, and a watch from the new revision misses nothing.
        cluster.kill(2);
        cluster.restart_as(2, cluster.command(2).args(&flags));
        assert_eq!(revision(&place, "$m2"), forced);
        let next = forced + 1;
        place.start(&format!("$m2 watch key --rev {next} >watched"));
        cluster.put(2, "key", "later");
        wait_until("the watch has the event", || {
            place.attempt("grep later watched").status.success()
        });
    }
}

#[test]
fn a_copy_is_bumped_although_its_server_has_been_forced_before() {
    let mut store = Store::start("--force-new-cluster");
    store.stop(0);
    store.run("tar cf copy.tar -C data member");
    store.serve_dir("data");
    store.ctl("put key lost");
    let seen = revision(&store, "quoinctl");
    store.stop(1);
    store.run("rm -r data/member; tar xf copy.tar -C data");
    store.serve_dir("data --force-new-cluster");
    assert_must_reread(&store, "quoinctl", seen);
}

#[test]
fn a_backup_of_a_store_whose_bump_is_due_does_not_show_that() {
    let store = Store::start("");
    store.ctl("put key saved; snapshot save backup.db");
    for (dir, flags) in [("due", ""), ("kept", "--keep-history")] {
        store.ctl(&format!(
            "snapshot restore backup.db --data-dir {dir} {flags}; data save {dir} {dir}.db --compress=false"
        ));
    }
    // The first byte of the header's field `extra`.
    store.run("cmp --ignore-initial 80 --bytes 1 due.db kept.db");
}

#[test]
fn a_bump_does_not_end_the_wait_for_the_setup_of_authentication() {
    let mut store = Store::start("");
    store.ctl("snapshot save backup.db; snapshot restore backup.db --data-dir new");
    for at in 0..2 {
        store.kill(at);
        store.serve_dir("new --require-auth-setup");
        store.refusal("quoinctl put key value", &["authentication"]);
    }
}
