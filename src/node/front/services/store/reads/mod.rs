//! Serves the reads that have passed the gate, from the newest published root.
//!
//! - A *get* reads one key, and is the commonest request. `gets` answers a run of them.
//! - `attempts` takes all other ranges and read-only transactions, and the gets whose pair is missing, long or not in
//!   memory. `ranges` reads and encodes them; a long response continues in `store::streams`.
//!
//! Unless it is serializable or this member is alone, a read is first parked until a read barrier has ended. A range may
//! also be parked for pages or memory, and then starts over from what `saved` has kept of it.

pub mod attempts;
pub mod gets;
pub mod ranges;
mod saved;
