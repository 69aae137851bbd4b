//! A crash at every file operation. strace records those of an archiver that writes segments and
//! snapshots, changes its chain, and deletes old files. Each beginning of that list is a crash.

use crate::store::Store;
use crate::workplace::assert_says;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::PathBuf;

const CALLS: &str =
    "?open,openat,write,pwrite64,fsync,fdatasync,?rename,?renameat,renameat2,?unlink,unlinkat";

#[derive(Default)]
struct File {
    bytes: Vec<u8>,
    synced: usize,
    has_durable_name: bool,
}

type Image = BTreeMap<PathBuf, Vec<u8>>;

/// Applies a line of strace, in which all strings are hexadecimal.
fn apply(files: &mut BTreeMap<PathBuf, File>, line: &str) {
    let strings = line
        .split(['"', '<', '>'])
        .filter(|it| it.starts_with("\\x"));
    let bytes =
        |text: &str| Vec::from_iter(text.split("\\x").flat_map(|it| u8::from_str_radix(it, 16)));
    let strings: Vec<Vec<u8>> = strings.map(bytes).collect();
    let path = |bytes: &Vec<u8>| {
        Some(PathBuf::from(
            str::from_utf8(bytes).ok()?.split_once("archive/")?.1,
        ))
    };
    let paths: Vec<PathBuf> = strings.iter().filter_map(path).collect();
    let Some(path) = paths.first() else { return };
    if line.contains("O_CREAT") {
        files.entry(path.clone()).or_default();
    } else if line.contains(" write(") {
        files
            .entry(path.clone())
            .and_modify(|file| file.bytes.extend(&strings[1]));
    } else if line.contains(" pwrite64(") {
        assert!(line.contains(", 0) "), "only the opening is written again");
        files.entry(path.clone()).and_modify(|file| {
            file.bytes[..strings[1].len()].copy_from_slice(&strings[1]);
            file.synced = 0;
        });
    } else if line.contains("sync(") {
        files
            .entry(path.clone())
            .and_modify(|file| file.synced = file.bytes.len());
        for (name, file) in files {
            file.has_durable_name |= name.parent() == Some(path);
        }
    } else if line.contains(" rename") {
        let file = File {
            has_durable_name: false,
            ..files.remove(path).unwrap()
        };
        assert!(
            files.insert(paths[1].clone(), file).is_none(),
            "a file is replaced"
        );
    } else if line.contains(" unlink") {
        files.remove(path);
    }
}

/// Returns what a kill leaves, and a power cut that keeps or loses the names which were not synced.
fn images(files: &BTreeMap<PathBuf, File>) -> [Image; 3] {
    let synced =
        |(name, file): (&PathBuf, &File)| (name.clone(), file.bytes[..file.synced].to_vec());
    [
        files
            .iter()
            .map(|(name, file)| (name.clone(), file.bytes.clone()))
            .collect(),
        files.iter().map(synced).collect(),
        files
            .iter()
            .filter(|(_, file)| file.has_durable_name)
            .map(synced)
            .collect(),
    ]
}

/// Runs archivers under strace; returns its lines.
fn record(store: &mut Store) -> String {
    let strace = format!("strace -D -f -z -y -xx -s 1000000 -A -o trace -e 'trace={CALLS}'");
    let mut other = Store::start("--initial-cluster-token other");
    for endpoint in [other.address, store.address] {
        let archiver = (**store).start(&format!(
            "{strace} quoinctl --endpoints {endpoint} \
             archive run archive --interval 300ms --keep 1s"
        ));
        store.wait_for_log(archiver, "saved a snapshot", 1);
        store.ctl("put a 1; put b 2 --ttl 6000; del a");
        if endpoint == store.address {
            store.wait_for_archive();
            store.ctl("archive accept archive --chain $(ls archive | grep chain | tail -1)");
            let old_files_are_deleted =
                "set -- archive/*/*.first; test -e $1 -a $# = 1; ! ls archive/*/*01.segment";
            store.wait_for(old_files_are_deleted, "");
        }
        store.stop(archiver);
    }
    other.kill(0);
    store.run("cat trace")
}

#[test]
fn a_crash_at_every_file_operation_leaves_an_archive_that_goes_on() {
    let mut store = Store::start("");
    if !store.attempt("strace -o /dev/null true").status.success() {
        return quoin_testkit::skip::skip("strace is missing, or may not trace");
    }
    let (mut files, mut seen, mut resumed, mut revisions) =
        (BTreeMap::new(), BTreeMap::new(), BTreeSet::new(), [0; 3]);
    for line in record(&mut store).lines() {
        apply(&mut files, line);
        for (image, newest) in images(&files).into_iter().zip(&mut revisions) {
            let revision = *seen
                .entry(image)
                .or_insert_with_key(|image| examine(&mut store, image, &mut resumed));
            assert!(revision >= *newest, "revision {newest} is lost at {line}");
            *newest = revision;
        }
    }
    assert!(
        revisions == [7; 3] && resumed.len() > 15,
        "{revisions:?}, {}",
        resumed.len()
    );
}

/// Returns the newest revision of an image, which must be sound. An archiver continues with it,
/// unless one has `resumed` with the same complete files.
fn examine(store: &mut Store, image: &Image, resumed: &mut BTreeSet<Image>) -> i64 {
    let dir = store.dir.path().join("archive");
    fs::remove_dir_all(&dir)
        .and_then(|()| fs::create_dir(&dir))
        .unwrap();
    for (name, bytes) in image {
        fs::create_dir_all(dir.join(name).parent().unwrap()).unwrap();
        fs::write(dir.join(name), bytes).unwrap();
    }
    let status = store.status();
    assert_eq!(status["damaged"].to_string(), "[]", "{:?}", image.keys());
    let mut complete = image.clone();
    complete.retain(|name, _| {
        name.extension()
            .is_some_and(|it| it == "segment" || it == "snapshot" || it == "deleting")
    });
    if resumed.insert(complete) {
        store.client.put("next", "").unwrap();
        let archiver = store.archive();
        assert!(store.wait_for_archive() <= 2);
        store.kill(archiver);
        assert_says(
            &store.ctl("archive check archive --chain $(ls archive | grep chain | tail -1)"),
            &["same hash"],
        );
    }
    status["revision"].as_i64().unwrap()
}

#[test]
fn only_a_sole_archiver_accepts_a_file_system_without_locks() {
    let mut store = Store::start("");
    if !store.attempt("strace -o /dev/null true").status.success() {
        return quoin_testkit::skip::skip("strace is missing, or may not trace");
    }
    let endpoint = store.address;
    let command = format!(
        "strace -D -f -o /dev/null -e trace=flock -e inject=flock:error=ENOLCK \
         quoinctl --endpoints {endpoint} archive run archive"
    );
    store.refusal(&command, &["cannot be locked", "--sole-archiver"]);
    assert_eq!(store.run("ls archive"), "lock\n");
    let archiver = (*store).start(&format!("{command} --sole-archiver"));
    store.wait_for_log(archiver, "saved a snapshot", 1);
    store.stop(archiver);
}
