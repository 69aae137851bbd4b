//! The native connections that stay open for a moment while the server stops.

use crate::ids::ConnectionId;
use std::collections::BTreeMap;

/// A connection that stays open for requests that may be on their way.
#[derive(Debug)]
pub struct Lingering {
    /// The ids of the writes that have arrived since the stop began.
    pub writes: Vec<u64>,
    /// When the last request arrived; 0 if none has since the stop began.
    pub last_request_ns: u64,
    /// When the connection is closed even if its client is not quiet.
    pub deadline_ns: u64,
}

/// The connections that linger; empty unless the server stops.
pub type LingeringConnections = BTreeMap<ConnectionId, Lingering>;
