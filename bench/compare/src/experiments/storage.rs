//! The storage engine alone, compared with LMDB, and the disk space that it uses.

use super::{Experiment, Round};
use crate::figure::{Figure, Sample};
use crate::load::Side;
use crate::setup::Setup;
use quoin_bench::report::format_count;
use quoin_bench::storage::{BoxError, LoadedStore, Options, measure_space};

/// The experiment with 100,000 keys.
pub const STORAGE: Experiment =
    Experiment::prepared("storage", |setup, side| prepare(setup, side, 100_000)).in_process();

/// The experiment with ten million keys.
pub const STORAGE_LARGE: Experiment = Experiment::prepared("storage-large", |setup, side| {
    prepare(setup, side, 10_000_000)
})
.in_process();

/// The disk space of a tree whose keys are overwritten repeatedly. All rounds together are one
/// measurement, because the tree keeps growing over several of them.
pub const OVERWRITE: Experiment = Experiment::once("overwrite", |setup| {
    let mut options = Options::with_keys(100_000, &setup.data);
    options.rounds = setup.rounds;
    let (most, live) = measure_space(&options).map_err(text)?;
    let load = "the most blocks of the tree file; compacted down to the live keys";
    Ok(Sample::of(load).compared(Figure::DiskSpace, most as f64, live as f64))
})
.in_process();

fn prepare(setup: &Setup, side: Side, keys: u64) -> Result<Round<'_>, String> {
    let name = match side {
        Side::Lmdb => "lmdb",
        _ => "quoin",
    };
    let options = Options::with_keys(keys, &setup.data);
    let mut store = LoadedStore::open(name, &options).map_err(text)?;
    Ok(Box::new(move || {
        let found = store.measure().map_err(text)?;
        let load = format!(
            "{} keys, 1000 puts a commit, no sync; gets of random keys of the newest state",
            format_count(keys as f64)
        );
        Ok(Sample::of(load)
            .with(Figure::Rate, found.puts)
            .with(Figure::GetRate, found.gets))
    }))
}

fn text(error: BoxError) -> String {
    error.to_string()
}
