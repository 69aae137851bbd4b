//! Measures the CPU time of the state machine and the storage, without a server.
//!
//! `cargo bench -p quoin-apply-bench -- [ROW]...` runs the rows whose names begin with one of these words.
//!
//! A row is a number of keys (`100k`, `1m`, `3m`) and a load. Set `TMPDIR=/dev/shm`; the largest store needs
//! about 3 GB there.
//!
//! | load | request |
//! |---|---|
//! | `get`, `range`, `keys` | a pipelined get; a range of 500 keys; the same without values |
//! | `put`, `session`, `update` | an overwrite of a random key; the same in a session; the same in kube-apiserver's transaction |
//! | `churn` | alternately a new key and a delete |
//!
//! The column *writer* is the work of the replica's thread: to apply entries, and to commit the results of
//! jobs. That thread takes longer in a server, where it also runs Raft, wakes other threads, and reads what
//! other cores have written. On a machine whose speed varies, run two builds at the same time on one core.

mod clients;
mod reads;
mod store;
mod times;

use clients::{Clients, Write};
use reads::Read;
use std::process::ExitCode;
use std::time::Duration;
use store::Store;
use times::Times;

/// The server's allocator.
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// The writes before a store's first row, which fill the write buffer and scatter the values.
const WARM_UP_WRITES: u64 = 1_500_000;
/// The writes of a row. They span a pass of the flush over the largest store.
const MEASURED_WRITES: u64 = 1_500_000;

/// The numbers of keys, with the prefix of their rows.
const SIZES: [(&str, u64); 3] = [("100k", 100_000), ("1m", 1_000_000), ("3m", 3_000_000)];

#[derive(Clone, Copy)]
enum Load {
    Read(Read),
    Write(Write),
}

/// The loads run in this order on one store. Churn is last, because it replaces the keys.
const LOADS: [(&str, Load); 7] = [
    ("get", Load::Read(Read::Get)),
    ("range", Load::Read(Read::Range)),
    ("keys", Load::Read(Read::KeysOnly)),
    ("put", Load::Write(Write::Put)),
    ("update", Load::Write(Write::Update)),
    ("session", Load::Write(Write::SessionPut)),
    ("churn", Load::Write(Write::Churn)),
];

fn main() -> ExitCode {
    let arguments = std::env::args().skip(1);
    let prefixes: Vec<String> = arguments.filter(|word| word != "--bench").collect();
    let rows = SIZES.map(|(size, _)| LOADS.map(|(load, _)| format!("{size}-{load}")));
    let names = rows.as_flattened();
    for prefix in &prefixes {
        if !names.iter().any(|name| name.starts_with(prefix)) {
            eprintln!(
                "no row begins with {prefix}; the rows are {}",
                names.join(", ")
            );
            return ExitCode::FAILURE;
        }
    }
    let is_chosen =
        |name: &str| prefixes.is_empty() || prefixes.iter().any(|it| name.starts_with(it));

    println!("microseconds of CPU time for each request");
    for (names, (_, keys)) in rows.iter().zip(SIZES) {
        let mut filled = None;
        for (name, (_, load)) in names.iter().zip(LOADS).filter(|(name, _)| is_chosen(name)) {
            let (store, clients) = filled.get_or_insert_with(|| fill(keys));
            match load {
                Load::Read(read) => {
                    let time = reads::measure(store.reader(), read, keys);
                    println!("{name:13} reader {:.3}", micros(time, read.requests()));
                }
                Load::Write(kind) => {
                    print_writes(name, &write(store, clients, kind, MEASURED_WRITES))
                }
            }
        }
    }
    ExitCode::SUCCESS
}

fn fill(keys: u64) -> (Store, Clients) {
    let mut store = Store::create();
    let mut clients = Clients::new(keys);
    store.turn(&[clients.open_sessions()], &mut Times::default());
    write(&mut store, &mut clients, Write::Create, keys);
    write(&mut store, &mut clients, Write::Put, WARM_UP_WRITES);
    (store, clients)
}

fn write(store: &mut Store, clients: &mut Clients, kind: Write, writes: u64) -> Times {
    let mut times = Times::default();
    for _ in 0..writes / clients::WRITES_PER_TURN {
        store.turn(&clients.next_turn(kind), &mut times);
        assert_eq!(store.revision(), clients.revision(), "a write has failed");
    }
    times
}

fn print_writes(name: &str, times: &Times) {
    let each = |time| micros(time, MEASURED_WRITES);
    println!(
        "{name:13} writer {:.3} (apply {:.3}, results {:.3})   jobs {:.3} (look-ups {:.3}, flush {:.3}, purge {:.3})   \
         checkpoints {:.3} ({} bytes)",
        each(times.apply + times.results),
        each(times.apply),
        each(times.results),
        each(times.look_ups + times.flush + times.purge),
        each(times.look_ups),
        each(times.flush),
        each(times.purge),
        each(times.checkpoints),
        times.checkpoint_bytes / MEASURED_WRITES,
    );
}

fn micros(time: Duration, requests: u64) -> f64 {
    time.as_secs_f64() * 1e6 / requests as f64
}
