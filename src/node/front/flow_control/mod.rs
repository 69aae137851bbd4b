//! Decides how much of a front each client gets. The `scheduler` divides the front's time, `turn` measures what
//! requests cost, and `write_window` limits how many the member may have unanswered.
//!
//! These parts only keep accounts. A connection that exceeds them pauses in `connections::flow`, and a request that
//! the front has already accepted waits in `waiting`.

pub mod fair_queue;
pub mod recent;
pub mod scheduler;
pub mod turn;
pub mod write_window;
