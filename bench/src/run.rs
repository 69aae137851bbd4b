//! Runs a load: connects, loads the keys, warms up, measures, and shows the progress.

use std::io::{IsTerminal, Write};
use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::driver::{self, Limits, Task, Worker};
use crate::options::{Options, Stop, Workload};
use crate::os::raise_open_file_limit;
use crate::record::{Sampler, StatsCollector, Totals};
use crate::report::{Outcome, latency_text};
use crate::workload::{Generator, Phase};

/// Runs a load.
///
/// An error means that nothing could be measured; failed requests are part of the outcome.
pub fn run(options: &Options) -> Result<Outcome, String> {
    let files = raise_open_file_limit();
    if files < options.connections as u64 + 64 {
        return Err(format!(
            "--connections {}: this process may open only {files} files (ulimit -n)",
            options.connections
        ));
    }
    let mut workers = connect(options)?;
    preload(options, &mut workers)?;
    let limits = limits(options);
    let collector = StatsCollector::new(interval(options.stop));
    let started = std::time::SystemTime::now();
    let origin = Instant::now();
    let finish = phase(
        options,
        &mut workers,
        Phase::Load,
        limits,
        &collector,
        origin,
    )?;
    let mut totals = collector.totals();
    let until = match options.stop {
        Stop::After(_) => finish.min(limits.end.unwrap_or(u64::MAX)),
        Stop::Total(_) => totals.last,
    };
    let measured = until.saturating_sub(limits.warmup_end);
    Ok(Outcome {
        has_threads_flag: true,
        ..Outcome::new(options, &mut totals, measured, started)
    })
}

/// Connects all workers.
pub fn connect(options: &Options) -> Result<Vec<Box<dyn Worker>>, String> {
    (0..options.threads)
        .map(|worker| driver::connect(options, worker))
        .collect()
}

/// Returns the limits of the load phase.
pub fn limits(options: &Options) -> Limits {
    let warmup_end = nanos(options.warmup);
    let (end, total) = match options.stop {
        Stop::After(duration) => (Some(warmup_end.saturating_add(nanos(duration))), None),
        Stop::Total(total) => (None, Some(total)),
    };
    Limits {
        warmup_end,
        end,
        total,
    }
}

/// Grants the leases that the load needs, and writes every key once if requested.
pub fn preload(options: &Options, workers: &mut [Box<dyn Worker>]) -> Result<(), String> {
    if !options.preload {
        return Ok(());
    }
    let mut run = |phase, activity: &str| {
        prepare(options, workers, phase, Instant::now(), |failure, count| {
            format!("{activity}: {count} of the requests failed: {failure}")
        })
    };
    if options.workload.leases() {
        run(Phase::Leases, "granting leases")?;
    }
    if options.workload != Workload::KeepAlive {
        run(Phase::Keys, "loading the keys")?;
    }
    Ok(())
}

/// Grants every lease, or writes every key once, without measuring. If requests fail, `describe`
/// receives one of the failures and the number of all, and returns the error.
pub fn prepare(
    options: &Options,
    workers: &mut [Box<dyn Worker>],
    what: Phase,
    origin: Instant,
    describe: impl FnOnce(&str, u64) -> String,
) -> Result<(), String> {
    let collector = StatsCollector::new(1_000_000_000);
    let total = match what {
        Phase::Leases => options.leases.count,
        Phase::Keys | Phase::Load => options.keys,
    };
    let limits = Limits {
        total: Some(total),
        ..Limits::default()
    };
    phase(options, workers, what, limits, &collector, origin)?;
    let totals = collector.totals();
    match totals.errors.keys().next() {
        None => Ok(()),
        Some(failure) => Err(describe(failure, totals.failed())),
    }
}

