//! Tests ordinary load that exceeds the server's budgets: etcd's Go client is slowed down, and no call
//! fails (`tests/conformance/go/load.go`).

use crate::abuse::{take_turn, with_peak_memory};
use crate::programs::{ClientProcess, go_clients, number};
use crate::server::Server;
use crate::{PATIENT, container};

/// Runs loads of the form "KIND CLIENTS CALLS BYTES"; the server must stay within its container.
fn run(server: &Server, loads: &[&str]) {
    for (at, client) in go_clients().enumerate() {
        let mut client = ClientProcess::start(&client, &[&server.address.to_string(), "load"]);
        // These kinds never use the native protocol, so one of the clients is enough for them.
        let is_repeated = |load: &str| at > 0 && matches!(&load[..4], "json" | "gzip");
        for load in loads.iter().filter(|load| !is_repeated(load)) {
            let (result, most_kib) = with_peak_memory(server, || client.command(load));
            println!("{load}: {} MiB, {}", most_kib >> 10, result.trim());
            assert_eq!(number(&result, "failed"), 0, "{load}: {result}");
            assert!(
                most_kib < container::MEMORY_KIB,
                "{load}: {} MiB",
                most_kib >> 10
            );
        }
        client.end();
    }
}

#[test]
fn a_small_container_serves_large_calls_of_every_kind_within_its_memory() {
    let _turn = take_turn();
    let Some((server, _dir)) = container::start(&[PATIENT]) else {
        return;
    };
    let loads = [
        "put 1 1500 131072",
        "put 1 120 1048576",
        "put 100 2 1048576",
        "json 1 120 1048576",
        "gzip 40 4 1048576",
        "get 60 8 1048576",
        "list 60 8 1048576",
    ];
    run(&server, &loads);
}
