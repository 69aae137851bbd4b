//! The replica of a member: it orders writes through Raft, applies them, and confirms reads.
//!
//! [`Replica::step`] accepts the inputs. After them, a loop turn has two halves:
//! [`Replica::begin_turn`] orders the new writes, and [`Replica::end_turn`] applies committed ones.
//! All writes that arrived since the last turn thus share one append to the log, without any timer.
//!
//! Each part owns its state:
//!
//! - [`Replica`]: Raft, and the order of a turn. Its longer steps are in `inputs`, `leader_changes`,
//!   `committed`, `reads::barriers` and `next_turn`.
//! - `Leadership`: which member leads, and whether this one can follow it.
//! - `Proposals`: the fronts' writes until they are applied.
//! - `LeaderTasks`: what only the leader does, such as expiring leases.
//! - `MemberChanges`: the requests to change the members.
//! - `LocalReads`: the status that the fronts have, with their permission to read without a barrier.
//! - `Disks`: whether a disk is full or hangs.
//! - `Drain`: what is left to do before the member stops.
//! - `CorruptionCheck`: the comparison of this member's data with that of the others.
//! - `Applier`: the store, which it changes, purges and makes durable, and the responses.
//!
//! The public modules are what the replica builds on, and what other threads do for it: `consensus` (Raft), `lessor`
//! (the deadlines of leases), `peer` (the protocol between members), `cluster` (changes of members, and snapshots), `log_driver` (the
//! log thread) and `jobs` (the job threads).
//!
//! Only durable entries are applied, because `RaftCore::deliver` delivers no others. A response leaves only after the
//! transaction that contains its write is published, which follows from the order of the steps.

#![forbid(unsafe_code)]

pub mod cluster;
pub mod consensus;
pub mod fatal;
pub mod jobs;
pub mod lessor;
pub mod log_driver;
pub mod messages;
pub mod peer;

mod applier;
mod auto_compact;
mod barrier_queue;
mod commit_notice;
mod committed;
mod config;
mod corruption;
mod counts;
mod drain;
mod inputs;
mod internal_commands;
mod leader_changes;
mod leader_tasks;
mod leadership;
mod leases;
mod log_status;
mod members;
mod next_turn;
mod reads;
mod revision_bump;
mod space;
mod state_hash;
mod ticker;
mod writes;

pub use self::applier::{PurgeCounts, TreeStateMachine};
pub use self::auto_compact::AutoCompaction;
pub use self::config::{CheckpointConfig, ReplicaConfig};
pub use self::counts::ReplicaCounts;
pub use self::log_status::LogStatus;
pub use self::members::changes::PromotionCounts;
pub use self::next_turn::NextTurn;

use self::applier::Applier;
use self::commit_notice::CommitNotice;
use self::corruption::check::CorruptionCheck;
use self::drain::Drain;
use self::leader_tasks::LeaderTasks;
use self::leadership::Leadership;
use self::members::changes::{MemberChanges, version_after_log};
use self::reads::local_reads::LocalReads;
use self::reads::start_barrier::StartBarrier;
use self::space::disks::Disks;
use self::ticker::Ticker;
use self::writes::proposals::Proposals;
use crate::barrier_queue::ReadBarriers;
use crate::consensus::lineage::Lineage;
use crate::consensus::{EntryId, InitialState, RaftCore, RaftOutput, RecoveredLog, StartError};
use crate::fatal::Fatal;
use crate::messages::ReplicaOutput;
use crate::peer::message::PeerBody;
use quoin_etcd::ids::MemberId;
use quoin_node_base::membership::Membership;
use quoin_state::audit::{Batch, ChangeRecorder};
use quoin_state::limits;

/// A leadership counts as new for this many election timeouts.
const SETTLING_ELECTION_TIMEOUTS: u64 = 1;

/// The replica of a member.
pub struct Replica {
    config: ReplicaConfig,
    raft: RaftCore,
    raft_output: RaftOutput,
    proposals: Proposals,
    applier: Applier,
    leader_tasks: LeaderTasks,
    corruption_check: CorruptionCheck,
    reads: ReadBarriers,
    start_barrier: StartBarrier,
    local_reads: LocalReads,
    members: MemberChanges,
    leadership: Leadership,
    ticker: Ticker,
    disks: Disks,
    commit_notice: CommitNotice,
    drain: Drain,
    failed: bool,
}

