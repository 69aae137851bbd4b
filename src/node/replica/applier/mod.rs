//! The applier: it executes committed entries on the store, removes compacted history, makes the
//! store durable, and collects the responses for the fronts.

mod activity;
mod background;
mod checkpoint_schedule;
mod defragmentation;
mod entry_queue;
mod expected_growth;
mod flush_throttle;
mod front_readers;
mod page_waits;
mod purge_throttle;
mod reply_target;
mod responses;
mod slices;
mod subscribers;
mod trial;

pub use self::entry_queue::CommittedChange;
pub use self::purge_throttle::PurgeCounts;
pub use self::reply_target::TreeStateMachine;

use self::activity::Activity;
use self::checkpoint_schedule::CheckpointSchedule;
use self::defragmentation::Defragmentation;
use self::entry_queue::EntryQueue;
use self::expected_growth::ExpectedGrowth;
use self::flush_throttle::FlushThrottle;
use self::front_readers::FrontReaders;
use self::page_waits::{PageWaits, Work};
use self::purge_throttle::PurgeThrottle;
use self::reply_target::ReplyTarget;
use self::responses::Responses;
use self::subscribers::Subscribers;
use self::trial::FittingCommands;
use super::config::{MS, ReplicaConfig};
use crate::consensus::{Committed, RaftCore, RecoveredLog};
use crate::fatal::Fatal;
use crate::messages::{LogRetention, ReplicaOutput};
use bytes::Bytes;
use quoin_node_base::messages::FrontId;
use quoin_protocol::api::Error;
use quoin_state::apply::{LargeChange, Outcome, SpaceEstimate, Store};
use quoin_state::auth::AuthState;
use quoin_state::command::Batch;
use quoin_state::limits;
use quoin_storage::mvcc::{Meta, View};
use quoin_storage::tree::{CheckpointDone, Probe};
use std::collections::{BTreeMap, VecDeque};

/// Keys that one command may delete while the disk is full. In this state each command is tried in
/// one go before it enters the log, to see whether its changes fit on the disk. A command that
/// deletes more keys is refused; the client can split it.
const TRIAL_STEPS: u64 = 65_536;

/// Executes committed entries on the store, and keeps the store purged and durable.
pub struct Applier {
    pub machine: TreeStateMachine,
    pub entries: EntryQueue,
    /// Outcomes that are not yet among the responses.
    outcomes: Vec<(ReplyTarget, Outcome)>,
    pub responses: Responses,
    pub purge: PurgeThrottle,
    flush: FlushThrottle,
    pub defragmentation: Defragmentation,
    activity: Activity,
    /// The number of look-ups that have not ended.
    look_ups: usize,
    /// The number of other jobs that have ended.
    pub ended_slices: u64,
    /// Fronts whose snapshots have not begun, because they may have to wait for the purge; each since a time.
    postponed_holds: BTreeMap<u16, u64>,
    /// Whether the member is about to stop, so that the flush and the purge rest.
    pub is_stopping: bool,
    /// The fronts' readers, for which purges wait.
    pub readers: FrontReaders,
    pub subscribers: Subscribers,
    pub checkpoints: CheckpointSchedule,
    growth: ExpectedGrowth,
    pub pages: PageWaits,
    /// The last entry of the log at the start. An earlier process may have applied it.
    recovered_index: u64,
    /// The index up to which the log was last asked to drop entries.
    log_cut: u64,
    /// The bytes of the tree's reserve that are kept for compaction.
    reserve_kept: u64,
}

impl Applier {
    /// Creates the applier of a state machine. `log` has the contents of the log at the start.
    pub fn new(
        config: &ReplicaConfig,
        machine: TreeStateMachine,
        log: &RecoveredLog,
        now_ns: u64,
    ) -> Applier {
        Applier {
            growth: ExpectedGrowth::new(machine.meta().compacted),
            machine,
            pages: PageWaits::default(),
            entries: EntryQueue::new(config),
            outcomes: Vec::new(),
            responses: Responses::new(config.fronts, config.response_bytes_in_transit),
            purge: PurgeThrottle::new(config),
            flush: FlushThrottle::new(config, now_ns),
            defragmentation: Defragmentation::new(config.fronts),
            activity: Activity::new(config),
            look_ups: 0,
            ended_slices: 0,
            postponed_holds: BTreeMap::new(),
            is_stopping: false,
            readers: FrontReaders::new(config.fronts),
            subscribers: Subscribers::default(),
            checkpoints: CheckpointSchedule::new(config.checkpoint, now_ns),
            recovered_index: log.last_index,
            log_cut: log.terms.base().index,
            reserve_kept: config.checkpoint.reserve_kept,
        }
    }

    /// Returns the current state: revisions, applied index, and counters.
    pub fn meta(&self) -> &Meta {
        self.machine.meta()
    }

