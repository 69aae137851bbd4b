//! Tests that the streams of one connection progress independently: small responses arrive while
//! large ones are sent.

use crate::misbehaving::progress;
use crate::start;
use quoin_bench_kit::grpc;

#[test]
fn a_watch_is_told_its_progress_while_other_streams_fetch_much() {
    let server = start();
    // The large reads go on until the last request for progress is answered.
    let found = grpc::run(progress::ask_beside_large_reads(server.address, 5));
    let (_, bytes) = found.expect("every request is answered");
    assert!(bytes > 0, "nothing was read meanwhile");
}
