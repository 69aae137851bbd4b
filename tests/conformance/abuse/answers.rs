//! Tests responses that clients do not read. Responses to writes and to reads use memory, which
//! other clients need, too.

use super::frames::*;
use super::{attack_within, call_once};
use crate::raw::{self, DELETE, PUT, TXN, connect, expect_ok, field, framed, number, put};
use crate::server::{Server, open_tcp};
use std::io::Write;
use std::thread;
use std::time::{Duration, Instant};

/// Number of keys in the interval, each with a value of 1 MB.
const KEYS: u8 = 12;
/// The longest that another client's read may take. The read may have to wait for the turns of many
/// attacking requests.
const SLOWEST: Duration = Duration::from_secs(5);

fn fill(server: &Server) {
    for key in 0..KEYS {
        call_once(server, PUT, put(&[b'l', key], &[b'v'; 1_000_000]));
    }
}

/// Returns a transaction that puts a key and reads the large ones.
fn put_and_read() -> Vec<u8> {
    let put = field(2, &field(2, &[field(1, b"small"), field(2, b"v")].concat()));
    let range = field(2, &field(1, &[field(1, b"l"), field(2, b"m")].concat()));
    framed(&[put, range].concat())
}

/// Checks that puts and deletes that return the previous pair are served during the attack.
fn small_answers_are_given(server: &Server, until: Instant) {
    raw::run(async {
        let (client, _) = connect(server.address).await;
        let put = [field(1, b"other"), field(2, b"v"), number(4, 1)].concat();
        let delete = [field(1, b"other"), number(3, 1)].concat();
        while Instant::now() < until {
            for (path, message) in [(PUT, &put), (DELETE, &delete)] {
                expect_ok(&raw::call(&client, path, framed(message)).await);
            }
        }
    });
}

/// Sends a transaction on each of 84 connections, and does not read the responses, which have a
/// gigabyte in total.
fn take_nothing(txn: &[u8]) {
    let bytes = [greeting(&[]), call(1, TXN, txn)].concat();
    // Without pauses between the calls, the server works on all responses at the same time.
    for pause in [Duration::ZERO, Duration::from_millis(10)] {
        attack_within(SLOWEST, 640, |server| {
            fill(server);
            let began = Instant::now();
            let mut streams: Vec<_> = (0..84).map(|_| open_tcp(server.address)).collect();
            for stream in &mut streams {
                stream.write_all(&bytes).expect("it is read");
                thread::sleep(pause);
            }
            small_answers_are_given(server, began + Duration::from_millis(2_500));
        });
    }
}

#[test]
fn answers_of_writes_that_are_never_taken() {
    take_nothing(&put_and_read());
}

#[test]
fn answers_of_reads_that_are_never_taken() {
    // The range is in a transaction, because only then is its response sent in one piece.
    let range = field(2, &field(1, &[field(1, b"l"), field(2, b"m")].concat()));
    take_nothing(&framed(&range));
}
