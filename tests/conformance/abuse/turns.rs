//! Tests requests that need more than one turn of the server's loop. The server spreads the work of
//! such a request over many turns, or refuses the request before it begins the work. Meanwhile
//! other clients are served and memory stays bounded, and afterwards the server starts again.

use super::neighbours::{assert_serves, beside, beside_each};
use crate::misbehaving::requests::{self, KEYS, NEVER_WRITTEN, everything};
use crate::misbehaving::{Action, Misbehaviour};
use crate::raw::{DELETE, RANGE, framed, get, number};
use quoin_bench_kit::grpc;

#[test]
fn others_are_served_beside_requests_that_ask_for_much() {
    beside_each(&requests::TRANSACTIONS, |server| {
        let address = server.address;
        let call = |path, message| grpc::call_once(address, path, message)?.ok();
        let read = call(RANGE, get(NEVER_WRITTEN)).expect("it is served");
        let mut parts = read.windows(NEVER_WRITTEN.len());
        assert!(!parts.any(|part| part == NEVER_WRITTEN), "{read:?}");
        assert_serves(server, requests::DELETES.name, |pace| {
            let deleted = call(DELETE, framed(&everything(&[])))?;
            assert!(deleted.ends_with(&number(2, KEYS.into())), "{deleted:?}");
            requests::DELETES.run_at(pace, address)
        });
    });
}

#[test]
fn others_are_served_beside_lists_of_leases_and_their_keys() {
    beside_each(&requests::LEASE_LISTS, |_| {});
}

#[test]
fn others_are_served_beside_a_long_body_through_the_gateway() {
    beside(requests::LONG_JSON);
}

#[test]
fn others_are_served_beside_a_message_that_takes_long_to_decompress() {
    let send = Action::Repeat(|server| grpc::run(requests::send_empty_blocks(server, 50_000)));
    beside(Misbehaviour::new(requests::EMPTY_BLOCKS.name, send));
}