    // ---- committed entries

    /// Returns how many of these entries can be queued now: none before the previous ones are
    /// applied. `in_parts` says whether a backlog may be spread over several turns.
    pub fn accepts(&self, committed: &VecDeque<Committed>, in_parts: bool) -> usize {
        if !self.entries.is_empty() || self.must_wait() || self.is_behind() {
            return 0;
        }
        self.entries.turn_len(committed, in_parts)
    }

    /// Queues a committed entry. `front` waits for its outcomes.
    pub fn queue(
        &mut self,
        entry: Committed,
        change: Option<CommittedChange>,
        front: Option<FrontId>,
    ) {
        let has_voters = !self.machine.meta().conf_state.is_empty();
        self.entries.push(entry, change, front, has_voters);
    }

    /// Begins or continues to apply the queued entries. A command that takes long yields to the
    /// other work of the turn (see [`quoin_state::apply::StateMachine::apply`]). Returns `false` if there
    /// is nothing to do, or if a checkpoint or a load of pages has to end first.
    pub fn apply(&mut self, now_ns: u64) -> Result<bool, Fatal> {
        if self.entries.is_empty() || self.must_wait() || self.waits_for_pages() {
            return Ok(false);
        }
        let entries = self.entries.commands()?;
        if self
            .pages
            .request_for_entries(&self.machine, entries, now_ns)
        {
            return Ok(false);
        }
        // The responses of a suspended command are kept until its last turn.
        if !self.machine.is_paused() {
            self.responses.begin_turn();
        }
        let changes_before = self.machine.store().key_changes();
        let live_bytes_before = self.machine.meta().live_bytes;
        self.machine
            .apply(entries, &mut self.responses, &mut self.outcomes)
            .map_err(Fatal::Store)?;
        let changes = self.machine.store().key_changes() - changes_before;
        let applied = self.machine.meta().applied_index;
        let done = entries.partition_point(|entry| entry.index <= applied);
        let bytes = entries[..done].iter().map(|entry| entry.bytes as u64).sum();
        // The purge counts a long value as several events, by its length as it was put.
        let added = self
            .machine
            .meta()
            .live_bytes
            .saturating_sub(live_bytes_before);
        let events = changes.max(added / limits::DEBT_EVENT_BYTES as u64);
        self.purge.applied(events as usize);
        self.record_progress(done, bytes, changes, now_ns);
        self.entries.remove(done);
        Ok(true)
    }

    /// Reports applied entries, their bytes and their changes of keys to the work whose pace follows the writes.
    fn record_progress(&mut self, entries: usize, bytes: u64, changes: u64, now_ns: u64) {
        self.activity.applied(changes, now_ns);
        self.checkpoints.applied(entries as u64, bytes);
        let compacted = self.machine.meta().compacted;
        self.growth.applied(bytes, compacted, now_ns);
    }

    /// Decides what happens to work that meets damage. A server that `is_alone` lets it fail; a
    /// member of a cluster stops, and fetches a copy of the store.
    pub fn set_alone(&mut self, is_alone: bool) {
        self.machine.damage.survivable_after = is_alone.then_some(self.recovered_index);
    }

    /// Returns whether nothing may be applied before a checkpoint ends.
    pub fn must_wait(&self) -> bool {
        let store = self.machine.store();
        store.is_withholding() || self.checkpoints.must_pause_applier(store)
    }

    /// Returns whether the queued entries wait for pages that are not in memory.
    pub fn waits_for_pages(&self) -> bool {
        self.pages.waits(Work::Entries)
    }

    // ---- responses

    /// Replies to every command of a front's batch with the same error.
    pub fn refuse(&mut self, front: FrontId, batch: &[u8], error: Error) {
        let revision = self.machine.meta().revision;
        // Fronts always build valid batches; an invalid one has no waiters.
        let decoded = Batch::decode(batch).ok();
        for command in decoded.iter().flat_map(Batch::commands) {
            let waiter = command.waiter;
            self.responses.refuse(front, waiter, revision, error);
        }
    }

    /// Sends the responses of this turn, and reports damage that it has met.
    pub fn send_responses(&mut self, out: &mut Vec<ReplicaOutput>) {
        self.responses.add(self.outcomes.drain(..));
        self.responses.send(self.machine.is_paused(), out);
        if let Some(damage) = self.machine.damage.found.take() {
            out.push(ReplicaOutput::Damage(damage.to_string()));
        }
    }

    /// Reports a newer root to the fronts that have watches.
    pub fn notify_fronts(&mut self, now_ns: u64, out: &mut Vec<ReplicaOutput>) {
        let horizon = self.machine.meta().horizon();
        // A damaged summary stops the next command.
        let users = AuthState::decode(&self.machine.meta().extra).unwrap_or_default();
        // After a crash, a member that lacks a change of users serves nothing without a leader.
        if self.subscribers.set_users(users) && self.machine.store().changed() {
            self.checkpoints.request();
        }
        self.readers.start_delayed_snapshots(now_ns, out);
        let reader = self.pages.reader.as_ref();
        self.subscribers.notify(&horizon, reader, now_ns, out);
    }

