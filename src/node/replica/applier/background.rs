//! The applier's work beside the entries: look-ups ahead, the flush and the purge. Other threads do its
//! reading, as [jobs](crate::jobs).

use super::Applier;
use super::purge_throttle::{PurgeContext, closed_batch};
use crate::config::MS;
use crate::consensus::{LogEntry, RaftCore};
use crate::fatal::Fatal;
use crate::jobs::{Job, JobResult};
use crate::messages::ReplicaOutput;
use quoin_node_base::messages::FrontId;
use quoin_protocol::api::AlarmKind;
use quoin_state::apply::{Failure, is_raised};
use quoin_state::command::Batch;

/// The most entries whose keys are looked up ahead at a time.
const LOOK_UPS: usize = 64;
/// A snapshot waits at most this long for a purge that was deferred.
const SNAPSHOT_PURGE_WAIT_MS: u64 = 3_000;

impl Applier {
    /// Starts look-ups for entries that are on their way to the log. Skips those with few commands.
    pub fn look_ahead(
        &mut self,
        entries: &[LogEntry],
        commands_min: u32,
        out: &mut Vec<ReplicaOutput>,
    ) {
        if !self.machine.store().needs_look_ups() {
            return;
        }
        let last = self.meta().applied_index + LOOK_UPS as u64;
        for entry in entries.iter().take_while(|entry| entry.index <= last) {
            if self.look_ups < LOOK_UPS
                && Batch::head(&entry.data).is_some_and(|(_, count)| count >= commands_min)
            {
                self.look_ups += 1;
                out.push(ReplicaOutput::Job(Job::LookUp {
                    index: entry.index,
                    batch: entry.data.clone(),
                }));
            }
        }
    }

    /// Keeps the result of a job for the turn that uses it.
    pub fn job_ended(&mut self, result: JobResult) {
        if !matches!(result, JobResult::LookUp { .. }) {
            self.ended_slices += 1;
        }
        match result {
            JobResult::LookUp { index, found } => {
                self.look_ups -= 1;
                self.machine.offer(index, found);
            }
            JobResult::Flush(plan) => self.flush.slices.job_ended(plan),
            JobResult::Trim(plan) => self.flush.trims.job_ended(plan),
            JobResult::Purge(purge) => self.purge.slices.job_ended(purge),
        }
    }

    /// Returns whether further entries have to wait for a slice of the flush or of the purge.
    pub fn is_behind(&self) -> bool {
        !self.is_stopping && (self.flush.is_behind() || self.purge.is_behind())
    }

    /// Records that a front starts to stream snapshots, or has no more to stream.
    pub fn hold_purge(
        &mut self,
        front: FrontId,
        on: bool,
        now_ns: u64,
        out: &mut Vec<ReplicaOutput>,
    ) {
        if !on {
            self.postponed_holds.remove(&front.0);
            self.readers.hold_purge(front, on, now_ns, out);
            return;
        }
        if self.purge.has_deferred() {
            self.purge.hurry(self.machine.meta().compacted);
        }
        self.postponed_holds.entry(front.0).or_insert(now_ns);
    }

    /// Records that writes wait for the space of the history that is compacted by now.
    pub fn set_purge_deadline(&mut self, now_ns: u64) {
        self.readers.set_deadline(self.meta().compacted, now_ns);
    }

    /// Continues the flush and the purge, as far as they are due, and no reader needs the history.
    /// `log_full` says that the log waits for a truncation.
    pub fn run_background(
        &mut self,
        log_full: bool,
        raft: &RaftCore,
        now_ns: u64,
        out: &mut Vec<ReplicaOutput>,
    ) -> Result<(), Fatal> {
        self.advance_defragmentation(now_ns, out);
        self.review_purge_deadline(log_full, now_ns);
        self.grant_postponed_holds(now_ns, out);
        self.advance_purge(log_full, raft, now_ns, out)
            .map_err(Fatal::Store)?;
        self.advance_flush(now_ns, out).map_err(Fatal::Store)?;
        self.advance_defragmentation(now_ns, out);
        Ok(())
    }

    /// Gives the purge a deadline if an operator waits for it while the store is full. The alarm alone is no
    /// reason: it stays until an operator acts, who may want to save a backup first.
    fn review_purge_deadline(&mut self, log_full: bool, now_ns: u64) {
        let is_awaited = self.defragmentation.awaits_purge() || self.machine.is_purge_awaited();
        if is_awaited && (log_full || self.is_full() || is_raised(self.meta(), AlarmKind::NoSpace))
        {
            self.set_purge_deadline(now_ns);
        }
        self.readers
            .review_deadline(|compacted| self.machine.has_purged(compacted));
    }