/// Runs one phase on all workers; returns when it ended. All times count from `origin`.
pub fn phase(
    options: &Options,
    workers: &mut [Box<dyn Worker>],
    phase: Phase,
    limits: Limits,
    collector: &Arc<StatsCollector>,
    origin: Instant,
) -> Result<u64, String> {
    let shared = Arc::new(options.clone());
    std::thread::scope(|scope| {
        let mut handles = Vec::new();
        for (number, worker) in workers.iter_mut().enumerate() {
            let (pacer, recorder) = driver::schedule(options, number, phase, collector, limits);
            let task = Task {
                options: shared.clone(),
                phase,
                generator: Generator::new(options, phase, number),
                pacer,
                recorder,
                origin,
            };
            handles.push(scope.spawn(move || collector.time_thread(|| worker.run(task))));
        }
        let mut progress = Progress::new(options, phase, limits, origin);
        while handles.iter().any(|handle| !handle.is_finished()) {
            std::thread::sleep(Duration::from_millis(20));
            progress.update(collector);
        }
        progress.end(collector);
        for handle in handles {
            handle.join().map_err(|_| "a worker thread panicked")??;
        }
        Ok(nanos(origin.elapsed()))
    })
}

/// Converts a duration to nanoseconds.
pub fn nanos(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}

/// Returns the length of a run's intervals in nanoseconds.
pub fn interval(stop: Stop) -> u64 {
    match stop {
        Stop::After(duration) => (nanos(duration) / 60).clamp(100_000_000, 1_000_000_000),
        Stop::Total(_) => 250_000_000,
    }
}

/// The nanoseconds that a progress line waits after one worker has completed an interval, for the others.
const SETTLING_NS: u64 = 20_000_000;

/// The progress line of each second: updated in place on a terminal, separate lines elsewhere.
pub(crate) struct Progress<'a> {
    options: &'a Options,
    phase: Phase,
    limits: Limits,
    origin: Instant,
    terminal: bool,
    next: Duration,
    drawn: bool,
    has_ended: bool,
    sampler: Sampler,
}

impl<'a> Progress<'a> {
    pub(crate) fn new(
        options: &'a Options,
        phase: Phase,
        limits: Limits,
        origin: Instant,
    ) -> Progress<'a> {
        let terminal = std::io::stderr().is_terminal();
        let next = Duration::from_secs(1);
        Progress {
            options,
            phase,
            limits,
            origin,
            terminal,
            next,
            drawn: false,
            has_ended: false,
            sampler: Sampler::new(limits.warmup_end),
        }
    }

    pub(crate) fn update(&mut self, collector: &StatsCollector) {
        let elapsed = self.origin.elapsed();
        if self.options.quiet || elapsed < self.next {
            return;
        }
        let Some(line) = self.line(elapsed, &collector.totals()) else {
            return;
        };
        self.next = Duration::from_secs(elapsed.as_secs() + 1);
        self.draw(&line);
    }

    fn draw(&mut self, line: &str) {
        // A closed stderr must not end the run.
        let _ = if self.terminal {
            write!(std::io::stderr(), "\r\x1b[2K{line}")
        } else {
            writeln!(std::io::stderr(), "{line}")
        };
        self.drawn = true;
    }

    /// Returns the line, or `None` if its figures are not complete yet.
    fn line(&mut self, elapsed: Duration, totals: &Totals) -> Option<String> {
        let seconds = elapsed.as_secs_f64();
        let what = match self.phase {
            Phase::Leases => {
                let count = self.options.leases.count;
                format!("granting leases: {} of {count}", totals.good)
            }
            Phase::Keys => format!("loading keys: {} of {}", totals.good, self.options.keys),
            Phase::Load if nanos(elapsed) < self.limits.warmup_end => "warming up".to_string(),
            Phase::Load if !self.has_ended && nanos(elapsed) < totals.last + SETTLING_NS => {
                return None;
            }
            Phase::Load => {
                let part = self.sampler.sample(totals)?;
                let [p50, p99, max] = [part.p50, part.p99, part.max].map(latency_text);
                format!("{:>9.0}/s   p50 {p50}   p99 {p99}   max {max}", part.rate)
            }
        };
        let failed = match totals.failed() {
            0 => String::new(),
            failed => format!("   {failed} failed"),
        };
        Some(format!("{seconds:6.1} s  {what}{failed}"))
    }

    pub(crate) fn end(&mut self, collector: &StatsCollector) {
        // The workers have ended, so the figures since the last line are complete. They may have the longest stall.
        self.has_ended = true;
        if self.drawn
            && !self.terminal
            && let Some(line) = self.line(self.origin.elapsed(), &collector.totals())
        {
            self.draw(&line);
        }
        if self.terminal && self.drawn {
            let _ = write!(std::io::stderr(), "\r\x1b[2K");
        }
    }
}
