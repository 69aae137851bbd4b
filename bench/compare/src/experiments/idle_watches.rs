//! Many idle watches: their memory, and their effect on the rate of puts.

use super::Experiment;
use super::pair::Pair;
use crate::figure::{Figure, Sample};
use crate::setup::Setup;
use quoin_bench::options::{Options, Target};
use quoin_bench::report::format_count;
use quoin_bench::watching::WatchLoad;

pub const IDLE_WATCHES: Experiment = Experiment::alone("idle-watches", round);

/// The number of connections that carry the watches.
const CONNECTIONS: usize = 100;

/// The number of writes while the watches are idle.
const WRITES: u64 = 2_000_000;

fn round(setup: &Setup) -> Result<Sample, String> {
    let pair = Pair::start(setup)?;
    let server = &pair.disturbed;
    let watches = setup.sizes.many / CONNECTIONS as u64;
    let total = CONNECTIONS as u64 * watches;
    let plan = |watches: u64| {
        let mut writes = Options::plain(Target::Quoin, server.address());
        writes.keys = CONNECTIONS as u64 * watches;
        WatchLoad::FanOut.plan(writes, CONNECTIONS, watches)
    };
    // First one watch on each connection. The memory for these is subtracted below.
    let few = quoin_bench::watching::open(&plan(1))?;
    let least = server.settled_memory()?;
    let many = quoin_bench::watching::open(&plan(watches))?;
    let most = server.settled_memory()?;
    // Closes the connections of `few`, whose memory was subtracted. Those of `many` stay open.
    drop(few);
    let each = most.saturating_sub(least) as f64 / total as f64;
    let load = format!(
        "RssAnon of {} watches of a key each, beyond their {CONNECTIONS} connections; puts \
         50x32 of other keys, and as many on a server without watches, in turns",
        format_count(total as f64)
    );
    let sample = pair.put_in_turns(WRITES, &load)?;
    drop(many);
    Ok(sample.with(Figure::MemoryEach, each))
}
