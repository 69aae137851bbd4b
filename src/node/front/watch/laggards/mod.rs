//! Serves the watches that are behind the head.
//!
//! A laggard reads the history `in_pass` with others, or `alone` at the pace of its client. In both cases, `delivery`
//! sends its events and advances it. A revision with too many events for one turn takes the way of `large_revisions`.

pub mod alone;
mod chunked_delivery;
mod delivery;
pub mod in_pass;
pub mod large_revisions;
pub mod prepared;
