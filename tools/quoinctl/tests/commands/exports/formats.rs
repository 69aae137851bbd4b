//! etcdctl saves a backup in etcd's format, and quoinctl in quoin's. Every command treats both alike.

use super::stores::Store;
use super::{assert_equal, fill, flags, serve, serve_export};
use crate::workplace::Workplace;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use quoin_data::etcd_file::layout::is_bolt;
use quoin_storage::snapshot::{SnapshotEncoder, SnapshotReader, SnapshotRecord};
use quoin_testkit::{Cluster, Etcd, programs::program, retry, wait_until};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fs;
use std::sync::atomic::{AtomicI64, Ordering};
use std::thread;

/// The seconds that are left of the lease 77.
const REMAINING: i64 = 95_000;

/// Each command that takes a backup, and its exit code. `sum.db` has a wrong SHA-256, `bare.db` none,
/// `long.db` more bytes after it, `cut.db` lacks its end, and `damaged.db` has a changed value and no
/// SHA-256. The texts of errors name places in the file, so only those of successes are compared.
const COMMANDS: &str = "\
0 quoinctl snapshot status backup.db
0 for w in json table fields; do quoinctl snapshot status backup.db -w $w; done
0 ln -s $(type -p quoinctl) etcdutl; ./etcdutl snapshot status backup.db
0 quoinctl snapshot status <(cat backup.db)
0 cat backup.db | quoinctl snapshot status /dev/stdin -w json
0 quoinctl snapshot check backup.db
0 quoinctl snapshot check <(cat backup.db)
0 quoinctl snapshot restore backup.db --data-dir plain; saved plain
2 quoinctl snapshot restore backup.db --data-dir plain
0 quoinctl snapshot restore backup.db --data-dir kept --keep-history; saved kept
0 quoinctl snapshot restore <(cat backup.db) --name piped --initial-cluster piped=http://localhost:2380; saved piped.etcd
0 quoinctl snapshot restore backup.db --data-dir a --bump-revision 1000 --mark-compacted --wal-dir log; saved a
0 quoinctl snapshot restore backup.db --data-dir b --disable-auth; saved b
0 quoinctl snapshot restore backup.db --data-dir c --name c --initial-cluster c=http://localhost:2380,d=http://127.0.0.1:2 --initial-cluster-token t
0 quoinctl snapshot restore bare.db --data-dir d --name d --initial-cluster c=http://127.0.0.1:2,d=http://localhost:2380 --initial-cluster-token t; saved d
2 quoinctl snapshot restore backup.db --data-dir never --bump-revision 9000000000000000000
0 quoinctl snapshot export out.db --from backup.db; cmp out.db ../etcd/backup.db
0 quoinctl snapshot export out.db --from <(cat bare.db); cmp out.db ../etcd/backup.db
0 quoinctl snapshot check bare.db; quoinctl snapshot restore bare.db --data-dir bare; saved bare
0 quoinctl snapshot status sum.db -w json
1 quoinctl snapshot check sum.db
1 quoinctl snapshot restore sum.db --data-dir never
1 quoinctl snapshot export never --from sum.db
0 quoinctl snapshot restore sum.db --data-dir sum --skip-hash-check; saved sum
1 quoinctl snapshot check long.db
1 quoinctl snapshot status cut.db
1 quoinctl snapshot check <(cat cut.db)
1 quoinctl snapshot restore cut.db --data-dir never
1 quoinctl snapshot export never --from cut.db
0 quoinctl snapshot status damaged.db
1 quoinctl snapshot status damaged.db -w json
1 quoinctl snapshot check damaged.db
1 quoinctl snapshot restore damaged.db --data-dir never --skip-hash-check
1 quoinctl snapshot export never --from damaged.db
0 test ! -e never";

/// Makes the files of [`COMMANDS`].
const VARIANTS: &str = "head -c -32 backup.db >bare.db; head -c 100000 backup.db >cut.db
    (cat bare.db; head -c 32 /dev/zero) >sum.db; (cat backup.db; head -c 480 /dev/zero) >long.db
    LC_ALL=C sed s/balance=100/balance=900/ bare.db >damaged.db";

/// Prints the checksum of all that a restored directory contains, including its ids.
const SAVED: &str = "saved() { quoinctl data save $1 saved.db; sha256sum saved.db; }";