impl Replica {
    /// Creates the replica from the contents of log and tree. It makes its first outputs in the
    /// first turn.
    pub fn new(
        config: ReplicaConfig,
        log: RecoveredLog,
        mut machine: TreeStateMachine,
        seed: u64,
        now_ns: u64,
    ) -> Result<Replica, StartError> {
        let meta = machine.meta();
        let membership = match meta.conf_state.as_slice() {
            [] => Membership::initial(&config.voters),
            stored => Membership::decode(stored).map_err(StartError::ConfState)?,
        };
        let applied = EntryId {
            index: meta.applied_index,
            term: meta.applied_term,
        };
        // Damage is reported by the readers that follow, and by the scrub.
        let lineage = Lineage::read(&machine.store_mut().begin(), applied.index)
            .unwrap_or_else(|_| Lineage::unknown(applied.index));
        let applier = Applier::new(&config, machine, &log, now_ns);
        let start = InitialState {
            log,
            applied,
            membership,
            lineage,
        };
        let mut raft_output = RaftOutput::default();
        let raft = RaftCore::new(config.core.clone(), start, seed, &mut raft_output)?;
        Ok(Replica {
            raft,
            raft_output,
            proposals: Proposals::new(&config),
            applier,
            leader_tasks: LeaderTasks::new(&config, now_ns),
            corruption_check: CorruptionCheck::new(&config, now_ns),
            reads: ReadBarriers::new(
                config.incarnation,
                limits::READ_BARRIERS,
                config.read_retry_ns,
            ),
            start_barrier: StartBarrier::Due(None),
            local_reads: LocalReads::new(config.fronts),
            members: MemberChanges::new(&config),
            leadership: Leadership::new(&config, now_ns),
            ticker: Ticker::new(config.tick_ns, now_ns),
            disks: Disks::default(),
            commit_notice: CommitNotice::default(),
            drain: Drain::default(),
            failed: false,
            config,
        })
    }

    /// Begins a loop turn: orders the new writes. The caller passes on the outputs before it calls
    /// [`Replica::end_turn`], so that the log and the other members work while this member applies.
    pub fn begin_turn(&mut self, now_ns: u64, out: &mut Vec<ReplicaOutput>) {
        if !self.failed
            && let Err(fatal) = self.order(now_ns, out)
        {
            self.fail(fatal, out);
        }
    }

    /// Ends a loop turn: applies committed entries, and sends the responses.
    pub fn end_turn(&mut self, now_ns: u64, out: &mut Vec<ReplicaOutput>) -> NextTurn {
        if !self.failed {
            match self.apply_and_respond(now_ns, out) {
                Ok(()) => return self.next_turn(now_ns),
                Err(fatal) => self.fail(fatal, out),
            }
        }
        NextTurn::NEVER
    }

    /// Ends the work of the replica. Its driver then stops the process.
    fn fail(&mut self, fatal: Fatal, out: &mut Vec<ReplicaOutput>) {
        out.push(ReplicaOutput::Fatal(Box::new(fatal)));
        self.failed = true;
    }

    /// The first half of a turn: passes the new writes to Raft, and its entries to the log and the peers.
    fn order(&mut self, now_ns: u64, out: &mut Vec<ReplicaOutput>) -> Result<(), Fatal> {
        self.proposals.times.now_ns = now_ns;
        // Leadership is checked before new proposals: writes that others forwarded to this member
        // under an earlier leadership are refused, even if it leads again by now.
        self.tick(now_ns, out);
        self.check_leadership(now_ns, out);
        self.refuse_if_cut_off(now_ns, out);
        self.propose_writes(now_ns)?;
        self.propose_change()?;
        self.collect_raft_output(out);
        self.check_leadership(now_ns, out);
        Ok(())
    }

