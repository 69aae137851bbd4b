//! The rest of the process, as the threads of this module use it.

use super::link::{LinkEvent, OpenConnection};
use crate::runtime::channels::messages::{LifecycleEvent, WorkerInput};
use crate::runtime::channels::queue::Sender;
use crate::runtime::machine::background_io::BackgroundIo;
use crate::runtime::observability::metrics::Metrics;
use quoin_etcd::ids::MemberId;
use quoin_replica::LogStatus;
use quoin_replica::messages::ReplicaInput;
use quoin_storage::tree::TreeHandle;
use std::sync::{Arc, mpsc};

pub struct Process {
    pub tree: TreeHandle,
    pub replica: Sender<WorkerInput>,
    /// The task that serves the connections on the replica's worker.
    pub sockets: Sender<LinkEvent>,
    pub events: Sender<LifecycleEvent>,
    pub metrics: Arc<Metrics>,
    pub io: BackgroundIo,
}

impl Process {
    /// Returns the leader, as of the replica's last tick.
    pub fn leader(&self) -> Option<MemberId> {
        MemberId::decode(self.metrics.replica().leader)
    }

    /// Asks the replica for the state of its log, and waits for the reply.
    pub fn log_status(&self) -> LogStatus {
        let (reply, replied) = mpsc::sync_channel(1);
        self.replica.send_waiting(WorkerInput::ReportLog(reply));
        replied
            .recv()
            .expect("a worker runs as long as its process")
    }

    /// Sends an input to the replica.
    pub fn pass_on(&self, input: impl Into<ReplicaInput>) {
        self.replica
            .send_waiting(WorkerInput::Replica(input.into()));
    }

    /// Reports a change of a link to the replica's worker.
    pub fn report(&self, event: LinkEvent) {
        self.sockets.send_waiting(event);
    }

    /// Leaves a connection to the replica's worker.
    pub fn hand_over(&self, connection: OpenConnection) {
        self.report(LinkEvent::Opened(Box::new(connection)));
    }
}
