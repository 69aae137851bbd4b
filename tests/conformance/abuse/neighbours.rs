//! Tests attacks on the resources that all clients of a server share. During an attack, other
//! clients are served as before, on existing connections and on new ones.

use super::{take_turn, with_neighbour};
use crate::PATIENT;
use crate::misbehaving::{Misbehaviour, Pace, Result, calls};
use crate::server::Server;

/// The most memory that the server may use.
pub const MEMORY_KIB: u64 = 1 << 20;

/// Runs `act` while a neighbour uses the server, whose memory must stay bounded.
pub fn assert_serves(server: &Server, name: &str, act: impl FnOnce(Pace<'_>) -> Result<()>) {
    let (served, most_kib) = with_neighbour(server, act);
    served.expect(name);
    println!("{name}: {} MiB of memory", most_kib >> 10);
    assert!(most_kib < MEMORY_KIB, "{name}: {} MiB", most_kib >> 10);
}

/// Runs clients that need the same store on one server, one after the other. `then` continues with
/// that server. Finally the server is killed, and must start again.
pub fn beside_each(clients: &[Misbehaviour], then: impl FnOnce(&Server)) {
    let _turn = take_turn();
    let dir = tempfile::tempdir().expect("a temporary directory");
    let flags = [clients[0].flags, &[PATIENT, super::ONE_FRONT]].concat();
    let start = || Server::start_with(&dir.path().join("data"), &flags);
    let server = start();
    (clients[0].prepare)(server.address).expect("the store is filled");
    for client in clients {
        assert_serves(&server, client.name, |pace| {
            client.run_at(pace, server.address)
        });
    }
    then(&server);
    server.kill();
    assert_serves(&start(), "a restart", |_| Ok(()));
}

/// Like `beside_each`, for one client.
pub fn beside(client: Misbehaviour) {
    beside_each(&[client], |_| {});
}

#[test]
fn snapshots_that_nobody_reads() {
    beside(calls::UNREAD_SNAPSHOTS);
}

#[test]
fn calls_with_long_names_that_never_end() {
    beside(calls::LONG_NAMES);
}

#[test]
fn calls_without_a_message() {
    // The first one, with watches, is a part of `watches::IDLE_WATCHES`.
    beside_each(&calls::WITHOUT_A_MESSAGE[1..], |_| {});
}

#[test]
#[ignore = "takes 17,000 of the program's files, so it cannot run beside other tests"]
fn more_connections_than_there_may_be() {
    beside(calls::TOO_MANY_CONNECTIONS);
}

#[test]
fn thousands_who_wait_for_one_lock_and_give_up() {
    beside(calls::LOCK_WAITERS);
}

#[test]
fn campaigns_that_are_given_up_again_and_again() {
    beside(calls::ABANDONED_CAMPAIGNS);
}

#[test]
fn leases_that_nobody_has_are_kept_alive_on_thousands_of_streams() {
    beside(calls::UNKNOWN_LEASES);
}

#[test]
fn questions_for_the_leader_among_many_keys() {
    beside(calls::LEADER_QUERIES);
}

#[test]
fn a_connection_that_asks_for_thousands_of_sorted_ranges() {
    beside(calls::SORTED_RANGES);
}
