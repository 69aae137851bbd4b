//! Pages of the tree that are not in memory.

/// While all pages seem to be in memory, work is probed at most once in this time.
pub const SAMPLE_MS: u64 = 1;
/// Such a sample looks at this many pages at most.
pub const SAMPLE_VISITS: u64 = 64;
/// The pause after a sample for each system call that it has made: some hundred times its cost.
pub const SAMPLE_PAUSE_US_PER_QUESTION: u64 = 200;
/// After a probe has found a missing page, all work is probed for this long.
pub const PROBE_ALL_MS: u64 = 5_000;
/// Such a probe looks at this many pages at most.
pub const PROBE_VISITS: u64 = 16_384;
/// For how long a page that was in memory is assumed to stay there.
pub const SEEN_PAGES_MS: u64 = 50;
/// The number of runs of pages that are read together.
pub const RANGES_PER_LOAD: usize = 4_096;
/// Work that has waited for this many loads goes on, and blocks if it must. A look-up needs one load
/// for each level of a tree, and one at an old revision follows some tens of links.
pub const LOADS_PER_WAIT: u8 = 64;
