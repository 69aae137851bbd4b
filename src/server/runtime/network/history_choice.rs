//! The message by which a front passes on `quoinctl recover --keep`.

use quoin_etcd::ids::HistoryId;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};

/// The operator's request to keep one history, and to end the others.
#[derive(Debug)]
pub struct HistoryChoice {
    /// The history to keep.
    pub kept: HistoryId,
    answer: SyncSender<Result<(), String>>,
}

impl HistoryChoice {
    /// Returns a request, and the receiver of its answer.
    pub fn new(kept: HistoryId) -> (HistoryChoice, Receiver<Result<(), String>>) {
        let (answer, answered) = sync_channel(1);
        (HistoryChoice { kept, answer }, answered)
    }

    /// Reports that the choice is durable, or why it is refused.
    pub fn answer(self, result: Result<(), String>) {
        // The client may have gone.
        let _ = self.answer.try_send(result);
    }
}
