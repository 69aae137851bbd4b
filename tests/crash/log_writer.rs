//! Tests how a server writes its log: from a pinned thread, through io_uring where that is allowed,
//! and never while a write of the previous process may still reach the disk.

use crate::link::OpenLink as _;
use crate::sandbox::command_with;
use crate::server::{Server, refused, unconfined_command, under};
use crate::skip::skip;
use crate::startup::directory;
use quoin_testkit::Process;
use quoin_testkit::seccomp::forbid;
use std::fs::{self, File};
use std::path::{Path, PathBuf};

const BACKENDS: [&str; 2] = ["io_uring", "epoll"];

/// Returns the files of the log.
pub fn segments(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir.join("member")).expect("the store");
    let paths = entries.map(|entry| entry.expect("a file").path());
    paths
        .filter(|path| path.extension().is_some_and(|end| end == "seg"))
        .collect()
}

fn is_locked(segment: &Path) -> bool {
    let file = File::open(segment).expect("a segment");
    file.try_lock().is_err()
}

#[test]
fn only_a_server_without_io_uring_writes_its_log_with_a_system_call() {
    let (_parent, dir) = directory();
    let filter = || forbid(&[libc::SYS_pwritev2], libc::EIO);
    let server = Server::start_as(under(&mut command_with(&dir, "io_uring"), filter()));
    server.link().put(b"key", b"value").expect("it is served");
    if server.start_log.concat().contains("RWF_DSYNC") {
        return skip("the temporary directory is not on ext4, XFS or btrfs");
    }
    server.kill();
    let (code, said) = refused(under(&mut command_with(&dir, "epoll"), filter()));
    assert_ne!(code, Some(0));
    assert!(said.contains("Input/output error"), "{said}");
}

#[test]
fn the_log_thread_is_pinned_to_one_core() {
    let (_parent, dir) = directory();
    let server = Server::start_as(&mut unconfined_command(&dir));
    server.link().put(b"key", b"value").expect("it is served");
    let threads = fs::read_dir(format!("/proc/{}/task", server.id())).expect("it runs");
    let statuses =
        threads.filter_map(|thread| fs::read_to_string(thread.ok()?.path().join("status")).ok());
    let cores: Vec<String> = statuses
        .filter(|status| status.starts_with("Name:\tquoin-log\n"))
        .filter_map(|status| {
            let mut lines = status.lines();
            lines.find_map(|line| Some(line.strip_prefix("Cpus_allowed_list:\t")?.to_owned()))
        })
        .collect();
    assert!(
        matches!(&cores[..], [core] if core.parse::<u32>().is_ok()),
        "{cores:?}"
    );
}

/// The kernel keeps the file of a write in flight open, and so its lock.
#[test]
fn a_server_holds_the_lock_of_each_segment_that_it_has_created_or_found() {
    for backend in BACKENDS {
        let (_parent, dir) = directory();
        for start in ["created", "found"] {
            let _server = Server::start_as(&mut command_with(&dir, backend));
            let segments = segments(&dir);
            assert!(segments.len() >= 2, "{segments:?}");
            for segment in segments {
                assert!(is_locked(&segment), "{backend}, {start}: {segment:?}");
            }
        }
    }
}

/// The test completes the last write of a killed server itself, late, and holds the segment's lock
/// until then, as the kernel does.
#[test]
fn a_server_reads_its_log_only_after_the_last_write_of_the_previous_process() {
    for backend in BACKENDS {
        let (_parent, dir) = directory();
        let server = Server::start_as(&mut command_with(&dir, "io_uring"));
        server.link().put(b"k1", b"early").expect("it is served");
        server.kill();
        let segment = dir.join("member/log-000001.seg");
        let before = fs::read(&segment).expect("a segment");
        let server = Server::start_as(&mut command_with(&dir, "io_uring"));
        server.link().put(b"k2", b"late").expect("it is served");
        server.kill();
        let in_flight = File::open(&segment).expect("a segment");
        in_flight.lock().expect("locked");
        let after = fs::read(&segment).expect("a segment");
        assert!(before != after, "the log is in another segment");
        fs::write(&segment, before).expect("written");

        let starting = Process::start(&mut command_with(&dir, backend));
        starting.wait_for_log("a write of the previous process to log-000001.seg");
        fs::write(&segment, after).expect("written");
        drop(in_flight);

        let server = Server::ready(starting);
        let (pairs, _) = server.link().all(b"k").expect("it is served");
        let values: Vec<&[u8]> = pairs.iter().map(|pair| &pair.value[..]).collect();
        assert_eq!(values, [&b"early"[..], b"late"], "{backend}");
    }
}
