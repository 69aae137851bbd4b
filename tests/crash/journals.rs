//! The clients for Go and Python write, watch and lock while members are killed, paused and cut off.
//!
//! Each program keeps a journal. It answers the command `progress` when all its workers have advanced.
//! At `check` it verifies that no acknowledged write is missing, no write is doubled, no watch has a
//! gap and no lock had two holders, and prints its totals.

use crate::chaos::QUICK_ELECTIONS;
use crate::programs::{ClientProcess, number, program};
use crate::server::rounds_and_seed;
use quoin_testkit::Cluster;
use std::path::Path;

fn survives_faults(program: &Path, arguments: &[&str]) {
    let mut cluster = Cluster::start_with(3, QUICK_ELECTIONS);
    let endpoints = cluster.endpoints(0).join(",");
    let mut client = ClientProcess::start(program, &[arguments, &[&endpoints]].concat());
    client.command("progress");
    for round in 0..(rounds_and_seed().0 as usize / 4).max(6) {
        // Each fault meets the leader, and then a follower. It lasts until the client has got past it.
        let at = (cluster.leader() + round / 3) % 3;
        match round % 3 {
            0 => {
                cluster.kill(at);
                client.command("progress");
                cluster.restart(at);
            }
            1 => {
                let server = cluster.member(at);
                server.freeze();
                client.command("progress");
                server.resume();
            }
            _ => {
                cluster.isolate(at);
                client.command("progress");
                cluster.heal();
            }
        }
        cluster.put(at, "recovered", "");
        client.command("progress");
    }
    let totals = client.command("check");
    client.end();
    println!("{totals}");
    for name in ["acknowledged", "events", "locks"] {
        assert!(number(&totals, name) > 12, "{totals}");
    }
}

#[test]
fn the_go_client_keeps_its_journal() {
    if let Some(journal) = program("journal") {
        survives_faults(&journal, &[]);
    }
}

#[test]
fn the_python_client_keeps_its_journal() {
    let journal = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/tools/clients/python/tests/journal.py"
    );
    survives_faults(Path::new("python3"), &[journal]);
}
