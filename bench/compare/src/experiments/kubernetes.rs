//! The load of a Kubernetes cluster, at 70 % of the highest rate that etcd sustains.

use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use super::{Experiment, Round};
use crate::figure::{Figure, Figures, Sample};
use crate::load::Side;
use crate::servers::{SavedData, Server};
use crate::setup::Setup;
use quoin_bench::background::while_running;
use quoin_bench::kubernetes::{self, Cluster, KubernetesPlan};
use quoin_bench::options::Target;
use quoin_bench::report::{Outcome, micros};

/// The experiment with two minutes of load on each side.
pub const KUBERNETES: Experiment = Experiment::prepared("kubernetes", prepare);

/// The experiment with half an hour of load on quoin. After the first minutes its memory and its
/// files must not grow.
pub const KUBERNETES_LONG: Experiment = Experiment::once("kubernetes-long", run_long);

/// The durations of the short and of the long load.
const SHORT: Duration = Duration::from_secs(120);
const LONG: Duration = Duration::from_secs(1800);

/// The beginning of the long load, in which memory and files may grow.
const FIRST: Duration = Duration::from_secs(300);

/// The lower and the upper limit of the search for etcd's highest rate, in changes per second.
const RATES: (f64, f64) = (500.0, 8000.0);

/// The number of rates that are tried, for a minute each. The result is within a tenth of the
/// highest rate.
const TRIALS: usize = 5;

/// A server's data with the objects of the load.
struct Saved {
    data: SavedData,
    cluster: Cluster,
}

fn prepare(setup: &Setup, side: Side) -> Result<Round<'_>, String> {
    let rate = rate(setup)?;
    let saved = Saved::create(setup, side.target().ok_or("no server to load")?)?;
    Ok(Box::new(move || {
        let server = saved.data.start()?;
        let outcome = saved.load(&server, rate, SHORT)?;
        if let Some((failure, count)) = outcome.errors.first() {
            return Err(format!("{failure} ({count} times)"));
        }
        let kinds = outcome.kinds.iter().map(|kind| {
            let [_, p99, ..] = kind.latencies;
            (Figure::P99Of(kind.name), micros(p99))
        });
        let load = format!("both: {rate:.0} changes/s of 30 000 objects");
        Ok(Sample::of(load).with_all(kinds))
    }))
}

/// Returns the rate of all rounds. The first call determines it.
fn rate(setup: &Setup) -> Result<f64, String> {
    if let Some(rate) = setup.kubernetes_rate.get() {
        return Ok(*rate);
    }
    let saved = Saved::create(setup, Target::Etcd)?;
    let (mut sustained, mut too_high) = RATES;
    for _ in 0..TRIALS {
        let rate = (sustained * too_high).sqrt();
        let server = saved.data.start()?;
        let outcome = saved.load(&server, rate, Duration::from_secs(60))?;
        let holds = is_sustained(&outcome);
        let verdict = if holds {
            "sustains"
        } else {
            "does not sustain"
        };
        eprintln!("etcd {verdict} {rate:.0} changes/s");
        if holds {
            sustained = rate;
        } else {
            too_high = rate;
        }
    }
    Ok(*setup.kubernetes_rate.get_or_init(|| 0.7 * sustained))
}

/// Whether the server kept up with the rate: at the end, fewer calls were waiting than it answers
/// in half a second.
fn is_sustained(outcome: &Outcome) -> bool {
    outcome.failed() == 0 && (outcome.unsent as f64) < 0.5 * outcome.throughput
}

fn run_long(setup: &Setup) -> Result<Sample, String> {
    let rate = rate(setup)?;
    let saved = Saved::create(setup, Target::Quoin)?;
    let server = saved.data.start()?;
    let (outcome, (first, later)) = while_running(
        |ended| largest_sizes(&server, ended),
        || saved.load(&server, rate, LONG),
    )?;
    if let Some((failure, count)) = outcome.errors.first() {
        return Err(format!("{failure} ({count} times)"));
    }
    Ok(Sample {
        figures: later,
        undisturbed: first,
        load: format!("{rate:.0} changes/s for half an hour: RssAnon, and the blocks of all files"),
        ..Sample::default()
    })
}

/// Returns the largest memory and disk space of the first minutes, and those of the time after them.
fn largest_sizes(server: &Server, ended: &AtomicBool) -> Result<(Figures, Figures), String> {
    let begin = Instant::now();
    let mut first = Figures::new();
    let mut later = Figures::new();
    while !ended.load(Ordering::Relaxed) {
        let part = if begin.elapsed() < FIRST {
            &mut first
        } else {
            &mut later
        };
        let memory = (Figure::Memory, server.anonymous_bytes()?);
        for (figure, bytes) in [memory, (Figure::DiskSpace, disk_space(server.directory()))] {
            let largest = part.entry(figure).or_default();
            *largest = largest.max(bytes as f64);
        }
        std::thread::sleep(Duration::from_millis(100));
    }
    Ok((first, later))
}

/// Returns the space of all files below a directory in bytes. Files may disappear meanwhile.
fn disk_space(directory: &Path) -> u64 {
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
    let space = entries.map(|entry| match entry.metadata() {
        Ok(metadata) if metadata.is_dir() => disk_space(&entry.path()),
        Ok(metadata) => metadata.blocks() * 512,
        Err(_) => 0,
    });
    space.sum()
}

impl Saved {
    fn create(setup: &Setup, target: Target) -> Result<Saved, String> {
        let create = |server| kubernetes::create(&KubernetesPlan::new(server));
        let (data, cluster) = setup.save_written(target, 1, create)?;
        Ok(Saved { data, cluster })
    }

    fn load(&self, server: &Server, rate: f64, duration: Duration) -> Result<Outcome, String> {
        let plan = KubernetesPlan {
            rate,
            duration,
            ..KubernetesPlan::new(server.address())
        };
        kubernetes::load(&plan, &self.cluster)
    }
}
