//! The queues through which a thread reaches the others.

use crate::runtime::channels::messages::{CheckpointJob, LifecycleEvent, LogTask, WorkerInput};
use crate::runtime::channels::queue::Sender;
use quoin_node_base::messages::FrontId;

/// The queues to all other threads.
#[derive(Clone)]
pub struct ThreadSenders {
    pub log: Sender<LogTask>,
    pub checkpoint: Sender<Box<CheckpointJob>>,
    /// The worker of the replica.
    pub replica: Sender<WorkerInput>,
    /// The workers of the fronts, by number.
    pub fronts: Vec<Sender<WorkerInput>>,
    pub events: Sender<LifecycleEvent>,
}

impl ThreadSenders {
    /// Returns the inbox of a front's worker.
    pub fn front(&self, id: FrontId) -> &Sender<WorkerInput> {
        &self.fronts[usize::from(id.0)]
    }
}
