//! Tests misbehaving HTTP clients: floods, incomplete requests, endless bodies. Whatever they do,
//! memory stays bounded and other clients are served.
//!
//! The clients are in `bench/kit/src/misbehaving`. How long they delay others is measured by
//! `tools/compare --rows neighbour`.

mod answers;
mod http1;
mod http2;
mod neighbours;
mod pace;
mod patience;
mod small_container;
mod turns;
mod unread_lists;
mod watches;
mod zeros;

use crate::misbehaving::floods::{self, Flood, FloodOutcome};
use crate::misbehaving::{Misbehaviour, Pace, Result, frames, neighbour};
use crate::server::{Server, open_tcp};
use crate::{PATIENT, start_with};
use quoin_bench_kit::grpc;
use quoin_testkit::PATIENCE;
use std::io::Write;
use std::net::TcpStream;
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::Duration;

/// Each front has its own budgets, and these clients are sized to exhaust those of one.
const ONE_FRONT: &str = "--fronts=0";

/// The kind of frame with which a server ends a connection.
pub const GOAWAY: u8 = 7;

/// Waits until no other test runs a server that may need a gigabyte of memory. The others then wait
/// until the returned value is dropped.
pub fn take_turn() -> MutexGuard<'static, ()> {
    static TURN: Mutex<()> = Mutex::new(());
    TURN.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Returns the result of `act`, and the most memory that the server used during this call, in KiB.
pub fn with_peak_memory<T>(server: &Server, act: impl FnOnce() -> T) -> (T, u64) {
    let (memory, (acting, ended)) = (server.memory(), channel::<()>());
    thread::scope(move |scope| {
        let sampler = scope.spawn(move || {
            let mut most_kib = 0;
            while ended.recv_timeout(Duration::from_millis(5)) == Err(RecvTimeoutError::Timeout) {
                most_kib = most_kib.max(memory.resident_kib());
            }
            most_kib.max(memory.resident_kib())
        });
        let result = act();
        drop(acting);
        (result, sampler.join().expect("the server runs"))
    })
}

/// Runs `act` while a neighbour uses the server. Returns the first error of either, and the most
/// memory that the server used, in KiB.
fn with_neighbour(server: &Server, act: impl FnOnce(Pace<'_>) -> Result<()>) -> (Result<()>, u64) {
    let act = |puts: &_| {
        act(Pace {
            puts,
            is_timed: false,
        })
    };
    with_peak_memory(server, || {
        neighbour::beside(server.address, None, act).map(drop)
    })
}

/// Starts a server and runs an attack against it. The server's memory may grow by at most
/// `grows_mib`.
fn attack(grows_mib: u64, attack: impl FnOnce(&Server, Pace<'_>)) {
    const TEN_PUTS: Duration = Duration::from_millis(200);
    let _turn = (grows_mib > 256).then(take_turn);
    let (server, mut before) = (start_with(&[PATIENT, ONE_FRONT]), 0);
    let (served, most_kib) = with_neighbour(&server, |pace| {
        pace.pause(TEN_PUTS)?;
        before = server.resident_kib();
        attack(&server, pace);
        pace.pause(TEN_PUTS)
    });
    served.expect("others are served");
    let grown = most_kib.saturating_sub(before) >> 10;
    println!("{grown} MiB more");
    assert!(grown <= grows_mib, "memory grew by {grown} MiB");
}

/// Like `attack`, with a client that ends by itself.
fn attack_by(grows_mib: u64, client: Misbehaviour) {
    println!("{}", client.name);
    attack(grows_mib, |server, pace| {
        (client.prepare)(server.address).expect("the store is filled");
        client.run_at(pace, server.address).expect(client.name);
    });
}

/// Like `attack`, with each of these floods. `expected` is how they must end, if that matters.
fn flood(grows_mib: u64, floods: impl IntoIterator<Item = Flood>, expected: Option<FloodOutcome>) {
    for flood in floods {
        let name = flood.name;
        println!("{name}");
        attack(grows_mib, |server, pace| {
            let outcome = match expected {
                Some(FloodOutcome::Closed) => flood.run(server.address, PATIENCE),
                _ => flood.run_while(server.address, pace.begin(floods::DURATION)),
            };
            let outcome = outcome.expect(name);
            if let Some(expected) = &expected {
                assert_eq!(outcome, *expected, "{name}");
            }
        });
    }
}

/// Makes a call on a new connection. The call must succeed.
fn call_once(server: &Server, path: &str, message: Vec<u8>) {
    let response = grpc::call_once(server.address, path, message);
    response.and_then(grpc::Response::ok).expect(path);
}

/// Opens a connection and sends the client's preface with these settings.
pub fn greeted(server: &Server, settings: &[(u16, u32)]) -> TcpStream {
    let mut stream = open_tcp(server.address);
    let greeting = frames::greeting(settings);
    stream.write_all(&greeting).expect("it is read");
    stream
}
