//! The replica of a member: it orders writes through Raft, applies them, and confirms reads.
//!
//! [`Replica::step`] accepts the inputs. After them, a loop turn has two halves:
//! [`Replica::begin_turn`] orders the new writes, and [`Replica::end_turn`] applies committed ones.
//! All writes that arrived since the last turn thus share one append to the log, without any timer.
//!
//! Each part owns its state:
//!
//! - [`Replica`]: Raft, read barriers, and the status that it sends to the fronts. The steps of a
//!   turn are in this file, and its other methods in `inputs`, `leadership`,
//!   `leases::forwarding`, `members`, `reads::barriers` and `space::disks`.
//! - `Proposals`: the fronts' writes until they are applied.
//! - `LeaderTasks`: what only the leader does, such as expiring leases.
//! - `CorruptionCheck`: the comparison of this member's data with that of the others.
//! - `Applier`: the store, which it changes, purges and makes durable, and the responses.
//!
//! Two rules follow from the order of the steps: only durable entries are applied, and a response
//! leaves only after the transaction that contains its write is published.
#![forbid(unsafe_code)]

mod applier;
mod auto_compact;
mod commit_notice;
mod config;
mod corruption;
mod counts;
mod inputs;
mod internal_commands;
mod leader_tasks;
mod leadership;
mod leases;
mod members;
mod reads;
mod space;
mod writes;

pub use self::applier::{PurgeCounts, TreeStateMachine};
pub use self::auto_compact::AutoCompaction;
pub use self::config::{CheckpointConfig, ReplicaConfig};
pub use self::counts::ReplicaCounts;

use self::applier::Applier;
use self::commit_notice::CommitNotice;
use self::config::MS;
use self::corruption::check::CorruptionCheck;
use self::leader_tasks::LeaderTasks;
use self::leases::pending_revocations::PendingRevocations;
use self::members::calls::{LeaderCalls, OwnCalls};
use self::reads::local_reads::LocalReads;
use self::reads::start_barrier::StartBarrier;
use self::space::disk_stall::DiskStall;
use self::writes::proposals::Proposals;
use super::fatal::Fatal;
use super::messages::{PeerBody, RaftStatus, ReplicaOutput};
use crate::api::Error;
use crate::audit::{Batch, ChangeRecorder};
use crate::consensus::confchange::Membership;
use crate::consensus::{
    Committed, CommittedData, EntryId, InitialState, RaftCore, RaftOutput, RecoveredLog, StartError,
};
use crate::limits;
use crate::propose::reads::ReadBarriers;

/// When the replica needs its next turn if no input arrives before.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NextTurn {
    /// There is work left: run again as soon as other tasks have had their turn.
    pub now: bool,
    /// Run again at this time at the latest. The server runs a turn with each clock tick, which is
    /// often enough.
    pub at_ns: u64,
    /// Run again at this time, to inform the followers of the commit index; `None` if all are
    /// informed. The next clock tick would be too late for that.
    pub notice_ns: Option<u64>,
}

/// The replica of a member; see the module.
pub struct Replica {
    config: ReplicaConfig,
    raft: RaftCore,
    raft_output: RaftOutput,
    proposals: Proposals,
    applier: Applier,
    leader_tasks: LeaderTasks,
    corruption_check: CorruptionCheck,
    reads: ReadBarriers,
    revocations: PendingRevocations,
    start_barrier: StartBarrier,
    local_reads: LocalReads,
    own_calls: OwnCalls,
    leader_calls: LeaderCalls,
    /// Whether a learner was in sync at the last tick.
    is_promotion_due: bool,
    /// The other voters whose processes seem to have ended.
    ended: Vec<u64>,
    /// Until when clients are taken to want to write, since this member has refused a write.
    writers_wait_until_ns: u64,
    /// Until when the log keeps more entries, for a member that continues from a snapshot.
    snapshot_catch_up_ns: u64,
    /// The current term, and the id of its leader; 0 if the leader is unknown.
    leader: (u64, u64),
    /// When the current leader became known, or the last one was lost.
    leader_since_ns: u64,
    leader_changes: u64,
    late_heartbeats: u64,
    /// The first entry of the leader's log, if this member has needed an older one; otherwise 0.
    leader_log_first: u64,
    /// The status last sent to the fronts.
    sent_status: Option<RaftStatus>,
    last_tick_ns: u64,
    /// Whether an append waits because the disk is full.
    log_full: bool,
    disk_stall: DiskStall,
    commit_notice: CommitNotice,
    /// When the drain began; see `ReplicaInput::Drain`.
    draining: Option<u64>,
    /// Whether this member has led during the drain.
    led_while_draining: bool,
    /// Whether the drain waits for nothing.
    is_abandoned: bool,
    drained: bool,
    failed: bool,
}