    // ---- disk space

    /// Returns whether the disk has no space for more data in the tree.
    pub fn is_full(&self) -> bool {
        self.machine.store().full()
    }

    /// Returns whether the log contains, or is about to contain, entries that are not yet applied.
    pub fn lags(&self, raft: &RaftCore) -> bool {
        self.machine.is_paused() || raft.last_index() > self.meta().applied_index
    }

    /// Returns whether an entry in the log relies on the remaining space of a full disk. Until it
    /// is applied, nothing else may use that space.
    pub fn needs_last_space(&self, raft: &RaftCore) -> bool {
        self.is_full() && self.lags(raft)
    }

    /// Returns the bytes of the reserve that are not kept for compaction.
    pub fn usable_reserve(&self) -> u64 {
        let left = self.machine.store().reserve_left();
        left.saturating_sub(self.reserve_kept)
    }

    /// Requests a checkpoint that reserves `bytes` of disk space beyond the usual reserve. Must not
    /// be called while a transaction is suspended.
    pub fn extend_reserve(&mut self, bytes: u64) {
        self.machine.store_mut().set_extra_reserve(bytes);
        if !self.machine.store().changed() {
            self.recommit();
        }
        self.checkpoints.request();
    }

    /// Like [`quoin_state::apply::StateMachine::estimate_space`], but makes no progress until the pages are
    /// in memory.
    pub fn estimate_space(
        &mut self,
        changes: &[LargeChange<'_>],
        pending_len: usize,
        estimate: &mut SpaceEstimate,
        steps: &mut u64,
        now_ns: u64,
    ) -> Result<bool, Fatal> {
        let probe = |view: &View<'_, Probe<'_>>| {
            let mut estimate = estimate.clone();
            let mut steps = *steps;
            let _ = estimate.advance(view.tree(), changes, pending_len, &mut steps);
        };
        if self.pages.request_missing(Work::Estimate, now_ns, probe) {
            return Ok(false);
        }
        let is_complete = self
            .machine
            .estimate_space(changes, pending_len, estimate, steps);
        is_complete.map_err(Fatal::Store)
    }

    /// Returns whether [`Applier::estimate_space`] waits for pages.
    pub fn estimate_waits(&self) -> bool {
        self.pages.waits(Work::Estimate)
    }

    /// Returns how many of these batches can be applied without using the part of the reserve that
    /// is kept for compaction. Must not be called while a transaction is suspended.
    pub fn count_fitting<'b>(
        &mut self,
        batches: impl Iterator<Item = &'b Bytes>,
    ) -> Result<FittingCommands, Fatal> {
        let budget = self.usable_reserve();
        trial::count_fitting(&mut self.machine, budget, TRIAL_STEPS, batches)
    }

    // ---- checkpoints

    /// Begins a checkpoint if one is due. `log_full` says that the log waits for a truncation,
    /// `is_last` that nothing more will be applied.
    pub fn checkpoint(
        &mut self,
        log_full: bool,
        is_last: bool,
        now_ns: u64,
        out: &mut Vec<ReplicaOutput>,
    ) {
        if is_last && self.entries.is_empty() && !self.must_wait() {
            flush_throttle::flush_before_stop(self.machine.store_mut());
        }
        if self.is_checkpoint_due(log_full, is_last, now_ns) && self.checkpoints.is_allowed(now_ns)
        {
            self.begin_checkpoint(log_full, now_ns, out);
        }
    }

    fn is_checkpoint_due(&self, log_full: bool, is_last: bool, now_ns: u64) -> bool {
        let store = self.machine.store();
        if store.is_checkpointing() {
            return false;
        }
        // An unchanged store needs a new commit, which would publish a part of the paused command.
        if self.machine.is_paused() && !store.changed() {
            return false;
        }
        // A full log waits for a truncation, which follows a checkpoint. That checkpoint is needed
        // even if the store has not changed, as long as the log still contains applied entries.
        if log_full && self.log_cut < self.meta().applied_index {
            return true;
        }
        if !is_last && now_ns >= self.next_unchanged_ns() {
            return true;
        }
        if !store.changed() {
            return false;
        }
        is_last
            || store.is_withholding()
            || now_ns >= self.purge_checkpoint_ns()
            || self.checkpoints.due(now_ns, store)
    }

