//! The tasks of the leader alone: it bumps the revision of a new history, expires leases, logs their remaining
//! time, compacts automatically, and raises the alarm about full disks. All of these are commands in the log.

use super::applier::Applier;
use super::auto_compact::AutoCompactor;
use super::config::ReplicaConfig;
use super::internal_commands::InternalCommands;
use super::leases::expiry_check::{ExpiryCheck, SpaceCheck};
use super::leases::pending_revocations::PendingRevocations;
use super::leases::{Leases, add_commands};
use super::revision_bump::RevisionBump;
use super::space::no_space_alarm::NoSpaceAlarm;
use crate::barrier_queue::{BarrierOwner, ReadBarriers};
use crate::consensus::{Committed, RaftCore};
use crate::fatal::Fatal;
use crate::lessor::LeaseProposals;
use quoin_protocol::api::{AlarmKind, CompactRequest, Request};
use quoin_state::apply::is_raised;
use std::collections::VecDeque;

/// The state of the leader's tasks.
#[derive(Debug)]
pub struct LeaderTasks {
    member: u64,
    pub leases: Leases,
    pub expiry_check: ExpiryCheck,
    revocations: PendingRevocations,
    /// When to try the lease proposals again, after there was no space for them or a check for
    /// space was not finished. If the disk is not full, any earlier turn tries them, too.
    leases_at_ns: u64,
    retry_ns: u64,
    auto_compactor: AutoCompactor,
    bump: RevisionBump,
    commands: InternalCommands,
}

impl LeaderTasks {
    pub fn new(config: &ReplicaConfig, now_ns: u64) -> LeaderTasks {
        LeaderTasks {
            member: config.core.member,
            leases: Leases::new(config.fronts, config.request_limit_ns()),
            expiry_check: ExpiryCheck::default(),
            revocations: PendingRevocations::default(),
            leases_at_ns: 0,
            retry_ns: config.checkpoint.retry_ns,
            auto_compactor: AutoCompactor::new(config.auto_compaction, now_ns),
            bump: RevisionBump::new(config, now_ns),
            commands: InternalCommands::new(config.incarnation),
        }
    }

    /// Returns when to call [`LeaderTasks::propose_due_commands`] next if nothing else happens.
    pub fn next_ns(&self) -> u64 {
        let leases_ns = self.leases.next_ns().max(self.leases_at_ns);
        leases_ns.min(self.auto_compactor.next_ns())
    }

    /// Updates the deadlines of leases with the changes that were applied. `leads` says that this
    /// member leads and has applied all entries of its predecessors.
    pub fn update_leases(
        &mut self,
        leads: bool,
        applier: &mut Applier,
        now_ns: u64,
    ) -> Result<(), Fatal> {
        self.leases
            .apply_changes(leads, &mut applier.machine, now_ns)
            .map_err(Fatal::Store)
    }

    /// Replies to the renewals that need not wait for the command that is being applied, or for the
    /// entries that wait for pages. `committed` are the entries that the applier has not received yet.
    ///
    /// The deadlines already reflect all applied entries. They are not updated while a command is
    /// suspended, but the entries of a turn share one transaction, so the turn that suspends a
    /// command, or begins to wait, applies nothing.
    pub fn renew_during_long_command(
        &mut self,
        reads: &ReadBarriers,
        applier: &Applier,
        committed: &VecDeque<Committed>,
        now_ns: u64,
    ) {
        if !applier.machine.is_paused() && !applier.waits_for_pages() {
            return;
        }
        let Some(barrier) = reads.newest_confirmed(BarrierOwner::Leases) else {
            return;
        };
        if !self.leases.has_unexamined(barrier.token) {
            return;
        }
        let unfinished = applier.entries.committed();
        self.revocations.set_applied(applier.meta().applied_index);
        self.revocations.search(unfinished.chain(committed));
        // Entries that this member has not stored yet are missing here, although a majority of the
        // others may have committed them.
        if let Some(revoked) = self.revocations.found(barrier.index) {
            let revision = applier.meta().revision;
            self.leases
                .renew_held(barrier.token, revoked, revision, now_ns);
        }
    }