/// Starts a server with a history, leases, users and alarms.
fn serve_rich_store(place: &mut Workplace) -> Store {
    let mut first = serve(place, "first");
    let balance = json!({"key": "Yg==", "value": STANDARD.encode("balance=100")});
    first.call("kv/put", balance);
    fill(&mut first, 8);
    first.call("lease/grant", json!({"ID": "-5", "TTL": 150_000}));
    place.run(&format!(
        "quoinctl {} snapshot save first.db --compress=false",
        flags(&first)
    ));
    // A server would take minutes to record the remaining time of a lease.
    let path = place.dir.path().join("first.db");
    let bytes = fs::read(&path).expect("a backup");
    let mut reader = SnapshotReader::open(&bytes[..]).expect("a header");
    let (mut encoder, mut changed) = (SnapshotEncoder::new(*reader.header()), Vec::new());
    while let Some(mut next) = reader.next_record().expect("a record") {
        if let SnapshotRecord::Lease { id: 77, record } = &mut next {
            record.remaining = REMAINING;
        }
        encoder.add(&next).expect("a plain value");
    }
    encoder.write(true, &mut changed).expect("the same length");
    fs::write(&path, changed).expect("it is written");
    place.run("quoinctl snapshot restore first.db --data-dir rich --keep-history");
    let mut rich = serve(place, "rich");
    rich.log_in("root");
    rich.call("lease/grant", json!({"ID": "5", "TTL": 160_000}));
    for member in ["7", "300"] {
        let alarm = json!({"action": "ACTIVATE", "memberID": member, "alarm": "NOSPACE"});
        rich.call("maintenance/alarm", alarm);
    }
    rich
}

#[track_caller]
fn assert_nothing_is_lost(place: &Workplace, original: &Store, mut restored: Store) {
    restored.check_permissions();
    restored.log_in("root");
    assert_equal(place, original, &restored);
    let number = |value: &Value| value.as_str().and_then(|text| text.parse::<i64>().ok());
    let left = number(&restored.call("lease/timetolive", json!({"ID": "77"}))["TTL"]);
    // etcd adds its election timeout.
    assert!(left.is_some_and(|left| left <= REMAINING + 5), "{left:?}");
    let listed = restored.call("maintenance/alarm", json!({}));
    let alarms = listed["alarms"].as_array().into_iter().flatten();
    let mut alarms: Vec<_> = alarms
        .map(|it| (number(&it["memberID"]), it["alarm"].as_str()))
        .collect();
    alarms.sort_unstable();
    assert_eq!(alarms, [7, 300].map(|id| (Some(id), Some("NOSPACE"))));
}

#[test]
fn every_command_treats_both_formats_alike() {
    let Some(etcd) = Etcd::find() else { return };
    let mut place = Workplace::new();
    let rich = serve_rich_store(&mut place);
    let save = format!("{} snapshot save backup.db", flags(&rich));
    let etcdctl = etcd.etcdctl.display();
    place.run(&format!(
        "mkdir etcd; cd etcd; {etcdctl} {save}; {VARIANTS}"
    ));
    // The variants are edited by their offsets, which a compressed file does not have.
    place.run(&format!(
        "mkdir own; cd own; quoinctl {save} --compress=false; {VARIANTS}; quoinctl {save}"
    ));
    for line in COMMANDS.lines() {
        let (code, script) = line.split_once(' ').expect("a code");
        let scripts = ["own", "etcd"].map(|dir| format!("{SAVED}; cd {dir}; {script}"));
        let outputs = place.attempt_all(&scripts);
        for output in &outputs {
            assert_eq!(
                output.status.code(),
                code.parse().ok(),
                "{script}: {output:?}"
            );
        }
        let same = |part: fn(&std::process::Output) -> &[u8]| {
            let [own, etcds] = [0, 1].map(|at| String::from_utf8_lossy(part(&outputs[at])));
            // Format 5 has no SHA-256.
            let own = own.replace("all its checksums match", "its SHA-256 matches");
            assert_eq!(own, etcds, "{script}");
        };
        same(|output| &output.stdout);
        if code == "0" {
            same(|output| &output.stderr);
        }
    }
    for dir in ["own/kept", "etcd/kept"] {
        let restored = serve(&mut place, dir);
        assert_nothing_is_lost(&place, &rich, restored);
    }
    let restored = serve_export(&place, &etcd, "etcd/backup.db");
    assert_nothing_is_lost(&place, &rich, restored);
}

#[test]
fn the_format_depends_on_the_client_unless_the_flag_names_one() {
    let Some(etcdctl) = program("etcdctl") else {
        return;
    };
    for (flag, expected) in [
        ("", [true, false, false]),
        ("--snapshot-format auto", [true, false, false]),
        ("--snapshot-format quoin", [false; 3]),
        ("--snapshot-format etcd", [true; 3]),
    ] {
        let mut place = Workplace::new();
        let address = serve(&mut place, &format!("data {flag}")).address;
        place.run(&format!(
            r#"{} --endpoints {address} snapshot save etcdctl
            quoinctl --endpoints {address} snapshot save quoinctl --compress=false
            curl -sSf -A agent -d '{{}}' http://{address}/v3/maintenance/snapshot >json
            grep -m 1 -o '"blob":"[^"]*' json | cut -c 9- | base64 -d >gateway"#,
            etcdctl.display()
        ));
        let found = ["etcdctl", "quoinctl", "gateway"].map(|name| {
            let file = fs::read(place.dir.path().join(name)).expect("a backup");
            assert_ne!(is_bolt(&file), file.starts_with(b"quoinsnp"), "{name}");
            is_bolt(&file)
        });
        assert_eq!(found, expected, "{flag}");
    }
}