    /// The second half of a turn.
    fn apply_and_respond(
        &mut self,
        now_ns: u64,
        out: &mut Vec<ReplicaOutput>,
    ) -> Result<(), Fatal> {
        self.apply_committed(now_ns)?;
        self.maintain_store(now_ns, out)?;
        self.propose_after_apply(now_ns, out)?;
        let applied = self.applier.meta().applied_index;
        self.proposals.pacing.end_turn(&self.raft, applied, now_ns);
        // The transaction with the writes is published by now.
        self.respond(now_ns, out)?;
        self.notify_peers(now_ns, out);
        self.checkpoint_if_due(now_ns, out);
        self.drain(now_ns, out);
        Ok(())
    }

    /// Applies the next committed entries; `apply::execute` runs each of their commands.
    fn apply_committed(&mut self, now_ns: u64) -> Result<(), Fatal> {
        self.proposals.times.committed(self.raft.commit_index());
        self.applier.is_stopping = self.drain.has_begun();
        if self.config.fronts > 1 {
            self.applier.entries.fit_parts_to(self.proposals.commands());
        }
        self.applier.entries.begin_turn();
        self.queue_committed(now_ns);
        self.applier.set_alone(self.raft.is_alone());
        let has_applied = self.applier.apply(now_ns)?;
        if has_applied {
            self.raft.applied(self.applier.meta().applied_index);
        }
        Ok(())
    }

    /// Continues the flush and the purge, and checks the data and the disks.
    fn maintain_store(&mut self, now_ns: u64, out: &mut Vec<ReplicaOutput>) -> Result<(), Fatal> {
        let log_full = self.disks.is_log_full();
        self.applier
            .run_background(log_full, &self.raft, now_ns, out)?;
        let is_reserve_needed = self.leader_tasks.expiry_check.needs_reserve(now_ns);
        self.proposals
            .return_reserve(is_reserve_needed, &self.raft, &mut self.applier);
        self.check_for_corruption(now_ns)?;
        self.review_disks(now_ns);
        Ok(())
    }

    /// Proposes what depends on the applied state: the leader's own commands, changes of the members,
    /// and the batches that had to wait for other entries.
    fn propose_after_apply(
        &mut self,
        now_ns: u64,
        out: &mut Vec<ReplicaOutput>,
    ) -> Result<(), Fatal> {
        self.run_leader_tasks(now_ns)?;
        self.change_members(now_ns, out)?;
        self.propose_writes(now_ns)
    }

    /// Sends the results of this turn to the fronts, and asks the quorum to confirm its read barriers.
    fn respond(&mut self, now_ns: u64, out: &mut Vec<ReplicaOutput>) -> Result<(), Fatal> {
        self.send_status(now_ns, out);
        self.respond_to_writes(out);
        self.applier.notify_fronts(now_ns, out);
        self.advance_barriers(now_ns, out);
        self.report_ready(now_ns, out)?;
        self.respond_to_lease_requests(now_ns, out);
        Ok(())
    }

    fn respond_to_writes(&mut self, out: &mut Vec<ReplicaOutput>) {
        let can_raise_alarm = self.leads() && !self.disks.is_log_full() && !self.drain.has_begun();
        self.proposals
            .send_refusals(can_raise_alarm, &mut self.applier);
        self.applier.send_responses(out);
        let applied = self.applier.meta().applied_index;
        self.proposals.times.attach(applied, out);
    }

    fn respond_to_lease_requests(&mut self, now_ns: u64, out: &mut Vec<ReplicaOutput>) {
        let applied = self.applier.meta().applied_index;
        let leases = &mut self.leader_tasks.leases;
        leases.send_responses(&self.config, applied, now_ns, out);
    }

    /// Sends the commit index if it is due, and the Raft messages that applying and reading have caused.
    fn notify_peers(&mut self, now_ns: u64, out: &mut Vec<ReplicaOutput>) {
        self.commit_notice.send(&mut self.raft, now_ns);
        self.raft.repeat_late_reads(now_ns);
        self.collect_raft_output(out);
    }

    fn checkpoint_if_due(&mut self, now_ns: u64, out: &mut Vec<ReplicaOutput>) {
        let log_full = self.disks.is_log_full();
        let is_last = self.is_last_checkpoint();
        self.applier.checkpoint(log_full, is_last, now_ns, out);
    }

