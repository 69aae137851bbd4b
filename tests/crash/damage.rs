//! Tests data that changed on disk while the server was stopped: damage is reported with file and
//! position, to the client as an error and to the operator in the log.

use crate::link::{OpenLink as _, Response};
use crate::server::{Server, command, refused};
use crate::startup::{assert_refused, directory};
use quoin::api::{Error, PutRequest, RangeRequest, Request};
use quoin_storage::disk::RealDisk;
use quoin_storage::log::{LogItem, inspect};
use quoin_storage::page::PAGE_SIZE;
use quoin_storage::tree::Inspector;
use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::Instant;

const KEYS: usize = 2_000;

fn key(n: usize) -> Vec<u8> {
    format!("key{n:06}").into_bytes()
}

/// Inverts all bits of a range of a file.
pub fn flip(path: &Path, at: u64, bytes: usize) {
    let file = File::options().read(true).write(true).open(path);
    let file = file.expect("it is ours");
    let mut range = vec![0; bytes];
    file.read_exact_at(&mut range, at).expect("it is so long");
    range.iter_mut().for_each(|byte| *byte = !*byte);
    file.write_all_at(&range, at).expect("it is ours");
}

/// Returns the first leaf of the key tree in the newest checkpoint, and the number of pages on the
/// path above it.
pub fn first_leaf(dir: &Path) -> (u64, usize) {
    let disk = RealDisk::open_existing(dir).expect("it is ours");
    let inspector = Inspector::open(&disk, "tree").expect("there was a checkpoint");
    let metas = inspector.metas().into_iter().flatten();
    let newest = metas.filter_map(Result::ok).max_by_key(|m| m.generation);
    let root = newest.expect("it is sound").roots[0].page;
    let (mut id, mut above) = (root.expect("it has keys").id, 0);
    loop {
        let dump = inspector.page(id).expect("it is in the file");
        match dump.cells[0].child {
            Some(child) => (id, above) = (child.page.id, above + 1),
            None => return (id.number(), above),
        }
    }
}

#[test]
fn a_damaged_leaf_is_an_error_to_the_client_and_named_in_the_log() {
    let (_parent, dir) = directory();
    let server = Server::start(&dir);
    let mut link = server.link();
    for n in 0..KEYS {
        let id = n as u64 + 1;
        link.request(&Request::Put(PutRequest::new(&key(n), b"value")), id);
    }
    for _ in 0..KEYS {
        let (_, _, response) = link.response().expect("it is answered");
        assert_eq!(response, Response::Written);
    }
    // The stop ends with a checkpoint, so the next start does not write to these pages.
    server.stop();
    let (page, above) = first_leaf(&dir.join("member"));
    assert!(above > 0, "a start looks at the roots");
    flip(&dir.join("member/tree"), page * PAGE_SIZE as u64 + 3_000, 8);

    let server = Server::start(&dir);
    let mut link = server.link();
    let first = key(0);
    let started = Instant::now();
    for id in 1..=50 {
        let range = RangeRequest::new(&first, b"");
        link.request(&Request::Range(range), id);
        let (_, _, response) = link.response().expect("it is answered");
        assert_eq!(response, Response::Refused(Some(Error::Corrupt)));
    }
    let seconds = started.elapsed().as_secs() as usize;
    // Data on undamaged pages is served as before.
    let last = key(KEYS - 1);
    assert_eq!(link.all(&last).expect("it is served").0.len(), 1);
    let (status, said) = server.terminate();
    assert_eq!(status.code(), Some(0), "{said:?}");
    let named = format!("a read found damaged data: the tree file is damaged at page {page}: ");
    let lines = said.iter().filter(|line| line.contains(&named)).count();
    assert!((1..=seconds + 1).contains(&lines), "{said:?}");
}

/// Returns a segment of the log, how many bytes of it are in use, and the position of some bytes in
/// it.
fn segment_with(dir: &Path, needle: &[u8]) -> (String, u64, Option<u64>) {
    let disk = RealDisk::open_existing(dir).expect("it is ours");
    let mut ends = Vec::new();
    inspect(&disk, &mut |found| {
        if let LogItem::End { file, byte, .. } = found {
            ends.push((file.to_owned(), byte));
        }
    })
    .expect("it is readable");
    assert_eq!(ends.len(), 1, "so little fits one segment");
    let (file, end) = ends.remove(0);
    let bytes = fs::read(dir.join(&file)).expect("it is ours");
    let found = bytes.windows(needle.len()).position(|w| w == needle);
    (file, end, found.map(|at| at as u64))
}

#[test]
fn a_damaged_record_of_the_log_is_refused_by_file_and_place() {
    let (_parent, dir) = directory();
    let server = Server::start(&dir);
    let mut link = server.link();
    for value in [&b"a needle in a log"[..], b"2", b"3"] {
        link.put(b"key", value).expect("it is served");
    }
    server.kill();
    let (file, _, at) = segment_with(&dir.join("member"), b"a needle in a log");
    let at = at.expect("it was acknowledged");
    flip(&dir.join("member").join(&file), at, 4);
    for _ in 0..2 {
        let (code, said) = refused(&mut command(&dir));
        let (_, place) = said
            .split_once(&format!("the log is damaged: {file} at byte "))
            .unwrap_or_else(|| panic!("file and place are missing: {said}"));
        let (byte, what) = place.split_once(": ").expect("what is wrong");
        let byte: u64 = byte.parse().expect("a place");
        assert!(byte <= at && at - byte < 1_000, "{at} is damaged: {said}");
        assert!(what.starts_with("an acknowledged record"), "{said}");
        assert_refused((code, said), "", "'The data is damaged'");
    }
    // A refused start changes nothing, so no data is lost once the bytes are restored.
    flip(&dir.join("member").join(&file), at, 4);
    let server = Server::start(&dir);
    let (pairs, _) = server.link().all(b"key").expect("it is served");
    assert_eq!(pairs[0].value, b"3");
}

#[test]
fn a_write_to_the_log_that_was_broken_off_costs_nothing() {
    let (_parent, dir) = directory();
    let server = Server::start(&dir);
    let mut link = server.link();
    for n in 0..20 {
        link.put(&key(n), b"value").expect("it is served");
    }
    server.kill();
    let (file, end, _) = segment_with(&dir.join("member"), b"value");
    // Damage blocks that do not contain a batch yet.
    flip(&dir.join("member").join(&file), end, 8_192);
    let server = Server::start(&dir);
    let mut link = server.link();
    assert_eq!(link.all(b"key").expect("it is served").0.len(), 20);
    link.put(&key(20), b"value").expect("it is served");
    server.kill();
    let server = Server::start(&dir);
    assert_eq!(server.link().all(b"key").expect("it is served").0.len(), 21);
}
