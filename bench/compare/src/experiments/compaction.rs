//! Compaction: puts at a steady rate while old revisions are removed, compared with the same puts
//! before the compaction.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant, SystemTime};

use super::{Experiment, Round};
use crate::figure::{Figure, Sample};
use crate::load::{DataSet, Side};
use crate::servers::{SavedData, Server};
use crate::setup::Setup;
use quoin_bench::background::while_running;
use quoin_bench::options::{Stop, Target};
use quoin_bench::record::before_and_during;
use quoin_bench::report::micros;
use quoin_bench::run::nanos;

/// The experiment with 300 000 keys that were overwritten four times.
pub const COMPACTION: Experiment =
    Experiment::prepared("compaction", |setup, side| prepare(setup, side, 300_000, 5));

/// The experiment with two million keys that were overwritten five times.
pub const COMPACTION_LARGE: Experiment = Experiment::prepared("compaction-large", |setup, side| {
    prepare(setup, side, 2_000_000, 6)
});

/// The rate of the measured puts, and their number of connections.
const RATE: f64 = 1000.0;
const CONNECTIONS: usize = 40;
/// The duration of the puts before the compaction.
const BEFORE: Duration = Duration::from_secs(10);
/// The longest measurement after the compaction, for each million events of the history. Within this
/// time, quoin must reduce its pages to at most twice the retained data; a peer may take longer.
const PURGE_LIMIT: Duration = Duration::from_secs(13);
/// The shortest measurement after the compaction.
const AFTER: Duration = Duration::from_secs(5);

fn prepare(setup: &Setup, side: Side, keys: u64, versions: u64) -> Result<Round<'_>, String> {
    let data = DataSet {
        versions,
        ..DataSet::new(keys, 800)
    };
    let saved = setup.save(side.target().ok_or("no server to compact")?, data)?;
    Ok(Box::new(move || compact_under_load(&saved, data)))
}

/// Compacts at the newest revision while puts arrive at their rate.
fn compact_under_load(saved: &SavedData, data: DataSet) -> Result<Sample, String> {
    let server = saved.start()?;
    let purge_limit = PURGE_LIMIT.mul_f64((data.keys * data.versions) as f64 / 1e6);
    let mut options = server.puts(data, CONNECTIONS, 32);
    options.rate = Some(RATE);
    options.trace = true;
    options.stop = Stop::After(BEFORE + purge_limit);
    // The retained data: each key once, with the overhead of its record.
    let retained = data.keys * (options.key_size + data.value_size + 64) as u64;
    let (outcome, (at, purged_after)) = while_running(
        |ended| compact(&server, 2 * retained, ended),
        || quoin_bench::run::run(&options),
    )?;
    if outcome.failed() > 0 {
        return Err(format!("{} puts failed", outcome.failed()));
    }
    if purged_after.is_none() && server.target() == Target::Quoin {
        return Err(format!(
            "the pages in use did not shrink to twice the retained data within {} s",
            purge_limit.as_secs()
        ));
    }
    let purged_after = purged_after.unwrap_or(purge_limit);
    let at = at.duration_since(outcome.began).map_or(0, nanos);
    let until = at + nanos(purged_after.max(AFTER));
    let (before, after) = before_and_during(&outcome.trace, at, until);
    let [p99, usual_p99] = [&after, &before].map(|it| micros(it.value_at_quantile(0.99)));
    let load = "puts of 800 B, 1000 a second, from the compaction until the pages in use are at \
            most twice what is retained";
    Ok(Sample::of(load)
        .compared(Figure::P99, p99, usual_p99)
        .compared(Figure::Max, micros(after.max()), micros(before.max())))
}

/// Compacts after [`BEFORE`]. Returns the time of the compaction, and how long it took until the
/// pages in use had at most `bytes` bytes; `None` if they had more until the end.
fn compact(
    server: &Server,
    bytes: u64,
    ended: &AtomicBool,
) -> Result<(SystemTime, Option<Duration>), String> {
    std::thread::sleep(BEFORE);
    let in_use = || server.metric("etcd_mvcc_db_total_size_in_use_in_bytes");
    let was_larger = in_use()?.is_some_and(|in_use| in_use > bytes as f64);
    let at = SystemTime::now();
    let begun = Instant::now();
    server.compact()?;
    while !ended.load(Ordering::Relaxed) {
        // A size that was already small before the compaction proves nothing: etcd reports its size
        // only some time after its start.
        if was_larger && in_use()?.is_some_and(|in_use| in_use <= bytes as f64) {
            return Ok((at, Some(begun.elapsed())));
        }
        std::thread::sleep(Duration::from_millis(250));
    }
    Ok((at, None))
}
