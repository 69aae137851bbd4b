//! A worker's link to the replica: a call if both run on the same worker, a message otherwise.

use super::job_threads::JobThreads;
use crate::runtime::channels::messages::WorkerInput;
use crate::runtime::channels::queue::Sender;
use crate::runtime::peers::{PeerSockets, ProgressSignal};
use quoin_replica::Replica;
use quoin_replica::messages::{ReplicaInput, ReplicaOutput};
use std::cell::RefCell;
use std::rc::Rc;

/// A replica that runs on this worker.
pub struct LocalReplica {
    /// The replica; `/metrics` reads its counters, too.
    pub replica: Rc<RefCell<Replica>>,
    /// Its connections to the other members.
    pub peers: Rc<PeerSockets>,
    pub progress: ProgressSignal,
    pub jobs: JobThreads,
}

/// Where the replica runs.
pub enum ReplicaLink {
    /// On this worker.
    Local(LocalReplica),
    /// On another worker, with this inbox.
    Remote(Sender<WorkerInput>),
}

impl ReplicaLink {
    /// Returns the replica if it runs on this worker.
    pub fn local(&self) -> Option<&LocalReplica> {
        match self {
            ReplicaLink::Local(local) => Some(local),
            ReplicaLink::Remote(_) => None,
        }
    }

    /// Whether the replica accepts a message now.
    pub fn has_capacity(&self) -> bool {
        match self {
            ReplicaLink::Local(_) => true,
            ReplicaLink::Remote(inbox) => inbox.has_capacity(),
        }
    }

    /// Passes a message to the replica. A local replica appends its outputs to `out`.
    pub fn send(&self, input: ReplicaInput, now_ns: u64, out: &mut Vec<ReplicaOutput>) {
        match self {
            ReplicaLink::Local(local) => local.replica.borrow_mut().step(now_ns, input, out),
            ReplicaLink::Remote(inbox) => {
                let bytes = input.write_bytes();
                inbox.send_sized(WorkerInput::Replica(input), bytes);
            }
        }
    }
}
