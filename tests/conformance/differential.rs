//! Sends the same random histories of all calls to etcd and to quoin, through a program that uses
//! etcd's own client (`tests/conformance/go/alike.go`): responses, errors and events must be equal,
//! before and after both have been restarted. A second test does this with authentication enabled
//! (`tests/conformance/go/callers.go`).
//!
//! `QUOIN_ALIKE_CALLS` sets the number of calls (default 3000), `QUOIN_ALIKE_SEED` the seed;
//! `tools/test` chooses a random seed for long runs.

use crate::programs::{ClientProcess, number, program};
use crate::server::ports::free_address;
use crate::server::{Server, from_env};
use quoin_testkit::Etcd;

/// The cost makes logins cheap, and no token expires during a run.
const FLAGS: &str = "--bcrypt-cost=4 --auth-token-ttl=86400";

/// Runs a command of the program; returns its last totals, and the number of calls that it was to make.
fn compare(client: &str, command: &str) -> Option<(String, u64)> {
    let (client, etcd) = (program(client)?, Etcd::find()?);
    let calls = from_env("QUOIN_ALIKE_CALLS", 3000);
    let seed = from_env("QUOIN_ALIKE_SEED", 20_261_122);
    println!("QUOIN_ALIKE_SEED={seed} QUOIN_ALIKE_CALLS={calls}");
    let parent = tempfile::tempdir().expect("a temporary directory");
    let dir = parent.path().join("quoin");
    let flags = format!("--listen-client-urls=http://{} {FLAGS}", free_address());
    // The histories log in with empty passwords, too.
    let flags = format!("{flags} --allow-empty-passwords");
    let start = || Server::start_with(&dir, &flags.split(' ').collect::<Vec<_>>());
    let mut etcd = etcd.start_at(free_address(), &Vec::from_iter(FLAGS.split(' ')));
    let mut server = start();
    let (theirs, ours) = (etcd.address.to_string(), server.address.to_string());
    let mut worker = ClientProcess::start(&client, &[&theirs, command, &ours, &seed.to_string()]);
    // A restart about every thousand calls, alternately by a kill and by a stop.
    let rounds = (calls / 1000).max(2);
    let mut said = String::new();
    for round in 0..rounds {
        said = worker.command(&format!("run {}", calls.div_ceil(rounds)));
        println!("{said}");
        if round + 1 < rounds {
            match round % 2 {
                0 => server.kill(),
                _ => {
                    server.terminate();
                }
            }
            etcd.restart();
            server = start();
            worker.command("restarted");
        }
    }
    worker.end();
    assert!(number(&said, "calls") >= calls, "{said}");
    Some((said, calls))
}

#[test]
fn random_histories_are_alike_with_users_and_roles() {
    let Some((said, calls)) = compare("conformance", "users") else {
        return;
    };
    for name in ["changes", "served", "denied"] {
        assert!(number(&said, name) > calls / 200, "{said}");
    }
}

#[test]
fn random_histories_are_alike_on_etcd_and_on_quoin() {
    histories_are_alike("conformance");
}

/// quoin's Go client uses gRPC for etcd.
#[test]
fn random_histories_are_alike_over_the_native_protocol() {
    histories_are_alike("conformance-native");
}

fn histories_are_alike(client: &str) {
    let Some((said, calls)) = compare(client, "alike") else {
        return;
    };
    let count = |name: &str| number(&said, name);
    assert!(
        count("events") > calls / 10 && count("revision") > calls / 10,
        "{said}"
    );
}
