//! The state with which `flow` makes connections wait.

use crate::requests::ids::ConnectionId;
use std::collections::{BTreeMap, VecDeque};

/// The connections of a front that wait.
#[derive(Debug, Default)]
pub struct WaitingConnections {
    /// The connections that wait for the replica; some may have closed since.
    pub for_replica: VecDeque<ConnectionId>,
    /// The connections that wait for memory, by position.
    pub for_memory: BTreeMap<u64, ConnectionId>,
    pub last_position: u64,
    /// The number of connections that may read beyond their shares.
    pub permits: usize,
    /// When a connection last got a permit, or completed a message with one. If that is too long ago while all permits
    /// are taken, waiting does not help, and input that exceeds a share is refused.
    pub progress_ns: u64,
}

/// The partial input of one connection, and what the connection waits for.
#[derive(Debug, Default)]
pub struct FlowState {
    /// Bytes of partially received frames and messages.
    pub input_bytes: usize,
    /// The part of `input_bytes` that exceeds the connection's share.
    pub overdraft: usize,
    /// Since when the connection may read beyond its share.
    pub permit_since_ns: Option<u64>,
    /// The position among the connections that wait for memory.
    pub queue_position: Option<u64>,
    pub waits_for_replica: bool,
    /// When the connection last stopped waiting. The client's time to complete a message begins
    /// anew then.
    pub continued_ns: u64,
}

impl FlowState {
    pub fn is_waiting(&self) -> bool {
        self.waits_for_replica || self.queue_position.is_some()
    }
}

impl WaitingConnections {
    /// Removes a closed connection.
    pub fn remove(&mut self, flow: &FlowState) {
        if flow.permit_since_ns.is_some() {
            self.permits -= 1;
        }
        if let Some(position) = flow.queue_position {
            self.for_memory.remove(&position);
        }
    }
}
