//! Puts on small cloud volumes, whose budget the log shares with checkpoints and other background I/O.
//!
//! In the `volume` rows, each member has its own ext4 on a loop device, and a cgroup that limits its writes
//! (`blkio` in version 1, `io.max` in version 2). Like a cloud volume without a volatile cache, the device
//! gets no flushes. The limit applies once the filled store is checkpointed. Random puts then run in an open
//! loop for a minute; on quoin they continue to the end of a checkpoint, until each member has had two whole
//! ones, and the row fails if that takes four minutes. The rows need root. Runs with different `--data` can
//! share a machine.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant, SystemTime};

use serde_json::json;

use super::{Experiment, Round, pods};
use crate::figure::{Figure, Sample};
use crate::launch::Mode;
use crate::load::{DataSet, Side};
use crate::loop_volume::WriteLimit;
use crate::servers::Server;
use crate::setup::Setup;
use crate::tools::ours;
use quoin_bench::background::{sleep_until, while_running};
use quoin_bench::content::Content;
use quoin_bench::driver::{self, Task};
use quoin_bench::options::{Options, Stop, Target};
use quoin_bench::pacer::Pacer;
use quoin_bench::record::{Recorder, StatsCollector};
use quoin_bench::report::{Outcome, micros};
use quoin_bench::run::nanos;
use quoin_bench::workload::{Generator, Phase};

/// The name that selects all of these rows but [`PODS`].
pub const GROUP: &str = "volume";

/// One member with small values, at 500 IOPS.
pub const SINGLE: Experiment =
    Experiment::on_servers("volume-single", |setup, target| round(setup, target, KEYS))
        .in_group(GROUP);

/// Three members with objects and a compaction, at 500 IOPS.
pub const CLUSTER: Experiment = Experiment::on_servers("volume-cluster", |setup, target| {
    round(setup, target, OBJECTS)
})
.in_group(GROUP);

/// The same with fewer puts, at 120 IOPS and 25 MB/s.
pub const SMALL: Experiment = Experiment::on_servers("volume-small", |setup, target| {
    round(setup, target, SLOW_OBJECTS)
})
.in_group(GROUP);

/// `pods-max` at 125 MB/s. It is not in the group, because it needs a baseline.
pub const PODS: Experiment = Experiment::prepared("volume-pods", saturated);

/// A load, and the limit of each member.
#[derive(Clone, Copy)]
struct Case {
    data: DataSet,
    /// Random puts after the keys are written, which leave scattered revisions to compact.
    overwrites: Option<u64>,
    /// Puts per second.
    rate: f64,
    compact_after: Option<Duration>,
    limit: WriteLimit,
}

const KEYS: Case = Case {
    data: DataSet::new(300_000, 256),
    overwrites: None,
    rate: 100.0,
    compact_after: None,
    limit: WriteLimit {
        operations: Some(500),
        bytes: None,
    },
};

const OBJECTS: Case = Case {
    data: DataSet {
        members: 3,
        ..DataSet::new(30_000, 4096)
    },
    overwrites: Some(30_000),
    compact_after: Some(Duration::from_secs(20)),
    ..KEYS
};

const SLOW_OBJECTS: Case = Case {
    rate: 20.0,
    limit: WriteLimit {
        operations: Some(120),
        bytes: Some(25_000_000),
    },
    ..OBJECTS
};

/// The least time of a round.
const SPAN_MIN: Duration = Duration::from_secs(60);
/// The longest wait for checkpoints.
const CHECKPOINT_TIMEOUT: Duration = Duration::from_secs(240);
/// The interval at which the metrics are read meanwhile.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

const CHECKPOINTS: &str = "quoin_checkpoint_duration_seconds_count";
const LEADER_CHANGES: &str = "etcd_server_leader_changes_seen_total";

fn round(setup: &Setup, target: Target, case: Case) -> Result<Sample, String> {
    let cluster = setup
        .with_volumes()
        .start_cluster(target, Mode::Usual, case.data.members)?;
    let puts = Options {
        rate: Some(case.rate),
        ..cluster.puts(case.data, 16, 32)
    };
    quoin_bench::sustained::fill(&puts)?;
    if let Some(count) = case.overwrites {
        ours::run(&Options {
            rate: None,
            stop: Stop::Total(count),
            seed: puts.seed + 1,
            ..puts.clone()
        })?;
    }
    settle_and_limit(&cluster, case.limit)?;

    let writes = Growth::of(&cluster, |member| Ok(member.volume()?.writes()? as f64))?;
    let changes = Growth::of(&cluster, |member| counter(member, LEADER_CHANGES))?;
    let compact = |ended: &AtomicBool| match case.compact_after {
        Some(pause) if sleep_until(Instant::now() + pause, ended) => cluster.compact(),
        _ => Ok(()),
    };
    let ((checkpoints, ()), outcome) = put_during(&puts, || {
        while_running(compact, || {
            let least = SPAN_MIN / if setup.is_brief { 2 } else { 1 };
            span_checkpoints(&cluster, setup.span.max(least))
        })
    })?;

    let mut load = format!("{} puts a second for {:.0} s", case.rate, outcome.seconds);
    if target == Target::Quoin {
        load += &format!(", in which {checkpoints} checkpoints ended");
    }
    let mut sample = Sample::of(load);
    if let Some((failure, _)) = outcome.errors.first() {
        sample.load += &format!("; {} failed: {failure}", outcome.failed());
        sample.doubt = Some("some puts failed");
    }
    let latencies = [
        (Figure::P50, 50.0),
        (Figure::P99, 99.0),
        (Figure::Max, 100.0),
    ];
    Ok(sample
        .with_all(latencies.map(|(figure, at)| (figure, micros(outcome.percentile(at)))))
        .with(
            Figure::WritesPerPut,
            writes.most()? / outcome.good.max(1) as f64,
        )
        .with(Figure::LeaderChanges, changes.most()?))
}

