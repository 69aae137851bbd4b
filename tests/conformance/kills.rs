//! Kills the server under gRPC load again and again, while a program that uses etcd's own client
//! writes, watches and keeps the journal (`tests/conformance/go/survive.go`).
//!
//! `QUOIN_CRASH_ROUNDS` sets how often the server is killed (default 24). `QUOIN_CRASH_SEED`
//! determines what is written and when the server is killed.

use crate::programs::{ClientProcess, go_clients, number};
use crate::server::ports::free_address;
use crate::server::{Server, flags_of_round, rounds_and_seed};
use quoin_state::rng::Rng;
use quoin_testkit::{retry, wait_until};

/// Waits until other clients have made a random number of writes, at least a hundred.
pub fn wait_for_writes(server: &Server, rng: &mut Rng) {
    let client = server.client();
    let revision = || retry(|| client.get("none")).header.revision;
    let enough = revision() + 100 + rng.below(400) as i64;
    wait_until("the clients write", || revision() >= enough);
}

#[test]
fn what_etcds_client_was_acknowledged_survives_every_kill() {
    for client in go_clients() {
        let (rounds, seed) = rounds_and_seed();
        let parent = tempfile::tempdir().expect("a temporary directory");
        let dir = parent.path().join("node");
        // The server keeps its address across restarts, so the client does not have to change it.
        let address = free_address();
        let url = format!("http://{address}");
        let start = |round: u64| {
            let mut flags = flags_of_round(round);
            flags.extend(["--listen-client-urls", &url]);
            Server::start_with(&dir, &flags)
        };
        let mut server = start(0);
        let mut journal = ClientProcess::start(
            &client,
            &[&address.to_string(), "survive", &seed.to_string()],
        );
        let mut said = String::new();
        let mut rng = Rng::new(seed);
        for round in 1..=rounds {
            journal.command("load");
            wait_for_writes(&server, &mut rng);
            // Sometimes the server is asked to stop instead, and may answer the requests that it has
            // accepted.
            if round.is_multiple_of(5) {
                let (status, said) = server.terminate();
                assert!(status.success(), "{status}: {said:?}");
            } else {
                server.kill();
            }
            server = start(round);
            said = journal.command("check");
        }
        journal.end();
        println!("after {rounds} kills: {said}");
        let acknowledged = number(&said, "acknowledged");
        assert!(acknowledged > rounds * 30, "the test tests nothing: {said}");
        assert!(number(&said, "events") > acknowledged, "{said}");
        assert!(number(&said, "leases") > rounds, "{said}");
    }
}
