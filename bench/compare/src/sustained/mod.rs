//! Runs the sustained rows. Unlike the rows of `engine`, they have one round, and share their
//! stores between rows and sides.
//!
//! Only the second half of a run is measured. The same run produces the rows with these suffixes:
//!
//! | suffix | figure |
//! |---|---|
//! | `-p99` | p99 of the writes |
//! | `-bytes` | bytes that all processes wrote to the device, per write |
//! | `-file` | allocated blocks of the tree file, against the keys and the revisions that are not compacted |
//! | `-growth` | the file's largest size in the last quarter of the run, against that before |
//! | `-restart` | startup time after a kill immediately after the last write |
//! | `-slowest` | the throughput in the slowest period of the whole run |

mod kills;
pub mod scenario;
mod stores;

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::atomic::Ordering;
use std::time::Duration;

use super::figure::{Figure, Sample};
use super::launch::Mode;
use super::load::{DataSet, Side};
use super::rows::Row;
use super::samples::Samples;
use super::servers::Server;
use super::setup::Setup;
use super::tools::ours;
use quoin_bench::options::{Options, Stop, Target};
use quoin_bench::report::micros;
use quoin_bench::sustained::{Period, SustainedOutcome, SustainedPlan, Writes};
use quoin_bench::values::{fraction, number, positive_duration};
use scenario::{EVENT_P99, Scenario, Variant};
use stores::Stores;

/// The flags of the sustained rows.
#[derive(Debug, clap::Args)]
#[command(next_help_heading = "Rows 'sustained-*', 'million-nodes*' and 'put-cpu-10m'")]
pub struct SustainedFlags {
    /// Minimum duration for each side, except in 'sustained-kills'; 'put-cpu-10m' takes a third of
    /// it [default: 120; for the page, 40]
    #[arg(long, value_name = "N", value_parser = number::<u64>(1, 86_400))]
    sustained_seconds: Option<u64>,
    /// quoin's side continues until there were N puts for each key, except in those two rows
    #[arg(long, value_name = "N", default_value = "3", value_parser = fraction(0.0, 1e6))]
    overwrites: f64,
    /// Seconds between compactions, and between the lines of the report
    #[arg(long, value_name = "N", default_value = "10", value_parser = number::<u64>(1, 3600))]
    period: u64,
    /// Keys [default: those of each row]
    #[arg(long, value_name = "N", value_parser = number::<u64>(10_000, 1 << 32))]
    sustained_keys: Option<u64>,
    /// Duration of the row 'sustained-kills'
    #[arg(long, value_name = "TIME", default_value = "1h", value_parser = positive_duration)]
    kills_duration: Duration,
    /// Keeps the filled stores in this directory, and reuses those already there
    #[arg(long, value_name = "PATH")]
    stores: Option<PathBuf>,
}

/// Measures the sustained ones among the rows.
pub fn measure(setup: &Setup, flags: &SustainedFlags, rows: &[Row]) -> Result<Samples, String> {
    let stores = Stores::new(setup, flags.stores.as_deref())?;
    let mut samples = Samples::default();
    let mut done = BTreeSet::new();
    for row in rows {
        let Some(scenario) = row.scenario() else {
            continue;
        };
        let name = row.measurement.name();
        for side in row.sides() {
            if !done.insert((name.clone(), side)) || samples.failure(Side::Quoin, &name).is_some() {
                continue;
            }
            eprintln!("{name}: {}", side.name());
            let measure = |scenario| measure_side(setup.of(side).0, flags, &stores, scenario, side);
            let sample = match scenario.variant {
                Variant::MixedKeys => compare_with_short_keys(setup, scenario, measure),
                _ => measure(scenario),
            };
            // After a failure, the data and the logs stay until the next measurement.
            if sample.is_ok() {
                setup.clean();
            }
            samples.record(0, side, &name, sample);
            samples.record_memory(&name, setup.peak_memory.swap(0, Ordering::Relaxed));
        }
    }
    Ok(samples)
}

/// Measures a scenario with short keys only, and then as it is.
fn compare_with_short_keys(
    setup: &Setup,
    scenario: Scenario,
    measure: impl Fn(Scenario) -> Result<Sample, String>,
) -> Result<Sample, String> {
    let short = measure(Scenario {
        variant: Variant::Single,
        ..scenario
    })?;
    setup.clean();
    Ok(Sample {
        undisturbed: short.figures,
        ..measure(scenario)?
    })
}