    /// Raises the alarm for members whose data is wrong, with the next proposal; the id 0 stands
    /// for members that are not known. If that proposal is lost, the next comparison raises the
    /// alarm.
    pub fn report_corrupt(&mut self, members: Vec<u64>) {
        for member in members {
            self.commands.raise_alarm(AlarmKind::Corrupt, member);
        }
    }

    /// Proposes the commands that are due.
    pub fn propose_due_commands(
        &mut self,
        leads: bool,
        raft: &mut RaftCore,
        applier: &mut Applier,
        no_space_alarm: &mut NoSpaceAlarm,
        now_ns: u64,
    ) -> Result<(), Fatal> {
        if leads {
            self.bump
                .propose_if_due(applier.meta(), &mut self.commands, raft, now_ns);
        }
        self.propose_lease_changes(raft, applier, now_ns)?;
        let meta = applier.meta();
        let compactor = &mut self.auto_compactor;
        if let Some(revision) = compactor.take_due(leads, now_ns, meta.revision, meta.compacted) {
            self.commands.add(&Request::Compact(CompactRequest {
                revision,
                physical: false,
            }));
        }
        let is_raised = is_raised(meta, AlarmKind::NoSpace);
        if leads && no_space_alarm.due(is_raised, now_ns) {
            let member = raft.member_without_space().unwrap_or(self.member);
            self.commands.raise_alarm(AlarmKind::NoSpace, member);
        }
        if let Some(batch) = self.commands.take() {
            // A failed proposal is repeated: a compaction when the next is due, an alarm a little
            // later.
            let _ = raft.propose([batch].into_iter());
        }
        Ok(())
    }

    /// Proposes the commands that expire leases and log their remaining time.
    fn propose_lease_changes(
        &mut self,
        raft: &mut RaftCore,
        applier: &mut Applier,
        now_ns: u64,
    ) -> Result<(), Fatal> {
        let full = applier.is_full();
        if applier.needs_last_space(raft) || (full && now_ns < self.leases_at_ns) {
            return Ok(());
        }
        let proposals = self.leases.proposals(&mut applier.machine, now_ns);
        let mut proposals = proposals.map_err(Fatal::Store)?;
        if !full {
            self.check_expiry(&mut proposals, applier, now_ns)?;
        }
        loop {
            add_commands(&proposals, &mut self.commands);
            let Some(batch) = self.commands.take() else {
                return Ok(());
            };
            let fits = !full || applier.count_fitting([&batch].into_iter())?.batches == 1;
            if !fits {
                self.leases_at_ns = now_ns.saturating_add(self.retry_ns);
                if proposals.expire.len() > 1 {
                    // There may be no space to delete the keys of one lease. Others must still
                    // expire, so each is tried alone.
                    let expire = proposals.expire.split_off(1);
                    let write = Vec::new();
                    self.leases.put_back(LeaseProposals { expire, write });
                    continue;
                }
                if !proposals.expire.is_empty() {
                    // The remaining time of other leases must still be logged: without that, they
                    // cannot be renewed.
                    self.leases.postpone(std::mem::take(&mut proposals.expire));
                    continue;
                }
            }
            if !fits || raft.propose([batch].into_iter()).is_err() {
                self.leases.put_back(proposals);
            }
            return Ok(());
        }
    }

    /// Takes the expiry of a lease with many keys out of the proposals, unless there is space to
    /// delete these keys.
    fn check_expiry(
        &mut self,
        proposals: &mut LeaseProposals,
        applier: &mut Applier,
        now_ns: u64,
    ) -> Result<(), Fatal> {
        // Only a lease that expires alone can have many keys.
        let &[lease] = &proposals.expire[..] else {
            return Ok(());
        };
        let check = self.expiry_check.run(lease, applier, now_ns)?;
        if check == SpaceCheck::Passed {
            return Ok(());
        }
        self.leases_at_ns = now_ns.saturating_add(self.retry_ns);
        let expire = std::mem::take(&mut proposals.expire);
        if check == SpaceCheck::Failed {
            self.leases.postpone(expire);
        } else {
            let write = Vec::new();
            self.leases.put_back(LeaseProposals { expire, write });
        }
        Ok(())
    }
}
