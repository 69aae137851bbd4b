//! Throughput and p99 of puts against the server's cores, for as many as this machine has.
//!
//! The row `scaling` keeps a quarter of the physical cores, at least one, for the load. The server gets 1, 2,
//! 4, ... of the other CPUs, SMT siblings last, and finally shares the whole machine with the load. The row
//! prints each step, marks those in which the load tool was the bottleneck, and draws them in `scaling.svg`
//! in the directory of `--data` (`build/compare-data`). With `--json`, the field `scaling` has the steps.

use std::time::Duration;

use super::Experiment;
use crate::figure::{Figure, Sample};
use crate::launch::{Mode, ThreadLayout};
use crate::load::DataSet;
use crate::scaling_curve::ScalingPoint;
use crate::setup::Setup;
use crate::tools::ours;
use quoin_bench::cores;
use quoin_bench::cores::partition::{self, Partition};
use quoin_bench::cores::topology::Topology;
use quoin_bench::options::{Options, Stop, Target};

/// The name of the row.
pub const GROUP: &str = "scaling";

/// Native puts on a new server for each number of cores. The row compares all cores with one.
pub const PUT: Experiment = Experiment::alone(GROUP, measure_curve);

fn measure_curve(setup: &Setup) -> Result<Sample, String> {
    let steps = partition::scaling_steps(&Topology::read());
    let points = steps.iter().map(|step| measure_point(setup, step));
    let points = points.collect::<Result<Vec<_>, _>>()?;
    let (one, all) = (points[0], points[points.len() - 1]);
    let load = format!("put 50x32 with --threads {}", steps[0].load_threads);
    Ok(Sample {
        scaling: points,
        ..Sample::of(load).compared(Figure::Rate, all.throughput, one.throughput)
    })
}

fn measure_point(setup: &Setup, step: &Partition) -> Result<ScalingPoint, String> {
    let cpus = &step.servers[0];
    let setup = setup.with_layout(ThreadLayout {
        cores: Some(cpus.clone()),
        ..ThreadLayout::default()
    });
    let server = setup.start_with(Target::Quoin, Mode::Usual, DataSet::SMALL)?;
    server.settle()?;
    let puts = Options {
        threads: step.load_threads,
        warmup: Duration::from_millis(500),
        stop: Stop::After(setup.span),
        ..server.puts(DataSet::SMALL, 50, 32)
    };
    let outcome = cores::run_on(&step.load, || quoin_bench::run::run(&puts))?;
    let found = ours::result(&outcome)?;
    Ok(ScalingPoint {
        cores: cpus.len(),
        throughput: found.rate(),
        p99_us: found.figures[&Figure::P99],
        shares_cores: step.is_shared(),
        tool_was_limit: outcome.tool_was_limit(),
    })
}
