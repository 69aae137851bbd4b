//! Pages of the tree that are not in memory.

/// While all pages seem to be in memory, samples of the work are probed, with this pause. It is
/// longer than the time between the requests of an ordinary load, which would otherwise all be probed.
pub const SAMPLE_MS: u64 = 16;
/// Samples that make no system call follow each other up to this number. Otherwise the first work of
/// each turn would hide what follows it.
pub const SAMPLES_IN_A_ROW: u8 = 4;
/// A sample looks at this many pages at most.
pub const SAMPLE_VISITS: u64 = 64;
/// The pause after a sample for each system call that it has made: some hundred times its cost.
pub const SAMPLE_PAUSE_US_PER_QUESTION: u64 = 200;
/// After a probe has found a missing page, all work is probed for at most this long.
pub const PROBE_ALL_MS: u64 = 5_000;
/// That time ends early once probes have looked at this many pages without finding another missing one. Such rare
/// misses cost a busy worker less than the probes do.
pub const PROBE_ALL_VISITS: u64 = 1 << 18;
/// Such a probe looks at this many pages at most: enough for a look-up of thousands of keys that a command deletes.
pub const PROBE_VISITS: u64 = 32_768;
/// For how long a page that was in memory is assumed to stay there.
pub const SEEN_PAGES_MS: u64 = 50;
/// A load takes no further work once it has this many pages.
pub const PAGES_PER_LOAD: u64 = 4_096;
/// While a front has this many bytes of parked requests, further reads block at missing pages.
pub const COLD_READ_BYTES: usize = 16 << 20;
/// Work that has waited for this many loads goes on, and blocks if it must. A look-up needs one load
/// for each level of a tree, and one at an old revision follows some tens of links.
pub const LOADS_PER_WAIT: u8 = 64;
/// The same for the lagging watches of a stream.
pub const LOADS_PER_LAGGARD: u8 = 32;
/// The same for live watches, for which the purge waits only a short time.
pub const LOADS_PER_HEAD: u8 = 12;
