//! Pages of the tree that are not in memory.

/// While all pages seem to be in memory, samples of the work are probed, with this pause. It is
/// longer than the time between the requests of an ordinary load, which would otherwise all be probed.
pub const SAMPLE_MS: u64 = 16;
/// A sample looks at this many pages at most.
pub const SAMPLE_VISITS: u64 = 64;
/// The time for which all work is probed ends early once probes have looked at this many pages without finding
/// another missing one. Such rare misses cost a busy worker less than the probes do.
pub const PROBE_ALL_VISITS: u64 = 1 << 18;
/// Work that has waited for this many loads goes on, and blocks if it must. A look-up needs one load
/// for each level of a tree, and one at an old revision follows some tens of links.
pub const LOADS_PER_WAIT: u8 = 64;
/// The same for the lagging watches of a stream.
pub const LOADS_PER_LAGGARD: u8 = 32;
/// The same for live watches, for which the purge waits only a short time.
pub const LOADS_PER_HEAD: u8 = 12;
