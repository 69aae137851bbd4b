//! Limits the pipelined writes in the log, so that the write of a light client finds few before it.
//!
//! Entries are applied in order, so a light client's write can overtake pipelined ones only while their front still
//! holds them back. Like TCP Vegas, the limit follows the queueing delay, which is the time from the commit of a batch
//! until it is applied: the limit falls while that delay is long, and rises otherwise.

use quoin_node_base::messages::Replies;

/// The limit does not fall for a queueing delay up to this. So short a queue keeps the replica busy between two syncs
/// of a fast disk.
const DELAY_NS: u64 = 500_000;
/// The lowest limit. Smaller batches would cost the replica too much.
const WRITES_MIN: usize = 160;
/// The limit changes by one for this many replies.
const REPLIES_PER_STEP: usize = 8;

#[derive(Debug, Default)]
pub struct PipelineLimit {
    /// `None` if there is no limit.
    writes_max: Option<usize>,
    /// The number of writes that may still pass even if the limit is reached: half as many as the last message of
    /// replies has answered. The limit counts the unanswered writes of light writers, too, so very many of those would
    /// otherwise starve a pipeline.
    guaranteed: usize,
}

impl PipelineLimit {
    pub fn is_on(&self) -> bool {
        self.writes_max.is_some()
    }

    /// Returns whether another write may follow this many unanswered ones.
    pub fn allows(&self, proposed: usize) -> bool {
        self.guaranteed > 0
            || self
                .writes_max
                .is_none_or(|writes_max| proposed < writes_max)
    }

    /// Records that a write passes.
    pub fn charge(&mut self) {
        self.guaranteed = self.guaranteed.saturating_sub(1);
    }

    pub fn lift(&mut self) {
        self.writes_max = None;
    }

    /// Adjusts the limit to the queueing delay that these replies show. `proposed` is the number of unanswered writes,
    /// and still includes those that the replies answer.
    pub fn adjust(&mut self, replies: &Replies, proposed: usize) {
        self.guaranteed = replies.list.len().div_ceil(2);
        let Some(batch) = replies.batches.last() else {
            return;
        };
        let ready_ns = batch.committed_ns.max(batch.synced_ns);
        let commit_ns = ready_ns.saturating_sub(batch.proposed_ns);
        let delay_ns = replies.applied_ns.saturating_sub(ready_ns);
        let step = replies.list.len().div_ceil(REPLIES_PER_STEP);
        // A slow disk or link commits many writes at once, which then queue for the applier whatever the limit is. So a
        // delay of up to half the time that the commit took does not lower the limit.
        self.writes_max = if delay_ns > DELAY_NS.max(commit_ns / 2) {
            let writes_max = self.writes_max.unwrap_or(proposed);
            Some(writes_max.saturating_sub(step).max(WRITES_MIN))
        } else {
            let raised = self.writes_max.map(|writes_max| writes_max + step);
            // A limit of four times the unanswered writes holds nothing back, so it is removed. The next long delay
            // then starts a new limit from the actual number of writes.
            raised.filter(|writes_max| *writes_max < 4 * proposed)
        };
    }
}
