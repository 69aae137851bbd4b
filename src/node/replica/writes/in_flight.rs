//! The batches of writes that are accepted and not yet applied.

use crate::peer::message::ForwardedWrites;
use bytes::Bytes;
use quoin_state::command::{BatchId, EncodedBatch};
use std::collections::VecDeque;

/// A batch of writes from one of this member's fronts or, on the leader, from another member.
#[derive(Debug)]
pub struct InFlightBatch {
    pub id: BatchId,
    /// The number of commands.
    pub count: u32,
    /// The length of the longest command, in bytes.
    pub longest_command: usize,
    /// Whether a command may make a change that is far larger than itself.
    pub may_change_much: bool,
    /// The encoded batch.
    pub bytes: Bytes,
    /// If the batch was lost in an earlier term, the time when it was first proposed.
    pub first_proposed_ns: Option<u64>,
    /// Whether a client has given up on one of the commands since the batch was proposed.
    pub is_withdrawn: bool,
}

impl InFlightBatch {
    /// Creates a batch that was never proposed.
    pub fn new(batch: EncodedBatch) -> InFlightBatch {
        InFlightBatch {
            id: batch.id,
            count: batch.count,
            longest_command: batch.longest_command,
            may_change_much: batch.may_change_much,
            bytes: batch.bytes,
            first_proposed_ns: None,
            is_withdrawn: false,
        }
    }

    /// Returns the message that forwards the batch to the leader of `term`.
    pub fn for_leader(&self, term: u64) -> ForwardedWrites {
        ForwardedWrites {
            term,
            id: self.id,
            batch: self.bytes.clone(),
        }
    }
}

/// A batch that was proposed to the leader, or by it.
#[derive(Debug)]
pub struct ProposedBatch {
    batch: InFlightBatch,
    /// The term of the leader. In the log, the batch can only be an entry of this term.
    pub term: u64,
    /// When the batch was first proposed.
    pub since_ns: u64,
    /// The leader, if the batch was forwarded to another member.
    forwarded_to: Option<u64>,
    /// Whether it was forwarded more than once in this term.
    has_copies: bool,
}

/// The batches that are not applied yet, and their totals. They are bounded, so that the memory for
/// waiting writes does not grow, whatever happens to the quorum.
#[derive(Debug)]
pub struct InFlightBatches {
    max_bytes: usize,
    max_commands: usize,
    bytes: usize,
    commands: usize,
    /// Accepted, not yet proposed.
    queued: Vec<InFlightBatch>,
    /// Proposed, in this order. Their entries in the log have the same order, except that those of
    /// different fronts may overtake each other on the way to the leader.
    proposed: VecDeque<ProposedBatch>,
}

impl InFlightBatches {
    pub fn new(max_bytes: usize, max_commands: usize) -> InFlightBatches {
        InFlightBatches {
            max_bytes,
            max_commands,
            bytes: 0,
            commands: 0,
            queued: Vec::new(),
            proposed: VecDeque::new(),
        }
    }

    /// Returns the number of commands in all batches.
    pub fn commands(&self) -> usize {
        self.commands
    }

    pub fn is_empty(&self) -> bool {
        self.queued.is_empty() && self.proposed.is_empty()
    }

    /// Accepts a batch, or returns it if the limits are reached. If nothing is in flight, a batch
    /// of any size is accepted.
    pub fn try_push(&mut self, batch: InFlightBatch) -> Result<(), InFlightBatch> {
        let full = self.bytes + batch.bytes.len() > self.max_bytes
            || self.commands + batch.count as usize > self.max_commands;
        if full && !self.is_empty() {
            return Err(batch);
        }
        self.put_back(batch);
        Ok(())
    }

    /// Returns the batches that wait to be proposed.
    pub fn queued(&self) -> &[InFlightBatch] {
        &self.queued
    }

    /// Returns the bytes of the batches that are proposed and not yet applied.
    pub fn proposed_bytes(&self) -> usize {
        let queued: usize = self.queued.iter().map(|batch| batch.bytes.len()).sum();
        self.bytes - queued
    }

    /// Removes and returns the batches that wait to be proposed, so that they can be checked again.
    pub fn take_queued(&mut self) -> Vec<InFlightBatch> {
        let queued = std::mem::take(&mut self.queued);
        self.forget(&queued);
        queued
    }

    /// Puts a removed batch, or the rest of one, back among those that wait to be proposed.
    pub fn put_back(&mut self, batch: InFlightBatch) {
        self.bytes += batch.bytes.len();
        self.commands += batch.count as usize;
        self.queued.push(batch);
    }

