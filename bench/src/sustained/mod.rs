//! Sustained loads: writes for minutes on a filled store that is compacted, with a report over time.

mod observer;
mod options;
mod period;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant, SystemTime};

use crate::background::{sleep_until, while_running};
use crate::driver::{self, Task};
use crate::options::{Options, Stop, Target, Workload};
use crate::pacer::Pacer;
use crate::record::{Recorder, StatsCollector};
use crate::report::{Outcome, format_count, latency_text};
use crate::run::{self, nanos};
use crate::stored_keys::ModRevisions;
use crate::watching::{self, EventChecker, KeyVersion, StopCondition, WatchPlan, store};
use crate::workload::{Generator, Phase};
use observer::Observer;

pub use observer::store_file;
pub use options::{SustainedArgs, SustainedPlan, Writes};
pub use period::Period;

/// Writes every key of a load once.
pub fn fill(load: &Options) -> Result<(), String> {
    let options = Options {
        // This driver writes many keys in each transaction, and quoin serves gRPC, too.
        target: Target::Etcd,
        connections: 16,
        preload: true,
        ..load.clone()
    };
    run::preload(&options, &mut run::connect(&options)?)
}

/// The result of a sustained load.
pub struct SustainedOutcome {
    /// The outcome of the whole run.
    pub whole: Outcome,
    /// Its periods, of which there is at least one.
    pub periods: Vec<Period>,
    /// The 99th percentile of the time from a write to its event, in nanoseconds, if there is a watch.
    pub event_p99: Option<u64>,
    /// That time for the last event.
    pub final_lag: Option<u64>,
}

/// Runs a load. A failed request ends the run with an error; failures of the watch are part of the
/// outcome.
pub fn run(plan: &SustainedPlan) -> Result<SustainedOutcome, String> {
    let writes = &plan.writes;
    crate::os::raise_open_file_limit();
    if writes.preload {
        fill(writes)?;
    }
    let watch = WatchPlan {
        writes: Options {
            range_keys: writes.keys,
            ..writes.clone()
        },
        connections: 1,
        watches: 1,
        single_key: false,
    };
    let (generator, versions) = read_keys(&watch)?;
    let worker = driver::connect_writer(writes)?;
    if !plan.watch {
        return write(plan, worker, generator, Instant::now());
    }
    let mut watcher = watching::open(&watch)?;
    let events = StatsCollector::new(nanos(plan.period));
    let recorder = Recorder::new(events.clone(), 0, u64::MAX);
    let checker = EventChecker::new(watch.layout(), 1, 0, recorder).starting_from(versions);
    let origin = Instant::now();
    let until = StopCondition::new(origin, nanos(writes.timeout));
    let mut written = None;
    let checked = watching::check_while(watcher.as_mut(), checker, &until, || {
        written = Some(write(plan, worker, generator, origin)?);
        store::key_versions(writes, &watch.layout())
    });
    let final_lag = checked.as_ref().ok().map(|(checker, _)| checker.last_lag());
    let failure = checked.err();
    let SustainedOutcome {
        whole: mut outcome,
        periods,
        ..
    } = written.ok_or_else(|| failure.clone().unwrap_or_default())?;
    outcome.errors.extend(failure.map(|why| (why, 1)));
    let events = events.totals();
    outcome.utilization = outcome.utilization.max(events.utilization);
    let errors = events.errors.iter();
    outcome
        .errors
        .extend(errors.map(|(failure, count)| (failure.to_string(), *count)));
    let event_p99 = events.latencies.value_at_quantile(0.99);
    outcome
        .extra_figures
        .push(("event p99", latency_text(event_p99)));
    Ok(SustainedOutcome {
        whole: outcome,
        periods,
        event_p99: Some(event_p99),
        final_lag,
    })
}

/// Reads what the load needs from the store; returns its generator and, for renewals, all versions.
fn read_keys(watch: &WatchPlan) -> Result<(Generator, Vec<KeyVersion>), String> {
    let writes = &watch.writes;
    let layout = watch.layout();
    let mut generator = Generator::new(writes, Phase::Load, 0);
    let mut versions = Vec::new();
    let mut found = 0;
    let end = layout.key(writes.keys);
    let is_filled = match writes.workload {
        Workload::Renew => {
            versions = store::key_versions(writes, &layout)?;
            generator.revisions = ModRevisions::new(versions.iter().map(|it| it.revision));
            versions.iter().all(|it| it.version > 0)
        }
        Workload::Churn => {
            store::for_each_key(writes, layout.key(0), &end, |key, _| {
                found += 1;
                generator.churn.add(key)
            })?;
            // An earlier run may have been interrupted between puts and their deletes.
            found >= writes.keys - writes.keys / 100
        }
        _ => {
            let last = layout.key(writes.keys - 1);
            !store::connect(writes)?.page(&last, &end, 1)?.0.is_empty()
        }
    };
    if is_filled {
        Ok((generator, versions))
    } else {
        Err(format!(
            "the store lacks some of the {} keys; add --fill",
            writes.keys
        ))
    }
}

