//! Tests attacks on the resources that all clients of a server share. During an attack, other
//! clients are served as before, on existing connections and on new ones.

use super::{take_turn, with_peak_memory};
use crate::misbehaving::{Misbehaviour, calls, neighbour};
use crate::server::Server;

/// The most memory that the server may use.
pub const MEMORY_KIB: u64 = 1 << 20;

/// Runs a client while a neighbour uses the server. Then kills the server, which must start again and
/// serve.
pub fn beside(client: Misbehaviour) {
    let _turn = take_turn();
    let dir = tempfile::tempdir().expect("a temporary directory");
    let data = dir.path().join("data");
    let server = Server::start_with(&data, client.flags);
    let address = server.address;
    (client.prepare)(address).expect("the store is filled");
    let (served, most_kib) = with_peak_memory(&server, || {
        neighbour::beside(address, None, |puts| client.run(address, puts))
    });
    served.expect(client.name);
    assert!(most_kib < MEMORY_KIB, "{} MiB", most_kib >> 10);
    server.kill();
    assert_serves(&Server::start(&data));
}

/// Checks that the server answers a put and a get.
pub fn assert_serves(server: &Server) {
    neighbour::beside(server.address, None, |_| Ok(())).expect("it serves");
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
    calls::WITHOUT_A_MESSAGE.into_iter().for_each(beside);
}

#[test]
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
