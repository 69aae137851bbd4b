//! Watches: cursors over the history of changes, and the delivery of events.
//!
//! Each front has one [`Watches`]. Watches that are up to date (*live*) share one cursor, the
//! *head*. A turn reads the events after the head once, from a pinned root, and looks up in an
//! index (`groups` module) which watches match each event. It passes the events, in place, to the
//! [`WatchSink`], which encodes them once for all these watches.
//!
//! A watch lags if it starts in the past, or if its client does not keep up. Laggards share passes over the
//! history, whose events find them by index, too (`passes` module). Those that cannot follow a pass have a cursor of
//! their own, and their stream reads for them (`laggards` module). All become live when they reach the head. Events
//! are never queued for a watch, so a stalled watch costs no more than an idle one.
//!
//! No request makes a turn long. If too many live watches match an event, they are turned into
//! laggards, a limited number in each turn (`demotion` module). A revision that is too large to be
//! encoded in one turn is encoded over several (`large_revisions` module), and ended watches are
//! removed over several.
//!
//! This module does not depend on a wire format. `O` identifies the owner of a stream for the
//! front.

mod ahead;
mod chunked_delivery;
mod decompression;
mod demotion;
mod group;
mod groups;
mod head;
mod history;
mod ids;
mod index;
mod interest;
mod intervals;
mod lag;
mod laggard_queue;
mod laggards;
mod large_revision_queue;
mod large_revisions;
mod limits;
mod listing;
mod lists;
mod live;
mod overdue;
mod passes;
mod positions;
mod progress;
mod progress_schedule;
mod registry;
mod runs;
mod shared_catch_up;
mod sink;
mod sleep;
mod stream;
mod turn;

#[cfg(test)]
mod tests;

pub use ids::StreamId;
pub use limits::{Budget, WatchLimits, WatchTurnLimits};
pub use listing::WatchedKeys;
pub use registry::{WatchConfig, WatchCounts, Watches};
pub use sink::{EventBatch, NextRead, Pages, TooLarge, WatchSink, event_bytes};
