//! Reads of keys that are being overwritten, so that many changes are in the write buffer.

use super::{Experiment, Round};
use crate::figure::Sample;
use crate::launch::Mode;
use crate::load::DataSet;
use crate::setup::Setup;
use crate::tools::ours;
use quoin_bench::background::while_running;
use quoin_bench::options::{Options, Stop, Target, Workload};

/// Ranges with their values.
pub const VALUES: Experiment = Experiment::prepared("range-values", |setup, _| {
    prepare(setup, Workload::Range, false)
})
.in_group("range");

/// Ranges of keys alone.
pub const KEYS: Experiment = Experiment::prepared("range-keys", |setup, _| {
    prepare(setup, Workload::Range, true)
})
.in_group("range");

/// Gets of single keys.
pub const GETS: Experiment =
    Experiment::prepared("range-get", |setup, _| prepare(setup, Workload::Get, false))
        .in_group("range");

fn prepare(setup: &Setup, workload: Workload, keys_only: bool) -> Result<Round<'_>, String> {
    let server = setup.start_with(Target::Quoin, Mode::Usual, DataSet::SMALL)?;
    server.settle()?;
    Ok(Box::new(move || {
        let base = Options {
            stop: Stop::After(setup.span),
            ..server.puts(DataSet::SMALL, 4, 4)
        };
        let puts = Options {
            rate: Some(10_000.0),
            in_flight: 64,
            ..base.clone()
        };
        let (name, connections, in_flight) = match workload {
            Workload::Get => ("gets", 50, 32),
            _ => ("ranges of 100 keys", 4, 4),
        };
        let ranges = Options {
            workload,
            connections,
            in_flight,
            range_keys: 100,
            keys_only,
            ..base
        };
        let (found, _) = while_running(|_| ours::run(&puts), || ours::run(&ranges))?;
        let load = format!("{name} {connections}x{in_flight}, beside 10 000 puts/s");
        Ok(Sample::of(load).with_all(found.figures))
    }))
}
