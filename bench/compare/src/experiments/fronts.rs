//! What many fronts cost, compared with two. The figures are counts and CPU times, so a machine with
//! fewer cores than fronts can measure them.

use std::time::Duration;

use super::api_servers::ApiServers;
use super::{Experiment, Round, cpu, deployed};
use crate::figure::{Figure, Figures, Sample};
use crate::launch::{Mode, ThreadLayout};
use crate::load::{Call, DataSet, Side};
use crate::servers::Server;
use crate::setup::Setup;
use crate::sustained::scenario::EVENT_P99;
use crate::thread_figures;
use crate::tools::ours;
use quoin_bench::cores;
use quoin_bench::cores::topology::{self, Topology};
use quoin_bench::options::{Options, Stop, Target};
use quoin_bench::report::micros;
use quoin_bench::sustained::{SustainedPlan, Writes};

/// The name that selects all of these rows.
pub const GROUP: &str = "fronts";

/// 500 of kube-apiserver's updates a second on one member, beside quiet connections.
pub const UPDATES: Experiment = Experiment::prepared("fronts-update-cpu", updates).in_group(GROUP);

/// Native puts that saturate one member.
pub const PUTS: Experiment =
    Experiment::prepared("fronts-put-cpu", |setup, side| rounds(setup, side, puts)).in_group(GROUP);

/// The puts for each sync of a leader of three, while only one of its fronts is busy.
pub const BATCHING: Experiment = Experiment::prepared("fronts-batching", |setup, side| {
    rounds(setup, side, batching)
})
.in_group(GROUP);

/// More large puts at once than a cluster accepts. They must wait instead of failing.
pub const OVERLOAD: Experiment = Experiment::prepared("fronts-overload", |setup, side| {
    rounds(setup, side, overload)
})
.in_group(GROUP);

/// The lag of a watch, while writers on four fronts saturate the core that these share.
pub const WATCH_LAG: Experiment = Experiment::alone("fronts-watch-lag", watch_lag).in_group(GROUP);

/// As many fronts as fit on 32 cores beside the other threads.
const MANY_FRONTS: u16 = 26;

/// A lag grows with the time of the overload, so a shorter round could miss it.
const LAG_SPAN_MIN: Duration = Duration::from_secs(15);

/// Returns the settings of a side's servers.
fn setup_of(setup: &Setup, side: Side) -> Setup {
    let layout = |fronts| ThreadLayout {
        fronts: Some(fronts),
        ..ThreadLayout::default()
    };
    match side {
        Side::TwoFronts => setup.second().with_layout(layout(2)),
        _ => setup.with_layout(layout(MANY_FRONTS)),
    }
}

/// Returns rounds that each start their own servers, with the fronts of a side.
fn rounds(
    setup: &Setup,
    side: Side,
    round: fn(&Setup) -> Result<Sample, String>,
) -> Result<Round<'_>, String> {
    let setup = setup_of(setup, side);
    Ok(Box::new(move || round(&setup)))
}

fn updates(setup: &Setup, side: Side) -> Result<Round<'_>, String> {
    let servers =
        ApiServers::start(&setup_of(setup, side), side, 1, None)?.with_quiet_connections();
    // The checkpoints that follow the filling would outweigh this light load.
    servers.cluster.settle()?;
    let span = setup.span.max(deployed::SPAN_MIN);
    Ok(Box::new(move || {
        servers.read_stores()?;
        let mut sample = servers.update(Some(500.0), span)?.sample;
        sample.threads = thread_figures::by_kind(&sample.threads);
        Ok(sample)
    }))
}

fn puts(setup: &Setup) -> Result<Sample, String> {
    cpu::by_kind_of_thread(setup, Call::Put)
}

fn batching(setup: &Setup) -> Result<Sample, String> {
    const SYNCS: &str = "etcd_disk_wal_fsync_duration_seconds_count";
    let leader = setup.start_cluster(Target::Quoin, Mode::Usual, 3)?;
    let syncs = || {
        leader
            .metric(SYNCS)?
            .ok_or_else(|| format!("the leader has no metric {SYNCS}"))
    };
    let warm_up = leader.puts(DataSet::new(10_000, 10_000), 1, 200);
    ours::run(&warm_up)?;
    let before = syncs()?;
    let found = ours::run(&Options {
        stop: Stop::After(setup.span),
        ..warm_up
    })?;
    let puts_per_sync = found.requests as f64 / (syncs()? - before);
    Ok(
        Sample::of("puts for each sync: 1x200 of 10 KB on the leader of three")
            .with(Figure::Rate, found.rate())
            .with(Figure::PutsPerSync, puts_per_sync),
    )
}

fn overload(setup: &Setup) -> Result<Sample, String> {
    let leader = setup.start_cluster(Target::Quoin, Mode::Usual, 3)?;
    let outcome = quoin_bench::run::run(&Options {
        // The leader's limit applies to the fronts of all members together.
        endpoints: leader.members().map(Server::address).collect(),
        stop: Stop::Total(300),
        ..leader.puts(DataSet::new(300, 1_000_000), 150, 1)
    })?;
    let mut load = "failures among 300 puts: 150x1 of 1 MB on three members".to_owned();
    load.extend(outcome.errors.iter().map(|(why, _)| format!("; {why}")));
    Ok(Sample {
        // The median would hide failures in a minority of the rounds.
        doubt: (outcome.failed() > 0).then_some("some puts failed"),
        ..Sample::of(load).with(Figure::Failures, outcome.failed() as f64)
    })
}

fn watch_lag(setup: &Setup) -> Result<Sample, String> {
    // The replica gets the first core, and the fronts the second. On the fronts' core, the replica would
    // slow the writers enough to hide the lag.
    let cpus = topology::cpus(&Topology::read().cores);
    let (server_cpus, load_cpus) = match cpus.len() {
        0 | 1 => return Err("this row needs at least two CPUs".into()),
        2 => (&cpus[..], &cpus[..1]),
        _ => cpus.split_at(2),
    };
    let setup = setup.with_layout(ThreadLayout {
        cores: Some(server_cpus.to_vec()),
        fronts: Some(4),
        ..ThreadLayout::default()
    });
    let server = setup.start(Target::Quoin, Mode::Usual)?;
    let figures = watched_updates(&server, load_cpus, setup.span.max(LAG_SPAN_MIN))?;
    let load = "p99 of a watch's events beside 50x32 gRPC updates, with 4 fronts on one core";
    Ok(Sample::of(load).with_all(figures))
}

/// Fills a server, and sends 50 x 32 gRPC updates while one watch receives them with their previous
/// values. Returns the figures of both.
pub fn watched_updates(
    server: &Server,
    load_cpus: &[usize],
    duration: Duration,
) -> Result<Figures, String> {
    let plan = SustainedPlan {
        writes: Writes::Renew.options(Options {
            target: Target::Etcd,
            preload: true,
            ..server.puts(DataSet::new(100_000, Writes::Renew.value_size()), 50, 32)
        }),
        duration,
        overwrites: 0.0,
        // A compaction would cancel a late watch, whose lag would then be unknown.
        compact_every: None,
        period: Duration::from_secs(5),
        watch: true,
        data_dir: None,
        processes: Vec::new(),
    };
    let outcome = cores::run_on(load_cpus, || quoin_bench::sustained::run(&plan))?;
    let lag = outcome.event_p99.ok_or("the load had no watch")?;
    let mut figures = ours::result(&outcome.whole)?.figures;
    figures.insert(EVENT_P99, micros(lag));
    figures.extend(outcome.final_lag.map(|lag| (Figure::FinalLag, micros(lag))));
    Ok(figures)
}
