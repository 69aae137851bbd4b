//! Long values are compressed, and so are backups and the archive. No client can tell.

use crate::store::Store;
use crate::workplace::{Workplace, assert_says};
use quoin_storage::snapshot::{Decompressing, SnapshotReader};
use quoin_testkit::server::metric;
use quoin_testkit::values::{find_all, incompressible};
use quoin_testkit::{Cluster, retry, wait_until};
use serde_json::json;
use std::fs;
use std::path::Path;

/// A part of every value. No compressed form has it, because it repeats itself.
const PHRASE: &str = "spec.spec.spec.spec.spec.spec.spec.spec.spec.spec.";
const INPUT: &str = "quoin_compression_input_bytes_total";

fn pod(number: usize) -> String {
    format!("{number:04}{}", PHRASE.repeat(200))
}

/// Returns whether a file below this path has a value as it was put.
fn has_plain_value(path: &Path) -> bool {
    match fs::read_dir(path) {
        Ok(mut entries) => entries.any(|entry| has_plain_value(&entry.unwrap().path())),
        // The reserve is large, and has no contents.
        Err(_) if path.ends_with("tree.spare") => false,
        Err(_) => {
            let bytes = fs::read(path).unwrap_or_default();
            !find_all(&bytes, PHRASE.as_bytes()).is_empty()
        }
    }
}

fn is_plain(place: &Workplace, path: &str) -> bool {
    let path = place.dir.path().join(path);
    assert!(path.exists(), "{path:?}");
    has_plain_value(&path)
}

fn format_of(backup: &Path) -> u32 {
    let file = fs::read(backup).unwrap();
    let input = Decompressing::new(&file[..]).unwrap();
    SnapshotReader::open(input).unwrap().header().format
}

fn fill(store: &Store) {
    for number in 0..20 {
        let key = format!("pod/{}", number % 7);
        store.client.put(key, pod(number)).unwrap();
    }
}

/// Returns all that clients can learn about the values.
fn observe(store: &Store) -> String {
    let exported = "quoinctl snapshot export etcd.db >&2; quoinctl snapshot status etcd.db -w json";
    let results = [
        store.ctl("get pod/ --prefix --sort-by VALUE --order DESCEND; get pod/3 --rev 5"),
        store.run("quoinctl endpoint hashkv | cut -d, -f2-"),
        store.run("quoinctl endpoint status -w json | grep -o 'dbSizeInUse.:[0-9]*'"),
        store.run(exported),
    ];
    results.concat()
}

#[test]
fn a_server_that_compresses_answers_like_one_that_does_not() {
    let [on, off] = ["", "--compress-values=false"].map(|flags| {
        let mut store = Store::start(flags);
        fill(&store);
        let condition = format!("value(\"pod/5\") = \"{}\"\n\nget pod/6\n\n\n", pod(19));
        let compared = store.feed("quoinctl txn", &condition).stdout;
        assert!(compared.starts_with(b"SUCCESS"));
        let changed = store
            .ctl("put pod/1 --ignore-value --prev-kv; del pod/2 --prev-kv; compact 4 --physical");
        assert_eq!(metric(store.address, INPUT) > 0, flags.is_empty());
        store.kill(0);
        assert_eq!(is_plain(&store, "data"), !flags.is_empty());
        // Applying does not depend on the flag.
        store.serve_dir("data --compress-values=false");
        (compared, changed, observe(&store))
    });
    assert!(on == off, "{on:?}\n{off:?}");
}

#[test]
fn limits_count_a_value_as_it_was_put() {
    let store = Store::start("--max-request-bytes 20000 --quota-backend-bytes 100000");
    let refusal = |value: &str| store.client.put("pod", value).err();
    let too_long = refusal(&pod(0).repeat(3)).unwrap();
    assert!(too_long.to_string().contains("too large"), "{too_long}");
    let accepted = (0..20).take_while(|it| refusal(&pod(*it)).is_none());
    // A front may overlook the write that is on its way while it measures the store.
    assert!((9..=11).contains(&accepted.count()));
}

