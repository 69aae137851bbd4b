//! Measures the storage engine alone: quoin's revisions on its tree compared with LMDB, in one
//! process and without a sync at commit; and the disk space that steady overwriting uses.

pub mod bars;
mod engine;
#[cfg(feature = "lmdb")]
#[expect(unsafe_code, reason = "LMDB maps its file")]
mod lmdb;
mod loaded;
mod options;
mod overwrite;
mod store;

use crate::spread::spread;

pub use loaded::{LoadedStore, Throughput};
pub use options::{Options, StorageArgs};
pub use overwrite::{measure_space, overwrite};
pub use store::BoxError;

/// Measures both stores, or one, in turn; returns `false` if a requested bar is missed.
pub fn compare(args: &StorageArgs) -> Result<bool, BoxError> {
    let options = Options::from_args(args);
    let names = options
        .only
        .as_deref()
        .map_or(vec!["quoin", "lmdb"], |name| vec![name]);
    let mut stores = Vec::new();
    for name in names {
        stores.push((LoadedStore::open(name, &options)?, Vec::new()));
    }
    for round in 0..options.rounds {
        // A different store begins in each round.
        for turn in 0..stores.len() {
            let at = (turn + round) % stores.len();
            let (store, figures) = &mut stores[at];
            figures.push(store.measure()?);
        }
    }
    let [(_, ours), (_, theirs)] = &stores[..] else {
        return Ok(true);
    };
    let (put, get, put_bar) = if options.keys >= 5_000_000 {
        ("storage-large-put", "storage-large-get", bars::LARGE_PUT)
    } else {
        ("storage-put", "storage-get", bars::PUT)
    };
    let puts = meets_bar(put, ours, theirs, |found| found.puts, put_bar);
    let gets = meets_bar(get, ours, theirs, |found| found.gets, bars::GET);
    Ok(!args.bars || (puts && gets))
}

/// Prints the medians of both sides, and the median and the spread of the rounds' ratios; returns
/// whether the bar is reached.
fn meets_bar(
    what: &str,
    ours: &[Throughput],
    theirs: &[Throughput],
    figure: fn(&Throughput) -> f64,
    bar: f64,
) -> bool {
    let ratios = std::iter::zip(ours, theirs).map(|(a, b)| figure(a) / figure(b));
    let median = |side: &[Throughput]| spread(side.iter().map(figure)).map(|it| it.median);
    let (Some(ratio), Some(ours), Some(theirs)) = (spread(ratios), median(ours), median(theirs))
    else {
        return false;
    };
    let met = ratio.median >= bar;
    println!(
        "{what}: {ours:.0} quoin, {theirs:.0} lmdb; ratio {:.2} ({:.2} to {:.2}), bar {bar}: {}",
        ratio.median,
        ratio.min,
        ratio.max,
        if met { "met" } else { "missed" }
    );
    met
}
