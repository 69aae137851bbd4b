//! Which thread runs on which core.
//!
//! A `placement` is a pure function of the `topology`, and of the `locks` of other servers. `pinning`
//! applies it to the threads of this process.
//!
//! So tests cover topologies that no test machine has, and a changed cpuset only requires a new placement.
//! Helper threads run in pools, sized by the number of idle cores. glommio also starts one thread beside each
//! worker, which never runs, and cannot be turned off.

mod locks;
pub mod pinning;
mod placement;
#[cfg(test)]
mod tests;
mod topology;

pub use locks::CoreLocks;
pub use placement::{CoreUse, Placement, PlacementOptions, ThreadCounts, ThreadRole};
pub use topology::{Cpu, format_list};
