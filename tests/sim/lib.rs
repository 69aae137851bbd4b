//! The simulator: it runs a whole node without its sockets in one thread. A seed determines all
//! events.
//!
//! The replica, the log with the code of its thread, and the tree are the real ones. The disk is
//! simulated: it loses, tears and refuses writes, fails reads, and corrupts data. The seed also
//! determines how the clock advances. Clients write, read and keep a journal, with which the store
//! is checked: no acknowledged write is lost and none is invented, revisions never fall, and a read
//! sees everything acknowledged before it. A write with an unknown outcome either takes place
//! completely and once, or not at all.
//!
//! Each seed is run twice and must end in the same state. `QUOIN_SIM_SEED` runs one seed.
//! `QUOIN_SIM_SECONDS` sets how long seeds are tried (10 by default), and `QUOIN_SIM_STEPS` sets
//! the number of steps for each seed.

mod cluster;

mod commits;

mod damage;

mod deferred;

mod bootstrap;

mod full_disk;

mod held_purge;

mod journal;

mod node;

mod rules;

mod lease_life;

mod leases;

mod server;

mod storm;

mod turns;

mod volumes;

mod watching;

mod simulation;

use quoin_testkit::values;
use simulation::{FaultConfig, Simulation};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::{Duration, Instant};

/// A millisecond and a second, in nanoseconds.
const MS: u64 = 1_000_000;
const SECOND: u64 = 1_000 * MS;

fn number(name: &str) -> Option<u64> {
    let text = std::env::var(name).ok()?;
    Some(
        text.parse()
            .unwrap_or_else(|_| panic!("{name} is no number: {text}")),
    )
}

/// Returns the time that the tests of random histories share.
fn budget() -> Duration {
    Duration::from_secs(number("QUOIN_SIM_SECONDS").unwrap_or(10))
}

fn fault_config(seed: u64) -> FaultConfig {
    let no_faults = FaultConfig {
        cut_in: 0,
        kill_in: 0,
        fault_in: 0,
        capacity: None,
        bit_rot: false,
    };
    match seed % 6 {
        0 => no_faults,
        1 => FaultConfig {
            cut_in: 150,
            ..no_faults
        },
        2 => FaultConfig {
            kill_in: 200,
            cut_in: 600,
            bit_rot: true,
            ..no_faults
        },
        3 => FaultConfig {
            fault_in: 200,
            ..no_faults
        },
        4 => FaultConfig {
            capacity: Some(3 << 20),
            cut_in: 800,
            ..no_faults
        },
        _ => FaultConfig {
            cut_in: 400,
            kill_in: 400,
            fault_in: 400,
            bit_rot: true,
            ..no_faults
        },
    }
}

fn run(seed: u64) -> (u64, Simulation) {
    let steps = number("QUOIN_SIM_STEPS").unwrap_or(3000);
    let mut simulation = Simulation::new(seed, fault_config(seed));
    for _ in 0..steps {
        simulation.step();
    }
    (simulation.finish(), simulation)
}

/// Runs a seed twice; returns the final state.
fn check(seed: u64) -> Simulation {
    let once = catch_unwind(AssertUnwindSafe(|| {
        let (hash, simulation) = run(seed);
        let (again, _) = run(seed);
        assert_eq!(hash, again, "one seed, two histories");
        simulation
    }));
    once.unwrap_or_else(|_| panic!("seed {seed} failed; run it alone with QUOIN_SIM_SEED={seed}"))
}

#[test]
fn no_promise_is_broken() {
    if let Some(seed) = number("QUOIN_SIM_SEED") {
        check(seed);
        return;
    }
    let begun = Instant::now();
    let (mut seeds, mut operations, mut starts, mut replayed) = (0, 0, 0, 0);
    let (mut corrupted, mut refused, mut read_failed) = (0, 0, 0);
    while seeds < 6 || begun.elapsed() < budget() {
        let simulation = check(seeds);
        seeds += 1;
        operations += simulation.journal.ops.len();
        starts += simulation.starts;
        replayed += simulation.replayed;
        corrupted += simulation.corrupted;
        refused += simulation.refused;
        read_failed += simulation.read_failed;
    }
    println!(
        "{seeds} seeds, twice each: {operations} operations, {starts} starts, {replayed} entries \
         replayed, {corrupted} times rot, {refused} refused, {read_failed} failed reads, {:.1} s",
        begun.elapsed().as_secs_f64()
    );
    assert!(
        refused > 0 && refused < corrupted && read_failed > 0,
        "{refused} of {corrupted} refused, {read_failed} failed reads"
    );
}