    fn begin_checkpoint(&mut self, log_full: bool, now_ns: u64, out: &mut Vec<ReplicaOutput>) {
        if !self.machine.store().changed() {
            self.recommit();
        }
        // On a full disk, the log and the reserve need the freed space. With a physical compaction
        // or a defragmentation, an operator asks for it.
        let is_asked_for = self.purge.has_ended_physical() || self.defragmentation.is_running();
        if log_full || self.is_full() || is_asked_for {
            self.growth.clear();
        }
        let expected = self.growth.bytes(now_ns);
        self.machine.store_mut().set_expected_growth(expected);
        let is_quiet = now_ns >= self.activity.quiet_ns();
        self.machine.store_mut().set_quiet(is_quiet);
        if let Some(job) = self.machine.store_mut().checkpoint() {
            self.checkpoints
                .begin(self.machine.store().dirty_bytes(), now_ns);
            self.purge.checkpoint_begins();
            out.push(ReplicaOutput::Checkpoint(Box::new(job)));
        }
    }

    /// Returns when a checkpoint should be made although nothing has changed; `u64::MAX` if there is
    /// no need. Checkpoints return free pages to the file system, notice that a full disk has
    /// space again, and release the replies to physical compactions, also to those that have failed.
    fn next_unchanged_ns(&self) -> u64 {
        let store = self.machine.store();
        let interval_ns = limits::PURGE_CHECKPOINT_MS * MS;
        if store.is_shrinking() {
            self.checkpoints.allowed_ns()
        } else if store.has_surplus() || self.purge.has_ended_physical() {
            self.checkpoints.began_ns().saturating_add(interval_ns)
        } else if store.full() {
            self.checkpoints.due_at(false)
        } else if store.expected_growth() > 0 {
            self.growth.ends_ns()
        } else if store.is_oversized() {
            self.checkpoints.due_at(false).max(self.activity.quiet_ns())
        } else {
            u64::MAX
        }
    }

    /// Returns when the purge needs a checkpoint; `u64::MAX` if it does not.
    fn purge_checkpoint_ns(&self) -> u64 {
        if self.defragmentation.awaits_purge() && self.purge.is_budget_used() {
            return self.checkpoints.allowed_ns();
        }
        let began_ns = self.checkpoints.began_ns();
        self.purge.checkpoint_ns(began_ns).unwrap_or(u64::MAX)
    }

    /// Commits the current state again, unchanged, because a checkpoint needs a new commit.
    fn recommit(&mut self) {
        assert!(
            !self.machine.is_paused(),
            "this would publish a part of a command"
        );
        let store = self.machine.store_mut();
        let user_data = store.user_data().to_vec();
        Store::begin(store).commit(&user_data);
    }

    /// Records the end of a checkpoint, and lets the log drop the entries that the tree file now
    /// contains. Other members may still need some of them; `retention` says which ones to keep.
    pub fn checkpoint_ended(
        &mut self,
        done: CheckpointDone,
        retention: LogRetention,
        now_ns: u64,
        out: &mut Vec<ReplicaOutput>,
    ) {
        let durable = self.machine.store_mut().finish_checkpoint(done);
        if !durable {
            self.checkpoints.failed(now_ns);
        }
        self.purge.checkpoint_ends(durable, &mut self.outcomes);
        let index = self.safe_index();
        if index > self.log_cut {
            self.log_cut = index;
            out.push(ReplicaOutput::TruncateLog { index, retention });
        }
    }

    /// Returns the index up to which the log may drop entries: the applied index of the oldest
    /// state that the tree may fall back to.
    fn safe_index(&self) -> u64 {
        // Decoding cannot fail: this server wrote the data in an earlier commit, and the tree has
        // verified its checksum.
        Meta::decode(self.machine.store().safe_user_data()).map_or(0, |meta| meta.applied_index)
    }

    /// Requests a checkpoint, which may free space. Returns whether there is one to wait for.
    pub fn request_checkpoint(&mut self) -> bool {
        let store = self.machine.store();
        let changed = store.changed();
        let is_running = store.is_checkpointing();
        if changed {
            self.checkpoints.request();
        }
        changed || is_running
    }

    /// Returns when a checkpoint will be due if nothing else happens; `is_last` as in
    /// [`Applier::checkpoint`].
    pub fn next_checkpoint_ns(&self, is_last: bool) -> u64 {
        let store = self.machine.store();
        if store.is_checkpointing() {
            return u64::MAX;
        }
        let due_ns = if store.changed() {
            self.checkpoints
                .due_at(store.full())
                .min(self.purge_checkpoint_ns())
        } else {
            u64::MAX
        };
        if is_last {
            due_ns
        } else {
            due_ns.min(self.next_unchanged_ns())
        }
    }

    /// Returns whether a checkpoint contains every change. If the caller `gives_up`, changes that
    /// only the log contains are ignored.
    pub fn is_durable(&self, gives_up: bool) -> bool {
        let store = self.machine.store();
        !store.is_checkpointing() && (!store.changed() || gives_up)
    }
}
