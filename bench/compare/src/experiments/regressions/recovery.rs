//! What it takes to serve again after a kill.

use std::thread;
use std::time::{Duration, Instant};

use super::usage;
use crate::experiments::cliffs::fixture::{Fixture, TXN_OPS_MAX};
use crate::experiments::cliffs::keys;
use crate::figure::{Figure, Sample};
use crate::launch::Mode;
use crate::servers::{Server, peak_memory};
use crate::setup::Setup;
use quoin_bench::content::Content;
use quoin_bench::grpc::{Condition, Request};
use quoin_bench::options::Target;

const TRANSACTIONS: usize = 1_600;
const POLL: Duration = Duration::from_millis(5);
const TIMEOUT: Duration = Duration::from_secs(60);

/// Measures a follower that has missed the transactions.
pub fn catch_up(setup: &Setup) -> Result<Sample, String> {
    let mut fixture = Fixture::of(setup.start_cluster(Target::Quoin, Mode::Usual, 3)?)?;
    fixture.server.followers[0].kill();
    put_in_transactions(&fixture, TRANSACTIONS)?;
    let revision = fixture.server.revision()?;
    let load =
        format!("a follower returns after {TRANSACTIONS} transactions of {TXN_OPS_MAX} puts");
    restart(&mut fixture.server.followers[0], revision, load)
}

/// Measures the transactions, and a restart after them.
pub fn after_transactions(setup: &Setup) -> Result<Sample, String> {
    let mut fixture = Fixture::start(setup, Target::Quoin)?;
    let cpu_time = usage::cpu_time_of(&fixture.server, || {
        put_in_transactions(&fixture, TRANSACTIONS)
    })?;
    let revision = fixture.server.revision()?;
    let load = format!("a kill after {TRANSACTIONS} transactions of {TXN_OPS_MAX} puts");
    let sample = restart(&mut fixture.server, revision, load)?;
    Ok(sample.with(Figure::CpuTimeOf("txn"), cpu_time / TRANSACTIONS as f64))
}

/// Measures a long delete on a quiet server, and a restart after writes that lengthen only the log.
pub fn after_long_log(setup: &Setup) -> Result<Sample, String> {
    /// The checkpoint of the delete begins within this time.
    const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(5);
    const FAILING_CREATES: usize = 360;

    let mut fixture = Fixture::start(setup, Target::Quoin)?;
    put_in_transactions(&fixture, 1_000)?;
    // This waits for a checkpoint, so the next one follows few writes, and takes its time.
    fixture.prepare(&Request::defragment())?;
    let delete = Request::delete_range(keys::PREFIX, keys::END);
    let cpu_time = usage::cpu_time_of(&fixture.server, || fixture.prepare(&delete))?;
    // A checkpoint does not yield to an idle log.
    let began = Instant::now();
    while began.elapsed() < CHECKPOINT_INTERVAL {
        fixture.prepare(&Request::put(keys::OTHER, b"", 0))?;
        thread::sleep(Duration::from_millis(100));
    }

    let is_absent = Condition::ModRevision {
        key: keys::OTHER,
        revision: 0,
    };
    let create =
        Request::put(keys::OTHER, &Content::Random.bytes(1_000_000, 1), 0).only_if(&[is_absent]);
    fixture.prepare_all(1, std::iter::repeat_n(create, FAILING_CREATES))?;
    let log_space = usage::log_space(&fixture.server)?;
    let revision = fixture.server.revision()?;
    let load =
        format!("a delete of 128 000 keys, {FAILING_CREATES} failing creates of 1 MB, and a kill");
    Ok(restart(&mut fixture.server, revision, load)?
        .with(Figure::CpuTimeOf("delete"), cpu_time)
        .with(Figure::LogSpace, log_space))
}

fn put_in_transactions(fixture: &Fixture, count: usize) -> Result<(), String> {
    fixture.prepare_all(8, keys::batched_puts(0..count * TXN_OPS_MAX, b"v"))
}

/// Kills a server, and measures it from its next start until it serves `revision`.
fn restart(server: &mut Server, revision: u64, load: String) -> Result<Sample, String> {
    server.kill();
    let began = Instant::now();
    server.resume()?;
    let process = server.process();
    let ((), memory) = peak_memory(process, || {
        server.retry(POLL, began + TIMEOUT, Server::read)
    })?;
    let sample = Sample::of(load)
        .with(Figure::Seconds, began.elapsed().as_secs_f64())
        .with(Figure::CpuTime, usage::cpu_time(server)?)
        .with(Figure::Memory, memory as f64);
    match server.revision()? {
        found if found == revision => Ok(sample),
        found => Err(format!(
            "the server has revision {found} instead of {revision} after its restart"
        )),
    }
}
