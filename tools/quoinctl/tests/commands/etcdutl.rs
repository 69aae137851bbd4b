//! Scripts for `etcdutl` run with quoinctl.

use super::workplace::{Workplace, assert_says};
use quoin_testkit::{Etcd, free_address, programs};
use std::path::Path;

/// Leaves three keys at revision 7.
const WRITES: &str = "for key in a b c a d; do $ctl put $key v; done; $ctl del b";

/// Prints all of the status but the hash and the size, which depend on the format.
const STATUS: &str = r#"
$utl snapshot status backup.db | cut -d, -f2,3,5
$utl snapshot status backup.db -w json | sed -E 's/("hash"|"totalSize"):[0-9]+/\1/g'
$utl --timeout 5s -w fields snapshot status backup.db | sed -E 's/("Hash"|"Size") : [0-9]+$/\1/'
$utl --write-out=table snapshot status backup.db | tr -d ' ' | sed -E 's/─//g; s/│[0-9a-f]+(│7│3│)[0-9.]+k?B/\1/'
"#;

const RESTORE: &str = "
$utl snapshot restore backup.db --name one --data-dir '' --wal-dir log --skip-hash-check=true \
    --initial-cluster \"one=http://$peer,\" --initial-cluster-token token \
    --initial-advertise-peer-urls \" http://$peer\" --initial-memory-map-size 0x100000 \
    --bump-revision 0x100 --mark-compacted";

/// Saves, shows and restores a backup; returns what the scripts and the restored server say.
fn back_up_and_restore(server: &Path, ctl: &Path, utl: &Path, peer: &str) -> String {
    let mut place = Workplace::new();
    let (client, ctl, utl) = (place.address, ctl.display(), utl.display());
    place.exports = format!("ctl='{ctl} --endpoints {client}' utl={utl} peer={peer}");
    let start = format!(
        "{} --listen-client-urls http://{client} --advertise-client-urls http://{client} \
         --listen-peer-urls http://$peer --heartbeat-interval 20 --election-timeout 200",
        server.display()
    );
    let first = place.serve(&start);
    // etcd stores its version some time after its start.
    place.wait_for(
        "$ctl endpoint status -w json",
        r#""storageVersion":"3.7.0""#,
    );
    place.run(&format!("{WRITES}; $ctl snapshot save backup.db"));
    place.kill(first);
    let status = place.run(STATUS);
    place.run(RESTORE);
    place.serve(&format!("{start} --name one --wal-dir log"));
    let keys = "$ctl get a --from-key -w fields | grep -v 'ClusterID\\|RaftTerm'";
    let restored = place.run(&format!("{keys}; $ctl member list | cut -d, -f1,3"));
    place.refusal("$ctl get a --rev 7", &[]);
    place.refusal(
        "$utl snapshot restore backup.db --data-dir other --wal-dir log",
        &[],
    );
    status + &restored
}