#[test]
fn members_with_different_flags_have_equal_hashes_and_a_snapshot_keeps_the_forms() {
    let mut cluster = Cluster::start_alone(2).with_commands(|at, command| {
        command.arg(format!("--compress-values={}", at == 0));
    });
    cluster.put(0, "first", &pod(1));
    cluster.join(1);
    cluster.assert_value(1, "first", &pod(1));
    assert!(!has_plain_value(&cluster.data_dir(1)));
    retry(|| cluster.client(1).put("second", pod(2)));
    cluster.assert_value(0, "second", &pod(2));
    let hash = |at| cluster.post(at, "maintenance/hashkv", &json!({}))["hash"].as_u64();
    wait_until("equal hashes", || hash(0).is_some() && hash(0) == hash(1));
    cluster.stop(0);
    assert!(has_plain_value(&cluster.data_dir(0)));
}

#[test]
fn a_backup_has_three_forms_which_have_one_hash_and_restore_alike() {
    let mut store = Store::start("");
    fill(&store);
    let before = store.ctl("get pod/ --prefix");
    store.ctl("snapshot save small.db; snapshot save max.db --compress=max");
    store.ctl("snapshot save plain.db --compress=false");
    store.stop(0);
    store.ctl("data save data stopped.db");
    let status = |file: &str| {
        store.ctl(&format!(
            "snapshot status {file}; snapshot status {file} -w json"
        ))
    };
    for (file, format, verdict) in [
        ("small.db", 5, "all its checksums match"),
        ("max.db", 2, "its SHA-256 matches"),
        ("plain.db", 2, "its SHA-256 matches"),
        ("stopped.db", 2, "its SHA-256 matches"),
    ] {
        assert_eq!(format_of(&store.dir.path().join(file)), format, "{file}");
        assert_eq!(is_plain(&store, file), file == "plain.db");
        assert_eq!(status(file), status("plain.db"));
        assert_says(&store.ctl(&format!("snapshot check {file}")), &[verdict]);
    }

    store.run("cat small.db | quoinctl snapshot restore /dev/stdin --data-dir small");
    store.ctl("snapshot restore small.db --data-dir plain --compress-values=false");
    store.ctl("snapshot export etcd.db --from small.db; snapshot restore etcd.db --data-dir etcd");
    for dir in ["small", "plain", "etcd"] {
        assert_eq!(is_plain(&store, dir), dir == "plain");
        store.serve_dir(dir);
        assert_eq!(store.ctl("get pod/ --prefix"), before);
        let server = store.processes.len() - 1;
        store.stop(server);
    }
}

#[test]
fn the_manuals_unzstd_command_gives_a_plain_backup_and_notices_damage() {
    let mut manual = include_str!("../../../../docs/operating/backup.md").lines();
    let unzstd = manual.find(|line| line.starts_with("unzstd ")).unwrap();
    let store = Store::start("");
    fill(&store);
    let noise = incompressible(100_000);
    store.client.put("noise", noise.clone()).unwrap();
    store.ctl("snapshot save backup.db --compress=max; snapshot save expected.db --compress=false");
    store.run(unzstd);
    store.run("cmp plain.db expected.db && rm plain.db");
    store.ctl("snapshot save backup.db");
    store.run(unzstd);
    let status = |file: &str| store.ctl(&format!("snapshot status {file} -w json"));
    assert_eq!(status("plain.db"), status("expected.db"));
    store.run("quoinctl snapshot restore plain.db --data-dir new");
    store.ctl("snapshot status plain.db");
    store.run("head -c -1 plain.db >cut.db && rm plain.db");
    store.refusal("quoinctl snapshot status cut.db", &["ends too early"]);

    // Zstandard stores these bytes as they are, so only a checksum reveals a change.
    let path = store.dir.path().join("backup.db");
    let mut backup = fs::read(&path).unwrap();
    let at = find_all(&backup, &noise[90_000..90_016])[0];
    backup[at] ^= 1;
    fs::write(&path, backup).unwrap();
    store.refusal(unzstd, &["checksum"]);
}

