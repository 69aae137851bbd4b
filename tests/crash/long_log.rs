//! A restart with a log that is much larger than the server's memory.

use crate::sandbox::limited;
use crate::server::{Server, command};
use crate::startup::directory;
use quoin::api::{Compare, CompareTarget, PutRequest, Request, RequestOp, TxnRequest};
use quoin_data::data_dir::DataDir;
use quoin_replica::consensus::lineage::internal_batch;
use quoin_state::command::MemberRun;
use quoin_storage::log::{EntryRef, HardState, LogOptions, LogWriter};
use quoin_testkit::Process;
use std::path::Path;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

const MIB: usize = 1 << 20;
const LOG_MIB: i64 = 2_048;
const MEMORY_MIB: u64 = 512;

/// Appends entries of a MiB to the log of a stopped server; a running one would truncate them. Each puts a short
/// value, if it follows exactly the entries before it.
fn extend_log(dir: &Path) {
    let dir = DataDir::open(dir).expect("the server has stopped");
    let disk = dir.disk().expect("its directory");
    let identity = dir
        .identity(&disk)
        .expect("a valid file")
        .expect("it has run");
    let options = LogOptions::new(identity.segment_id(), 1);
    let (mut log, found) = LogWriter::open(Arc::new(disk), options).expect("its log");
    let run = MemberRun {
        member: identity.member_id,
        boot: 1,
    };
    let ballast = vec![7; MIB];
    for (version, index) in (0..LOG_MIB).zip(found.last_index + 1..) {
        let txn = TxnRequest {
            compare: vec![Compare::equal(b"key", CompareTarget::Version(version))],
            success: vec![RequestOp::Put(PutRequest::new(b"key", b"value"))],
            failure: vec![RequestOp::Put(PutRequest::new(b"out of order", &ballast))],
        };
        let entry = EntryRef {
            index,
            term: found.hard_state.term,
            kind: 0,
            data: &internal_batch(run, &Request::Txn(txn)),
            context: b"",
        };
        let state = HardState {
            commit: index - 1,
            ..found.hard_state
        };
        log.append(Some(&state), std::iter::once(entry))
            .expect("enough space");
        if let Some(job) = log.spare() {
            log.add_spare(job.run()).expect("enough space");
        }
    }
}

#[test]
fn a_restart_replays_2_gib_of_log_in_512_mib() {
    if !crate::adoption::in_own_process("long_log::a_restart_replays_2_gib_of_log_in_512_mib") {
        return;
    }
    let (_parent, dir) = directory();
    Server::start(&dir).stop();
    extend_log(&dir);

    let mut small = command(&dir);
    // The server plans with a third of its address space. Each thread needs addresses, too.
    limited(
        small.args(["--fronts", "0"]),
        libc::RLIMIT_AS,
        (3 * MEMORY_MIB) << 20,
    );
    let process = Process::start(&mut small);
    let memory = process.memory();
    let starting = thread::spawn(|| Server::ready(process));
    let mut peak_kib = 0;
    while !starting.is_finished() {
        peak_kib = memory.resident_kib().max(peak_kib);
        thread::sleep(Duration::from_millis(5));
    }
    let server = starting.join().expect("the server starts");
    println!("the restart took {} MiB", peak_kib >> 10);
    assert!(peak_kib >> 10 < MEMORY_MIB / 4);
    let response = server.client().get("key").expect("it serves");
    assert_eq!(response.header.revision, 1 + LOG_MIB);
    assert_eq!(response.body.expect("the key exists").version, LOG_MIB);
}
