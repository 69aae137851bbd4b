//! Serves the reads that have passed the gate, from the newest published root.
//!
//! - A *get* reads one key, and is the commonest request. `get` defines it, and `serve_gets` answers it.
//! - `serve_ranges` takes all other ranges and read-only transactions, and the gets whose pair is missing, long or not
//!   in memory. `ranges` reads and encodes them; a long response continues in `response_streams`.
//!
//! Unless it is serializable or this member is alone, a read first waits in `parking` for a read barrier. A range may
//! also wait there for pages or memory, and start over: `call` is what it keeps meanwhile, and `attempts` parks it.

mod attempts;
pub mod call;
pub mod get;
pub mod ranges;
mod serve_gets;
mod serve_ranges;
