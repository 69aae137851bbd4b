//! Passes the lease requests of the fronts to the leader, and the responses back.

use super::Leases;
use super::responses::RemoteResponses;
use crate::config::ReplicaConfig;
use crate::consensus::RaftCore;
use crate::messages::ReplicaOutput;
use crate::peer::message::{ForwardedLeaseResponses, PeerBody};
use quoin_node_base::messages::LeaseRequests;

impl Leases {
    /// Accepts the lease requests of a front. A sole voter answers them at once. Among several
    /// voters, another member may have become leader and may already renew or end the leases, so
    /// the responses wait until a quorum has confirmed the leader.
    pub fn accept(
        &mut self,
        requests: LeaseRequests,
        config: &ReplicaConfig,
        raft: &RaftCore,
        revision: i64,
        now_ns: u64,
        out: &mut Vec<ReplicaOutput>,
    ) {
        if raft.is_sole_voter() && self.are_counted() {
            self.answer(None, requests, revision, now_ns);
        } else if self.unanswered.keep(&requests, now_ns) {
            self.send_to_leader(requests, config, raft, revision, now_ns, out);
        } else {
            self.refuse(requests);
        }
    }

    /// Passes the lease requests of a front to the leader, which may be this member. Without a
    /// leader this has no effect: the replica repeats the call when the leader changes.
    pub fn send_to_leader(
        &mut self,
        mut requests: LeaseRequests,
        config: &ReplicaConfig,
        raft: &RaftCore,
        revision: i64,
        now_ns: u64,
        out: &mut Vec<ReplicaOutput>,
    ) {
        if !self.are_counted() {
            self.list(&mut requests, revision);
        }
        if requests.is_empty() {
            return;
        }
        if raft.is_leader() {
            return self.hold(None, requests, now_ns);
        }
        if let Some(to) = raft.other_leader() {
            let message =
                config.message_to(to, PeerBody::LeaseRequests(config.incarnation, requests));
            out.push(ReplicaOutput::Peer(Box::new(message)));
        }
    }

    /// Sends the responses to lease requests to this member's fronts and to other members.
    pub fn send_responses(
        &mut self,
        config: &ReplicaConfig,
        applied: u64,
        now_ns: u64,
        out: &mut Vec<ReplicaOutput>,
    ) {
        self.send(applied, now_ns, out);
        for RemoteResponses {
            incarnation,
            front,
            responses,
        } in self.responses.take_others()
        {
            let responses = PeerBody::LeaseResponses(ForwardedLeaseResponses {
                incarnation,
                front,
                applied,
                responses,
            });
            let message = config.message_to(incarnation.member, responses);
            out.push(ReplicaOutput::Peer(Box::new(message)));
        }
    }
}