impl Replica {
    /// Creates the replica from the contents of log and tree. It makes its first outputs in the
    /// first turn.
    pub fn new(
        config: ReplicaConfig,
        log: RecoveredLog,
        machine: TreeStateMachine,
        seed: u64,
        now_ns: u64,
    ) -> Result<Replica, StartError> {
        let meta = machine.meta();
        let membership = match meta.conf_state.as_slice() {
            [] => Membership::founding(&config.voters),
            stored => Membership::decode(stored).map_err(StartError::ConfState)?,
        };
        let applied = EntryId {
            index: meta.applied_index,
            term: meta.applied_term,
        };
        let applier = Applier::new(&config, machine, &log, now_ns);
        let start = InitialState {
            log,
            applied,
            membership,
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
            reads: ReadBarriers::new(config.run, limits::READ_BARRIERS, config.read_retry_ns),
            revocations: PendingRevocations::default(),
            start_barrier: StartBarrier::Due,
            local_reads: LocalReads::new(config.fronts),
            own_calls: OwnCalls::new(config.run),
            leader_calls: LeaderCalls::default(),
            is_promotion_due: false,
            ended: Vec::new(),
            writers_wait_until_ns: 0,
            snapshot_catch_up_ns: 0,
            leader: (0, 0),
            leader_since_ns: now_ns,
            leader_changes: 0,
            late_heartbeats: 0,
            leader_log_first: 0,
            sent_status: None,
            last_tick_ns: now_ns,
            log_full: false,
            disk_stall: DiskStall::default(),
            commit_notice: CommitNotice::default(),
            draining: None,
            led_while_draining: false,
            is_abandoned: false,
            drained: false,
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
        NextTurn {
            now: false,
            at_ns: u64::MAX,
            notice_ns: None,
        }
    }

    /// Ends the work of the replica. Its driver then stops the process.
    fn fail(&mut self, fatal: Fatal, out: &mut Vec<ReplicaOutput>) {
        out.push(ReplicaOutput::Fatal(Box::new(fatal)));
        self.failed = true;
    }

    fn order(&mut self, now_ns: u64, out: &mut Vec<ReplicaOutput>) -> Result<(), Fatal> {
        // Leadership is checked before new proposals: writes that others forwarded to this member
        // under an earlier leadership are refused, even if it leads again by now.
        self.tick(now_ns, out);
        self.check_leadership(now_ns, out);
        self.refuse_if_cut_off(now_ns, out);
        self.propose(now_ns)?;
        self.propose_membership();
        self.collect_raft_output(out);
        self.check_leadership(now_ns, out);
        Ok(())
    }

    fn apply_and_respond(
        &mut self,
        now_ns: u64,
        out: &mut Vec<ReplicaOutput>,
    ) -> Result<(), Fatal> {
        // Apply what is committed: `apply::execute` runs each command.
        self.queue_committed(now_ns);
        self.applier.set_alone(self.raft.is_alone());
        if self.applier.apply(now_ns)? {
            self.raft.applied(self.applier.meta().applied_index);
        }
        let may_purge = self.draining.is_none();
        self.applier
            .purge((may_purge, self.log_full), &self.raft, now_ns)?;
        let is_reserve_needed = self.leader_tasks.expiry_check.needs_reserve(now_ns);
        self.proposals
            .return_reserve(is_reserve_needed, &self.raft, &mut self.applier);
        self.check_for_corruption(now_ns)?;
        self.review_disk_space();
        self.review_disk_stall(now_ns);
        self.run_leader_tasks(now_ns)?;
        self.change_members(now_ns, out)?;
        // Propose the batches that had to wait until other entries were applied.
        self.propose(now_ns)?;

        // Notify the fronts. The transaction with the writes is published by now.
        self.send_status(now_ns, out);
        let can_raise_alarm = self.leads() && !self.log_full && self.draining.is_none();
        self.proposals
            .send_refusals(can_raise_alarm, &mut self.applier);
        self.applier.send_responses(out);
        self.applier.notify_fronts(now_ns, out);
        self.serve_reads(now_ns, out);
        self.report_ready(now_ns, out)?;
        self.send_lease_responses(now_ns, out);
        self.commit_notice.send(&mut self.raft, now_ns);
        // Raft messages that applying and reading have caused are sent in this turn, too.
        self.collect_raft_output(out);

        let is_last = self.is_last_checkpoint();
        self.applier
            .checkpoint((self.log_full, is_last), now_ns, out);
        self.drain(now_ns, out);
        Ok(())
    }

    fn tick(&mut self, now_ns: u64, out: &mut Vec<ReplicaOutput>) {
        let tick = self.config.tick_ns;
        let passed_ns = now_ns.saturating_sub(self.last_tick_ns);
        if passed_ns < tick {
            return;
        }
        // With each tick, a leader sends a heartbeat to every other member.
        let sends_heartbeats = self.led_term().is_some() && !self.raft.is_alone();
        self.late_heartbeats += u64::from(sends_heartbeats && passed_ns > 2 * tick);
        // After a stall only one missed tick is made up for; the others are dropped. Otherwise this
        // member would take others for dead because its own loop stood still.
        self.last_tick_ns = (self.last_tick_ns + tick).max(now_ns.saturating_sub(tick));
        self.raft.tick();
        let mut learners = self.raft.membership().roles.learners.iter();
        self.is_promotion_due = learners.any(|learner| self.raft.is_in_sync(*learner));
        let unanswered = &mut self.leader_tasks.leases.unanswered;
        let overdue = unanswered.overdue(&self.config, now_ns);
        if self.led_term().is_none() {
            // Messages to the leader, or its answers, may have been lost.
            self.proposals
                .expire_forwarded(&self.config, now_ns, &mut self.applier);
            for requests in overdue {
                self.send_to_leader(requests, now_ns, out);
            }
        }
        let first = self.raft.first_index();
        let behind = self.raft.members_behind_log();
        let messages = behind.map(|to| (to, PeerBody::LogTruncated(first)));
        self.proposals.messages.extend(messages);
    }

    fn propose(&mut self, now_ns: u64) -> Result<(), Fatal> {
        let state = (self.log_full, now_ns);
        self.proposals
            .propose(state, &mut self.raft, &mut self.applier)
    }

    /// Collects the outputs of Raft, and passes on those for other threads and members.
    fn collect_raft_output(&mut self, out: &mut Vec<ReplicaOutput>) {
        let output = &mut self.raft_output;
        self.raft.collect_ready(output);
        out.extend(output.appends.drain(..).map(ReplicaOutput::Append));
        let read = self.raft.take_log_read();
        out.extend(read.map(|first| ReplicaOutput::ReadLog { first }));
        let messages = output.messages.drain(..);
        let messages = messages.map(|message| (message.to(), PeerBody::Raft(message)));
        let messages = messages.chain(self.proposals.messages.drain(..));
        let messages = messages.map(|(to, body)| Box::new(self.config.message_to(to, body)));
        out.extend(messages.map(ReplicaOutput::Peer));
        for read in output.reads.drain(..) {
            self.reads.confirmed(read.context, read.index);
        }
    }

    /// Passes committed entries to the applier, as many as it applies in one turn.
    fn queue_committed(&mut self, now_ns: u64) {
        let committed = &self.raft_output.committed;
        let applied = self.applier.meta().applied_index;
        // Under a steady load, a backlog that is applied in parts never ends. But the extra part of
        // the reserve is returned only when the whole log is applied, and states can be compared
        // only when the leader has applied all that is committed.
        let in_parts = self.applier.machine.store().extra_reserve() == 0
            && !self.corruption_check.compares_state();
        let count = (self.applier.accepts(committed, in_parts))
            .min(self.corruption_check.accepts(committed, applied))
            .min(self.applicable());
        let repeated_since_ns = match self.draining {
            // A member that is about to stop does not repeat lost writes.
            Some(_) => u64::MAX,
            None => now_ns.saturating_sub(self.election_timeouts_ns(1)),
        };
        for _ in 0..count {
            let entry = self
                .raft_output
                .committed
                .pop_front()
                .expect("they were counted");
            self.proposals
                .reached_term(entry.term, repeated_since_ns, &mut self.applier);
            let (mut front, mut change) = (None, None);
            match &entry.data {
                CommittedData::Empty => {}
                CommittedData::Batch(batch) => {
                    front = (self.proposals).committed(batch, &mut self.applier);
                }
                CommittedData::Change(data) => change = Some(self.commit_change(entry.index, data)),
            }
            if front.is_none() {
                self.commit_notice.expect();
            }
            self.applier.queue(entry, change, front);
        }
    }

    /// Returns how many of the committed entries come before a change that has to wait for the log.
    fn applicable(&self) -> usize {
        let committed = &self.raft_output.committed;
        if self.raft.may_apply_changes() {
            return committed.len();
        }
        let is_change = |entry: &Committed| matches!(entry.data, CommittedData::Change(_));
        committed
            .iter()
            .position(is_change)
            .unwrap_or(committed.len())
    }

    /// Returns whether the leader may propose commands of its own.
    fn may_propose(&self) -> bool {
        !self.log_full && self.draining.is_none() && !self.raft.is_log_behind()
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
        let (raft, alarm) = (&mut self.raft, &mut self.proposals.no_space_alarm);
        self.leader_tasks
            .propose(leads, raft, &mut self.applier, alarm, now_ns)
    }

    /// Continues to compare this member's data with that of the others.
    fn check_for_corruption(&mut self, now_ns: u64) -> Result<(), Fatal> {
        let (leads, messages) = (self.leads(), &mut self.proposals.messages);
        let corrupt =
            self.corruption_check
                .turn((leads, &self.raft), &mut self.applier, messages, now_ns)?;
        if leads {
            self.leader_tasks.report_corrupt(corrupt);
        }
        Ok(())
    }

    /// Ends the drain when everything accepted is applied, or when its time is up. A sole voter
    /// first makes its state durable, and a leader among several voters hands over its leadership.
    fn drain(&mut self, now_ns: u64, out: &mut Vec<ReplicaOutput>) {
        let Some(since) = self.draining else {
            return;
        };
        self.led_while_draining |= self.raft.is_leader();
        // Wait at most this long for the quorum to commit the accepted writes.
        let limit_ns = limits::STOP_DEADLINE_MS / 2 * MS;
        let out_of_time = self.is_abandoned || now_ns.saturating_sub(since) >= limit_ns;
        if out_of_time && !self.proposals.is_empty() {
            self.proposals
                .drop_proposed(|_| true, Error::Stopped, &mut self.applier);
            self.applier.send_responses(out);
        }
        if self.drained || !self.proposals.is_empty() {
            return;
        }
        let settled = match self.raft.is_sole_voter() {
            true => {
                !self.has_entries_to_apply()
                    && self.raft.is_durable()
                    && self.applier.is_durable(out_of_time)
            }
            // The other members continue, and this member's log keeps what no checkpoint contains.
            false => (out_of_time || !self.raft.hand_over()) && self.applier.is_durable(true),
        };
        self.collect_raft_output(out);
        if settled {
            self.drained = true;
            self.fail_reads(out);
            out.push(ReplicaOutput::Drained);
        }
    }

    /// Returns whether the next checkpoint is the last one before a sole voter stops.
    fn is_last_checkpoint(&self) -> bool {
        self.draining.is_some() && self.proposals.is_empty() && self.raft.is_sole_voter()
    }

    /// Returns whether there are committed entries that are not yet applied.
    fn has_entries_to_apply(&self) -> bool {
        !self.raft_output.committed.is_empty() || !self.applier.entries.is_empty()
    }

    fn next_turn(&self, now_ns: u64) -> NextTurn {
        let purge_ns = match self.draining.is_none() {
            true => self.applier.next_purge_ns(self.log_full, &self.raft),
            false => u64::MAX,
        };
        let is_last = self.is_last_checkpoint();
        let tick_ns = self.last_tick_ns + self.config.tick_ns;
        let mut at_ns = (tick_ns.min(purge_ns)).min(self.applier.next_checkpoint_ns(is_last));
        if self.may_propose() && !self.applier.needs_last_space(&self.raft) {
            at_ns = at_ns.min(self.leader_tasks.next_ns());
        }
        let applied = self.applier.meta().applied_index;
        at_ns = at_ns.min(self.corruption_check.next_ns(applied));
        let has_work = self.applicable() > 0
            || !self.applier.entries.is_empty()
            || purge_ns <= now_ns
            || self.leader_tasks.expiry_check.is_counting(now_ns)
            || (self.proposals).can_be_checked(self.log_full, &self.raft, &self.applier);
        NextTurn {
            now: has_work && !self.applier.must_wait() && !self.applier.waits_for_pages()
                || self.can_propose_membership(),
            at_ns: at_ns.max(now_ns),
            notice_ns: self.commit_notice.due_ns(),
        }
    }

    /// Makes entries wait for pages that are not in memory. The caller then has to carry out
    /// [`Replica::begin_load`].
    pub fn probe_with(&mut self, reader: quoin_storage::tree::Reader) {
        self.applier.reader = Some(reader);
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

    /// Returns pages to read into memory; [`ReplicaInput::PagesLoaded`] reports the end.
    pub fn begin_load(&mut self) -> Option<Vec<quoin_storage::page::PageRange>> {
        self.applier.loading.begin_load()
    }

    /// Returns the most expensive request that the last turn applied, formatted as in etcd's log;
    /// empty if it applied none.
    pub fn costliest_request(&self) -> &str {
        &self.applier.entries.costliest_request
    }

    /// Returns the current metrics, in constant time.
    pub fn counts(&self) -> ReplicaCounts {
        let (leases, renewals) = self.leader_tasks.leases.counts();
        let machine = &self.applier.machine;
        ReplicaCounts {
            applied: *machine.counts(),
            applied_index: machine.meta().applied_index,
            commit_index: self.raft.commit_index(),
            leader: self.raft.leader(),
            log_end: self.raft.last_entry(),
            snapshot_min: self.leader_log_first.max(self.raft.first_index()) - 1,
            needs_snapshot: self.needs_snapshot(),
            renewals,
            leases: leases as u64,
            pending: self.proposals.commands() as u64,
            refused: self.proposals.refused(),
            leader_changes: self.leader_changes,
            late_heartbeats: self.late_heartbeats,
            slow_reads: self.reads.slow,
            failed_reads: self.reads.failed,
            corruption_checks: self.corruption_check.passes(),
            unflushed_bytes: machine.store().unflushed_bytes(),
            disk_full: self.is_disk_full(),
            waits_for_checkpoint: self.waits_for_checkpoint(),
            purge: self.applier.purge.counts(),
        }
    }

    /// Returns the state machine for inspection.
    pub fn state_machine(&self) -> &TreeStateMachine {
        &self.applier.machine
    }
}
