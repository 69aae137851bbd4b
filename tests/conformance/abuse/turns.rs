//! Tests requests that need more than one turn of the server's loop. The server spreads the work of
//! such a request over many turns, or refuses the request before it begins the work. Meanwhile
//! other clients are served and memory stays bounded, and afterwards the server starts again.

use super::neighbours::{MEMORY_KIB, assert_serves};
use super::{take_turn, with_peak_memory};
use crate::misbehaving::requests::{self, KEYS, NEVER_WRITTEN, everything};
use crate::misbehaving::{Misbehaviour, Result, grpc, neighbour};
use crate::raw::{DELETE, RANGE, framed, get, number};
use crate::server::Server;
use std::sync::atomic::AtomicUsize;

/// Runs `act` while a neighbour uses the server.
fn attack(server: &Server, name: &str, act: impl FnOnce(&AtomicUsize) -> Result<()>) {
    let (served, most_kib) =
        with_peak_memory(server, || neighbour::beside(server.address, None, act));
    let served = served.expect(name);
    println!("{name}: {} MiB of memory", most_kib >> 10);
    let served = [&served.puts, &served.gets].map(|times| times.len());
    assert!(served.iter().all(|count| *count >= 20), "{served:?} calls");
    assert!(most_kib < MEMORY_KIB, "{name}: {} MiB", most_kib >> 10);
}

/// Runs clients that need the same store on one server, one after the other. `then` continues with
/// that server. Finally the server is killed, and must start again.
fn attack_in_turn(clients: &[Misbehaviour], then: impl FnOnce(&Server)) {
    let _turn = take_turn();
    let dir = tempfile::tempdir().expect("a temporary directory");
    let data = dir.path().join("data");
    let server = Server::start_with(&data, clients[0].flags);
    let address = server.address;
    (clients[0].prepare)(address).expect("the store is filled");
    for client in clients {
        attack(&server, client.name, |puts| client.run(address, puts));
    }
    then(&server);
    server.kill();
    assert_serves(&Server::start_with(&data, clients[0].flags));
}

#[test]
fn others_are_served_beside_requests_that_ask_for_much() {
    attack_in_turn(&requests::TRANSACTIONS, |server| {
        let address = server.address;
        let call = |path, message| grpc::call_once(address, path, message)?.ok();
        let read = call(RANGE, get(NEVER_WRITTEN)).expect("it is served");
        let mut parts = read.windows(NEVER_WRITTEN.len());
        assert!(!parts.any(|part| part == NEVER_WRITTEN), "{read:?}");
        attack(server, requests::DELETES.name, |puts| {
            let deleted = call(DELETE, framed(&everything(&[])))?;
            assert!(deleted.ends_with(&number(2, KEYS.into())), "{deleted:?}");
            requests::DELETES.run(address, puts)
        });
    });
}

#[test]
fn others_are_served_beside_lists_of_leases_and_their_keys() {
    attack_in_turn(&requests::LEASE_LISTS, |_| {});
}

#[test]
fn others_are_served_beside_a_long_body_through_the_gateway() {
    attack_in_turn(&[requests::LONG_JSON], |_| {});
}

#[test]
fn others_are_served_beside_a_message_that_takes_long_to_decompress() {
    attack_in_turn(&[requests::EMPTY_BLOCKS], |_| {});
}
