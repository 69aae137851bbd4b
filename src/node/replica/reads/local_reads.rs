//! Local reads: the fronts' permission to read the published root without asking the replica.
//!
//! Only a member that is alone gives this permission. Any other member, even a learner, may apply
//! and acknowledge writes that this one has not published. So before
//! the replica proposes a change of the membership, it withdraws the permission and waits until
//! every front has confirmed that. It gives the permission again only after the change is applied.

use crate::cluster::context;
use crate::consensus::RaftCore;
use crate::messages::{MembershipRequest, ReplicaOutput};
use quoin_node_base::messages::{FrontId, FrontInput, RaftStatus};

/// Withdraws the permission for local reads before the membership changes.
#[derive(Debug)]
pub struct LocalReads {
    /// The status last sent to the fronts, which contains the permission.
    sent: Option<RaftStatus>,
    /// For each front, the number of statuses without local reads that it has not confirmed.
    unconfirmed: Vec<u32>,
    /// The change that waits for the confirmations.
    waiting: Option<MembershipRequest>,
    /// The last entry that was in the log when a change was proposed or committed.
    changed_at: u64,
}

impl LocalReads {
    pub fn new(fronts: u16) -> LocalReads {
        LocalReads {
            sent: None,
            unconfirmed: vec![0; usize::from(fronts)],
            waiting: None,
            changed_at: 0,
        }
    }

    /// Accepts a change of the membership.
    pub fn request(&mut self, request: MembershipRequest) {
        assert!(self.waiting.is_none(), "one change at a time");
        self.waiting = Some(request);
    }

    /// Returns whether a change of the membership forbids local reads; `applied` is the applied
    /// index.
    pub fn are_suspended(&self, applied: u64) -> bool {
        self.waiting.is_some() || applied < self.changed_at
    }

    /// Sends the status of Raft to every front if it has changed.
    pub fn send_status(&mut self, status: RaftStatus, out: &mut Vec<ReplicaOutput>) {
        if self.sent.replace(status) == Some(status) {
            return;
        }
        for (unconfirmed, front) in self.unconfirmed.iter_mut().zip(0..) {
            if !status.local_reads {
                *unconfirmed += 1;
            }
            let input = FrontInput::RaftStatus(status);
            out.push(ReplicaOutput::Front(FrontId(front), input));
        }
    }

    /// Records that a front has confirmed a status without local reads.
    pub fn confirmed(&mut self, front: FrontId) {
        if let Some(count) = self.unconfirmed.get_mut(usize::from(front.0)) {
            *count = count.saturating_sub(1);
        }
    }

    /// Returns whether a change waits, and can be proposed now.
    pub fn can_propose(&self, raft: &RaftCore) -> bool {
        // The fronts are notified in the turn of the decision, and confirm later that they no longer
        // read locally.
        self.sent.is_some_and(|sent| !sent.local_reads)
            && self.waiting.is_some()
            && self.unconfirmed.iter().all(|count| *count == 0)
            && raft.accepts_proposals()
    }

    /// Proposes the change that waits, if [`LocalReads::can_propose`] has allowed that. `version` is the cluster
    /// version at the end of the log, below which the change must not let the cluster fall.
    pub fn propose_waiting_change(&mut self, version: u8, raft: &mut RaftCore) {
        let mut request = self.waiting.take().expect("a change waits");
        request.roster.version_floor = request.roster.version_floor.max(version);
        let context = context::encode(request.call, &request.roster);
        if raft.propose_change(&context, &request.changes).is_ok() {
            self.suspend_until(raft.last_index());
        }
    }

    /// Forgets the changes of an earlier term. The next leader may replace their entries, and local
    /// reads begin only after an entry of the current term, which follows all that remain.
    pub fn leader_changed(&mut self) {
        self.waiting = None;
        self.changed_at = 0;
    }

    /// Forbids local reads, and further changes, until the entry `index` is applied.
    pub fn suspend_until(&mut self, index: u64) {
        self.changed_at = index;
    }
}
