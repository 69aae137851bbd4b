//! The messages to the workers, and to the log, checkpoint and main threads.
//!
//! | to | messages |
//! |---|---|
//! | a worker | [`WorkerInput`] |
//! | the log thread | [`LogTask`] |
//! | the log's helper thread | [`LogJob`] |
//! | the checkpoint thread | [`CheckpointJob`] |
//! | the main thread | [`LifecycleEvent`] |
//!
//! The scrub thread receives and sends no messages. The parent module lists the bounds of the
//! queues.

use crate::runtime::network::accept::Accepted;
use crate::runtime::network::listen::Listener;
use quoin_front::ReadSlice;
use quoin_node_base::messages::FrontInput;
use quoin_replica::LogStatus;
use quoin_replica::messages::ReplicaInput;
use std::sync::mpsc::SyncSender;

pub use quoin_replica::log_driver::LogTask;
pub use quoin_storage::log::{ReadJob, SpareJob};
pub use quoin_storage::tree::CheckpointJob;

/// Long tasks that the log thread leaves to its helper thread.
pub enum LogJob {
    /// Create a segment.
    Spare(SpareJob),
    /// Read old entries for another member.
    Read(ReadJob),
}

/// The messages with which other threads wake a worker.
#[derive(Debug)]
pub enum WorkerInput {
    /// For the replica.
    Replica(ReplicaInput),
    /// Reply with the state of the replica's log.
    ReportLog(SyncSender<LogStatus>),
    /// For the front.
    Front(FrontInput),
    /// A slice of a long range, which another thread has read for the front.
    Slice(Box<ReadSlice>),
    /// Accept connections from these listeners and distribute them among the fronts.
    Listen(Vec<Listener>),
    /// A new connection, assigned to this front.
    Connection(Accepted),
    /// Accept no new requests, and report when the last response has been sent.
    Stop,
}

/// The events of which the main thread is notified.
#[derive(Debug)]
pub enum LifecycleEvent {
    /// The replica has caught up with its cluster, so the server is ready.
    Ready,
    /// The server cannot become ready for now, so clients must not wait for that.
    Waiting,
    /// A signal asks the process to stop.
    Signal(i32),
    /// The process that has started this temporary server has ended, or does not read its URL.
    Orphaned,
    /// A front has sent its last response.
    FrontStopped,
    /// The replica has finished its work, so the process can end.
    Drained,
    /// This member was removed from the cluster.
    Removed,
    /// This member manages itself, and the cluster has gone on without it: the process has to begin again.
    LeftBehind,
    /// The process has to begin again, for example to install a snapshot.
    Restart,
    /// The replica has stopped because the store is damaged; the text says how.
    Damaged(String),
    /// The member must stop because its log has lost entries or has diverged; the text says how.
    Fenced(String),
}
