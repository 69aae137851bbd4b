//! Snapshots in etcd's format: etcd's own tools restore them, and etcd then serves the same data.

mod formats;
mod stores;

use super::workplace::Workplace;
use quoin_testkit::{Etcd, EtcdServer, free_address};
use serde_json::{Value, json};
use stores::{PASSWORD, Store};

fn serve(place: &mut Workplace, flags: &str) -> Store {
    let address = free_address();
    place.serve_quoin(&format!(
        "--listen-client-urls http://{address} --data-dir {flags}"
    ));
    Store::new(address)
}

/// Starts etcd on a data directory. The server ends with the result.
fn serve_etcd(place: &Workplace, etcd: &Etcd, dir: &str) -> Store {
    let address = free_address();
    let mut command = etcd.command(&place.dir.path().join(dir), address);
    command.args([
        "--bcrypt-cost=4",
        "--heartbeat-interval=20",
        "--election-timeout=200",
    ]);
    Store::of_etcd(EtcdServer::start_as(command, address))
}

/// Checks a snapshot, restores it, and starts etcd on it.
fn serve_export(place: &Workplace, etcd: &Etcd, file: &str) -> Store {
    let utl = etcd.etcdutl.display();
    place.run(&format!(
        "{utl} snapshot status {file}; {utl} snapshot restore {file} --data-dir {file}.etcd"
    ));
    serve_etcd(place, etcd, &format!("{file}.etcd"))
}

/// Returns the flags with which quoinctl or etcdctl reaches a store, with or without users.
fn flags(store: &Store) -> String {
    format!("--endpoints {} --user root:{PASSWORD}", store.address)
}

#[track_caller]
fn assert_equal(place: &Workplace, expected: &Store, found: &Store) {
    let [expected, found] = [expected, found].map(|store| {
        let hash = place.run(&format!(
            "quoinctl {} endpoint hashkv -w json",
            flags(store)
        ));
        let hash: Value = serde_json::from_str(&hash).expect("JSON");
        let hash = &hash[0]["HashKV"];
        assert!(hash["hash"].is_u64(), "{hash}");
        let mut contents = store.contents();
        contents.push(json!([hash["hash"], hash["compact_revision"]]));
        contents
    });
    for (expected, found) in expected.iter().zip(&found) {
        assert!(
            expected == found,
            "{:.900}\n{:.900}",
            expected.to_string(),
            found.to_string()
        );
    }
    assert_eq!(expected.len(), found.len());
}

/// Gives a store leases, users and a random history, of which the older part is compacted.
fn fill(store: &mut Store, seed: u64) {
    store.add_leases();
    store.write_history(seed, 50);
    store.call("lease/revoke", json!({"ID": "77"}));
    store.call("lease/grant", json!({"ID": "77", "TTL": 200_000}));
    store.write_history(seed + 1, 10);
    // With an odd seed, the compacted revision is that of the revocation, which has only deletes.
    let revision = store.revision() - if seed % 2 == 1 { 10 } else { 45 };
    store.call("kv/compaction", json!({"revision": revision}));
    store.add_users();
}

/// Checks that etcd serves what a filled store has, and that both then change in the same way.
fn check_continuation(place: &Workplace, etcd: &Etcd, original: &Store, file: &str) {
    let mut restored = serve_export(place, etcd, file);
    restored.check_permissions();
    restored.log_in("root");
    assert_equal(place, original, &restored);
    for store in [original, &restored] {
        store.write_history(1_000, 10);
        store.call("lease/revoke", json!({"ID": "1"}));
        // etcd deletes most records, and so merges the pages of the file.
        let compaction = json!({"revision": store.revision() - 2, "physical": true});
        store.call("kv/compaction", compaction);
    }
    assert_equal(place, original, &restored);
    let (flags, utl) = (flags(&restored), etcd.etcdutl.display());
    place.run(&format!(
        "quoinctl {flags} snapshot save later.db; {utl} snapshot status later.db"
    ));
}

/// Runs a script that saves a filled server as `export.db`; `$ctl` reaches that server, which has
/// the flags `server`.
fn check_export(etcd: &Etcd, server: &str, seed: u64, script: &str) {
    let mut place = Workplace::new();
    let mut quoin = serve(&mut place, &format!("data {server}"));
    fill(&mut quoin, seed);
    place.exports = format!("flags='{}'; ctl=\"quoinctl $flags\"", flags(&quoin));
    place.run(script);
    check_continuation(&place, etcd, &quoin, "export.db");
}

#[test]
fn etcd_continues_from_the_export_of_a_server_or_a_backup_and_from_its_own_backup_job() {
    let Some(etcd) = Etcd::find() else { return };
    let script = format!(
        "$ctl snapshot export export.db; $ctl snapshot save backup.db
        quoinctl snapshot export copy.db --from backup.db
        quoinctl snapshot export piped.db --from <(cat backup.db)
        {} $flags snapshot save job.db
        for file in copy piped job; do cmp export.db $file.db; done
        test $(stat -c %a copy.db) = 600",
        etcd.etcdctl.display()
    );
    check_export(&etcd, "", 2, &script);
}

#[test]
fn quoinctl_works_with_a_server_that_sends_only_etcds_format() {
    let Some(etcd) = Etcd::find() else { return };
    let script = "$ctl snapshot export export.db
        $ctl snapshot save backup.db; quoinctl snapshot restore backup.db --keep-history";
    check_export(&etcd, "--snapshot-format etcd", 3, script);
}

#[test]
fn etcd_3_4_continues_from_an_export() {
    let Some(mut etcd) = Etcd::find_old() else {
        return;
    };
    // That release has no etcdutl.
    etcd.etcdutl = "/usr/bin/etcdctl".into();
    if !etcd.etcdutl.exists() {
        return quoin_testkit::skip::skip("Debian's etcdctl is not installed");
    }

    check_export(&etcd, "", 4, "$ctl snapshot export export.db");
}

