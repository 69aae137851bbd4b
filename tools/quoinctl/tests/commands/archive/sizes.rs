//! Changes that take little space in the archive, and much when they are replayed.

use crate::store::Store;
use crate::workplace::assert_says;
use quoin_testkit::values::incompressible;

const MIB: usize = 1 << 20;
/// Ends a command if a file grows beyond 24 MiB.
const LIMIT: &str = "prlimit --core=0 --fsize=25165824";
/// A new store writes its file only when it has 128 MiB, so [`LIMIT`] needs more updates of 1 MiB than that.
const UPDATES: usize = 135;

/// Starts an archiver that saves only its first snapshot.
fn archive_with_one_snapshot(store: &mut Store) -> usize {
    let archiver = (**store).start("quoinctl archive run archive --interval 1h");
    store.wait_for_log(archiver, "saved a snapshot", 1);
    archiver
}

/// Puts a value repeatedly; returns the last revision.
fn update(store: &Store, value: &[u8], times: usize) -> i64 {
    let put = |_| store.client.put("a", value).unwrap().header.revision;
    (0..times).map(put).max().unwrap()
}

#[test]
fn a_replay_needs_no_space_for_compacted_changes() {
    let mut store = Store::start("");
    store.ctl("put gone 1; put again 1; put kept 1");
    let archiver = archive_with_one_snapshot(&mut store);
    let value = incompressible(MIB);
    store.ctl("del gone; del again");
    let compacted = update(&store, &value, UPDATES);
    store.ctl("put again 2");
    update(&store, &value, 2);
    store.stop(archiver);
    store.ctl(&format!("compaction {compacted}"));
    let check = format!("{LIMIT} quoinctl archive check archive");
    assert_says(&store.run(&check), &["same hash"]);
    store.ctl("archive restore archive --data-dir new");
    store.ctl("archive restore archive --data-dir whole --keep-history --revision 20");
    let length = store.run("stat -c %s $(find new -name tree)");
    assert!(length.trim().parse::<usize>().unwrap() < 24 * MIB);

    // Without a hash to compare, and then across a gap.
    let compacted = update(&store, &value, 3);
    store.ctl(&format!("compaction {compacted} --physical"));
    assert_says(&store.run(&check), &["no hashes were compared"]);
    let archiver = store.archive();
    assert_eq!(store.wait_for_archive(), 2);
    store.stop(archiver);
    assert_says(&store.run(&check), &["same hash"]);

    store.kill(0);
    store.serve_dir("new");
    assert_eq!(store.ctl("get ab z"), "again\n2\nkept\n1\n");
    store.processes.last_mut().unwrap().kill();
    store.serve_dir("whole");
    assert_eq!(store.ctl("get gone --rev 4"), "gone\n1\n");
}

#[test]
fn snapshots_are_due_by_uncompressed_sizes_across_restarts() {
    let mut store = Store::start("");
    let zeros = vec![0; MIB];
    let archiver = store.archive();
    store.wait_for_archive();
    update(&store, &zeros, 40);
    store.stop(archiver);
    let archiver = store.archive();
    update(&store, &zeros, 25);
    store.wait_for_log(archiver, "saved a snapshot", 1);
}

#[test]
fn a_check_compresses_the_history_that_it_needs() {
    let mut store = Store::start("");
    let archiver = archive_with_one_snapshot(&mut store);
    update(&store, &vec![0; MIB], UPDATES);
    store.stop(archiver);
    let checked = store.run(&format!("{LIMIT} quoinctl archive check archive"));
    assert_says(&checked, &["same hash"]);
}

#[test]
fn a_snapshot_counts_with_its_uncompressed_size() {
    let mut store = Store::start("");
    let zeros = vec![0; MIB];
    update(&store, &zeros, 72);
    let archiver = store.archive();
    store.wait_for_archive();
    update(&store, &zeros, 66);
    store.wait_for_archive();
    let due = update(&store, &zeros, 5);
    update(&store, &zeros, 2);
    store.wait_for_log(archiver, "saved a snapshot", 2);
    let log = store.processes[archiver].log();
    let second = log.split("saved a snapshot of revision ").nth(2).unwrap();
    let revision: i64 = second.lines().next().unwrap().parse().unwrap();
    assert!(revision >= due, "{log}");
}
