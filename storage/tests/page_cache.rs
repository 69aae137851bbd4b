//! Measures the cost of writing single pages to a file that the page cache holds in large folios.
//! Run it alone, on a real disk, with
//! `cargo test --release -p quoin-storage --test page_cache -- --ignored --nocapture`.
//! `QUOIN_SPEED_DIR` names the directory to use.

use quoin_storage::disk::{Disk, PageFile, RealDisk};
use std::fs::File;
use std::io::Read;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::time::Instant;

const PAGE_SIZE: u64 = 4096;
const PAGES: u64 = 1 << 19;
const EXTENTS: u64 = 3500;
/// Number of pages that are copied to the page cache before they are sent to the device, as in a
/// checkpoint.
const TOGETHER: usize = 256;

/// Writes extents of one, two and four pages in ascending order. Returns the milliseconds that it
/// took to copy them to the page cache, and to send them to the device.
fn checkpoint(file: &dyn PageFile, round: u64) -> (u128, u128) {
    let bytes = vec![round as u8; 4 * PAGE_SIZE as usize];
    let every = PAGES / EXTENTS;
    let extents = (0..EXTENTS).map(|n| (n * every + round * 8 % (every - 4), 1 << (n % 3)));
    let extents: Vec<(u64, u64)> = extents.collect();
    let (mut copied, mut sent) = (0, 0);
    for extents in extents.chunks(TOGETHER / 2) {
        let start = Instant::now();
        for &(page, pages) in extents {
            let part = &bytes[..(pages * PAGE_SIZE) as usize];
            file.write(page * PAGE_SIZE, part).expect("written");
        }
        copied += start.elapsed().as_micros();
        let (first, last) = (extents[0], extents[extents.len() - 1]);
        let start = Instant::now();
        file.start_writeback(first.0 * PAGE_SIZE, (last.0 + last.1 - first.0) * PAGE_SIZE)
            .expect("begun");
        sent += start.elapsed().as_micros();
    }
    file.sync().expect("synced");
    (copied / 1000, sent / 1000)
}

fn report(what: &str, file: &dyn PageFile) {
    let mut rounds: Vec<_> = (0..5).map(|round| checkpoint(file, round)).collect();
    rounds.sort();
    let (copied, sent) = rounds[2];
    println!("{what}: {copied} ms to copy, {sent} ms to send");
}

/// Creates a file and fills it with writes of `piece` bytes.
fn filled(dir: &Path, piece: u64) -> Arc<dyn PageFile> {
    let file = RealDisk::open(dir)
        .expect("a fresh disk")
        .open_pages("tree", PAGES * PAGE_SIZE)
        .expect("created");
    let raw = File::options()
        .write(true)
        .open(dir.join("tree"))
        .expect("there");
    let bytes = vec![1; piece as usize];
    for at in (0..PAGES * PAGE_SIZE).step_by(piece as usize) {
        raw.write_all_at(&bytes, at).expect("written");
    }
    file.sync().expect("synced");
    file
}

/// Drops the file from the page cache.
fn forget(dir: &Path) {
    let of = format!("of={}", dir.join("tree").display());
    let status = Command::new("dd")
        .args([
            &of,
            "oflag=nocache",
            "conv=notrunc,fdatasync",
            "count=0",
            "status=none",
        ])
        .status();
    assert!(status.expect("dd is there").success());
}

#[test]
#[ignore = "a measurement"]
fn small_writes_into_large_pieces() {
    let dir = || match std::env::var_os("QUOIN_SPEED_DIR") {
        Some(dir) => tempfile::tempdir_in(dir).expect("a temporary directory"),
        None => tempfile::tempdir().expect("a temporary directory"),
    };
    for kib in [1024, 64, 16, 4] {
        let dir = dir();
        let file = filled(&dir.path().join("data"), kib << 10);
        report(&format!("written in {kib} KiB"), &*file);
    }
    let dir = dir();
    let data = dir.path().join("data");
    let file = filled(&data, 16 << 10);
    forget(&data);
    let start = Instant::now();
    let mut buffer = vec![0; 128 << 10];
    let mut raw = File::open(data.join("tree")).expect("there");
    while raw.read(&mut buffer).expect("read") > 0 {}
    let took = start.elapsed().as_millis();
    report(&format!("read from end to end in {took} ms"), &*file);
    forget(&data);
    let start = Instant::now();
    for at in (0..PAGES * PAGE_SIZE).step_by(32 * PAGE_SIZE as usize) {
        file.will_need(at, 32 * PAGE_SIZE);
    }
    raw = File::open(data.join("tree")).expect("there");
    while raw.read(&mut buffer).expect("read") > 0 {}
    let took = start.elapsed().as_millis();
    report(&format!("read by number in {took} ms"), &*file);
}
