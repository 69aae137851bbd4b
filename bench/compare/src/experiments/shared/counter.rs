//! Adds to one key, against puts to many keys on the same server.

use std::time::Duration;

use super::GROUP;
use crate::experiments::Experiment;
use crate::figure::{Figure, Sample};
use crate::launch::Mode;
use crate::load::DataSet;
use crate::servers::Server;
use crate::setup::Setup;
use crate::tools::ours;
use quoin_bench::options::{Options, Stop, Target};

/// One member.
pub const SINGLE: Experiment =
    Experiment::on_servers("shared-add", |setup, target| measure(setup, target, 1)).in_group(GROUP);

/// The leader of three members.
pub const CLUSTER: Experiment = Experiment::on_servers("shared-cluster-add", |setup, target| {
    measure(setup, target, 3)
})
.in_group(GROUP);

/// The adds with one request in flight on each connection.
pub const ONE_EACH: Figure = Figure::RateOf("50x1");
/// The same with 32.
pub const PIPELINED: Figure = Figure::RateOf("50x32");

fn measure(setup: &Setup, target: Target, members: usize) -> Result<Sample, String> {
    let server = setup.start_cluster(target, Mode::Usual, members)?;
    let turn = setup.span / 5;
    let alone = |in_flight| adds(&load(&server, in_flight, turn * 2));
    match target {
        Target::Quoin => {
            ours::write_data_set(target, server.address(), DataSet::SMALL)?;
            let mut sample = Sample::of("adds to one key, and puts to 100 000 keys, in turns");
            for (figure, in_flight) in [(ONE_EACH, 1), (PIPELINED, 32)] {
                let (adds, puts) = in_turns(&load(&server, in_flight, turn))?;
                sample = sample.compared(figure, adds, puts);
            }
            Ok(sample)
        }
        Target::Redis => Ok(Sample::of("INCR")
            .with(ONE_EACH, alone(1)?)
            .with(PIPELINED, alone(32)?)),
        // More requests in flight would only add to those that lose.
        Target::Etcd => Ok(Sample::of("compare-and-swap").with(ONE_EACH, alone(1)?)),
    }
}

fn load(server: &Server, in_flight: usize, time: Duration) -> Options {
    Options {
        stop: Stop::After(time),
        warmup: time / 5,
        ..server.puts(DataSet::SMALL, 50, in_flight)
    }
}

fn adds(load: &Options) -> Result<f64, String> {
    Ok(ours::result(&quoin_bench::counter::run(load)?)?.rate())
}

/// Returns the rates of adds and of puts. In this order of the turns, a steady drift favours neither.
fn in_turns(load: &Options) -> Result<(f64, f64), String> {
    let first = adds(load)?;
    let puts = ours::run(load)?.rate().midpoint(ours::run(load)?.rate());
    Ok((first.midpoint(adds(load)?), puts))
}
