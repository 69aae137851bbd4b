//! Latency against load, with each server in its own protocol. The figure is the highest throughput
//! within [`P99`].

use std::time::Duration;

use super::{Experiment, Round};
use crate::figure::{Figure, Sample};
use crate::launch::Mode;
use crate::load::{DataSet, Side};
use crate::setup::Setup;
use quoin_bench::options::Workload::{self, Get, Put};
use quoin_bench::options::{Options, Stop};
use quoin_bench::sweep::{self, SweepPlan};

/// Linearizable gets from one member.
pub const GET: Experiment =
    Experiment::prepared("sweep-get", |setup, side| prepare(setup, side, Get, 1)).in_group(GROUP);

/// Puts on one member.
pub const PUT: Experiment =
    Experiment::prepared("sweep-put", |setup, side| prepare(setup, side, Put, 1)).in_group(GROUP);

/// Linearizable gets from the leader of three members.
pub const CLUSTER_GET: Experiment = Experiment::prepared("sweep-cluster-get", |setup, side| {
    prepare(setup, side, Get, 3)
})
.in_group(GROUP);

/// Puts on the leader of three members.
pub const CLUSTER_PUT: Experiment = Experiment::prepared("sweep-cluster-put", |setup, side| {
    prepare(setup, side, Put, 3)
})
.in_group(GROUP);

const GROUP: &str = "sweep";

/// High enough that three members of etcd on a small machine have a step within it.
const P99: Duration = Duration::from_millis(50);

fn prepare(
    setup: &Setup,
    side: Side,
    workload: Workload,
    members: usize,
) -> Result<Round<'_>, String> {
    let target = side.target().ok_or("this side has no server")?;
    let data = DataSet {
        members,
        ..DataSet::SMALL
    };
    let server = setup.start_with(target, Mode::Usual, data)?;
    let plan = SweepPlan {
        load: Options {
            workload,
            warmup: Duration::from_millis(200),
            stop: Stop::After(setup.span),
            ..server.puts(data, 50, 32)
        },
        first_rate: 1000.0,
        max_rate: f64::INFINITY,
        factor: 2.0,
        refine: 3,
        p99: P99,
    };
    let cluster = if members == 1 {
        "one member"
    } else {
        "three members"
    };
    // The chart takes its heading from the part before the semicolon.
    let load = format!(
        "{}s, {cluster}; at most 50x32 in flight; the highest throughput with a p99 within {P99:?}",
        workload.name()
    );
    Ok(Box::new(move || {
        server.settle()?;
        for member in server.members() {
            member.mapped_files()?.read()?;
        }
        let curve = sweep::measure(&plan)?;
        let best = curve.best(&plan).map(|step| step.throughput);
        let sample = Sample {
            sweep: curve.steps,
            doubt: best.is_none().then_some("no step was within the p99"),
            ..Sample::of(&load).with(Figure::Rate, best.unwrap_or(0.0))
        };
        curve.failure.map_or(Ok(sample), Err)
    }))
}