    /// Records that the first `count` waiting batches have been proposed in this term.
    pub fn proposed(&mut self, count: usize, term: u64, now_ns: u64) {
        self.dequeue(count, term, None, now_ns);
    }

    /// Records that all waiting batches have been forwarded to the leader of this term.
    pub fn forwarded(&mut self, leader: u64, term: u64, now_ns: u64) {
        self.dequeue(self.queued.len(), term, Some(leader), now_ns);
    }

    /// Returns copies of the batches that were forwarded to `leader`, in their order. Those on which a
    /// client has given up are left out.
    pub fn copy_forwarded(&mut self, leader: u64) -> Vec<ForwardedWrites> {
        let mut copies = Vec::new();
        for proposed in &mut self.proposed {
            if proposed.forwarded_to == Some(leader) && !proposed.batch.is_withdrawn {
                proposed.has_copies = true;
                copies.push(proposed.batch.for_leader(proposed.term));
            }
        }
        copies
    }

    /// Returns whether a batch was forwarded more than once in its term.
    pub fn has_copies(&self, id: BatchId) -> bool {
        self.position(id)
            .is_some_and(|at| self.proposed[at].has_copies)
    }

    /// Returns when the oldest batch that is not applied yet was first proposed.
    pub fn oldest_proposed_ns(&self) -> Option<u64> {
        self.proposed.front().map(|oldest| oldest.since_ns)
    }

    fn dequeue(&mut self, count: usize, term: u64, forwarded_to: Option<u64>, now_ns: u64) {
        let batches = self.queued.drain(..count);
        self.proposed.extend(batches.map(|batch| ProposedBatch {
            since_ns: batch.first_proposed_ns.unwrap_or(now_ns),
            batch,
            term,
            forwarded_to,
            has_copies: false,
        }));
    }

    /// Marks the proposed batches for which `is_withdrawn` returns true as withdrawn.
    pub fn withdraw(&mut self, is_withdrawn: impl Fn(&InFlightBatch) -> bool) {
        for ProposedBatch { batch, .. } in &mut self.proposed {
            batch.is_withdrawn = batch.is_withdrawn || is_withdrawn(batch);
        }
    }

    /// Returns whether batches that were proposed before `term` are neither applied nor lost yet.
    pub fn has_older(&self, term: u64) -> bool {
        self.proposed
            .front()
            .is_some_and(|oldest| oldest.term < term)
    }

    /// Returns whether a batch was lost in an earlier term and is now proposed again.
    pub fn is_repeated(&self, id: BatchId) -> bool {
        let proposed = self.position(id).map(|at| &self.proposed[at]);
        proposed.is_some_and(|proposed| proposed.batch.first_proposed_ns.is_some())
    }

    /// Returns when a batch that is not applied yet was first proposed.
    pub fn proposed_ns(&self, id: BatchId) -> Option<u64> {
        self.position(id).map(|at| self.proposed[at].since_ns)
    }

    /// Removes a batch that is about to be applied. Returns whether its commands still wait for replies.
    /// The batches of a front are applied in their order, so earlier ones that have not been
    /// applied are lost; they are passed to `lost`.
    pub fn take_committed(&mut self, id: BatchId, mut lost: impl FnMut(InFlightBatch)) -> bool {
        let at = self.position(id).unwrap_or(0);
        let earlier = self.proposed.range(..at).map(|proposed| proposed.batch.id);
        let earlier =
            earlier.filter(|other| (other.incarnation, other.front) == (id.incarnation, id.front));
        for earlier in earlier.collect::<Vec<_>>() {
            self.take_proposed(earlier).into_iter().for_each(&mut lost);
        }
        self.take_proposed(id).is_some()
    }

    /// Removes a proposed batch, if it is still there.
    pub fn take_proposed(&mut self, id: BatchId) -> Option<InFlightBatch> {
        let at = self.position(id)?;
        let proposed = self.proposed.remove(at)?;
        self.forget([&proposed.batch]);
        Some(proposed.batch)
    }

    /// Removes and returns the batch that was proposed first, if `is_over` returns true for it.
    pub fn take_oldest(
        &mut self,
        is_over: impl FnOnce(&ProposedBatch) -> bool,
    ) -> Option<InFlightBatch> {
        if !is_over(self.proposed.front()?) {
            return None;
        }
        let oldest = self.proposed.pop_front()?;
        self.forget([&oldest.batch]);
        Some(InFlightBatch {
            first_proposed_ns: Some(oldest.since_ns),
            ..oldest.batch
        })
    }

    fn position(&self, id: BatchId) -> Option<usize> {
        self.proposed
            .iter()
            .position(|proposed| proposed.batch.id == id)
    }