#[test]
fn a_script_for_etcdutl_prints_the_same_with_quoinctl() {
    let Some(etcd) = Etcd::find() else { return };
    let (quoinctl, peer) = (&programs::quoinctl(), free_address().to_string());
    let expected = back_up_and_restore(&etcd.server, &etcd.etcdctl, &etcd.etcdutl, &peer);
    assert!(
        expected.contains(r#""revision":7,"totalKey":3"#),
        "{expected}"
    );
    let links = tempfile::tempdir().expect("a temporary directory");
    let link = links.path().join("etcdutl");
    std::os::unix::fs::symlink(quoinctl, &link).expect("a link");
    let found = back_up_and_restore(Path::new("quoin"), quoinctl, &link, &peer);
    assert_eq!(found, expected);
}

#[test]
fn under_the_name_etcdctl_a_backup_is_one_that_etcdutl_restores() {
    let Some(etcd) = Etcd::find() else { return };
    let mut place = Workplace::with_server("--data-dir data");
    place.exports += &format!(" ctl=./etcdctl utl={}", etcd.etcdutl.display());
    place.run(&format!("ln -s $(command -v quoinctl) etcdctl; {WRITES}"));
    let said = place.run("$ctl snapshot save backup.db");
    assert_eq!(said, place.run("quoinctl snapshot save backup.db"));
    place.refusal("$utl snapshot status backup.db", &[]);

    place.run("$ctl snapshot save backup.db");
    let status = place.run("$utl snapshot status backup.db -w json");
    assert!(status.contains(r#""revision":7,"totalKey":3"#), "{status}");
    place.run("$utl snapshot restore backup.db --data-dir for-etcd");
    place.run("quoinctl snapshot restore backup.db --data-dir for-quoin");
}

#[test]
fn a_snapshot_may_come_from_a_pipe_or_have_any_name() {
    let mut place = Workplace::with_server("--data-dir data");
    place.exports += r" ctl=quoinctl f=$'\xff.db'";
    place.run(&format!("{WRITES}; $ctl snapshot save $f --compress=false"));
    let status = place.run("quoinctl snapshot status $f -w json");
    let size = place.run("stat -c %s $f").trim().parse::<u64>();
    // The SHA-256 at the end does not count, as with etcdutl.
    let size = format!("\"totalSize\":{},", size.expect("a number") - 32);
    assert!(status.contains(&size), "{status}");
    let header = place.run("quoinctl snapshot status $f");
    assert!(
        header.starts_with("revision    "),
        "the text of the releases: {header}"
    );
    let piped = place.run("cat $f | quoinctl snapshot status /dev/stdin -w json");
    assert_eq!(piped, status);
    place.run("quoinctl snapshot restore <(cat $f) --data-dir $'\\xfe'; test -e $'\\xfe'/identity");

    place.run("head -c -32 $f >other; head -c 32 /dev/zero >>other");
    place.refusal("quoinctl snapshot restore other", &["SHA-256"]);
    place.run("quoinctl snapshot restore other --skip-hash-check");

    place.run("$ctl put e v; $ctl snapshot save $f --compress=false");
    let hash = |status: &str| status.split(',').next().map(str::to_owned);
    let later = place.run("quoinctl snapshot status $f -w json");
    assert_ne!(hash(&later), hash(&status));
}

const LINK: &str = "ln -s $(command -v quoinctl) etcdutl";

#[test]
fn the_hash_of_a_database_of_etcd_is_that_of_etcdutl() {
    let Some(etcd) = Etcd::find() else { return };
    let (place, utl) = (Workplace::new(), etcd.etcdutl.display());
    // It is compacted at revision 40, and ends at 124.
    let database = programs::root().join("tests/bbolt/etcd-3.7.3.db");
    place.run(&format!(
        "{LINK}; cp {} etcd.db
         {utl} snapshot restore etcd.db --data-dir bumped --bump-revision 100 --mark-compacted",
        database.display()
    ));
    for arguments in [
        "etcd.db",
        "etcd.db --rev 40 -w json",
        "etcd.db --rev 41 -w fields",
        "etcd.db --timeout 1s -w table",
        "bumped/member/snap/db",
    ] {
        // etcd's program changes the file, so it runs second, on a copy.
        let found = place.run(&format!("./etcdutl hashkv {arguments}"));
        let theirs = format!(
            "rm -rf copy; mkdir copy; cp -r etcd.db bumped copy; cd copy; {utl} hashkv {arguments}"
        );
        assert_eq!(found, place.run(&theirs), "{arguments}");
    }
    place.refusal("./etcdutl hashkv etcd.db --rev 39", &["been compacted"]);
    place.refusal("./etcdutl hashkv etcd.db --rev 125", &["40 to 124"]);
    place.refusal("./etcdutl defrag --data-dir bumped", &["files of etcd"]);
}

#[test]
fn the_other_commands_work_on_the_files_of_quoin_or_say_why_they_are_not_needed() {
    let mut place = Workplace::with_server("--data-dir data");
    place.exports += " ctl=quoinctl";
    place.run(&format!(
        "{LINK}; {WRITES}; $ctl compaction 5
         $ctl snapshot save backup.db; $ctl snapshot export etcd.db"
    ));
    let hash = place.run("$ctl endpoint hashkv | cut -d' ' -f2");
    place.stop(0);
    for path in ["backup.db", "etcd.db", "data", "data/member/snap/db"] {
        let found = place.run(&format!("./etcdutl hashkv {path}"));
        assert_eq!(found, format!("{} 7, 5\n", hash.trim()), "{path}");
    }
    for (command, text) in [
        ("defrag --data-dir data", "needs no defragmentation"),
        ("migrate --data-dir data --target-version 3.7", "unchanged"),
        ("completion bash", "_etcdutl"),
        ("version", "API version: 3.7"),
        ("--help", "hashkv"),
    ] {
        assert_says(&place.run(&format!("./etcdutl {command} 2>&1")), &[text]);
    }
    let downgrade = "./etcdutl migrate --data-dir data --target-version 3.5";
    place.refusal(downgrade, &["snapshot export"]);
    place.refusal("./etcdutl defrag --data-dir .", &["not a data directory"]);
}