    /// Does the periodic work, if a tick of Raft's clock is due.
    fn tick(&mut self, now_ns: u64, out: &mut Vec<ReplicaOutput>) {
        if !self.ticker.tick(&mut self.raft, now_ns) {
            return;
        }
        self.members.tick(&self.raft);
        self.review_priorities();
        self.handle_overdue_requests(now_ns, out);
        self.notify_members_behind_log();
    }

    /// Lets Raft move the leadership to a member with a higher priority.
    fn review_priorities(&mut self) {
        let is_healthy = self.start_barrier.has_passed()
            && !self.drain.has_begun()
            && !self.disks.has_stalled(self.config.election_ns());
        // A handover makes members repeat their writes. These would wait for a long command, and fail.
        let is_busy = self.applier.machine.is_paused();
        self.raft.review_priorities(is_healthy, is_busy);
    }

    fn handle_overdue_requests(&mut self, now_ns: u64, out: &mut Vec<ReplicaOutput>) {
        let unanswered = &mut self.leader_tasks.leases.unanswered;
        let overdue = unanswered.overdue(&self.config, now_ns);
        if self.led_term().is_none() {
            // Messages to the leader, or its responses, may have been lost.
            self.proposals
                .expire_forwarded(&self.config, now_ns, &mut self.applier);
            self.repeat_lease_requests(overdue, now_ns, out);
        }
    }

    /// Sends the first index of the log to the members that need earlier entries.
    fn notify_members_behind_log(&mut self) {
        let first = self.raft.first_index();
        let behind = self.raft.members_behind_log();
        let messages = behind.map(|to| (to, PeerBody::LogTruncated(first)));
        self.proposals.messages.extend(messages);
    }

    fn propose_writes(&mut self, now_ns: u64) -> Result<(), Fatal> {
        let log_full = self.disks.is_log_full();
        self.proposals
            .propose_or_forward(log_full, &mut self.raft, &mut self.applier, now_ns)
    }

    /// Returns whether a change of the members is decided, and can be proposed now. That needs to read the store.
    fn can_propose_change(&self) -> bool {
        self.local_reads.can_propose(&self.raft) && !self.applier.machine.is_paused()
    }

    /// Proposes the change of the members that is decided. An entry before it may raise the cluster version, although
    /// the decision has not seen that entry.
    fn propose_change(&mut self) -> Result<(), Fatal> {
        if self.can_propose_change() {
            let version = version_after_log(&self.config, &self.raft, &mut self.applier)?;
            self.local_reads
                .propose_waiting_change(version, &mut self.raft);
        }
        Ok(())
    }

    /// Collects the outputs of Raft, and passes on those for other threads and members. Committed entries
    /// stay in `raft_output` until `queue_committed` takes them.
    fn collect_raft_output(&mut self, out: &mut Vec<ReplicaOutput>) {
        let output = &mut self.raft_output;
        self.raft.collect_ready(output);
        for append in output.appends.drain(..) {
            self.proposals
                .times
                .appended(&append, self.config.incarnation);
            self.applier
                .look_ahead(&append.entries, self.config.look_up_commands_min, out);
            out.push(ReplicaOutput::Append(append));
        }
        if let Some(first) = self.raft.take_log_read() {
            out.push(ReplicaOutput::ReadLog { first });
        }
        let to_peer = |to, body| ReplicaOutput::Peer(Box::new(self.config.message_to(to, body)));
        for message in output.messages.drain(..) {
            out.push(to_peer(message.to(), PeerBody::Raft(message)));
        }
        for (to, body) in self.proposals.messages.drain(..) {
            out.push(to_peer(to, body));
        }
        for read in output.reads.drain(..) {
            self.reads.confirmed(read.context, read.index);
        }
    }

    /// Returns the term in which this member leads; `None` if it does not lead.
    pub fn led_term(&self) -> Option<u64> {
        self.raft.is_leader().then(|| self.raft.term())
    }

