//! A worker's link to the replica: a call if both run on the same worker, a message otherwise.

use crate::runtime::channels::messages::WorkerInput;
use crate::runtime::channels::queue::Sender;
use crate::runtime::peers::{PeerSockets, ProgressSignal};
use quoin_node::messages::{ReplicaInput, ReplicaOutput};
use quoin_node::replica::Replica;
use std::cell::RefCell;
use std::rc::Rc;

/// Where the replica runs.
pub enum ReplicaLink {
    /// On this worker.
    Local {
        /// The replica; `/metrics` reads its counters, too.
        replica: Rc<RefCell<Replica>>,
        /// The messages that the replica has produced in this turn.
        outputs: Vec<ReplicaOutput>,
        /// Its connections to the other members.
        peers: Rc<PeerSockets>,
        progress: ProgressSignal,
    },
    /// On another worker, with this inbox.
    Remote(Sender<WorkerInput>),
}

impl ReplicaLink {
    /// Whether the replica accepts a message now.
    pub fn has_capacity(&self) -> bool {
        match self {
            ReplicaLink::Local { .. } => true,
            ReplicaLink::Remote(inbox) => inbox.has_capacity(),
        }
    }

    /// Whether the replica runs on this worker, and knows no other member.
    pub fn is_alone(&self) -> bool {
        matches!(self, ReplicaLink::Local { peers, .. } if peers.is_empty())
    }

    /// Passes a message to the replica.
    pub fn send(&mut self, input: ReplicaInput, now_ns: u64) {
        match self {
            ReplicaLink::Local {
                replica, outputs, ..
            } => {
                replica.borrow_mut().step(now_ns, input, outputs);
            }
            ReplicaLink::Remote(inbox) => {
                let bytes = input.write_bytes();
                inbox.send_sized(WorkerInput::Replica(input), bytes);
            }
        }
    }
}
