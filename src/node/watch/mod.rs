//! Watches: cursors over the history of changes, and the delivery of events.
//!
//! Each front has one [`Watches`]. Watches that are up to date (*live*) share one cursor, the
//! *head*. A turn reads the events after the head once, from a pinned root, and looks up in an
//! index (`groups` module) which watches match each event. It passes the events, in place, to the
//! [`WatchSink`], which encodes them once for all these watches.
//!
//! A watch lags if it starts in the past, or if its client does not keep up. It then has a cursor
//! of its own and is in its stream's list of laggards. Laggards are served in turns of bounded
//! length, and become live again when they reach the head. Events are never queued for a watch, so
//! a stalled watch costs no more than an idle one.
//!
//! No request makes a turn long. If too many live watches match an event, they are turned into
//! laggards, a limited number in each turn (`demotion` module). A revision that is too large to be
//! encoded in one turn is encoded over several (`large_revisions` module), and ended watches are
//! removed over several.
//!
//! This module does not depend on a wire format. `O` identifies the owner of a stream for the
//! front.

mod chunked_delivery;
mod decompression;
mod demotion;
mod filter;
mod group;
mod groups;
mod history;
mod ids;
mod index;
mod interest;
mod intervals;
mod lag;
mod laggards;
mod large_revisions;
mod limits;
mod listing;
mod lists;
mod live;
mod pace;
mod positions;
mod progress;
mod registry;
mod runs;
mod sink;
mod sleep;
mod stream;
mod turn;

#[cfg(test)]
mod tests;

pub use filter::WatchFilter;
pub use ids::StreamId;
pub use limits::{Budget, WatchLimits, WatchTurnLimits};
pub use listing::WatchedKeys;
pub use registry::{WatchConfig, WatchCounts, Watches};
pub use sink::{EventBatch, NextRead, Pages, TooLarge, WatchSink, event_bytes};
