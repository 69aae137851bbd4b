//! What the front and the replica share: the `messages` between them, and what both read from the store.

#![forbid(unsafe_code)]

pub mod cluster_version;
pub mod counters;
pub mod loading;
pub mod membership;
pub mod messages;
pub mod roster;
pub mod waiters;
pub mod watch_filter;
