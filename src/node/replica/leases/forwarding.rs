//! Passes the lease requests of the fronts to the leader, and the responses back.

use crate::node::messages::{ForwardedLeaseResponses, LeaseRequests, PeerBody, ReplicaOutput};
use crate::node::replica::Replica;

impl Replica {
    /// Accepts the lease requests of a front. A sole voter answers them at once. Among several
    /// voters, another member may have become leader and may already renew or end the leases, so
    /// the answers wait until a quorum has confirmed the leader.
    pub(in crate::node::replica) fn accept_lease_requests(
        &mut self,
        requests: LeaseRequests,
        now_ns: u64,
        out: &mut Vec<ReplicaOutput>,
    ) {
        let leases = &mut self.leader_tasks.leases;
        if self.raft.is_sole_voter() && leases.are_counted() {
            leases.answer(None, requests, self.applier.meta().revision, now_ns);
        } else if leases.unanswered.keep(&requests, now_ns) {
            self.send_to_leader(requests, now_ns, out);
        } else {
            leases.refuse(requests);
        }
    }

    /// Passes the lease requests of a front to the leader, which may be this member. Without a
    /// leader this has no effect; see [`Replica::check_leadership`].
    pub(in crate::node::replica) fn send_to_leader(
        &mut self,
        mut requests: LeaseRequests,
        now_ns: u64,
        out: &mut Vec<ReplicaOutput>,
    ) {
        let leases = &mut self.leader_tasks.leases;
        if !leases.are_counted() {
            leases.list(&mut requests, self.applier.meta().revision);
        }
        if requests.is_empty() {
            return;
        }
        if self.led_term().is_some() {
            return self.leader_tasks.leases.hold(None, requests, now_ns);
        }
        if let Some(to) = self.raft.other_leader() {
            let requests = PeerBody::LeaseRequests(self.config.run, requests);
            let message = self.config.message_to(to, requests);
            out.push(ReplicaOutput::Peer(Box::new(message)));
        }
    }

    /// Sends the responses to lease requests to this member's fronts and to other members.
    pub(in crate::node::replica) fn send_lease_responses(
        &mut self,
        now_ns: u64,
        out: &mut Vec<ReplicaOutput>,
    ) {
        let applied = self.applier.meta().applied_index;
        let leases = &mut self.leader_tasks.leases;
        leases.send(applied, now_ns, out);
        for (run, front, responses) in leases.take_for_others() {
            let responses = PeerBody::LeaseResponses(ForwardedLeaseResponses {
                run,
                front,
                applied,
                responses,
            });
            let message = self.config.message_to(run.member, responses);
            out.push(ReplicaOutput::Peer(Box::new(message)));
        }
    }
}
