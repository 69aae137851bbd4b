//! Ranges over a million keys that were overwritten in random order. Values are stored by revision, so
//! those of neighbouring keys are far apart, and mostly outside the CPU's caches.

use std::time::Duration;

use super::{Experiment, Round};
use crate::figure::Sample;
use crate::launch::Mode;
use crate::load::DataSet;
use crate::setup::Setup;
use crate::thread_figures;
use crate::tools::ours;
use quoin_bench::options::{Options, Stop, Target, Workload};

/// The name that selects all of these rows.
pub const GROUP: &str = "scattered";

/// Ranges with their values.
pub const VALUES: Experiment =
    Experiment::prepared("scattered-values", |setup, _| prepare(setup, false)).in_group(GROUP);

/// Ranges of keys alone.
pub const KEYS: Experiment =
    Experiment::prepared("scattered-keys", |setup, _| prepare(setup, true)).in_group(GROUP);

const DATA: DataSet = DataSet::new(1_000_000, 256);

/// After this many random puts, only 2 % of the neighbouring keys still have neighbouring values.
const OVERWRITES: u64 = 2 * DATA.keys;

fn prepare(setup: &Setup, keys_only: bool) -> Result<Round<'_>, String> {
    let server = setup.start(Target::Quoin, Mode::Usual)?;
    let puts = Options {
        stop: Stop::Total(OVERWRITES),
        ..server.puts(DATA, 50, 32)
    };
    quoin_bench::sustained::fill(&puts)?;
    ours::run(&puts)?;
    server.settle()?;
    let ranges = Options {
        workload: Workload::Range,
        range_keys: 500,
        keys_only,
        stop: Stop::After(setup.span),
        ..server.puts(DATA, 4, 4)
    };
    let warm_up = Options {
        stop: Stop::After(Duration::from_secs(1)),
        ..ranges.clone()
    };
    Ok(Box::new(move || {
        server.mapped_files()?.read()?;
        ours::run(&warm_up)?;
        let (found, times) = server.time_threads(|| ours::run(&ranges))?;
        Ok(Sample {
            threads: thread_figures::by_kind(&times),
            ..Sample::of("ranges of 500 keys 4x4, among a million").with_all(found.figures)
        })
    }))
}
