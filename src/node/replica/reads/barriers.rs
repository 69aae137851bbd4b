//! Serves the read barriers: those of the fronts, and those of the replica itself.

use super::start_barrier::StartBarrier;
use crate::Replica;
use crate::barrier_queue::BarrierOwner;
use crate::fatal::Fatal;
use crate::members::changes::roster;
use crate::messages::ReplicaOutput;
use quoin_etcd::ids::MemberId;
use quoin_node_base::messages::{FrontId, FrontInput};

impl Replica {
    /// Asks the quorum to confirm the barriers of this turn, and releases those whose index is applied.
    pub(crate) fn advance_barriers(&mut self, now_ns: u64, out: &mut Vec<ReplicaOutput>) {
        self.leader_tasks.leases.request_barrier(&mut self.reads);
        // A new leader confirms no reads before an entry of its own term is committed, and no
        // member can serve reads before it has applied that entry. So requests wait until then.
        // In a new history they also wait for the bump, which the leader's commit index may not include yet.
        let meta = self.applier.meta();
        let has_leader = self.raft.leader() != 0;
        let can_read = has_leader && meta.applied_term == self.raft.term() && !meta.is_bump_due();
        if can_read && !self.leadership.cannot_follow(&self.raft, &self.disks) {
            self.start_barrier.request(&mut self.reads, now_ns);
        }
        if self.reads.is_empty() {
            return;
        }
        if can_read && let Some(context) = self.reads.request(now_ns) {
            self.raft.read_index(context);
            self.collect_raft_output(out);
        }
        self.start_barrier.note_confirmation(&self.reads, now_ns);
        self.release_barriers(now_ns, out);
    }

    /// Continues what has waited for the confirmed barriers, as far as the applied entries permit.
    fn release_barriers(&mut self, now_ns: u64, out: &mut Vec<ReplicaOutput>) {
        let meta = self.applier.meta();
        let leases = &mut self.leader_tasks.leases;
        let mut has_start_ended = false;
        self.reads
            .release(meta.applied_index, now_ns, |barrier| match barrier.owner {
                BarrierOwner::Leases => leases.answer_held(barrier.token, meta.revision, now_ns),
                BarrierOwner::Start => has_start_ended = true,
                BarrierOwner::Front(front) => out.push(read_ready(front, barrier.token.0, true)),
            });
        let committed = &self.raft_output.committed;
        self.leader_tasks
            .renew_during_long_command(&self.reads, &self.applier, committed, now_ns);
        if has_start_ended {
            self.start_barrier
                .release(self.config.election_ns(), now_ns);
            // The fronts must know this before the first clients connect.
            self.send_status(now_ns, out);
        }
    }

    /// Reports that this member is ready, once it has caught up. It first waits for its own name and
    /// addresses to be published, and in a new cluster for those of the other voters, so that the member
    /// list that its first clients read is complete. That wait ends after an election timeout, because
    /// a voter may be down, and a cluster that cannot write still serves reads.
    pub(crate) fn report_ready(
        &mut self,
        now_ns: u64,
        out: &mut Vec<ReplicaOutput>,
    ) -> Result<(), Fatal> {
        let StartBarrier::Passed(since_ns) = self.start_barrier else {
            return Ok(());
        };
        if self.config.manages_itself && !self.has_its_vote()? {
            return Ok(());
        }
        if self.raft.is_alone()
            || now_ns >= since_ns + self.config.election_ns()
            || self.is_member_list_complete()?
        {
            self.start_barrier = StartBarrier::Reported;
            out.push(ReplicaOutput::Ready);
        }
        Ok(())
    }

    /// Returns whether this member and all voters are known to have published their names and addresses.
    fn is_member_list_complete(&mut self) -> Result<bool, Fatal> {
        if self.applier.machine.is_paused() {
            return Ok(false);
        }
        let roster = roster(&self.config, &mut self.applier)?;
        let tree = self.applier.machine.store_mut().begin();
        let unpublished = roster
            .unpublished_record(&tree, MemberId(self.config.core.member))
            .map_err(Fatal::Store)?;
        Ok(unpublished.is_none() && roster.is_published())
    }

    /// Returns whether this member is known to vote or to be a learner, in a cluster that awaits nobody.
    fn has_its_vote(&mut self) -> Result<bool, Fatal> {
        if self.applier.machine.is_paused() {
            return Ok(false);
        }
        let roster = roster(&self.config, &mut self.applier)?;
        Ok(roster.lacking(MemberId(self.config.core.member)).is_none())
    }

    /// Fails all barriers, because no leader will confirm them.
    pub(crate) fn fail_reads(&mut self, out: &mut Vec<ReplicaOutput>) {
        let start = &mut self.start_barrier;
        self.reads.fail_all(|barrier| match barrier.owner {
            BarrierOwner::Leases => {}
            BarrierOwner::Start => *start = StartBarrier::Due(None),
            BarrierOwner::Front(front) => out.push(read_ready(front, barrier.token.0, false)),
        });
    }
}

/// Returns the message that ends a front's barrier; `ok` says whether the quorum has confirmed it.
pub(crate) fn read_ready(front: FrontId, token: u64, ok: bool) -> ReplicaOutput {
    ReplicaOutput::Front(front, FrontInput::ReadReady { token, ok })
}
