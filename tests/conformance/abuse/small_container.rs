//! Tests misbehaving clients against a server with 512 MiB: it stays within that limit, and serves a
//! neighbour.

use super::{take_turn, with_neighbour};
use crate::misbehaving::{Misbehaviour, calls, crowds, requests, unread, watches};
use crate::{PATIENT, container};

/// Clients that exceed a limit of this server: on watches, and on connections, so that the server
/// closes idle ones of their address, which is also the neighbour's. Only the memory is checked.
const NEED_MORE_MEMORY: [&str; 2] = [
    watches::MILLION_INTERVALS.name,
    calls::TOO_MANY_CONNECTIONS.name,
];

/// Runs each client against a server of its own.
fn stays_within_the_limit(clients: impl IntoIterator<Item = Misbehaviour>) {
    let _turn = take_turn();
    let mut failures = Vec::new();
    for client in clients {
        let Some((server, _dir)) = container::start(&[client.flags, &[PATIENT]].concat()) else {
            return;
        };
        let address = server.address;
        (client.prepare)(address).expect(client.name);
        let (served, most_kib) = with_neighbour(&server, |pace| client.run_at(pace, address));
        let error = served.err();
        let result = format!("{}: {} MiB, {error:?}", client.name, most_kib >> 10);
        println!("{result}");
        let must_succeed = !NEED_MORE_MEMORY.contains(&client.name);
        if must_succeed && error.is_some() || most_kib >= container::MEMORY_KIB {
            failures.push(result);
        }
    }
    assert!(failures.is_empty(), "{failures:#?}");
}

#[test]
fn clients_that_fill_the_largest_budgets() {
    stays_within_the_limit([crowds::SILENT_STREAMS, unread::RESPONSES_TO_WRITES[0]]);
}

#[test]
#[ignore = "takes some minutes"]
fn all_clients() {
    let lists = [
        calls::ALL,
        crowds::ALL,
        watches::ALL,
        &unread::RESPONSES_TO_READS,
        &unread::RESPONSES_TO_WRITES,
        &[unread::LISTS],
        &requests::all(),
    ];
    stays_within_the_limit(lists.concat());
}
