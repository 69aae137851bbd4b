//! Tests of behaviour that only the real disk has.

use super::address_space;
use super::direct_file::DirectFile;
use super::file_system::Feature;
use super::log_file::{LogAccess, RealLogFile};
use super::page_file::RealPageFile;
use super::write::write_fully;
use crate::disk::{
    AlignedBuf, BLOCK_SIZE, Disk, DiskErrorKind, LogFile, PageFile, RealDisk, Ring, at_once,
};
use rustix::fs::OFlags;
use std::fs;
use std::io;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::Path;
use std::process::{Command, Stdio};

fn disk() -> (tempfile::TempDir, RealDisk) {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let disk = RealDisk::open(&dir.path().join("data")).expect("a fresh disk");
    (dir, disk)
}

fn read_only(disk: &RealDisk, name: &str) -> DirectFile {
    let open = |_| disk.open_at(name, OFlags::RDONLY);
    DirectFile::open(name, &disk.file_system, open).expect("opened")
}

#[test]
fn what_is_created_belongs_to_its_owner_and_other_modes_are_left_alone() {
    let (dir, disk) = disk();
    disk.create_log("a.log", 8192, &mut at_once)
        .expect("created");
    let path = dir.path().join("data");
    let mode = |path: &Path| fs::metadata(path).expect("there").permissions().mode() & 0o777;
    assert_eq!(mode(&path), 0o700);
    assert_eq!(mode(&path.join("a.log")), 0o600);
    let change = |path: &Path, mode| {
        fs::set_permissions(path, PermissionsExt::from_mode(mode)).expect("chmod");
    };
    change(&path.join("a.log"), 0o660);
    change(&path, 0o770);
    let disk = RealDisk::open(&path).expect("opened");
    disk.open_log("a.log").expect("opened");
    assert_eq!(mode(&path), 0o770);
}

#[test]
fn files_stay_in_a_directory_that_is_moved_away() {
    let (dir, disk) = disk();
    let (path, moved) = (dir.path().join("data"), dir.path().join("moved"));
    disk.create_log("a.log", 8192, &mut at_once)
        .expect("created");
    fs::rename(&path, &moved).expect("moved");
    fs::create_dir(&path).expect("created");
    disk.open_log("a.log").expect("opened");
    disk.create_log("b.log", 8192, &mut at_once)
        .expect("created");
    disk.open_pages("tree", 1 << 20).expect("created");
    disk.write_small("id", b"one").expect("written");
    disk.rename("b.log", "c.log").expect("renamed");
    disk.remove("a.log").expect("removed");
    assert!(disk.read_small("id", 3).expect("read").is_some());
    assert_eq!(disk.list().expect("listed"), ["c.log", "id", "tree"]);
    assert_eq!(fs::read_dir(&path).expect("there").count(), 0);
    assert_eq!(fs::read_dir(&moved).expect("there").count(), 3);
}

/// If the list omitted such a file, the file would count as missing, and a new file would replace
/// the link.
#[test]
fn a_file_behind_a_link_is_listed() {
    let (dir, disk) = disk();
    fs::write(dir.path().join("moved"), "text").expect("written");
    symlink("../moved", dir.path().join("data/tree")).expect("linked");
    assert_eq!(disk.list().expect("listed"), ["tree"]);
    let read = disk.read_small("tree", 4).expect("read");
    assert_eq!(read.as_deref(), Some(&b"text"[..]));
}

#[test]
fn a_short_write_is_continued_on_the_block_where_it_broke_off() {
    let mut calls = Vec::new();
    let mut results = [5000, 4096, 4096].into_iter();
    let pieces = write_fully(3 * BLOCK_SIZE, |from| {
        calls.push(from);
        Ok(results.next().expect("no further call"))
    });
    assert_eq!(pieces.expect("written"), 3);
    assert_eq!(calls, [0, BLOCK_SIZE, 2 * BLOCK_SIZE]);
}

#[test]
fn a_write_that_gets_nowhere_is_an_error() {
    let error = write_fully(BLOCK_SIZE, |_| Ok(100)).expect_err("no progress");
    assert_eq!(error.kind(), io::ErrorKind::WriteZero);
}