fn saturated(setup: &Setup, side: Side) -> Result<Round<'_>, String> {
    let servers = pods::start(&setup.with_volumes(), side, 3, Content::Objects)?;
    let limit = WriteLimit {
        operations: None,
        bytes: Some(125_000_000),
    };
    settle_and_limit(&servers.cluster, limit)?;
    Ok(Box::new(move || {
        servers.warm_up()?;
        let measured = servers.update(None, setup.span.max(SPAN_MIN))?;
        // The other side's volumes are on the same disk.
        settle(&servers.cluster)?;
        Ok(measured.sample)
    }))
}

/// Limits each member once the earlier writes have reached its store's file.
fn settle_and_limit(cluster: &Server, limit: WriteLimit) -> Result<(), String> {
    settle(cluster)?;
    cluster
        .members()
        .try_for_each(|member| member.volume()?.limit(member.process(), limit))
}

/// Waits until each member has ended a checkpoint that began after this call.
fn settle(cluster: &Server) -> Result<(), String> {
    if cluster.target() != Target::Quoin {
        return cluster.wait_for_checkpoints();
    }
    let ended = Growth::of(cluster, |member| counter(member, CHECKPOINTS))?;
    poll("the store has not settled", CHECKPOINT_TIMEOUT, || {
        // An idle server begins no checkpoint.
        cluster.call("kv/put", &json!({"key": "AA=="}))?;
        Ok(ended.least()? >= 2.0)
    })
}

/// Waits for `span`, and on quoin until the end of a checkpoint after which each member has had two whole
/// ones. Returns how many have ended on each member.
fn span_checkpoints(cluster: &Server, span: Duration) -> Result<f64, String> {
    if cluster.target() != Target::Quoin {
        std::thread::sleep(span);
        return Ok(0.0);
    }
    let ended = Growth::of(cluster, |member| counter(member, CHECKPOINTS))?;
    std::thread::sleep(span);
    // The first one may have begun before the load.
    let wanted = (ended.least()? + 1.0).max(3.0);
    poll(
        "the load has not ended",
        CHECKPOINT_TIMEOUT - SPAN_MIN,
        || Ok(ended.least()? >= wanted),
    )?;
    Ok(wanted)
}

/// Waits until `has_checkpoints` returns true. The error after the timeout begins with `failure`.
fn poll(
    failure: &str,
    timeout: Duration,
    has_checkpoints: impl Fn() -> Result<bool, String>,
) -> Result<(), String> {
    let deadline = Instant::now() + timeout;
    while !has_checkpoints()? {
        if Instant::now() > deadline {
            return Err(format!(
                "{failure} in time: a member had too few checkpoints"
            ));
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}

/// Runs a load for as long as `body` takes; returns the results of both.
fn put_during<T>(
    options: &Options,
    body: impl FnOnce() -> Result<T, String>,
) -> Result<(T, Outcome), String> {
    let mut worker = driver::connect(options, 0)?;
    let collector = StatsCollector::new(nanos(Duration::from_secs(1)));
    let stop = Arc::new(AtomicBool::new(false));
    let (began, origin) = (SystemTime::now(), Instant::now());
    let task = Task {
        options: Arc::new(options.clone()),
        phase: Phase::Load,
        generator: Generator::new(options, Phase::Load, 0),
        pacer: Pacer::until(options.rate, stop.clone()),
        recorder: Recorder::new(collector.clone(), 0, u64::MAX),
        origin,
    };
    let (result, ()) = while_running(
        move |_| worker.run(task),
        || {
            let result = body();
            stop.store(true, Ordering::Relaxed);
            result
        },
    )?;
    let outcome = Outcome::new(
        options,
        &mut collector.totals(),
        nanos(origin.elapsed()),
        began,
    );
    Ok((result, outcome))
}

fn counter(member: &Server, name: &str) -> Result<f64, String> {
    member
        .metric(name)?
        .ok_or_else(|| format!("the server has no metric {name}"))
}

/// Reads a counter of a member.
type Read = fn(&Server) -> Result<f64, String>;

/// How much a counter has grown on each member since this was created.
struct Growth<'a> {
    read: Read,
    before: Vec<(&'a Server, f64)>,
}

impl<'a> Growth<'a> {
    fn of(cluster: &'a Server, read: Read) -> Result<Growth<'a>, String> {
        let before = cluster.members().map(|member| Ok((member, read(member)?)));
        let before = before.collect::<Result<_, String>>()?;
        Ok(Growth { read, before })
    }

    fn least(&self) -> Result<f64, String> {
        self.fold(f64::INFINITY, f64::min)
    }

    fn most(&self) -> Result<f64, String> {
        self.fold(0.0, f64::max)
    }

    fn fold(&self, first: f64, choose: fn(f64, f64) -> f64) -> Result<f64, String> {
        self.before
            .iter()
            .try_fold(first, |chosen, (member, before)| {
                Ok(choose(chosen, (self.read)(member)? - before))
            })
    }
}