/// The supplement that the first file had must not hide what etcd has done since.
#[test]
fn a_file_that_etcd_has_changed_is_read_as_etcds() {
    let Some(etcd) = Etcd::find() else { return };
    let mut place = Workplace::new();
    let quoin = serve(&mut place, "data");
    quoin.call("lease/grant", json!({"ID": "1", "TTL": 100_000}));
    place.run(&format!("quoinctl {} snapshot export a.db", flags(&quoin)));
    let restored = serve_export(&place, &etcd, "a.db");
    restored.call("lease/grant", json!({"ID": "2", "TTL": 100_000}));
    place.run(&format!("quoinctl {} snapshot save b.db", flags(&restored)));
    drop(restored);
    for file in ["b.db", "a.db.etcd/member/snap/db"] {
        let shown = place.run(&format!(
            "quoinctl snapshot export copy.db --from {file}; {} snapshot status copy.db
            quoinctl snapshot check {file}; quoinctl snapshot check copy.db",
            etcd.etcdutl.display()
        ));
        assert_eq!(shown.matches("format      etcd").count(), 2, "{shown}");
        assert_eq!(shown.matches("leases      2").count(), 2, "{shown}");
        // A checksum would make a copy of etcd's database look like a complete snapshot.
        let sums = if file == "b.db" { 2 } else { 0 };
        assert_eq!(shown.matches("SHA-256 matches").count(), sums, "{shown}");
    }
}

/// Returns the key that a revision of the busy cluster deletes, and the key and value that it puts.
fn change(revision: i64) -> [String; 3] {
    let key = |number: i64| format!("key {}", number % 41);
    let value = format!("{revision:08}").repeat(4_000);
    [key(revision + 7), key(revision), value].map(|text| STANDARD.encode(text))
}

#[test]
fn each_member_of_a_busy_cluster_gives_etcd_one_moment() {
    let Some(etcd) = Etcd::find() else { return };
    let mut place = Workplace::new();
    let cluster = Cluster::direct(3).started();
    let members = [0, 1, 2].map(|at| Store::new(cluster.addresses[at].clients));
    let acknowledged = AtomicI64::new(1);
    let write = || {
        let revision = acknowledged.load(Ordering::SeqCst) + 1;
        let [deleted, key, value] = change(revision);
        let operations = json!([{"request_delete_range": {"key": deleted}},
            {"request_put": {"key": key, "value": value}}]);
        // An election may leave the outcome unknown; with this condition the change happens once.
        let is_new =
            json!([{"key": key, "target": "MOD", "result": "LESS", "mod_revision": revision}]);
        let txn = json!({"compare": is_new, "success": operations});
        retry(|| members[0].attempt("kv/txn", &txn));
        acknowledged.store(revision, Ordering::SeqCst);
        if revision > 30 && revision % 3 == 0 {
            let _ = members[0].attempt("kv/compaction", &json!({"revision": revision - 20}));
        }
    };
    (0..60).for_each(|_| write());
    let oldest = [0, 1, 2].map(|at| {
        let oldest = acknowledged.load(Ordering::SeqCst);
        let (program, flags) = (etcd.etcdctl.display(), flags(&members[at]));
        // After this read, the member has these writes.
        cluster.get(at, "any");
        thread::scope(|scope| {
            let save = scope
                .spawn(|| place.wait_for(&format!("{program} {flags} snapshot save {at}.db"), ""));
            wait_until("the backup is saved", || {
                write();
                save.is_finished()
            });
        });
        oldest
    });
    for (at, oldest) in oldest.into_iter().enumerate() {
        place.run(&format!(
            "quoinctl snapshot restore {at}.db --data-dir {at} --keep-history"
        ));
        let restored = serve_export(&place, &etcd, &format!("{at}.db"));
        assert!(restored.revision() >= oldest);
        let mut expected = BTreeMap::new();
        for [deleted, key, value] in (2..=restored.revision()).map(change) {
            expected.remove(&deleted);
            expected.insert(key, value);
        }
        let all = restored.call("kv/range", json!({"key": "AA==", "range_end": "AA=="}));
        let text = |value: &Value| value.as_str().expect("text").to_owned();
        let pairs = all["kvs"].as_array().into_iter().flatten();
        let found: BTreeMap<_, _> = pairs
            .map(|it| (text(&it["key"]), text(&it["value"])))
            .collect();
        assert!(found == expected, "member {at}");
        let quoin = serve(&mut place, &at.to_string());
        assert_equal(&place, &quoin, &restored);
    }
}
