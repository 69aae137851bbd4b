//! Clients that share a counter or a queue. Each load checks its result, and a round has several of them, so
//! each lasts only for a part of `--seconds`.

pub mod counter;
mod old_queue;
pub mod queue;

/// The name that selects all their rows.
const GROUP: &str = "shared";
