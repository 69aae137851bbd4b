//! Loads with watches: many watches on some connections, writes on others, and a check of every
//! event against the history in the store.
//!
//! Each run uses new keys, so that their versions count from the beginning. Every value contains
//! the start time of its request: the latency of an event is the time from then until its delivery.
//!
//! An event that `n` watches receive counts as `n` deliveries, even if one frame contains them all.

mod etcd;
mod event_checker;
mod library;
mod listeners;
mod native;
mod options;
pub mod store;
mod watcher;

use std::sync::Arc;
use std::time::{Instant, SystemTime};

use crate::driver::Limits;
use crate::options::{Options, Stop, Target, Workload};
use crate::os::raise_open_file_limit;
use crate::record::{Recorder, StatsCollector, Totals};
use crate::report::{Outcome, format_count, latency_text};
use crate::run::{self, nanos};
use crate::workload::Phase;

pub use event_checker::{EventChecker, KeyVersion, Layout};
pub use native::{Connection, ReplyHandler};
pub use options::{RegistryArgs, WatchArgs, WatchLoad, WatchPlan};
pub use watcher::{StopCondition, Watcher};

/// Opens the watches of a plan.
pub fn open(plan: &WatchPlan) -> Result<Box<dyn Watcher>, String> {
    match plan.writes.target {
        Target::Quoin if plan.writes.uses_library => {
            Ok(Box::new(library::LibraryWatcher::open(plan)?))
        }
        Target::Quoin => Ok(Box::new(native::NativeWatcher::open(plan)?)),
        Target::Etcd => Ok(Box::new(etcd::Etcd::open(plan)?)),
        Target::Redis => Err("Redis has no watches".into()),
    }
}

/// Runs a load with watches.
///
/// An error means that nothing could be measured; lost, repeated and misplaced events are part of
/// the outcome as failures, like failed requests.
pub fn run(plan: &WatchPlan) -> Result<Outcome, String> {
    let writes = &plan.writes;
    let files = raise_open_file_limit();
    if files < (writes.connections + plan.connections) as u64 + 64 {
        return Err(format!(
            "{} connections: this process may open only {files} files (ulimit -n)",
            writes.connections + plan.connections
        ));
    }
    let mut writers = run::connect(writes)?;
    run::preload(writes, &mut writers)?;
    let mut watcher = open(plan)?;
    let limits = run::limits(writes);
    let collector = || StatsCollector::new(run::interval(writes.stop));
    let events = collector();
    let written = collector();
    let recorder = Recorder::new(
        events.clone(),
        limits.warmup_end,
        limits.end.unwrap_or(u64::MAX),
    );
    let version = i64::from(writes.preload);
    let event_checker = EventChecker::new(plan.layout(), plan.total(), version, recorder);
    let began = SystemTime::now();
    let origin = Instant::now();
    let until = StopCondition::new(origin, nanos(writes.timeout));
    let (event_checker, _) = check_while(watcher.as_mut(), event_checker, &until, || {
        write_all(plan, &mut writers, limits, &written, origin)
    })?;
    let mut totals = events.totals();
    let written = written.totals();
    totals.add_errors(&written);
    totals.utilization = totals.utilization.max(written.utilization);
    let watches_per_key = plan.total() / writes.keys;
    totals.add_unsent(&written, watches_per_key.max(1));
    let end = match writes.stop {
        Stop::After(_) => limits.end.unwrap_or(totals.last).min(totals.last),
        // After the last event, the watchers still waited for the final versions.
        Stop::Total(_) => event_checker.last_event(),
    };
    let measured = end.saturating_sub(limits.warmup_end);
    let mut outcome = Outcome::new(writes, &mut totals, measured, began);
    describe(plan, &written, &mut outcome);
    Ok(outcome)
}

/// Receives and checks events while `write` runs, which returns the final versions of all keys.
/// Returns the completed checker, and the number of keys whose last events never arrived.
pub fn check_while(
    watcher: &mut dyn Watcher,
    event_checker: EventChecker,
    until: &StopCondition,
    write: impl FnOnce() -> Result<Vec<KeyVersion>, String>,
) -> Result<(EventChecker, u64), String> {
    let events = event_checker.recorder().collector();
    std::thread::scope(|scope| {
        let listener = scope.spawn(|| events.time_thread(|| watcher.run(event_checker, until)));
        let final_versions = write();
        // The watchers have to stop even if the writes have failed.
        until.end(final_versions.clone().ok());
        let listened = listener.join().map_err(|_| "the watchers panicked")?;
        let final_versions = final_versions?;
        let mut event_checker = listened?;
        let missing = event_checker.missing(&final_versions);
        event_checker.end(until.now(), missing);
        Ok((event_checker, missing))
    })
}

/// Adds the settings of the watches and the figures of the requests.
fn describe(plan: &WatchPlan, written: &Totals, outcome: &mut Outcome) {
    outcome.item_name = "deliveries";
    outcome.settings[0].1 = options::name(&plan.writes).to_string();
    outcome.settings.extend([
        ("watching connections", plan.connections.to_string()),
        ("watches on each", plan.watches.to_string()),
    ]);
    outcome.extra_figures.push((
        "requests",
        format!(
            "{}, p50 {}, p99 {}",
            format_count(written.good as f64),
            latency_text(written.latencies.value_at_quantile(0.5)),
            latency_text(written.latencies.value_at_quantile(0.99))
        ),
    ));
    if plan.writes.target == Target::Quoin {
        let frames = "one frame may contain deliveries to many watches";
        outcome.extra_figures.push(("frames", frames.into()));
    }
}

/// Checks that no lease of a load is left, nor any of their keys.
pub fn check_none_left(writes: &Options, plan: &WatchPlan) -> Result<(), String> {
    let key_versions = store::key_versions(writes, &plan.layout())?;
    let keys = key_versions
        .iter()
        .filter(|key_version| key_version.version > 0)
        .count();
    let ours = writes.leases.first..writes.leases.first + writes.leases.count as i64;
    // A list of all leases needs permissions outside the prefix. The keys then stand for their leases.
    let leases = if writes.dialer.key_prefix.is_empty() {
        store::leases(writes)?
    } else {
        Vec::new()
    };
    let leases = leases.iter().filter(|id| ours.contains(id)).count();
    match (keys, leases) {
        (0, 0) => Ok(()),
        _ => Err(format!(
            "{leases} leases and {keys} of their keys are still there"
        )),
    }
}

/// Sends the requests of the load; returns the final versions of all keys.
fn write_all(
    plan: &WatchPlan,
    writers: &mut [Box<dyn crate::driver::Worker>],
    limits: Limits,
    collector: &Arc<StatsCollector>,
    origin: Instant,
) -> Result<Vec<KeyVersion>, String> {
    let writes = &plan.writes;
    run::phase(writes, writers, Phase::Load, limits, collector, origin)?;
    if writes.workload == Workload::Registry {
        // Write every entry again, so that all of them exist: the store does not record when, or
        // how often, a missing entry was withdrawn.
        let quiet = Options {
            quiet: true,
            ..writes.clone()
        };
        run::prepare(&quiet, writers, Phase::Keys, origin, |failure, _| {
            format!(
                "the last entries could not be written: {failure} (if leases have expired, give a longer --ttl)"
            )
        })?;
    }
    store::key_versions(writes, &plan.layout())
}
