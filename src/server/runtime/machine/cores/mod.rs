//! Which thread runs on which core.
//!
//! A `placement` is a pure function of the `topology`, and of the `claims` of other servers. `pinning` applies it
//! to the threads of this process.

mod claims;
pub mod pinning;
mod placement;
#[cfg(test)]
mod tests;
mod topology;

pub use claims::CoreClaims;
pub use placement::{CoreUse, Placement, PlacementOptions, Role, ThreadCounts};
pub use topology::{Cpu, format_list};