fn measure_side(
    setup: &Setup,
    flags: &SustainedFlags,
    stores: &Stores<'_>,
    scenario: Scenario,
    side: Side,
) -> Result<Sample, String> {
    let Scenario {
        writes,
        keys,
        variant,
    } = scenario;
    let target = side.target().ok_or("this side has no server")?;
    let (members, mode) = match variant {
        Variant::Threads => (1, Mode::Flags(&["--fronts", "1"])),
        Variant::Cluster | Variant::Kills => (3, Mode::Usual),
        _ => (1, Mode::Usual),
    };
    let data = DataSet {
        members,
        key_sizes: variant.key_sizes(),
        ..DataSet::new(flags.sustained_keys.unwrap_or(keys), writes.value_size())
    };
    let seconds = if setup.is_brief { 40 } else { 120 };
    let duration = Duration::from_secs(flags.sustained_seconds.unwrap_or(seconds));
    if target == Target::Redis {
        return measure_redis(setup, data, duration);
    }
    let server = stores.start(setup, target, mode, data)?;
    let load = server.puts(data, 50, 32);
    let period = Duration::from_secs(flags.period);
    let mut plan = SustainedPlan {
        writes: writes.options(Options {
            quiet: false,
            uses_library: side == Side::RustClient,
            ..load.clone()
        }),
        duration,
        overwrites: if side == Side::Quoin {
            flags.overwrites
        } else {
            0.0
        },
        compact_every: Some(period),
        period,
        watch: writes == Writes::Renew,
        data_dir: Some(server.directory().join("data")),
        processes: server.members().map(|member| member.process()).collect(),
    };
    match variant {
        Variant::Single | Variant::LongKeys | Variant::MixedKeys | Variant::Cluster => {}
        Variant::Grpc => (plan.writes.target, plan.writes.in_flight) = (Target::Etcd, 8),
        Variant::Overload => plan.writes.target = Target::Etcd,
        Variant::Threads => {
            plan.duration /= 3;
            (plan.overwrites, plan.compact_every) = (0.0, None);
        }
        Variant::Kills => return kills::run(server, load, period, flags.kills_duration),
    }
    run_plan(&plan, server, side, variant)
}

/// Runs the load, and then measures a restart if the variant has one.
fn run_plan(
    plan: &SustainedPlan,
    mut server: Server,
    side: Side,
    variant: Variant,
) -> Result<Sample, String> {
    let outcome = quoin_bench::sustained::run(plan)?;
    // A peer that loses its watch has less work, so the comparison does not favour quoin.
    let doubt = (side == Side::Quoin && outcome.whole.failed() > 0).then_some("the watch failed");
    // The check of a watch gives the server time to rest, so a restart would show too little.
    let restarts = server.target() == Target::Quoin && variant == Variant::Single && !plan.watch;
    let restart = restarts.then(|| server.kill_and_resume()).transpose()?;
    let restart = restart.map(|took| (Figure::Seconds, took.as_secs_f64()));
    Ok(Sample {
        doubt,
        ..sample(outcome).with_all(restart)
    })
}

/// Measures the second half of a run of puts. Redis has no history to compact; it rewrites its log.
fn measure_redis(setup: &Setup, data: DataSet, duration: Duration) -> Result<Sample, String> {
    let server = setup.start_with(Target::Redis, Mode::Usual, data)?;
    let found = ours::run(&Options {
        warmup: duration / 2,
        stop: Stop::After(duration / 2),
        ..server.puts(data, 50, 32)
    })?;
    // A kill would leave the process of a rewrite running.
    server.terminate()?;
    Ok(Sample::of(format!("{} keys for {duration:?}", data.keys)).with_all(found.figures))
}

fn sample(sustained: SustainedOutcome) -> Sample {
    let (outcome, periods) = (sustained.whole, &sustained.periods);
    let half = Period::second_half(periods);
    let threads = half.threads_per_write();
    let figures = [
        (Figure::Rate, Some(half.rate())),
        (Figure::SlowestRate, Some(Period::slowest(periods))),
        (Figure::P99, Some(micros(half.p99()))),
        (EVENT_P99, sustained.event_p99.map(micros)),
        (Figure::BytesPerWrite, half.bytes_per_write()),
        (
            Figure::FileRatio,
            half.file.map(|file| file as f64 / half.retained as f64),
        ),
        (Figure::FileGrowth, Period::growth(periods)),
        (Figure::CpuTime, Some(threads.values().sum())),
        (Figure::ReplicaThread, threads.get("quoin-replica").copied()),
    ];
    let mut load = format!("{} keys for {} s", outcome.setting("keys"), half.until);
    for (name, value) in &outcome.extra_figures {
        if ["threads", "event p99"].contains(name) {
            load += &format!("; {name}: {value}");
        }
    }
    load.extend(outcome.errors.iter().map(|(why, _)| format!("; {why}")));
    let sample = Sample {
        threads,
        periods: outcome.periods,
        ..Sample::of(load)
    };
    sample.with_all(
        figures
            .into_iter()
            .filter_map(|(figure, value)| Some((figure, value?))),
    )
}