#[test]
fn a_failed_write_latches_the_file() {
    let (_dir, disk) = disk();
    drop(
        disk.create_log("a.log", 8192, &mut at_once)
            .expect("created"),
    );
    // A write fails because the file is open only for reading.
    let file = read_only(&disk, "a.log");
    let mut log = RealLogFile::new("a.log", file, LogAccess::default());
    let buf = AlignedBuf::new(1);
    let error = log.write_durable(0, &buf).expect_err("refused");
    assert!(matches!(error.kind, DiskErrorKind::Io(_)), "{error}");
    let error = log.write_durable(0, &buf).expect_err("latched");
    assert!(matches!(error.kind, DiskErrorKind::Poisoned), "{error}");
}

/// `/dev/null` accepts a write with `RWF_DSYNC`, and refuses a sync.
#[test]
fn on_an_unknown_file_system_the_log_depends_on_an_explicit_sync() {
    let (_dir, plain) = disk();
    let ring = Ring::new().expect("io_uring is allowed");
    let with_ring = plain.clone().with_ring(ring);
    let [with_syncs, with_flag] = [true, false].map(|it| with_ring.clone().assuming_flushes(it));
    for disk in [with_syncs, with_flag, plain] {
        let open = |_| fs::File::options().write(true).open("/dev/null");
        let file = DirectFile::open("a.log", &disk.file_system, open).expect("opened");
        let mut log = RealLogFile::new("a.log", file, disk.log_access);
        let buf = AlignedBuf::new(1);
        let error = log.write_durable(0, &buf).expect_err("not synced");
        assert_eq!(error.call, "sync", "{error}");
        let error = log.write_durable(0, &buf).expect_err("latched");
        assert!(matches!(error.kind, DiskErrorKind::Poisoned), "{error}");
    }
}

/// The test runs in a process of its own, because the limit would affect the other tests.
#[test]
fn without_a_descriptor_there_is_no_space_for_another_log_segment() {
    const IS_CHILD: &str = "QUOIN_TEST_FEW_DESCRIPTORS";
    if std::env::var_os(IS_CHILD).is_none() {
        let (_, module) = module_path!().split_once("::").expect("a module");
        let test =
            format!("{module}::without_a_descriptor_there_is_no_space_for_another_log_segment");
        let status = Command::new("sh")
            .args(["-c", "ulimit -n 32 && exec \"$@\"", "sh"])
            .arg(std::env::current_exe().expect("this binary"))
            .args(["--exact", &test])
            .env(IS_CHILD, "1")
            .stdout(Stdio::null())
            .status();
        assert!(status.expect("a shell").success());
        return;
    }
    let (_dir, disk) = disk();
    let mut logs = Vec::new();
    let error = loop {
        match disk.create_log(&format!("{}.log", logs.len()), 8192, &mut at_once) {
            Ok(log) => logs.push(log),
            Err(error) => break error,
        }
    };
    assert!(matches!(error.kind, DiskErrorKind::NoSpace), "{error}");
    assert!(logs.len() < 32, "the limit has no effect");
}

#[test]
fn what_will_be_needed_is_a_hint_that_changes_nothing() {
    let (dir, disk) = disk();
    let file = disk.open_pages("tree", 1 << 30).expect("created");
    file.allocate(0, 64 << 10).expect("allocated");
    let bytes: Vec<u8> = (0..64 << 10).map(|n| (n / 100) as u8).collect();
    file.write(0, &bytes).expect("written");
    file.sync().expect("synced");
    for (offset, len) in [
        (0, 64 << 10),
        (60 << 10, 64 << 10),
        (1 << 30, 4096),
        (u64::MAX - 4095, 4096),
    ] {
        file.will_need(offset, len);
    }
    assert!(fs::read(dir.path().join("data/tree")).expect("there") == bytes);
}