#[test]
fn a_restore_on_several_threads_keeps_the_history_and_leaves_nothing_after_late_damage() {
    let store = Store::start("");
    // These values exceed the first batch of a restore and its queue together.
    for number in 0..24 {
        store.client.put("long", vec![number; 1 << 20]).unwrap();
        store.client.put("pod", pod(number.into())).unwrap();
        store.client.put("noise", incompressible(5_000)).unwrap();
        store.client.put("empty", "").unwrap();
    }
    store.ctl("del noise; snapshot save own.db; snapshot export etcd.db");
    store.ctl("snapshot save max.db --compress=max");
    let status = |file: &str| store.ctl(&format!("snapshot status {file} -w json"));
    let expected = status("own.db");
    for name in ["own", "max", "etcd"] {
        let restore = format!("quoinctl snapshot restore {name}.db --data-dir");
        store.run(&format!(
            "{restore} {name}; quoinctl data save {name} again.db"
        ));
        assert_eq!(status("again.db"), expected);
        assert!(!is_plain(&store, name));

        let path = store.dir.path().join(format!("{name}.db"));
        let mut backup = fs::read(&path).unwrap();
        *backup.last_mut().unwrap() ^= 1;
        fs::write(&path, backup).unwrap();
        store.refusal(&format!("{restore} new"), &["match"]);
        assert!(!store.dir.path().join("new").exists());
    }
}

#[test]
fn a_compressed_backup_that_is_cut_off_or_damaged_is_refused() {
    let store = Store::start("");
    fill(&store);
    store.ctl("snapshot save whole.db");
    let whole = fs::read(store.dir.path().join("whole.db")).unwrap();
    let write = |bytes: &[u8]| fs::write(store.dir.path().join("bad.db"), bytes).unwrap();
    write(&whole[..whole.len() - 1]);
    store.refusal("quoinctl snapshot status bad.db", &["is truncated"]);
    // Only the checksum of the file reveals a length that is too short.
    let length = find_all(&whole, &(whole.len() as u64).to_le_bytes())[0];
    write(&[&whole[..length], &[0; 8], &whole[length + 8..]].concat());
    for command in ["check", "restore --data-dir new", "status -w json"] {
        let script = format!("quoinctl snapshot {command} bad.db");
        store.refusal(&script, &["its checksum does not match"]);
    }
    for at in (5..whole.len()).step_by(whole.len() / 8) {
        let restore = "quoinctl snapshot restore bad.db --data-dir new";
        write(&whole[..at]);
        store.refusal(restore, &[]);
        write(&[&whole[..at], &[!whole[at]], &whole[at + 1..]].concat());
        store.refusal(restore, &[]);
        assert!(!store.dir.path().join("new").exists());
    }
}

#[test]
fn the_snapshots_of_an_archive_have_the_form_that_the_flag_names() {
    let mut store = Store::start("");
    fill(&store);
    for (mode, format) in [("true", 5), ("max", 2), ("false", 2)] {
        let archiver = (*store).start(&format!("quoinctl archive run {mode} --compress={mode}"));
        store.wait_for_log(archiver, "saved a snapshot", 1);
        store.stop(archiver);
        let name = store.run(&format!("echo {mode}/*/*.snapshot"));
        assert_eq!(format_of(&store.dir.path().join(name.trim())), format);
        assert_eq!(is_plain(&store, name.trim()), mode == "false");
        assert_says(&store.ctl(&format!("archive check {mode}")), &["same hash"]);
    }
}

#[test]
fn an_archive_may_have_both_forms() {
    let mut store = Store::start("");
    fill(&store);
    for (number, flag) in [(20, "--compress"), (21, "--compress=false")] {
        let archiver = (*store).start(&format!(
            "quoinctl archive run archive --interval 100ms {flag}"
        ));
        store.wait_for_log(archiver, "archiving", 1);
        store.wait_for_archive();
        store
            .client
            .put(format!("pod/{number}"), pod(number))
            .unwrap();
        assert_eq!(store.wait_for_archive(), 1);
        store.stop(archiver);
        assert_eq!(is_plain(&store, "archive"), number == 21);
    }
    assert!(store.ctl("archive check archive").contains("same hash"));
    let before = store.ctl("get pod/ --prefix");
    store.stop(0);
    store.ctl("archive restore archive --data-dir new");
    assert!(!is_plain(&store, "new"));
    store.serve_dir("new");
    assert_eq!(store.ctl("get pod/ --prefix"), before);
}
