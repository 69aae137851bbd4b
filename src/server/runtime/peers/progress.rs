//! Wakes the threads that follow the replica's state when that has changed, so that they can sleep
//! while the member is idle.

use crate::runtime::channels::queue::{self, QueueBounds, Receiver, Sender};
use quoin_replica::ReplicaCounts;
use std::thread;
use std::time::Duration;

/// A thread looks at the state after this time even if the replica is idle.
const IDLE_PAUSE: Duration = Duration::from_secs(1);

#[derive(Default)]
pub struct ProgressSignal {
    threads: Vec<Sender<()>>,
    /// The applied index at the last call of [`ProgressSignal::update`].
    applied_index: u64,
}

impl ProgressSignal {
    /// Returns the listener for one more thread.
    pub(super) fn subscribe(&mut self) -> ProgressListener {
        let (sender, changes) = queue::bounded(QueueBounds::items(1, 0));
        self.threads.push(sender);
        ProgressListener {
            changes,
            is_busy: false,
        }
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

/// The end of a [`ProgressSignal`] at which a thread waits.
pub struct ProgressListener {
    changes: Receiver<()>,
    /// Whether a change has ended the last wait.
    is_busy: bool,
}

impl ProgressListener {
    /// Waits for the next change. While changes follow each other, waits for at least `pause`.
    pub fn wait(&mut self, pause: Duration) {
        if self.is_busy {
            thread::sleep(pause);
        }
        self.is_busy = self.changes.wait_take(&mut Vec::new(), Some(IDLE_PAUSE));
    }
}
