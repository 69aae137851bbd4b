//! `data save` on servers whose logs are ahead of their tree files.

use super::store::Store;
use super::workplace::{Workplace, assert_says};
use quoin_testkit::Cluster;
use quoin_testkit::skip::skip;

#[test]
fn a_lost_root_password_is_reset_with_every_acknowledged_write() {
    for stop in [Cluster::stop, Cluster::kill] {
        let mut cluster = Cluster::direct(3)
            .with_flags(&["--bcrypt-cost=4"])
            .started();
        let mut place = Workplace::with_endpoint();
        let flags = format!("--endpoints {}", cluster.endpoints(1).join(","));
        place.run(&format!(
            "echo lost >pw; quoinctl auth setup --root-password-file pw --wait 1m {flags}"
        ));
        cluster.stop(0);
        place.wait_for(
            &format!("quoinctl put key last --user root:lost {flags}"),
            "OK",
        );
        (1..3).for_each(|at| stop(&mut cluster, at));

        let term_and_index = |at: &usize| {
            let said = place.ctl(&format!(
                "data save {} {at}.db",
                cluster.data_dir(*at).display()
            ));
            let line = said.lines().find(|line| line.contains("up to term"));
            let words = line.unwrap_or_default().split([' ', ',']);
            Vec::from_iter(words.flat_map(str::parse::<u64>))
        };
        let newest = [1, 2, 0].into_iter().max_by_key(term_and_index).unwrap();
        place.ctl(&format!(
            "snapshot restore {newest}.db --data-dir new --disable-auth"
        ));
        place.serve_quoin("--data-dir new");
        place.run("echo new | quoinctl user passwd root --interactive=false; quoinctl auth enable");
        assert_eq!(place.ctl("get key --user root:new"), "key\nlast\n");
    }
}

#[test]
fn the_backup_of_a_killed_server_equals_its_store_and_changes_no_file() {
    const CONTENTS: &str =
        "quoinctl get '' --prefix -w fields | grep -v 'ID\\|Term'; quoinctl lease list";
    const FILES: &str = "find data* -type f | sort | xargs cksum";
    for log in ["", "--wal-dir data.wal"] {
        let mut store = Store::start(&format!("--max-txn-ops 20000 {log}"));
        store.fill(0..20_000, b"old");
        // A change of users causes a checkpoint, with the keys above in the write buffer.
        store.ctl("role add some");
        store.fill(0..100, &[b'x'; 4000]);
        store
            .ctl("del /k/0000050 /k/0019990 --prev-kv; compaction 3; lease grant 9000; put last 1");
        let contents = store.run(CONTENTS);
        store.kill(0);
        let files = store.run(FILES);
        let save = format!("quoinctl data save data backup.db {log}");
        store.run(&save);
        assert_eq!(store.run(FILES), files);
        store.ctl("snapshot restore backup.db --data-dir new --keep-history");
        store.serve_dir("new");
        assert_eq!(store.run(CONTENTS), contents);
    }
}

#[test]
fn the_log_of_another_server_is_refused_and_a_store_without_a_log_is_rescued() {
    let mut store = Store::new();
    store.serve_dir("other --wal-dir other.wal");
    store.kill(0);
    store.serve_dir("data --wal-dir data.wal");
    (0..20).for_each(|_| store.fill(0..1, b"saved"));
    store.ctl("compaction 20 --physical");
    store.kill(1);
    let save = "quoinctl data save data backup.db";
    store.refusal(
        &format!("{save} --wal-dir other.wal"),
        &["the log of another server"],
    );
    store.refusal(save, &["--wal-dir", "--without-log"]);
    store.run("test ! -e backup.db");

    let said = store.run(&format!("rm -r data.wal; {save} --without-log 2>&1"));
    assert!(said.contains("may lack the newest writes"), "{said}");
    store.ctl("snapshot restore backup.db --data-dir new");
    store.serve_dir("new");
    assert_eq!(store.all(), "/k/0000000 saved");
}

#[test]
fn a_damaged_log_is_refused_even_if_its_readable_part_has_no_new_write() {
    let mut store = Store::start("");
    store.ctl("put key saved");
    store.stop(0);
    store.serve_dir("data");
    store.ctl("put key newest");
    store.kill(1);
    let save = "quoinctl data save data backup.db";
    assert_says(&store.run(&format!("{save} 2>&1")), &["up to term"]);
    let fenced = store.run(&format!("touch data/member/fenced; {save} 2>&1"));
    assert!(fenced.contains("is fenced") && !fenced.contains("up to term"));

    store.run(
        "rm backup.db; for log in data/member/log-*.seg; do \
         dd if=/dev/urandom of=$log bs=4096 seek=2 count=1 conv=notrunc status=none; done",
    );
    store.refusal(save, &["--without-log"]);
    store.run(&format!("test ! -e backup.db; {save} --without-log"));
}

#[test]
fn the_holes_of_a_tree_file_take_no_temporary_space() {
    let mut store = Store::start("");
    if !store.attempt("unshare -rm true").status.success() {
        return skip("no user namespace can be created");
    }
    store.ctl("put last 1");
    store.kill(0);
    store.run(
        "truncate --size=+300M data/member/tree; mkdir small; unshare -rm sh -c \
         'mount -t tmpfs -o size=50m none small && TMPDIR=small quoinctl data save data backup.db'",
    );
    store.ctl("snapshot restore backup.db --data-dir new");
    store.serve_dir("new");
    assert_eq!(store.all(), "last 1");
}
