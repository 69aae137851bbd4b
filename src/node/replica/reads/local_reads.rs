//! Local reads: the fronts' permission to read the published root without asking the replica.
//!
//! Only the leader of a cluster with one voter gives this permission. With a second voter, another
//! member could become leader and acknowledge writes that this member has not published. So before
//! the replica proposes a change of the membership, it withdraws the permission and waits until
//! every front has confirmed that. It gives the permission again only after the change is applied.

use crate::node::messages::{FrontId, MembershipRequest};

/// Withdraws the permission for local reads before the membership changes; see the module.
#[derive(Debug)]
pub struct LocalReads {
    /// For each front, the number of statuses without local reads that it has not confirmed.
    unconfirmed: Vec<u32>,
    /// The change that waits for the confirmations.
    waiting: Option<MembershipRequest>,
    /// The index of the last change that was proposed.
    changed_at: u64,
}

impl LocalReads {
    pub fn new(fronts: u16) -> LocalReads {
        LocalReads {
            unconfirmed: vec![0; usize::from(fronts)],
            waiting: None,
            changed_at: 0,
        }
    }

    /// Accepts a request to change the membership. It replaces an earlier request that is still
    /// waiting.
    pub fn request(&mut self, request: MembershipRequest) {
        self.waiting = Some(request);
    }

    /// Returns whether a change of the membership forbids local reads; `applied` is the applied
    /// index.
    pub fn are_suspended(&self, applied: u64) -> bool {
        self.waiting.is_some() || applied < self.changed_at
    }

    /// Records that a status without local reads was sent to every front.
    pub fn withdrawn(&mut self) {
        self.unconfirmed.iter_mut().for_each(|count| *count += 1);
    }

    /// Records that a front has confirmed such a status.
    pub fn confirmed(&mut self, front: FrontId) {
        if let Some(count) = self.unconfirmed.get_mut(usize::from(front.0)) {
            *count = count.saturating_sub(1);
        }
    }

    /// Returns the change to propose now, if no front reads locally any more.
    pub fn take_ready(&mut self) -> Option<MembershipRequest> {
        match self.unconfirmed.iter().all(|count| *count == 0) {
            true => self.waiting.take(),
            false => None,
        }
    }

    /// Records that a change was proposed as the entry `index`.
    pub fn proposed(&mut self, index: u64) {
        self.changed_at = index;
    }
}
