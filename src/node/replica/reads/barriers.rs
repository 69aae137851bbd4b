//! Serves the read barriers: those of the fronts, and those of the replica itself.

use super::start_barrier::{START_BARRIER, StartBarrier};
use crate::node::fatal::Fatal;
use crate::node::messages::{FrontId, FrontInput, ReplicaOutput};
use crate::node::replica::Replica;
use crate::node::replica::leases::LEASE_BARRIER;

impl Replica {
    pub(in crate::node::replica) fn serve_reads(
        &mut self,
        now_ns: u64,
        out: &mut Vec<ReplicaOutput>,
    ) {
        (self.leader_tasks.leases).request_barrier(&mut self.reads);
        // A new leader confirms no reads before an entry of its own term is committed, and no
        // member can serve reads before it has applied that entry. So requests wait until then.
        let has_leader = self.raft.leader() != 0;
        let is_term_applied = has_leader && self.applier.meta().applied_term == self.raft.term();
        if is_term_applied && !self.cannot_follow() {
            self.start_barrier.request(&mut self.reads);
        }
        if self.reads.is_empty() {
            return;
        }
        if is_term_applied && let Some(context) = self.reads.request(now_ns) {
            self.raft.read_index(context);
            self.collect_raft_output(out);
        }
        let meta = self.applier.meta();
        let leases = &mut self.leader_tasks.leases;
        let mut is_ready = false;
        self.reads
            .release(meta.applied_index, now_ns, |(front, token)| match front {
                LEASE_BARRIER => leases.answer_held(token, meta.revision, now_ns),
                START_BARRIER => is_ready = true,
                _ => out.push(read_ready(front, token, true)),
            });
        self.renew_during_long_command(now_ns);
        if is_ready {
            self.start_barrier = StartBarrier::Passed(now_ns);
            // The fronts must know this before the first clients connect.
            self.send_status(now_ns, out);
        }
    }

    /// Reports that this member is ready, once it has caught up. In a new cluster it first gives the
    /// others a moment to publish their addresses, so that its first clients find all of them.
    pub(in crate::node::replica) fn report_ready(
        &mut self,
        now_ns: u64,
        out: &mut Vec<ReplicaOutput>,
    ) -> Result<(), Fatal> {
        let StartBarrier::Passed(since_ns) = self.start_barrier else {
            return Ok(());
        };
        if self.raft.is_sole_voter()
            || now_ns >= since_ns + self.election_timeouts_ns(1)
            || !self.applier.machine.is_paused() && self.roster()?.is_published()
        {
            self.start_barrier = StartBarrier::Reported;
            out.push(ReplicaOutput::Ready);
        }
        Ok(())
    }

    pub(in crate::node::replica) fn fail_reads(&mut self, out: &mut Vec<ReplicaOutput>) {
        let start = &mut self.start_barrier;
        self.reads.fail_all(|(front, token)| match front {
            LEASE_BARRIER => {}
            START_BARRIER => *start = StartBarrier::Due,
            _ => out.push(read_ready(front, token, false)),
        });
    }

    /// Replies to the renewals that need not wait for the command that is being applied, or for the
    /// entries that wait for pages.
    ///
    /// The deadlines already reflect all applied entries. They are not updated while a command is
    /// suspended, but the entries of a turn share one transaction, so the turn that suspends a
    /// command, or begins to wait, applies nothing.
    fn renew_during_long_command(&mut self, now_ns: u64) {
        if !self.applier.machine.is_paused() && !self.applier.waits_for_pages() {
            return;
        }
        let leases = &mut self.leader_tasks.leases;
        let Some((barrier, index)) = self.reads.newest_confirmed(LEASE_BARRIER) else {
            return;
        };
        if !leases.has_unexamined(barrier) {
            return;
        }
        let unfinished = self.applier.entries.committed();
        (self.revocations).set_applied(self.applier.meta().applied_index);
        self.revocations
            .search(unfinished.chain(&self.raft_output.committed));
        // Entries that this member has not stored yet are missing here, although a majority of the
        // others may have committed them.
        if let Some(revoked) = self.revocations.found(index) {
            let revision = self.applier.meta().revision;
            leases.renew_held(barrier, revoked, revision, now_ns);
        }
    }
}

pub(in crate::node::replica) fn read_ready(front: FrontId, token: u64, ok: bool) -> ReplicaOutput {
    ReplicaOutput::Front(front, FrontInput::ReadReady { token, ok })
}