    /// Lets the snapshots begin that need not wait for the purge.
    ///
    /// Events that the purge has deferred would enlarge a snapshot, so it gets a short time to remove them.
    /// A purge for which somebody waits would either end the snapshot or be held up by it, so it comes first
    /// for as long as it makes progress.
    fn grant_postponed_holds(&mut self, now_ns: u64, out: &mut Vec<ReplicaOutput>) {
        let is_awaited = self.defragmentation.awaits_purge() || self.readers.has_deadline();
        let is_recent = |at_ns: u64| now_ns < at_ns + SNAPSHOT_PURGE_WAIT_MS * MS;
        self.postponed_holds.retain(|front, since_ns| {
            let waits = if is_awaited {
                is_recent(self.purge.committed_ns.max(*since_ns))
            } else {
                self.purge.has_deferred() && is_recent(*since_ns)
            };
            if !waits {
                self.readers.hold_purge(FrontId(*front), true, now_ns, out);
            }
            waits
        });
    }

    fn advance_purge(
        &mut self,
        log_full: bool,
        raft: &RaftCore,
        now_ns: u64,
        out: &mut Vec<ReplicaOutput>,
    ) -> Result<(), Failure> {
        let context = self.purge_context(log_full, now_ns);
        let allowed_ns = self.purge_allowed_ns(&context, raft);
        self.purge.wait_until(allowed_ns, now_ns);
        if !self.can_commit_slice() {
            return Ok(());
        }
        if let Some(job) = self.purge.run(&mut self.machine, &context)? {
            out.push(ReplicaOutput::Job(job));
        }
        Ok(())
    }

    fn advance_flush(&mut self, now_ns: u64, out: &mut Vec<ReplicaOutput>) -> Result<(), Failure> {
        if !self.can_commit_slice() {
            return Ok(());
        }
        if let Some(job) = self.flush.trim(&mut self.machine, &self.activity, now_ns)? {
            out.push(ReplicaOutput::Job(job));
        }
        self.flush.is_memory_reserved = self.checkpoints.is_memory_reserved(self.machine.store());
        if let Some(job) = self.flush.run(&mut self.machine, &self.activity, now_ns)? {
            out.push(ReplicaOutput::Job(job));
        }
        Ok(())
    }

    /// Returns the time from which the purge may go on.
    fn purge_allowed_ns(&mut self, context: &PurgeContext, raft: &RaftCore) -> u64 {
        let horizon = self.meta().horizon();
        let now_ns = context.now_ns;
        let pending = self.purge.is_pending(&self.machine, context);
        let readers_ns = self.readers.purge_at(&horizon, pending, now_ns);
        let hashes_ns = self
            .readers
            .hash_wait_end(closed_batch(&self.machine), now_ns);
        // On a full disk, entries in the log rely on the space that was free when they were
        // admitted, so the purge must not use any before they are applied.
        if self.needs_last_space(raft) {
            return u64::MAX;
        }
        readers_ns.max(hashes_ns)
    }

    fn advance_defragmentation(&mut self, now_ns: u64, out: &mut Vec<ReplicaOutput>) {
        self.defragmentation.review_readers(&self.readers, now_ns);
        self.defragmentation
            .advance(&mut self.machine, &self.purge, &self.flush, out);
        self.flush.is_urgent = self.defragmentation.awaits_flush();
    }

    /// Returns when [`Applier::run_background`] has something to do; `u64::MAX` if that depends on an input.
    pub fn next_background_ns(&self, log_full: bool, now_ns: u64) -> u64 {
        if !self.can_commit_slice() {
            return u64::MAX;
        }
        let store = self.machine.store();
        let context = self.purge_context(log_full, now_ns);
        let purge_ns = self.purge.next_ns(&self.machine, &context);
        let trim_ns = self.flush.next_trim_ns(store, &self.activity);
        let flush_ns = self.flush.next_ns(store, &self.activity);
        purge_ns.min(trim_ns).min(flush_ns)
    }

    /// Returns whether a stop, a request or a lack of space needs the running checkpoint to end soon.
    pub fn is_checkpoint_awaited(&self, log_full: bool, now_ns: u64) -> bool {
        self.is_stopping
            || self.checkpoints.is_awaited(self.machine.store())
            || self.readers.has_deadline()
            || self
                .purge
                .is_awaited(&self.machine, &self.purge_context(log_full, now_ns))
    }

    fn can_commit_slice(&self) -> bool {
        !self.is_stopping && !self.machine.is_paused() && !self.must_wait()
    }

    fn purge_context(&self, log_full: bool, now_ns: u64) -> PurgeContext {
        PurgeContext {
            activity: self.activity,
            lacks_space: log_full || self.is_full(),
            is_defragmenting: self.defragmentation.awaits_purge(),
            has_hashes: self.readers.has_hashes(),
            is_memory_reserved: self.checkpoints.is_memory_reserved(self.machine.store()),
            now_ns,
        }
    }
}
