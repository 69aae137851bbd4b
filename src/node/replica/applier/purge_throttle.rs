//! Limits the rate at which compacted history is removed.
//!
//! Removing old revisions changes pages throughout the tree. The purge shares the memory for
//! changed pages with the clients' writes, and the disk with the log, so it has a budget of its
//! own, in bytes of changed pages. When the budget is used up, the purge waits for the next
//! checkpoint. That checkpoint is started for the purge if necessary, but not sooner than
//! [`limits::PURGE_CHECKPOINT_MS`] after the last one.
//!
//! While clients write, the purge keeps a steady pace: one slice for each
//! [`limits::PURGE_SLICE_US`]. Without this pace it would use a whole core while writes wait for
//! the log. Each step of a write would then wait for a slice, and other threads and programs would
//! wait for the core.

use super::reply_target::{ReplyTarget, TreeStateMachine};
use crate::fatal::Fatal;
use crate::replica::config::ReplicaConfig;
use quoin_state::apply::{Failure, Outcome};
use quoin_state::limits;

/// Runs the purge within its budget; see the module. Times are in nanoseconds.
#[derive(Debug, Default)]
pub struct PurgeThrottle {
    /// The maximum number of events that one slice removes.
    pub events: usize,
    /// The time to wait after a slice that found no space.
    retry_after_ns: u64,
    /// Bytes of pages that the purge has changed since the last checkpoint began.
    changed_bytes: u64,
    /// If the purge found no space, or damage, it does not retry before this time.
    retry_ns: u64,
    /// The purge waits until this time for readers; see
    /// [`super::front_readers::FrontReaders::purge_at`].
    readers_ns: u64,
    /// When the next slice is due while clients write.
    paced_ns: u64,
    /// Clients count as writing until this time; each write postpones it.
    writes_ns: u64,
    /// The newest revision when the last slice began.
    revision: i64,
    /// Replies to physical compactions whose purge is complete. They are sent after the next
    /// checkpoint, which makes the space reusable.
    complete: Vec<(ReplyTarget, Outcome)>,
    /// Replies that the running checkpoint will release.
    awaiting_checkpoint: Vec<(ReplyTarget, Outcome)>,
    counts: PurgeCounts,
}

/// Work of the purge since the process started.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct PurgeCounts {
    /// Revisions of keys that were removed.
    pub removed: u64,
    /// Bytes of pages that the purge changed and that a checkpoint has to write.
    pub changed_bytes: u64,
    /// Slices that have run.
    pub slices: u64,
    /// How often a slice has left nothing to purge.
    pub completed: u64,
}

impl PurgeThrottle {
    pub fn new(config: &ReplicaConfig) -> PurgeThrottle {
        PurgeThrottle {
            events: config.purge_per_turn,
            retry_after_ns: config.checkpoint.retry_ns,
            ..PurgeThrottle::default()
        }
    }

    pub fn counts(&self) -> PurgeCounts {
        self.counts
    }

    /// Sets the time until which readers need the history that is to be removed.
    pub fn wait_for_readers(&mut self, until_ns: u64) {
        self.readers_ns = until_ns;
    }

    fn is_budget_used(&self) -> bool {
        self.changed_bytes >= limits::PURGE_BYTES_PER_CHECKPOINT
    }

    /// Records that clients' writes are in flight.
    pub fn writes_in_flight(&mut self, now_ns: u64) {
        self.writes_ns = now_ns + limits::PURGE_IDLE_MS * 1_000_000;
    }

    /// Returns whether the purge keeps the steady pace: clients write, and the purge is not
    /// `urgent`. It is urgent if writes wait for the space that it frees.
    pub fn is_paced(&self, urgent: bool) -> bool {
        !urgent && self.paced_ns < self.writes_ns
    }

    /// Returns when the next slice may run; `None` if a checkpoint has to begin first.
    /// `urgent` as in [`PurgeThrottle::is_paced`].
    pub fn next_ns(&self, urgent: bool) -> Option<u64> {
        let paced_ns = match self.is_paced(urgent) {
            true => self.paced_ns,
            false => 0,
        };
        let allowed_ns = self.retry_ns.max(self.readers_ns).max(paced_ns);
        (!self.is_budget_used()).then_some(allowed_ns)
    }

    /// Records that a slice begins, and returns how many events it may process. While clients
    /// write, the number is [`limits::PURGE_SLICE_EVENTS`], plus three for each revision written
    /// since the last slice. It is three because each event is processed three times: it is hashed,
    /// read and removed. So the purge keeps up with the writes.
    fn slice_begins(&mut self, revision: i64, now_ns: u64) -> usize {
        let written = revision - std::mem::replace(&mut self.revision, revision);
        let interval_ns = limits::PURGE_SLICE_US * 1000;
        // After a long turn, a limited number of the missed slices follow at once.
        let earliest_ns = now_ns.saturating_sub(limits::PURGE_SLICES_LATE * interval_ns);
        self.paced_ns = self.paced_ns.clamp(earliest_ns, now_ns) + interval_ns;
        let wanted = (written.unsigned_abs() as usize).saturating_mul(3);
        match self.is_paced(false) {
            true => (self.events).min(wanted.saturating_add(limits::PURGE_SLICE_EVENTS)),
            false => self.events,
        }
    }