    /// Subtracts batches that were removed from the totals.
    fn forget<'b>(&mut self, batches: impl IntoIterator<Item = &'b InFlightBatch>) {
        for batch in batches {
            self.bytes -= batch.bytes.len();
            self.commands -= batch.count as usize;
        }
        if self.is_empty() {
            assert_eq!((self.bytes, self.commands), (0, 0), "no batch is in flight");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quoin_state::command::Incarnation;

    fn batch(sequence: u64, len: usize) -> InFlightBatch {
        InFlightBatch::new(EncodedBatch {
            id: id(2, sequence),
            count: 1,
            longest_command: len,
            may_change_much: true,
            bytes: vec![0; len].into(),
        })
    }

    fn id(front: u16, sequence: u64) -> BatchId {
        BatchId {
            incarnation: Incarnation { member: 1, boot: 1 },
            front,
            sequence,
        }
    }

    #[test]
    fn what_is_in_flight_is_bounded_and_capacity_returns() {
        let mut in_flight = InFlightBatches::new(100, 2);
        assert!(
            in_flight.try_push(batch(1, 1000)).is_ok(),
            "alone, any size"
        );
        assert!(in_flight.try_push(batch(2, 1)).is_err());
        in_flight.proposed(1, 1, 0);
        assert!(
            in_flight.try_push(batch(2, 1)).is_err(),
            "until it is applied"
        );
        assert!(in_flight.take_committed(id(2, 1), |_| panic!("nothing was lost")));
        assert!(in_flight.try_push(batch(2, 1)).is_ok());
        assert!(in_flight.try_push(batch(3, 1)).is_ok());
        assert_eq!(
            in_flight.try_push(batch(4, 1)).unwrap_err().id.sequence,
            4,
            "commands count too"
        );
        let refused = in_flight.take_queued();
        let refused: Vec<u64> = refused.iter().map(|batch| batch.id.sequence).collect();
        assert_eq!(refused, [2, 3]);
        assert!(in_flight.is_empty() && in_flight.bytes == 0 && in_flight.commands == 0);
    }

    #[test]
    fn batches_are_known_by_name() {
        let mut in_flight = InFlightBatches::new(1000, 100);
        for sequence in 1..=4 {
            in_flight.try_push(batch(sequence, 10)).unwrap();
        }
        let mut other = batch(5, 10);
        other.id.front = 3;
        in_flight.try_push(other).unwrap();
        in_flight.proposed(3, 1, 0);
        in_flight.proposed(2, 2, 0);
        assert!(!in_flight.take_committed(id(1, 1), |_| panic!("another front's")));
        let mut foreign = id(2, 1);
        foreign.incarnation.member = 2;
        assert!(!in_flight.take_committed(foreign, |_| panic!("another member's")));
        assert!(!in_flight.take_committed(id(2, 9), |_| panic!("never proposed")));
        let mut lost = Vec::new();
        assert!(in_flight.take_committed(id(2, 2), |batch| lost.push(batch.id.sequence)));
        assert_eq!(lost, [1]);
        assert!(in_flight.take_oldest(|oldest| oldest.term < 1).is_none());
        while let Some(batch) = in_flight.take_oldest(|oldest| oldest.term < 2) {
            lost.push(batch.id.sequence);
        }
        assert_eq!(lost, [1, 3]);
        assert!(!in_flight.take_committed(id(2, 3), |_| panic!("already answered")));
        assert!(in_flight.take_committed(id(3, 5), |_| panic!("the other front's")));
        assert!(in_flight.take_committed(id(2, 4), |_| panic!("none are left")));
        assert_eq!((in_flight.bytes, in_flight.commands), (0, 0));
    }

    #[test]
    fn a_repeated_batch_keeps_the_time_of_its_first_proposal() {
        let mut in_flight = InFlightBatches::new(1000, 100);
        in_flight.try_push(batch(1, 10)).unwrap();
        in_flight.proposed(1, 1, 7);
        assert!(!in_flight.is_repeated(id(2, 1)));
        assert!(!in_flight.has_older(1) && in_flight.has_older(2));
        let lost = in_flight.take_oldest(|oldest| oldest.term < 2).unwrap();
        in_flight.put_back(lost);
        assert!(!in_flight.has_older(2) && !in_flight.is_repeated(id(2, 1)));
        in_flight.proposed(1, 2, 1_000);
        assert!(in_flight.is_repeated(id(2, 1)));
        assert!(
            in_flight
                .take_oldest(|oldest| oldest.since_ns == 7)
                .is_some()
        );
    }
}
