//! Watches: cursors over the history of changes, and the delivery of events.
//!
//! Each front has one [`Watches`]. Its `registry` knows the position of every watch, and makes all transitions between
//! positions; docs/internals/requests/watch.md has a picture. In each turn, two parts read events from the `history`
//! and pass them, in place, to the [`WatchSink`]:
//!
//! - `live` serves the watches that are up to date. They share one cursor, the *head*, so each event is read once, and
//!   the index of `groups` finds the watches that match it.
//! - `laggards` serves those that start in the past, or whose client has not kept up, until they reach the head. Events
//!   are never queued for a watch, so a stalled watch costs no more than an idle one.
//!
//! No request makes a turn long. If too many live watches match an event, they are turned into laggards, a limited
//! number in each turn. A revision that is too large to be encoded in one turn is encoded over several, and ended
//! watches are removed over several.
//!
//! This module does not depend on a wire format. `O` identifies the owner of a stream for the front.

mod collections;
mod feed;
mod groups;
mod history;
mod laggards;
mod limits;
mod live;
mod pace;
mod progress;
mod registry;
mod sink;
mod watches;

#[cfg(test)]
mod tests;

pub use collections::ids::StreamId;
pub use limits::{Budget, WatchConfig, WatchLimits, WatchTurnLimits};
pub use registry::{WatchCounts, WatchedKeys};
pub use sink::{EventBatch, NextRead, Pages, TooLarge, WatchSink, event_bytes};
pub use watches::Watches;
