//! The light client: gets and puts in open loops, each on a connection of its own.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use crate::figure::{Figure, Figures};
use crate::load::DataSet;
use crate::servers::Server;
use quoin_bench::driver::{self, Task, Worker};
use quoin_bench::options::{Options, Workload};
use quoin_bench::pacer::Pacer;
use quoin_bench::record::{Recorder, StatsCollector};
use quoin_bench::report::micros;
use quoin_bench::workload::{Generator, Phase};
use quoin_bench::{cores, os};

/// The names of its calls in its figures.
pub const CALLS: [&str; 2] = ["get", "put"];

/// The calls per second. With exactly 500 puts, each would have the same distance to a get throughout a
/// run, and that accidental distance would shift the medians.
const RATES: [(Workload, f64); 2] = [(Workload::Get, 1000.0), (Workload::Put, 499.0)];

/// Keeps the loops open during a stall; a large delete holds the puts up for seconds.
const IN_FLIGHT: usize = 4096;

/// The loads of the probe, and how they are scheduled.
pub struct Probe {
    /// The CPU on which it runs.
    pub cpu: usize,
    loads: [Options; 2],
    is_real_time: bool,
}

impl Probe {
    /// Returns a probe of random keys of `data`, with a real-time priority if the system permits it.
    pub fn new(server: &Server, data: DataSet, cpu: usize) -> Result<Probe, String> {
        let load = |(workload, rate): (Workload, f64)| Options {
            workload,
            rate: Some(rate),
            // With the seed of another load, it would follow that one through the keys.
            seed: rate as u64,
            timeout: Duration::from_secs(60),
            ..server.puts(data, 1, IN_FLIGHT)
        };
        Ok(Probe {
            cpu,
            loads: RATES.map(load),
            is_real_time: cores::run_on(&[cpu], || Ok(os::set_real_time().is_ok()))?,
        })
    }

    /// Returns its name in a row's note.
    pub fn describe(&self) -> &'static str {
        if self.is_real_time {
            "the probe"
        } else {
            "the probe, without a real-time priority,"
        }
    }

    /// Runs the probe for as long as `work` takes; returns the result of that, and the probe's
    /// percentiles. Any failed request is an error.
    pub fn during<T>(
        &self,
        work: impl FnOnce() -> Result<T, String>,
    ) -> Result<(T, Figures), String> {
        let workers = self.loads.iter().map(|load| driver::connect(load, 0));
        let mut workers = workers.collect::<Result<Vec<_>, String>>()?;
        let stop = Arc::new(AtomicBool::new(false));
        std::thread::scope(|scope| {
            let mut threads = Vec::new();
            for (load, worker) in self.loads.iter().zip(&mut workers) {
                let stop = stop.clone();
                threads.push(scope.spawn(move || self.send(load, worker.as_mut(), stop)));
            }
            let result = work();
            stop.store(true, Ordering::Relaxed);
            let result = result?;
            let mut figures = Figures::new();
            for thread in threads {
                figures.extend(thread.join().map_err(|_| "the probe panicked")??);
            }
            Ok((result, figures))
        })
    }

    /// Sends one of the loads from this thread until `stop` becomes true.
    fn send(
        &self,
        load: &Options,
        worker: &mut dyn Worker,
        stop: Arc<AtomicBool>,
    ) -> Result<Figures, String> {
        let refused = |error| format!("cannot schedule the probe: {error}");
        os::pin(self.cpu).map_err(refused)?;
        if self.is_real_time {
            os::set_real_time().map_err(refused)?;
        }
        let collector = StatsCollector::new(u64::MAX);
        worker.run(Task {
            options: Arc::new(load.clone()),
            phase: Phase::Load,
            generator: Generator::new(load, Phase::Load, 0),
            pacer: Pacer::until(load.rate, stop),
            recorder: Recorder::new(collector.clone(), 0, u64::MAX),
            origin: Instant::now(),
        })?;
        let (call, totals) = (load.workload.name(), collector.totals());
        if let Some(failure) = totals.errors.keys().next() {
            return Err(format!("a {call} of the probe failed: {failure}"));
        }
        let us = |percentile| micros(totals.latencies.value_at_percentile(percentile));
        Ok(Figures::from([
            (Figure::P50Of(call), us(50.0)),
            (Figure::P90Of(call), us(90.0)),
            (Figure::P99Of(call), us(99.0)),
        ]))
    }
}