    /// Removes the next slice. Call this when [`PurgeThrottle::next_ns`] allows it.
    pub fn run(&mut self, machine: &mut TreeStateMachine, now_ns: u64) -> Result<(), Fatal> {
        let events = self.slice_begins(machine.meta().revision, now_ns);
        let before = machine.store().unflushed_bytes();
        match machine.continue_purge(events, &mut self.complete) {
            Ok(removed) => {
                let changed_bytes = machine.store().unflushed_bytes().saturating_sub(before);
                self.changed_bytes += changed_bytes;
                self.counts.changed_bytes += changed_bytes;
                self.counts.removed += removed;
                self.counts.slices += 1;
                self.counts.completed += u64::from(!machine.has_purge_work());
                Ok(())
            }
            Err(Failure::Refused(_)) => {
                self.retry_ns = now_ns.saturating_add(self.retry_after_ns);
                Ok(())
            }
            Err(failure) => {
                self.retry_ns = now_ns.saturating_add(limits::DAMAGED_PURGE_RETRY_MS * 1_000_000);
                machine.damage.survive(failure).map_err(Fatal::Store)
            }
        }
    }

    /// Returns when a checkpoint is due for the purge, if it needs one; the last one began at
    /// `began_ns`.
    pub fn checkpoint_ns(&self, began_ns: u64) -> Option<u64> {
        let wanted = self.is_budget_used() || self.has_ended_physical();
        wanted.then(|| began_ns.saturating_add(limits::PURGE_CHECKPOINT_MS * 1_000_000))
    }

    /// Returns whether the purge of a physical compaction has ended since the last checkpoint began.
    pub fn has_ended_physical(&self) -> bool {
        !self.complete.is_empty()
    }

    /// Records that a checkpoint begins.
    pub fn checkpoint_begins(&mut self) {
        self.changed_bytes = 0;
        self.awaiting_checkpoint.append(&mut self.complete);
    }

    /// Records that the checkpoint has ended. If it is durable, moves the replies that waited for
    /// it to `outcomes`; otherwise they wait for the next one.
    pub fn checkpoint_ends(&mut self, durable: bool, outcomes: &mut Vec<(ReplyTarget, Outcome)>) {
        match durable {
            true => outcomes.append(&mut self.awaiting_checkpoint),
            false => self.complete.append(&mut self.awaiting_checkpoint),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::messages::OutcomeKind;

    fn reply() -> (ReplyTarget, Outcome) {
        let outcome = OutcomeKind::Failed(quoin_protocol::api::Error::Stopped).at(1);
        (ReplyTarget::of(0), outcome)
    }

    #[test]
    fn a_used_share_waits_for_a_checkpoint_and_asks_for_one() {
        let mut purge_throttle = PurgeThrottle {
            changed_bytes: limits::PURGE_BYTES_PER_CHECKPOINT - 1,
            ..PurgeThrottle::default()
        };
        assert_eq!(purge_throttle.next_ns(false), Some(0));
        assert_eq!(purge_throttle.checkpoint_ns(5), None);
        purge_throttle.changed_bytes += 1;
        assert_eq!(purge_throttle.next_ns(false), None);
        let interval_ns = limits::PURGE_CHECKPOINT_MS * 1_000_000;
        assert_eq!(purge_throttle.checkpoint_ns(5), Some(5 + interval_ns));
        purge_throttle.checkpoint_begins();
        assert_eq!(purge_throttle.next_ns(false), Some(0));
        assert_eq!(purge_throttle.checkpoint_ns(5), None);
    }

    #[test]
    fn the_purge_keeps_a_pace_while_clients_write() {
        let interval_ns = limits::PURGE_SLICE_US * 1000;
        let mut purge_throttle = PurgeThrottle {
            events: 1000,
            ..PurgeThrottle::default()
        };
        // However many slices ran while no client wrote, the next one is due soon after clients
        // write again.
        let mut now_ns = 1000 * interval_ns;
        for _ in 0..1_000 {
            assert_eq!(purge_throttle.slice_begins(7, now_ns), 1000);
        }
        assert_eq!(purge_throttle.next_ns(false), Some(0));
        purge_throttle.writes_in_flight(now_ns);
        assert_eq!(purge_throttle.next_ns(false), Some(now_ns + interval_ns));
        assert_eq!(purge_throttle.next_ns(true), Some(0));
        // Only a purge that keeps its pace may run several slices in a turn.
        assert!(purge_throttle.is_paced(false) && !purge_throttle.is_paced(true));
        // After a long turn some slices follow at once. They remove more than was written.
        now_ns += 50 * interval_ns;
        let mut slices = 0;
        while purge_throttle
            .next_ns(false)
            .is_some_and(|at_ns| now_ns >= at_ns)
        {
            let written = if slices == 0 { 20 } else { 0 };
            let events = purge_throttle.slice_begins(27, now_ns);
            assert_eq!(events, limits::PURGE_SLICE_EVENTS + 3 * written);
            slices += 1;
        }
        assert_eq!(slices, limits::PURGE_SLICES_LATE + 1);
        // When clients have stopped writing, the purge goes on at full speed.
        now_ns += limits::PURGE_IDLE_MS * 1_000_000;
        purge_throttle.slice_begins(27, now_ns);
        assert_eq!(purge_throttle.next_ns(false), Some(0));
    }

    #[test]
    fn a_physical_compaction_is_answered_after_a_checkpoint_that_began_after_its_purge() {
        let mut purge_throttle = PurgeThrottle::default();
        let mut outcomes = Vec::new();
        purge_throttle.checkpoint_begins();
        purge_throttle.complete.push(reply());
        assert!(purge_throttle.checkpoint_ns(0).is_some());
        purge_throttle.checkpoint_ends(true, &mut outcomes);
        assert!(outcomes.is_empty());
        purge_throttle.checkpoint_begins();
        purge_throttle.checkpoint_ends(false, &mut outcomes);
        assert!(outcomes.is_empty(), "the disk was full");
        purge_throttle.checkpoint_begins();
        purge_throttle.checkpoint_ends(true, &mut outcomes);
        assert_eq!(outcomes.len(), 1);
    }
}
