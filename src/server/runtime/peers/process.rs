//! The rest of the process, as the threads of the connections use it.

use crate::runtime::channels::messages::{LifecycleEvent, WorkerInput};
use crate::runtime::channels::queue::{Full, Sender};
use crate::runtime::observability::metrics::Metrics;
use quoin_node::messages::ReplicaInput;
use quoin_storage::tree::TreeHandle;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

/// See the module.
pub struct Process {
    pub tree: TreeHandle,
    pub replica: Sender<WorkerInput>,
    pub events: Sender<LifecycleEvent>,
    pub metrics: Arc<Metrics>,
    /// The cores for work that must not delay clients.
    pub background_cores: Vec<usize>,
}

impl Process {
    /// Sends an input of this many bytes to the replica, and waits while its inbox is full.
    pub fn pass_on(&self, input: ReplicaInput, bytes: usize) {
        let mut input = WorkerInput::Replica(input);
        while let Err(Full(rejected)) = self.replica.try_send_sized(input, bytes) {
            input = rejected;
            thread::sleep(Duration::from_millis(1));
        }
    }
}
