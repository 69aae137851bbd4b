//! The latency of a light client, the *probe*, while another client makes the server do bulk work.
//!
//! Filling a store takes longer than measuring a case, so the cases of a round share a server.
//!
//! In the `latency` rows, a *probe* sends 1000 gets and 499 puts a second in open loops, on a connection
//! each: natively to quoin, and over gRPC to etcd. The server has 300 000 keys, after 600 000 random
//! overwrites, and serves all chosen cases of a round. The clients share a core without the worker or the
//! front; with a front on two cores, that is the replica's. The probe has a real-time priority if the system
//! permits it. The bulk client runs at `nice 19`, so any other busy program starves it: the round's
//! `Utilization`, that of the server's busiest thread, then drops.
//!
//! The rows are named `latency-SERVER-CASE-FIGURE`, and any leading words select them, such as
//! `latency-worker-pages`. `SERVER` is `worker` (`--fronts 0`), `front` (`--fronts 1`), or `etcd`, which
//! compares one worker with etcd and has no bars. `FIGURE` is `get-p50`, `get-p90`, `put-p50` or `put-p90`
//! for the probe. `rate-alone` and `rate-beside` are the bulk work's throughput without and with the probe.

pub mod bulk;
pub mod probe;

use std::time::{Duration, Instant};

use crate::figure::{Figure, Figures, Sample};
use crate::launch::{Mode, ThreadLayout};
use crate::load::DataSet;
use crate::servers::Server;
use crate::setup::Setup;
use crate::tools::ours;
use bulk::{Bulk, Store};
use probe::{CALLS, Probe};
use quoin_bench::cores::topology::Topology;
use quoin_bench::options::{Options, Stop, Target};
use quoin_bench::{cores, os, threads};

/// The name that selects all of these rows.
pub const GROUP: &str = "latency";

const DATA: DataSet = DataSet::new(300_000, 256);

/// After this many random puts, only 2 % of the neighbouring keys still have neighbouring values.
const OVERWRITES: u64 = 2 * DATA.keys;

/// The time that the server gets for the work that the filling has left.
const SETTLE: Duration = Duration::from_secs(2);

/// The lowest priority, so that the bulk client delays no thread of the server.
const BULK_NICE: i32 = 19;

/// What the probe is measured beside, and on which server.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Case {
    /// The value of quoin's `--fronts`; 0 means one worker for everything.
    pub fronts: u16,
    /// `None` if the probe is alone.
    pub bulk: Option<Bulk>,
}

/// A filled server, on which the probe has been measured alone.
pub struct ProbedServer {
    store: Store,
    probe: Probe,
    span: Duration,
    alone: Figures,
}

impl ProbedServer {
    /// Starts a server, fills it, and measures the probe alone.
    pub fn start(setup: &Setup, target: Target, fronts: u16) -> Result<ProbedServer, String> {
        // The worker or the replica gets the first core, and a front the second. The clients stay off
        // the core of the thread that serves them.
        let (server_cpus, client_cpu) = match &Topology::read().cores[..] {
            [first, second, third, ..] => (vec![first[0], second[0]], third[0]),
            [first, second] if fronts == 0 => (vec![first[0], second[0]], second[0]),
            [first, second] => (vec![first[0], second[0]], first[0]),
            _ => return Err("this row needs at least two physical cores".into()),
        };
        let setup = setup.with_layout(ThreadLayout {
            cores: Some(server_cpus),
            fronts: Some(fronts),
            ..ThreadLayout::default()
        });
        let store = fill(setup.start(target, Mode::Usual)?)?;
        let probe = Probe::new(&store.server, DATA, client_cpu)?;
        let ((), alone) = probe.during(|| {
            std::thread::sleep(setup.span);
            Ok(())
        })?;
        Ok(ProbedServer {
            store,
            probe,
            span: setup.span,
            alone,
        })
    }

    /// Runs some bulk work alone, and then beside the probe.
    pub fn measure(&self, bulk: Option<Bulk>) -> Result<Sample, String> {
        let probe = self.probe.describe();
        let Some(bulk) = bulk else {
            return Ok(Sample::of(format!("{probe} alone")).with_all(self.alone.clone()));
        };
        bulk.prepare(&self.store)?;
        let (rate_alone, _) = self.run(bulk)?;
        bulk.prepare(&self.store)?;
        let ((rate, utilization), beside) = self.probe.during(|| self.run(bulk))?;
        let mut sample = Sample::of(format!("{probe} beside {}", bulk.describe()))
            .with_all(beside)
            .with(Figure::RateAlone, rate_alone)
            .with(Figure::Rate, rate)
            .with(Figure::Utilization, utilization);
        for call in CALLS {
            // Both bars are multiples of the median, which is the steadiest figure.
            let median = self.alone[&Figure::P50Of(call)];
            let figures = [Figure::P50Of(call), Figure::P90Of(call)];
            sample.undisturbed.extend(figures.map(|it| (it, median)));
        }
        Ok(sample)
    }

    /// Runs bulk work; returns its throughput, and the utilization of the server's busiest thread.
    fn run(&self, bulk: Bulk) -> Result<(f64, f64), String> {
        let before = self.store.server.threads()?;
        let began = Instant::now();
        let rate = cores::run_on(&[self.probe.cpu], || {
            os::lower_priority(None, BULK_NICE)?;
            bulk.run(&self.store, self.span)
        })?;
        let times = threads::of_members(&before, &self.store.server.threads()?, 1);
        let busiest_us = times.into_values().fold(0.0, f64::max);
        Ok((rate, busiest_us / began.elapsed().as_micros() as f64))
    }
}

/// Writes all keys, and overwrites them in random order.
fn fill(server: Server) -> Result<Store, String> {
    let puts = Options {
        stop: Stop::Total(OVERWRITES),
        ..server.puts(DATA, 50, 32)
    };
    quoin_bench::sustained::fill(&puts)?;
    let first = server.revision()? + 1;
    ours::run(&puts)?;
    std::thread::sleep(SETTLE);
    server.mapped_files()?.read()?;
    Ok(Store {
        server,
        data: DATA,
        overwrites: first..first + OVERWRITES,
    })
}
