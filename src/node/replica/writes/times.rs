//! When each batch of this member's fronts reaches the stages of a write. The times go to the front with
//! the replies, for traces and the log. They cost nothing for a single command, and decide nothing.

use crate::consensus::AppendRequest;
use crate::messages::ReplicaOutput;
use quoin_node_base::messages::{BatchTimes, FrontInput};
use quoin_state::command::{Batch, BatchId, Incarnation};
use std::collections::VecDeque;

/// Stands for a stage that a batch has not reached.
const NOT_YET: u64 = u64::MAX;

#[derive(Debug)]
struct TimedEntry {
    index: u64,
    /// The number of the append that writes it.
    append: u64,
    id: BatchId,
    times: BatchTimes,
}

/// The own batches that are in the log and not applied, in its order. So those that have reached a stage
/// precede all others.
#[derive(Debug, Default)]
pub struct WriteTimes {
    /// The time of the replica's current turn.
    pub now_ns: u64,
    entries: VecDeque<TimedEntry>,
}

impl WriteTimes {
    /// Records that entries are passed to the log thread.
    pub fn appended(&mut self, append: &AppendRequest, incarnation: Incarnation) {
        if let Some(first) = append.entries.first() {
            // A new leader may replace entries.
            self.entries
                .truncate(self.entries.partition_point(|it| it.index < first.index));
        }
        for entry in &append.entries {
            if let Some((id, _)) =
                Batch::head(&entry.data).filter(|(id, _)| id.incarnation == incarnation)
            {
                let times = BatchTimes {
                    sequence: id.sequence,
                    proposed_ns: self.now_ns,
                    appended_ns: self.now_ns,
                    synced_ns: NOT_YET,
                    committed_ns: NOT_YET,
                };
                self.entries.push_back(TimedEntry {
                    index: entry.index,
                    append: append.number,
                    id,
                    times,
                });
            }
        }
    }

    /// Records that the appends up to this number are durable.
    pub fn synced(&mut self, number: u64, now_ns: u64) {
        let from = self
            .entries
            .partition_point(|it| it.times.synced_ns != NOT_YET);
        let reached = self
            .entries
            .range_mut(from..)
            .take_while(|it| it.append <= number);
        reached.for_each(|entry| entry.times.synced_ns = now_ns);
    }

    /// Records that the entries up to this index are committed.
    pub fn committed(&mut self, index: u64) {
        let from = self
            .entries
            .partition_point(|it| it.times.committed_ns != NOT_YET);
        let reached = self
            .entries
            .range_mut(from..)
            .take_while(|it| it.index <= index);
        reached.for_each(|entry| entry.times.committed_ns = self.now_ns);
    }

    /// Records when the batch of an entry was first proposed or forwarded, if `find` knows that.
    pub fn set_proposed_ns(&mut self, index: u64, find: impl FnOnce(BatchId) -> Option<u64>) {
        if let Ok(at) = self.entries.binary_search_by_key(&index, |it| it.index)
            && let Some(proposed_ns) = find(self.entries[at].id)
        {
            self.entries[at].times.proposed_ns = proposed_ns;
        }
    }

    /// Adds the times of the entries up to `applied` to the replies among these outputs.
    pub fn attach(&mut self, applied: u64, outputs: &mut [ReplicaOutput]) {
        let count = self.entries.partition_point(|it| it.index <= applied);
        for output in outputs {
            if let ReplicaOutput::Front(front, FrontInput::Replies(replies)) = output {
                let own = self
                    .entries
                    .range(..count)
                    .filter(|it| it.id.front == front.0);
                replies.batches.extend(own.map(|entry| entry.times));
                replies.applied_ns = self.now_ns;
            }
        }
        self.entries.drain(..count);
    }
}
