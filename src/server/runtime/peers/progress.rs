//! Wakes the threads that follow the replica's state when that has changed, so that they can sleep
//! while the member is idle.

use crate::runtime::channels::queue::{self, QueueBounds, Receiver, Sender};
use quoin_node::replica::ReplicaCounts;

/// See the module.
#[derive(Default)]
pub struct ProgressSignal {
    threads: Vec<Sender<()>>,
    /// The applied index at the last call of [`ProgressSignal::update`].
    applied_index: u64,
}

impl ProgressSignal {
    /// Returns the queue for one more thread.
    pub(super) fn subscribe(&mut self) -> Receiver<()> {
        let (sender, receiver) = queue::bounded(QueueBounds::items(1, 0));
        self.threads.push(sender);
        receiver
    }

    /// Wakes the threads if the replica has applied entries, or needs a snapshot.
    pub fn update(&mut self, counts: &ReplicaCounts) {
        if counts.applied_index != self.applied_index || counts.needs_snapshot {
            self.applied_index = counts.applied_index;
            for thread in &self.threads {
                // If the queue is full, the thread wakes anyway.
                let _ = thread.try_send(());
            }
        }
    }
}
