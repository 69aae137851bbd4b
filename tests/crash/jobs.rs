//! Tests the threads that read for the replica, as on a small and on a large machine.

use crate::link::OpenLink as _;
use crate::server::Server;
use crate::startup::directory;
use quoin::api::{PutRequest, Request};
use quoin_testkit::wait_until;

const KEYS: u64 = 5_000;
const IN_FLIGHT: u64 = 100;

fn job_threads(server: &Server) -> usize {
    let names = server.thread_names().into_iter();
    names.filter(|name| name == "quoin-jobs").count()
}

/// Writes every key, in a scattered order; returns the last revision.
fn write_all(server: &Server, value: u8) -> i64 {
    let (mut link, mut revision) = (server.link(), 0);
    for first in (0..KEYS).step_by(IN_FLIGHT as usize) {
        for at in first + 1..=first + IN_FLIGHT {
            let key = format!("k{}", at * 389 % KEYS);
            link.request(&Request::Put(PutRequest::new(key.as_bytes(), &[value])), at);
        }
        link.send().expect("it serves");
        (0..IN_FLIGHT).for_each(|_| revision = link.response().expect("it serves").1);
    }
    revision
}

#[test]
fn one_thread_or_several_flush_and_purge_and_a_kill_loses_no_buffered_change() {
    for (flag, threads) in [("--fronts=0", 1..=1), ("--fronts=1", 3..=4)] {
        let (_parent, dir) = directory();
        let server = Server::start_with(&dir, &[flag]);
        wait_until("the threads run", || {
            threads.contains(&job_threads(&server))
        });
        write_all(&server, 1);
        // This waits for the purge, and for a checkpoint with the journal.
        assert!(server.link().compact(write_all(&server, 2)));
        server.kill();

        let server = Server::start_with(&dir, &[flag]);
        assert!(server.link().compact(write_all(&server, 3)));
        wait_until("all is purged and flushed", || {
            server.metric("quoin_purge_revisions_total") == KEYS
                && server.metric("quoin_waiting_changes_bytes") == 0
        });
        write_all(&server, 4);
        let (pairs, _) = server.link().all(b"k").expect("a read");
        assert_eq!(pairs.len() as u64, KEYS);
        assert!(
            pairs
                .iter()
                .all(|pair| pair.value == [4] && pair.version == 4)
        );
    }
}