#[test]
fn extents_longer_than_one_write_arrive_whole_and_in_place() {
    let (dir, disk) = disk();
    let file = disk.open_pages("tree", 1 << 30).expect("created");
    file.allocate(0, 8 << 20).expect("allocated");
    let bytes: Vec<u8> = (0..8 << 20).map(|n: u32| (n / 4096 % 251) as u8).collect();
    // The file is written in pieces of at most four pages. These are an extent of many pieces, an
    // extent of one piece and a page, and many extents of a single page.
    let mut extents = vec![0..300, 301..306];
    extents.extend((310..450).step_by(2).map(|page| page..page + 1));
    let range =
        |extent: &std::ops::Range<usize>| extent.start * BLOCK_SIZE..extent.end * BLOCK_SIZE;
    let mut expected = vec![0; bytes.len()];
    for extent in &extents {
        let start = range(extent).start as u64;
        file.write(start, &bytes[range(extent)]).expect("written");
        expected[range(extent)].copy_from_slice(&bytes[range(extent)]);
    }
    assert!(fs::read(dir.path().join("data/tree")).expect("there") == expected);
}

#[test]
fn a_failed_write_latches_the_tree_file() {
    let (_dir, disk) = disk();
    drop(disk.open_pages("tree", 1 << 20).expect("created"));
    let file = disk.open_at("tree", OFlags::RDONLY).expect("opened");
    let mapping = address_space::map("tree", &file, 1 << 20).expect("mapped");
    let pages = RealPageFile::new("tree", file, read_only(&disk, "tree"), mapping);
    let error = pages.write(0, &[0; BLOCK_SIZE]).expect_err("refused");
    assert!(matches!(error.kind, DiskErrorKind::Io(_)), "{error}");
    let error = pages.sync().expect_err("latched");
    assert!(matches!(error.kind, DiskErrorKind::Poisoned), "{error}");
}

#[test]
fn without_fallocate_holes_get_blocks_and_data_stays() {
    let (dir, disk) = disk();
    disk.file_system.set_missing(Feature::Allocate);
    let file = disk.open_pages("tree", 1 << 30).expect("created");
    let (at, len) = (5 * BLOCK_SIZE, 23 * BLOCK_SIZE);
    file.write(at as u64, &[7; BLOCK_SIZE]).expect("written");
    file.allocate(0, len as u64).expect("allocated");
    file.sync().expect("synced");
    assert!(file.allocated_bytes().expect("known") >= len as u64);
    let mut expected = vec![0; len];
    expected[at..at + BLOCK_SIZE].fill(7);
    assert!(fs::read(dir.path().join("data/tree")).expect("there") == expected);
}

#[test]
fn without_fallocate_no_two_blocks_of_a_spare_file_are_alike() {
    let (dir, disk) = disk();
    disk.file_system.set_missing(Feature::Allocate);
    let file = disk.open_spare("spare", 1 << 30).expect("created");
    file.grow(0, 2 << 20).expect("there is space");
    file.grow(2 << 20, 8192).expect("there is space");
    assert_eq!(file.held().expect("known"), (2 << 20) + 8192);
    let bytes = fs::read(dir.path().join("data/spare")).expect("there");
    let words: std::collections::HashSet<&[u8]> = bytes.chunks(8).collect();
    assert_eq!(words.len(), bytes.len() / 8);
}

/// No machine has 62 bits of address space.
#[test]
fn a_map_is_made_smaller_until_it_fits() {
    let (_dir, disk) = disk();
    let file = disk.open_or_create("tree").expect("created");
    // The mapping ends at once, because it may take most of the address space.
    let mapped = address_space::map("tree", &file, 1 << 62).map(|it| it.map().address_space());
    assert!((1 << 30..1 << 62).contains(&mapped.expect("mapped")));
}

#[test]
fn a_page_file_knows_which_blocks_are_in_memory_and_loads_the_others() {
    const BYTES: u64 = 300 * BLOCK_SIZE as u64;
    let (_dir, disk) = disk();
    let file = disk.open_pages("pages", 2 * BYTES).expect("opened");
    file.write(0, &[1; BYTES as usize]).expect("written");
    assert!(file.is_cached(0, BYTES));
    // A hole is not in memory before it is read, on any file system.
    file.truncate(2 * BYTES).expect("extended");
    assert!(!file.is_cached(0, 2 * BYTES));
    assert!(file.load(BYTES, BYTES));
    assert!(file.is_cached(0, 2 * BYTES));
    file.truncate(BYTES).expect("shortened");
    assert!(!file.load(BYTES, BLOCK_SIZE as u64));
}
