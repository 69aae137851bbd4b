//! Runs the harnesses briefly, without a fuzzer: on their seeds, and on random changes of them.

mod harness;

use harness::{backup, certificate_path, client_hello, peer_frame};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::{Index, select};

fn check(seeds: Vec<Vec<u8>>, run: fn(&[u8]) -> bool) {
    for (number, seed) in seeds.iter().enumerate() {
        assert!(run(seed), "seed {number} is refused");
    }
    assert!(!run(b"\xffneither of the formats"));
    proptest!(|(mut input in select(seeds), changes in vec(any::<(Index, u8)>(), 1..4))| {
        for (at, byte) in changes {
            *at.get_mut(&mut input) = byte;
        }
        run(&input);
    });
}

#[test]
fn backups_keep_their_invariants() {
    check(backup::seeds(), backup::run);
}

#[test]
fn certificate_paths_keep_their_invariants() {
    check(certificate_path::seeds(), certificate_path::run);
}

#[test]
fn client_hellos_keep_their_invariants() {
    check(client_hello::seeds(), client_hello::run);
}

#[test]
fn peer_frames_keep_their_invariants() {
    check(peer_frame::seeds(), peer_frame::run);
}
