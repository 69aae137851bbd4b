//! The loads that rows measure.

use super::row::Measurement;
use crate::load::{Call, DataSet, Load, Tool};

/// Returns a closed loop in which each side is driven in its own protocol.
pub const fn load(call: Call, connections: usize, each: usize) -> Measurement {
    by(Tool::Any, call, connections, each)
}

/// Returns a closed loop in which the same tool drives both sides.
pub const fn by(tool: Tool, call: Call, connections: usize, each: usize) -> Measurement {
    Measurement::Load(Load::new(call, tool, connections, each))
}

/// Puts with 50 x 8 in flight, by the size of their values, over keys that were written `versions`
/// times each.
pub const fn put_values(value_size: usize, versions: u64) -> Measurement {
    // Large values need fewer keys, so that each server can write and copy its data in seconds.
    let keys = if value_size > 4096 { 10_000 } else { 100_000 };
    Measurement::Load(Load {
        data: DataSet {
            versions,
            ..DataSet::new(keys, value_size)
        },
        ..Load::new(Call::Put, Tool::Any, 50, 8)
    })
}

/// Puts of 800 B at 3000/s, with a compaction every 20 s, over keys that were written `versions`
/// times each.
pub const fn steady_puts(seconds: u64, versions: u64) -> Measurement {
    Measurement::Load(Load {
        rate: Some(3000),
        seconds: Some(seconds),
        compact_every: Some(20),
        data: DataSet {
            versions,
            ..DataSet::new(100_000, 800)
        },
        ..Load::new(Call::Put, Tool::Any, 50, 8)
    })
}

/// Returns the same load on the leader of a cluster of three, or on a follower.
pub const fn cluster(measurement: Measurement, on_follower: bool) -> Measurement {
    let Measurement::Load(mut load) = measurement else {
        panic!("only loads run on clusters");
    };
    load.data.members = 3;
    load.on_follower = on_follower;
    Measurement::Load(load)
}

/// Watches of a key each, while 10 000 writes a second change all keys in turn.
pub const WATCH: Measurement = Measurement::Load(Load {
    rate: Some(10_000),
    ..Load::new(Call::Watch, Tool::Any, 10, 100)
});
