//! Tests misbehaving HTTP clients: floods, incomplete requests, endless bodies. Whatever they do,
//! memory stays bounded and other clients are served.
//!
//! The clients are in `bench/src/misbehaving`. How long they delay others is measured by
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

use crate::misbehaving::floods::{self, Flood, FloodOutcome};
use crate::misbehaving::{Misbehaviour, frames};
use crate::raw::{self, PUT, RANGE, connect, expect_ok, get, put};
use crate::server::{Server, open_tcp};
use crate::start;
use std::io::Write;
use std::net::{SocketAddr, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

/// The kind of frame with which a server ends a connection.
pub const GOAWAY: u8 = 7;

/// Waits until no other test attacks a server. The others then wait until the returned value is
/// dropped, because an attack may need a gigabyte of memory and nearly all files of this process.
pub fn take_turn() -> MutexGuard<'static, ()> {
    static TURN: Mutex<()> = Mutex::new(());
    TURN.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A well-behaved client: it reads and writes all the time.
struct ProbeClient {
    stop: Arc<AtomicBool>,
    counts: Arc<Counts>,
    thread: JoinHandle<()>,
}

#[derive(Default)]
struct Counts {
    reads: AtomicU64,
    writes: AtomicU64,
}

impl ProbeClient {
    fn start(address: SocketAddr) -> ProbeClient {
        let stop = Arc::new(AtomicBool::new(false));
        let counts = Arc::new(Counts::default());
        let (over, noted) = (stop.clone(), counts.clone());
        let thread = thread::spawn(move || {
            raw::run(async {
                let (client, _) = connect(address).await;
                let reads = async {
                    while !over.load(Relaxed) {
                        expect_ok(&raw::call(&client, RANGE, get(b"witness")).await);
                        noted.reads.fetch_add(1, Relaxed);
                    }
                };
                let writes = async {
                    while !over.load(Relaxed) {
                        expect_ok(&raw::call(&client, PUT, put(b"witness", b"v")).await);
                        noted.writes.fetch_add(1, Relaxed);
                    }
                };
                tokio::join!(reads, writes);
            });
        });
        ProbeClient {
            stop,
            counts,
            thread,
        }
    }

    /// Returns the number of reads and writes served so far.
    fn served(&self) -> (u64, u64) {
        let Counts { reads, writes, .. } = &*self.counts;
        (reads.load(Relaxed), writes.load(Relaxed))
    }

    /// Waits until the server has answered `count` more reads.
    fn wait_for_reads(&self, count: u64) {
        let enough = self.served().0 + count;
        let deadline = Instant::now() + Duration::from_secs(20);
        while self.served().0 < enough {
            assert!(Instant::now() < deadline, "other clients are not served");
            thread::sleep(Duration::from_millis(1));
        }
    }

    /// Stops the client; returns the number of reads and writes served.
    fn end(self) -> (u64, u64) {
        self.stop.store(true, Relaxed);
        let served = self.served();
        self.thread.join().expect("it was served to the end");
        served
    }
}

/// Sets a flag when dropped.
struct SetOnDrop<'a>(&'a AtomicBool);

impl Drop for SetOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Relaxed);
    }
}

/// Returns the result of `act`, and the most memory that the server used during this call, in KiB.
pub fn with_peak_memory<T>(server: &Server, act: impl FnOnce() -> T) -> (T, u64) {
    let (memory, done, most_kib) = (server.memory(), AtomicBool::new(false), AtomicU64::new(0));
    let result = thread::scope(|scope| {
        scope.spawn(|| {
            while !done.load(Relaxed) {
                most_kib.fetch_max(memory.resident_kib(), Relaxed);
                thread::sleep(Duration::from_millis(2));
            }
        });
        // The flag is also set if `act` panics.
        let _done = SetOnDrop(&done);
        act()
    });
    (result, most_kib.into_inner())
}

/// Starts a server and runs an attack against it. The server's memory may grow by at most
/// `grows_mib`.
fn attack(grows_mib: u64, attack: impl FnOnce(&Server)) {
    let _turn = take_turn();
    let server = start();
    let probe = ProbeClient::start(server.address);
    loop {
        let (reads, writes) = probe.served();
        if reads >= 20 && writes >= 1 {
            break;
        }
        thread::yield_now();
    }
    let before = server.resident_kib();
    let (reads_before, writes_before) = probe.served();
    let ((), most_kib) = with_peak_memory(&server, || {
        attack(&server);
        probe.wait_for_reads(20);
    });
    let (reads, writes) = probe.end();
    let (reads, writes) = (reads - reads_before, writes - writes_before);
    let grown = most_kib.saturating_sub(before) >> 10;
    println!("another client's {reads} reads and {writes} writes; {grown} MiB more");
    assert!(grown <= grows_mib, "memory grew by {grown} MiB");
}

/// Like `attack`, with a client that ends by itself.
fn attack_by(grows_mib: u64, client: Misbehaviour) {
    println!("{}", client.name);
    attack(grows_mib, |server| {
        (client.prepare)(server.address).expect("the store is filled");
        let ran = client.run(server.address, &AtomicUsize::new(0));
        ran.expect(client.name);
    });
}

/// Like `attack`, with each of these floods. `expected` is how they must end, if that matters.
fn flood(grows_mib: u64, floods: impl IntoIterator<Item = Flood>, expected: Option<FloodOutcome>) {
    let duration = match expected {
        // The server ends this flood long before the limit.
        Some(FloodOutcome::Closed) => Duration::from_secs(10),
        _ => floods::DURATION,
    };
    for flood in floods {
        let name = flood.name;
        println!("{name}");
        attack(grows_mib, |server| {
            let outcome = flood.run(server.address, duration).expect(name);
            if let Some(expected) = &expected {
                assert_eq!(outcome, *expected, "{name}");
            }
        });
    }
}

/// Makes a call on a new connection. The call must succeed.
fn call_once(server: &Server, path: &str, message: Vec<u8>) {
    raw::run(async {
        let (client, _) = connect(server.address).await;
        expect_ok(&raw::call(&client, path, message).await);
    });
}

/// Opens a connection and sends the client's preface with these settings.
pub fn greeted(server: &Server, settings: &[(u16, u32)]) -> TcpStream {
    let mut stream = open_tcp(server.address);
    let greeting = frames::greeting(settings);
    stream.write_all(&greeting).expect("it is read");
    stream
}