    /// Returns whether this member leads and has applied all entries of its predecessors, because
    /// it has applied one of its own term.
    fn leads(&self) -> bool {
        self.raft.is_leader() && self.applier.meta().applied_term == self.raft.term()
    }

    /// Returns whether the leader may propose commands of its own.
    fn may_propose(&self) -> bool {
        !self.disks.is_log_full() && !self.drain.has_begun() && !self.raft.is_log_behind()
    }

    fn run_leader_tasks(&mut self, now_ns: u64) -> Result<(), Fatal> {
        if self.applier.machine.is_paused() {
            // These tasks read the store, which a paused command is changing. Their proposals would
            // wait for that command anyway.
            return Ok(());
        }
        let leads = self.leads();
        self.leader_tasks
            .update_leases(leads, &mut self.applier, now_ns)?;
        if !self.may_propose() {
            return Ok(());
        }
        let raft = &mut self.raft;
        let alarm = &mut self.proposals.no_space_alarm;
        self.leader_tasks
            .propose_due_commands(leads, raft, &mut self.applier, alarm, now_ns)
    }

    /// Continues to compare this member's data with that of the others.
    fn check_for_corruption(&mut self, now_ns: u64) -> Result<(), Fatal> {
        let leads = self.leads();
        let messages = &mut self.proposals.messages;
        let corrupt =
            self.corruption_check
                .turn(leads, &self.raft, &mut self.applier, messages, now_ns)?;
        if leads {
            self.leader_tasks.report_corrupt(corrupt);
        }
        Ok(())
    }

    /// Records whether the disks are full or hang. A leader whose disk hangs hands over its leadership.
    fn review_disks(&mut self, now_ns: u64) {
        let raft = &mut self.raft;
        let applier = &self.applier;
        let disks = &mut self.disks;
        disks.review_space(raft, applier, &mut self.proposals.no_space_alarm);
        let hangs = disks.review_stall(&self.config, raft, applier, &self.proposals, now_ns);
        // The disks of the other members may hang, too. Without this pause, the members would hand
        // over as fast as the network allows. Each new leader adds an entry to the log, which
        // cannot be truncated before a checkpoint has ended.
        if hangs
            && self
                .leadership
                .has_lasted(SETTLING_ELECTION_TIMEOUTS, now_ns)
        {
            raft.hand_over();
        }
    }

    /// Takes the next step with all requests to change the members.
    fn change_members(&mut self, now_ns: u64, out: &mut Vec<ReplicaOutput>) -> Result<(), Fatal> {
        let applied = self.applier.meta().applied_index;
        if !self.applier.machine.is_paused() {
            let may_decide = self.leads()
                && self.raft.accepts_proposals()
                && self.may_propose()
                && !self.local_reads.are_suspended(applied);
            let is_new = !self
                .leadership
                .has_lasted(SETTLING_ELECTION_TIMEOUTS, now_ns);
            let config = &self.config;
            let raft = &mut self.raft;
            let applier = &mut self.applier;
            let members = &mut self.members;
            let messages = &mut self.proposals.messages;
            members.send(config, raft, applier, messages, now_ns)?;
            if may_decide
                && let Some(change) =
                    members.decide(is_new, config, raft, applier, messages, now_ns)?
            {
                self.local_reads.request(change);
            }
        }
        self.members.own_calls.answer(applied, now_ns, out);
        Ok(())
    }

    /// Ends the drain when everything accepted is applied, or when its time is up.
    fn drain(&mut self, now_ns: u64, out: &mut Vec<ReplicaOutput>) {
        let drain = &mut self.drain;
        let raft = &mut self.raft;
        let applier = &mut self.applier;
        if !drain.finish_writes(raft, &mut self.proposals, applier, now_ns, out) {
            return;
        }
        let is_all_applied = !raft.is_replaying()
            && self.raft_output.committed.is_empty()
            && applier.entries.is_empty();
        let has_ended = drain.try_end(is_all_applied, raft, applier, now_ns);
        self.collect_raft_output(out);
        if has_ended {
            self.fail_reads(out);
            out.push(ReplicaOutput::Drained);
        }
    }