#[test]
fn a_store_comes_back_to_etcd_as_it_left() {
    let Some(etcd) = Etcd::find() else { return };
    let mut place = Workplace::new();
    let mut original = serve_etcd(&place, &etcd, "original");
    fill(&mut original, 5);
    place.run(&format!(
        "quoinctl {} snapshot save etcd.db; quoinctl snapshot restore etcd.db --data-dir data --keep-history",
        flags(&original)
    ));
    let quoin = serve(&mut place, "data");
    let flags = flags(&quoin);
    place.run(&format!("quoinctl {flags} snapshot export export.db"));
    check_continuation(&place, &etcd, &original, "export.db");
}

#[test]
fn etcd_removes_the_compacted_changes_of_an_export() {
    let Some(etcd) = Etcd::find() else { return };
    let mut place = Workplace::new();
    let original = serve(&mut place, "data");
    original.add_leases();
    original.write_history(6, 60);
    // No server has run on the new directory, so it still has all compacted changes.
    place.run(&format!(
        "quoinctl --endpoints {} snapshot save backup.db
        quoinctl snapshot restore backup.db --data-dir marked --bump-revision 0 --mark-compacted
        quoinctl data save marked marked.db; quoinctl snapshot export export.db --from marked.db",
        original.address
    ));
    let restored = serve_export(&place, &etcd, "export.db");
    let log = restored.etcd.as_ref().expect("it is etcd");
    log.wait_until_logged("finished scheduled compaction", 1);
    let log = log.log();
    let mut counts = log.split(r#""number-of-keys-compacted":"#).skip(1);
    assert!(counts.any(|count| !count.starts_with('0')), "{log}");
    let marked = serve(&mut place, "marked");
    assert_equal(&place, &marked, &restored);
}

/// Tools such as auger read the compaction from that key, but etcd removes no event below it.
#[test]
fn a_compaction_is_finished_in_a_file_without_compacted_events() {
    let Some(etcd) = Etcd::find() else { return };
    let mut place = Workplace::new();
    let server = serve(&mut place, "data");
    place.exports = format!("export QUOINCTL_ENDPOINTS={}", server.address);
    place.run(&format!(
        "for value in 1 2 3 4; do quoinctl put key $value; done
        quoinctl snapshot save backup.db; quoinctl compact 4 --physical
        {} --endpoints {} snapshot save saved.db; grep -q finishedCompactRev saved.db
        quoinctl snapshot export export.db; cmp saved.db export.db
        quoinctl snapshot restore backup.db --data-dir marked --bump-revision 0 --mark-compacted
        quoinctl data save marked marked.db; quoinctl snapshot export unpurged.db --from marked.db
        grep -q scheduledCompactRev unpurged.db; test $(grep -c finishedCompactRev unpurged.db) = 0",
        etcd.etcdctl.display(),
        server.address
    ));
    assert_equal(&place, &server, &serve_export(&place, &etcd, "saved.db"));
}

#[test]
fn the_revision_is_kept_even_if_no_change_has_it() {
    let Some(etcd) = Etcd::find() else { return };
    let mut place = Workplace::new();
    let empty = serve(&mut place, "empty");
    place.exports = format!("export QUOINCTL_ENDPOINTS={}", empty.address);
    place.run("quoinctl snapshot export empty.db");
    let restored = serve_export(&place, &etcd, "empty.db");
    assert_equal(&place, &empty, &restored);

    place.run(
        "quoinctl put a 1; quoinctl put a 2; quoinctl snapshot save backup.db
        quoinctl snapshot restore backup.db --data-dir raised --bump-revision 997 --mark-compacted",
    );
    let raised = serve(&mut place, "raised");
    place.exports = format!("export QUOINCTL_ENDPOINTS={}", raised.address);
    place.run("quoinctl snapshot export raised.db");
    let restored = serve_export(&place, &etcd, "raised.db");
    assert_eq!(restored.revision(), 1_000);
    assert_eq!(restored.contents(), raised.contents());
}

#[test]
fn a_failed_export_changes_no_file() {
    let mut place = Workplace::new();
    let quoin = serve(&mut place, "data");
    quoin.add_leases();
    quoin.write_history(7, 80);
    place.exports = format!("export QUOINCTL_ENDPOINTS={}", quoin.address);
    place.run(
        "quoinctl snapshot save backup.db --compress=false; mkdir out
        echo old >out/export.db; head -c 200000 backup.db >cut.db; gzip <cut.db >packed.db
        (head -c -32 backup.db; head -c 32 /dev/zero) >sum.db
        (cat cut.db; echo damage; tail -c +200008 backup.db) >damaged.db",
    );
    let export = "quoinctl snapshot export out/export.db";
    let full_disk = format!("trap '' XFSZ; ulimit -f 100; {export}");
    for (script, expected) in [
        (format!("{export} --from cut.db"), "is truncated"),
        (format!("{export} --from damaged.db"), "block 3"),
        (format!("{export} --from sum.db"), "SHA-256"),
        (format!("{export} --from packed.db"), "gunzip"),
        (format!("{export} --from missing.db"), "missing.db"),
        (
            format!("QUOINCTL_ENDPOINTS=127.0.0.1:1,127.0.0.1:2 {export}"),
            "one member",
        ),
        (
            format!("{full_disk} --from backup.db"),
            "export.db: File too large",
        ),
        (full_disk, "export.db: File too large"),
    ] {
        place.refusal(&script, &[expected]);
        assert_eq!(place.run("ls -A out; cat out/*"), "export.db\nold\n");
    }
}
