//! Measures the disk space that steady overwriting uses, while compaction removes all but the live
//! keys.

use super::bars;
use super::engine::Engine;
use super::options::{Options, StorageArgs};
use super::store::{BoxError, VALUE_LEN};
use crate::keys::Rng;
use quoin_storage::mvcc::compact;
use std::time::Instant;

/// The number of commits between two checks of the file's size.
const SIZE_CHECK_COMMITS: u64 = 8;

/// Overwrites random keys, and prints how large the file gets; returns `false` if the bar was
/// requested and is missed.
pub fn overwrite(args: &StorageArgs) -> Result<bool, BoxError> {
    let (most, live) = measure_space(&Options::from_args(args))?;
    let worst = most as f64 / live as f64;
    let bar = 1.0 / bars::OVERWRITE;
    let met = worst <= bar;
    println!(
        "worst {worst:.2}, bar {bar}: {}",
        if met { "met" } else { "missed" }
    );
    Ok(met || !args.bars)
}

/// Overwrites random keys, with a compaction to the newest revision every few commits. Returns the
/// largest size of the tree file (the bytes of its allocated blocks), and the live bytes.
pub fn measure_space(options: &Options) -> Result<(u64, u64), BoxError> {
    let dir = options.dir()?;
    let mut engine = Engine::open(dir.path(), options.checkpoint_bytes)?;
    for batch in options.batches() {
        engine.commit(&batch, 0, 0)?;
    }
    // A key, a value, and the overhead of an event: what the quota counts.
    let live = options.keys * (24 + VALUE_LEN as u64 + quoin_storage::mvcc::EVENT_COST);
    let plain = options.keys * (24 + VALUE_LEN as u64);
    let mut random = Rng::new(7);
    let mut worst = 0;
    let mut batch = Vec::new();
    println!("live bytes: {:.1} MiB", live as f64 / (1 << 20) as f64);
    println!("    puts   puts/s  blocks MiB (most)  of live  of keys+values  all sizes in MiB");
    let mut commits = 0;
    for round in 1..=options.rounds {
        let mut left = options.puts;
        let mut most = 0;
        let started = Instant::now();
        while left > 0 {
            batch.clear();
            let size = left.min(options.batch as u64);
            batch.extend((0..size).map(|_| random.below(options.keys)));
            // The purge keeps up, because each step examines more events than a commit creates.
            engine.commit(&batch, round as u64, 2 * options.batch)?;
            if !engine.meta.purge_pending() {
                let newest = engine.meta.revision;
                compact(&mut engine.meta, newest)?;
            }
            left -= size;
            commits += 1;
            if commits % SIZE_CHECK_COMMITS == 0 || left == 0 {
                most = most.max(engine.file_bytes()?);
            }
        }
        let rate = options.puts as f64 / started.elapsed().as_secs_f64();
        let ratio = most as f64 / live as f64;
        println!(
            "{:>8} {rate:>8.0} {:>18.1} {ratio:>8.2} {:>15.2}  {}",
            round as u64 * options.puts,
            most as f64 / (1 << 20) as f64,
            most as f64 / plain as f64,
            engine.pages()?
        );
        worst = worst.max(most);
    }
    Ok((worst, live))
}