    /// Returns whether the next checkpoint is the last one before a sole voter stops.
    fn is_last_checkpoint(&self) -> bool {
        self.drain.has_begun() && self.proposals.is_empty() && self.raft.is_sole_voter()
    }

    /// Makes entries wait for pages that are not in memory, and lets fronts sleep through quiet revisions. The
    /// caller then has to carry out [`Replica::begin_load`].
    pub fn probe_with(&mut self, reader: quoin_storage::tree::Reader) {
        self.applier.pages.reader = Some(reader);
    }

    /// Records changes for the audit log. The caller then has to call [`Replica::take_audit_records`] after
    /// each turn.
    pub fn audit_with(&mut self, recorder: ChangeRecorder) {
        self.applier.machine.audit = Some(recorder);
    }

    /// Returns the records for the audit log since the last call, if there are any.
    pub fn take_audit_records(&mut self) -> Option<Batch> {
        self.applier.machine.audit.as_mut()?.take()
    }

    /// Returns pages to read into memory; `ReplicaInput::PagesLoaded` reports the end.
    pub fn begin_load(&mut self) -> Option<Vec<quoin_storage::page::PageRange>> {
        self.applier.pages.loading.begin_load()
    }

    /// Returns the most expensive request that the last turn applied, formatted as in etcd's log;
    /// empty if it applied none.
    pub fn costliest_request(&self) -> String {
        self.applier.entries.costliest_request()
    }

    /// Returns the number of accepted writes that are not applied yet.
    pub fn writes_in_flight(&self) -> usize {
        self.proposals.commands()
    }

    /// Returns the state of the log.
    pub fn log_status(&self) -> LogStatus {
        LogStatus {
            whole_log: self.raft.summary(),
            applied_index: self.applier.meta().applied_index,
            leader: MemberId::decode(self.raft.leader()),
            diverged_messages: self.raft.diverged_messages(),
        }
    }

    /// Returns the current metrics, in constant time.
    pub fn counts(&self) -> ReplicaCounts {
        let leases = &self.leader_tasks.leases;
        let machine = &self.applier.machine;
        let now_ns = self.proposals.times.now_ns;
        ReplicaCounts {
            applied: *machine.counts(),
            applied_index: machine.meta().applied_index,
            commit_index: self.raft.commit_index(),
            leader: self.raft.leader(),
            log_end: self.raft.last_entry(),
            diverged_candidate: self.raft.diverged_candidate(),
            snapshot_min: self.leadership.snapshot_min(&self.raft),
            needs_snapshot: self.leadership.needs_snapshot(&self.raft),
            renewals: leases.renewals(),
            leases: leases.count() as u64,
            pending: self.proposals.commands() as u64,
            refused: self.proposals.refused(),
            leader_changes: self.leadership.changes(),
            late_heartbeats: self.ticker.late_heartbeats(),
            slow_reads: self.reads.slow(),
            failed_reads: self.reads.failed(),
            corruption_checks: self.corruption_check.passes(),
            dirty_bytes: machine.store().dirty_bytes(),
            log_growth: self.applier.checkpoints.log_growth(machine.store()),
            write_buffer_bytes: machine.store().write_buffer_bytes(),
            disk_full: self.disks.is_full(&self.applier),
            waits_for_checkpoint: self.applier.must_wait()
                || self.applier.defragmentation.is_running()
                || self.proposals.need_checkpoint(&self.raft),
            is_checkpoint_awaited: self
                .applier
                .is_checkpoint_awaited(self.disks.is_log_full(), now_ns),
            slows_writers: self.proposals.pacing.is_slowing(),
            are_writes_blocked: self.are_writes_blocked(),
            times_stepped_down: self.raft.times_stepped_down(),
            slowdowns: self.proposals.pacing.slowdowns(),
            purge: self.purge_counts(),
            promotions: self.members.promotions,
        }
    }

    /// Returns the part of [`Replica::counts`] by which a turn that has purged is recognised.
    pub fn purge_counts(&self) -> PurgeCounts {
        self.applier.purge.counts()
    }

    /// Returns the state machine for inspection.
    pub fn state_machine(&self) -> &TreeStateMachine {
        &self.applier.machine
    }
}