/// Sends the writes while other threads compact and observe.
fn write(
    plan: &SustainedPlan,
    mut worker: Box<dyn driver::Worker>,
    generator: Generator,
    origin: Instant,
) -> Result<SustainedOutcome, String> {
    let began = SystemTime::now();
    let observer = Observer::new(plan)?;
    let run = Run {
        plan,
        origin,
        collector: StatsCollector::new(nanos(plan.period)),
        stop: Arc::default(),
        history: AtomicU64::new(0),
        compacted: AtomicU64::new(0),
    };
    let task = Task {
        options: Arc::new(plan.writes.clone()),
        phase: Phase::Load,
        generator,
        pacer: Pacer::until(None, run.stop.clone()),
        recorder: Recorder::new(run.collector.clone(), 0, u64::MAX),
        origin,
    };
    let result = while_running(
        |_| run.stop_after(run.observe(observer)),
        || {
            while_running(
                |_| run.stop_after(run.compact()),
                || run.stop_after(run.collector.time_thread(|| worker.run(task))),
            )
        },
    );
    let mut totals = run.collector.totals();
    if let Some(failure) = totals.errors.keys().next() {
        return Err(format!("{} requests failed: {failure}", totals.failed()));
    }
    let (_, periods) = result?;
    let options = Options {
        stop: Stop::After(plan.period * periods.len() as u32),
        ..plan.writes.clone()
    };
    let measured = totals.last;
    let mut outcome = Outcome::new(&options, &mut totals, measured, began);
    let half = Period::second_half(&periods);
    let rate = |rate| format!("{}/s", format_count(rate));
    let figures = &mut outcome.extra_figures;
    figures.push((
        "second half",
        format!("{}, p99 {}", rate(half.rate()), latency_text(half.p99())),
    ));
    figures.push(("slowest period", rate(Period::slowest(&periods))));
    if let Some(bytes) = half.bytes_per_write() {
        figures.push(("device", format!("{} B per write", format_count(bytes))));
    }
    if !half.threads.is_empty() {
        figures.push(("threads", half.describe_threads()));
    }
    outcome.periods = periods.iter().map(Period::to_json).collect();
    Ok(SustainedOutcome {
        whole: outcome,
        periods,
        event_p99: None,
        final_lag: None,
    })
}

/// What the threads of a run share.
struct Run<'a> {
    plan: &'a SustainedPlan,
    origin: Instant,
    collector: Arc<StatsCollector>,
    stop: Arc<AtomicBool>,
    /// The most revisions that were not yet compacted when a compaction of this period began.
    history: AtomicU64,
    /// The number of the run's revisions that are compacted.
    compacted: AtomicU64,
}

impl Run<'_> {
    /// Stops the other threads, because one has ended with `result`.
    fn stop_after<T>(&self, result: T) -> T {
        self.stop.store(true, Relaxed);
        result
    }

    /// Compacts regularly up to the revision at the time of the compaction before, as kube-apiserver does.
    fn compact(&self) -> Result<(), String> {
        let Some(every) = self.plan.compact_every else {
            // Returning would end the run.
            sleep_until(self.origin + crate::values::DURATION_MAX, &self.stop);
            return Ok(());
        };
        let mut store = store::connect(&self.plan.writes)?;
        let first = store.revision()?;
        let mut seen = first;
        let mut compacted = first;
        let mut due = self.origin + every;
        while sleep_until(due, &self.stop) {
            let newest = store.revision()?;
            self.history.fetch_max((newest - compacted) as u64, Relaxed);
            if seen > compacted {
                store
                    .compact(seen)
                    .map_err(|why| format!("the compaction at revision {seen} failed: {why}"))?;
                self.compacted.store((seen - first) as u64, Relaxed);
            }
            (compacted, seen, due) = (seen, newest, due + every);
        }
        Ok(())
    }

    /// Records periods until the run is long enough, or has failed.
    fn observe(&self, mut observer: Observer<'_>) -> Result<Vec<Period>, String> {
        let plan = self.plan;
        let mut periods = Vec::new();
        let print = |line: &str| {
            if !plan.writes.quiet {
                eprintln!("{line}");
            }
        };
        print(period::HEADING);
        while !self.stop.load(Relaxed) && self.collector.totals().errors.is_empty() {
            let until = plan.period * (periods.len() as u32 + 1);
            // The worker passes its records on when it notices that the period has ended.
            if self.collector.totals().last < nanos(until) {
                std::thread::sleep(Duration::from_millis(20));
                continue;
            }
            let latencies = self.collector.totals().latencies.clone();
            let writes = latencies.len();
            let history = writes.saturating_sub(self.compacted.load(Relaxed));
            let history = history.max(self.history.swap(0, Relaxed));
            let period = observer.end_period(until.as_secs_f64(), latencies, history)?;
            print(&period.line());
            periods.push(period);
            if until >= plan.duration && writes >= plan.requests() {
                return Ok(periods);
            }
        }
        Err("the load ended early".into())
    }
}
