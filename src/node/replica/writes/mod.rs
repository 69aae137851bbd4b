//! The writes of the fronts, from their arrival at the replica until they are applied.

pub mod forwarding;
pub mod in_flight;
mod pacing;
pub mod proposals;
pub mod times;
