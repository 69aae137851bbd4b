//! A restart with a log that is much larger than the server's memory.

use crate::server::{Server, command};
use crate::startup::directory;
use quoin::api::{Compare, CompareTarget, PutRequest, Request, RequestOp, TxnRequest};
use quoin_data::data_dir::DataDir;
use quoin_replica::consensus::lineage::internal_batch;
use quoin_state::command::Incarnation;
use quoin_storage::log::{EntryRef, HardState, LogOptions, LogWriter};
use quoin_testkit::Process;
use std::process::Command;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

const MIB: usize = 1 << 20;
const LOG_MIB: i64 = 2_048;
const MEMORY_MIB: u64 = 512;

/// Appends an entry for each request to the log of a stopped server, whose next start applies them. Returns the term
/// and the index at which the log then ends.
pub fn append_committed<'r>(
    store: &DataDir,
    log: &DataDir,
    requests: impl Iterator<Item = Request<'r>>,
) -> (u64, u64) {
    let identity = store
        .identity(&store.disk().expect("its directory"))
        .expect("a valid file")
        .expect("it has run");
    let options = LogOptions::new(identity.segment_id(), 1);
    let disk = Arc::new(log.disk().expect("its directory"));
    let (mut log, found) = LogWriter::open(disk, options).expect("its log");
    let incarnation = Incarnation {
        member: identity.member_id,
        boot: 1,
    };
    let (term, mut index) = (found.hard_state.term, found.last_index);
    for request in requests {
        let state = HardState {
            commit: index,
            ..found.hard_state
        };
        index += 1;
        let entry = EntryRef {
            index,
            term,
            kind: 0,
            data: &internal_batch(incarnation, &request),
            context: b"",
        };
        log.append(Some(&state), std::iter::once(entry))
            .expect("enough space");
        if let Some(job) = log.spare() {
            log.add_spare(job.run()).expect("enough space");
        }
    }
    (term, index)
}

/// Appends entries of a MiB to the log of a stopped server; a running one would truncate them. Each puts a short
/// value, if it follows exactly the entries before it.
fn extend_log(store: &DataDir, log: &DataDir, mib: i64) {
    let ballast = vec![7; MIB];
    let request = |version| {
        Request::Txn(TxnRequest {
            compare: vec![Compare::equal(b"key", CompareTarget::Version(version))],
            success: vec![RequestOp::Put(PutRequest::new(b"key", b"value"))],
            failure: vec![RequestOp::Put(PutRequest::new(b"out of order", &ballast))],
        })
    };
    append_committed(store, log, (0..mib).map(request));
}

/// Starts a server, and asserts that this takes little memory.
fn start_in_little_memory(command: &mut Command) -> Server {
    let process = Process::start(command);
    let memory = process.memory();
    let starting = thread::spawn(|| Server::ready(process));
    let mut peak_kib = 0;
    while !starting.is_finished() {
        peak_kib = memory.resident_kib().max(peak_kib);
        thread::sleep(Duration::from_millis(5));
    }
    println!("the restart took {} MiB", peak_kib >> 10);
    assert!(peak_kib >> 10 < MEMORY_MIB / 4);
    starting.join().expect("the server starts")
}

#[test]
fn a_restart_replays_2_gib_of_log_in_512_mib() {
    if !crate::adoption::in_own_process("long_log::a_restart_replays_2_gib_of_log_in_512_mib") {
        return;
    }
    let (_parent, dir) = directory();
    Server::start(&dir).stop();
    let store = DataDir::open(&dir).expect("the server has stopped");
    extend_log(&store, &store, LOG_MIB);
    drop(store);

    // The server plans with a third of its address space.
    let mut small = crate::machines::with_address_space(&dir, 2, 3 * MEMORY_MIB);
    let server = start_in_little_memory(&mut small);
    let response = server.client().get("key").expect("it serves");
    assert_eq!(response.header.revision, 1 + LOG_MIB);
    assert_eq!(response.body.expect("the key exists").version, LOG_MIB);
}

#[test]
fn a_log_that_is_longer_than_its_stop_record_is_not_loaded() {
    if !crate::adoption::in_own_process(
        "long_log::a_log_that_is_longer_than_its_stop_record_is_not_loaded",
    ) {
        return;
    }
    let (_parent, dir) = directory();
    let (mut server, log) = (command(&dir), dir.with_extension("wal"));
    server.args(["--fronts", "0", "--wal-dir"]).arg(&log);
    Server::start_as(&mut server).stop();
    let store = DataDir::open_around_log(&dir).expect("the server has stopped");
    extend_log(&store, &DataDir::open_for_log(&log).expect("its log"), 256);
    drop(store);
    start_in_little_memory(&mut server).assert_start_logged("a new log begins");
}
