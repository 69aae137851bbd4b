//! The archive and a server have different hashes. Either may be wrong, so both states are kept.

use super::contents::restored;
use super::histories::has_faketime;
use crate::store::Store;
use quoin_testkit::Cluster;

const RUN: &str = "quoinctl archive run archive --interval 100ms --check-interval 300ms";

/// Replaces the first snapshot by that of a twin with another value. To the archiver, that looks the same as
/// a value that has changed in the server's memory.
fn make_snapshot_differ(store: &Store) {
    let twin = Store::start("");
    twin.ctl("put a archived; snapshot save twin.db");
    let twin = twin.dir.path().display();
    store.run(&format!(
        "cp {twin}/twin.db .; mv twin.db archive/chain-0001*/000000000001.snapshot"
    ));
}

fn chain(number: u32) -> String {
    format!("--chain $(ls archive | grep chain-000{number})")
}

#[test]
fn both_states_stay_until_an_operator_has_decided() {
    let mut store = Store::start("");
    store.ctl("put a served");
    let archiver = (*store).start(RUN);
    store.wait_for_log(archiver, "same hash", 1);
    make_snapshot_differ(&store);
    store.wait_for_log(archiver, "saved a snapshot", 2);
    store.stop(archiver);

    let archiver = (*store).start(&format!("{RUN} --keep 500ms"));
    store.wait_for_log(archiver, "deleted the files", 2);
    let choices = [
        "different hashes",
        "--chain chain-0001",
        "--chain chain-0002",
    ];
    store.refusal("quoinctl archive status archive", &choices);
    store.stop(archiver);
    store.refusal(
        "quoinctl archive restore archive --data-dir new",
        &choices[1..],
    );
    assert_eq!(restored(&store, &chain(1)).keys["a"].0, "archived");
    assert_eq!(restored(&store, &chain(2)).keys["a"].0, "served");

    store.ctl(&format!("archive accept archive {}", chain(2)));
    (*store).start(&format!("{RUN} --keep 500ms"));
    store.wait_for(
        "! ls archive | grep chain-0001 && quoinctl archive status archive",
        "",
    );
}

const DIFFERS: &str = "differs from the files before it";

/// Starts an archiver whose clock is some days ahead. A snapshot is due each day.
fn archive_after_days(store: &mut Store, days: i64, flags: &str) -> usize {
    (**store).start(&format!(
        "env LD_PRELOAD=$(faketime -m -f +0 printenv LD_PRELOAD) FAKETIME=+{days}d \
         FAKETIME_DONT_FAKE_MONOTONIC=1 quoinctl archive run archive --interval 100ms {flags}"
    ))
}

/// Returns a store whose archive has three snapshots, each two days after the last. These commands follow
/// each of them.
fn with_three_snapshots(commands: &str) -> Option<Store> {
    let mut store = has_faketime().then(|| Store::start(""))?;
    store.ctl("put a served");
    for days in [0, 2, 4] {
        let archiver = archive_after_days(&mut store, days, "");
        store.wait_for_log(archiver, "saved a snapshot", 1);
        store.stop(archiver);
        store.run(commands);
    }
    Some(store)
}

#[test]
fn a_check_finds_a_value_that_several_snapshots_have_copied() {
    let Some(mut store) = with_three_snapshots("quoinctl put b 1") else {
        return;
    };
    make_snapshot_differ(&store);
    store.refusal("quoinctl archive check archive", &[DIFFERS]);
    let archiver = archive_after_days(&mut store, 4, "--check-interval 300ms");
    store.wait_for_log(archiver, DIFFERS, 1);
    store.refusal("quoinctl archive status archive", &["different hashes"]);
}

#[test]
fn nothing_is_deleted_before_it_is_compared_with_what_stays() {
    let gap = "quoinctl put b 1; quoinctl put b 2; quoinctl put b 3
        quoinctl compaction --physical $(quoinctl get b -w fields | grep -oP '\"Revision\" : \\K.*')";
    for (commands, chains) in [("quoinctl put b 1", "1\n"), (gap, "3\n")] {
        let Some(mut store) = with_three_snapshots(commands) else {
            return;
        };
        assert_eq!(store.run("ls archive | grep -c chain"), chains);
        make_snapshot_differ(&store);
        let archiver = archive_after_days(&mut store, 4, "--keep 1s");
        store.wait_for_log(archiver, DIFFERS, 1);
        store.wait_for_log(archiver, "saved a snapshot", 4);
        store.refusal("quoinctl archive status archive", &["different hashes"]);
        assert_eq!(restored(&store, "--revision 2").keys["a"].0, "archived");
        store.ctl(&format!("archive accept archive {}", chain(1)));
        store.wait_for_log(archiver, "deleted the files", 1);
    }
}

#[test]
fn a_damaged_old_file_is_deleted_although_it_cannot_be_compared() {
    let Some(mut store) = with_three_snapshots("quoinctl put b 1") else {
        return;
    };
    store.run("printf UUU | dd of=$(echo archive/*/*01.segment) bs=1 seek=20 conv=notrunc");
    let archiver = archive_after_days(&mut store, 4, "--keep 1s");
    store.wait_for_log(archiver, "damaged: ", 1);
    store.wait_for_log(archiver, "deleted the files", 1);
    assert_eq!(store.status()["damaged"].to_string(), "[]");
}

/// Makes the archive of a cluster differ; returns the archiver, if its check has found that. An archiver that
/// happens to connect again, as after a read that timed out, finds the difference before its check can.
fn let_a_check_find_a_difference() -> Option<(Cluster, Store, usize)> {
    let (cluster, mut store) = (Cluster::direct(3).started(), Store::new());
    store.exports += &format!(" QUOINCTL_ENDPOINTS={}", cluster.endpoints(0).join(","));
    store.ctl("put a served");
    let archiver = (*store).start(RUN);
    store.wait_for_log(archiver, "same hash", 1);
    make_snapshot_differ(&store);
    store.wait_for_log(archiver, "another history begins", 1);
    let log = store.processes[archiver].log();
    log.contains("both states are kept")
        .then_some((cluster, store, archiver))
}

#[test]
fn the_state_of_a_dissenting_member_is_saved_beside_the_archived_one() {
    let found = (0..3).find_map(|_| let_a_check_find_a_difference());
    let (_cluster, mut store, archiver) = found.expect("a check finds the difference");
    store.wait_for_log(archiver, "has another hash", 1);
    store.wait_for_log(archiver, "archiving", 3);
    store.stop(archiver);
    assert_eq!(restored(&store, &chain(1)).keys["a"].0, "archived");
    assert_eq!(restored(&store, &chain(2)).keys["a"].0, "served");
}

#[test]
fn a_snapshot_that_release_0_4_0_has_blamed_is_restored_and_kept() {
    let mut store = Store::start("");
    let archiver = store.archive();
    store.wait_for_archive();
    store.ctl("put a 1; put a 2");
    store.stop(archiver);
    store.run("touch $(echo archive/chain*)/000000000001.wrong");
    assert_eq!(restored(&store, "").keys["a"].0, "2");

    let archiver = (*store).start(&format!("{RUN} --keep 500ms"));
    store.wait_for_log(archiver, "saved a snapshot", 5);
    store.refusal("quoinctl archive status archive", &["different hashes"]);
    assert_eq!(restored(&store, "--revision 2").keys["a"].0, "1");
    store.ctl(&format!("archive accept archive {}", chain(1)));
    store.wait_for_log(archiver, "deleted the files", 1);
}
