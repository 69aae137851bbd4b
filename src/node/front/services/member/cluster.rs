//! Serves the calls that concern the member and its cluster, instead of keys.

use super::MemberState;
use super::changes::MemberChanges;
use super::defragmentations::Defragmentations;
use super::leader_transfers::LeaderTransfers;
use crate::config::FrontConfig;
use crate::connections::clients::{Client, Clients};
use crate::flow_control::turn::TurnContext;
use crate::requests::ids::ConnectionId;
use crate::requests::parked::Work;
use crate::waiting::pending::Pending;
use crate::waiting::waiter::{NO_DEADLINE, RequestInfo};
use quoin_etcd::Method;
use quoin_etcd::cluster::MemberRequest;
use quoin_node_base::messages::{DefragmentationFailure, FrontId, FrontMessage, RaftStatus};
use quoin_protocol::api;
use quoin_storage::tree::Reader;

/// The member's state, and the calls that wait for the replica to change it.
pub struct Cluster {
    member: MemberState,
    changes: MemberChanges,
    leader_transfers: LeaderTransfers,
    defragmentations: Defragmentations,
    /// Whether the server stops. A defragmentation that began then would delay the stop. The gate
    /// refuses new calls, but not those that have passed it and waited for a barrier.
    is_stopping: bool,
}

impl Cluster {
    pub fn new(config: FrontConfig) -> Cluster {
        Cluster {
            member: MemberState::new(config),
            changes: MemberChanges::default(),
            leader_transfers: LeaderTransfers::default(),
            defragmentations: Defragmentations::default(),
            is_stopping: false,
        }
    }

    pub fn member(&self) -> &MemberState {
        &self.member
    }

    // ---- calls

    /// Lists the members, now or after a barrier.
    pub fn request_member_list(
        &mut self,
        client: &mut Client<'_>,
        pending: &mut Pending,
        info: &RequestInfo<'_>,
        is_linearizable: bool,
        turn: &TurnContext<'_>,
    ) -> Result<(), api::Error> {
        // Tools take a linearizable list as proof that the cluster has a quorum, and any list as proof that it exists.
        // So before the first election, even a list that need not be linearizable waits for a barrier.
        let needs_barrier = !pending.has_local_reads()
            && (is_linearizable || !self.member.is_bootstrapped(turn.reader));
        if needs_barrier {
            let deadline_ns = client.shared.now_ns() + client.shared.request_limit_ns;
            pending.await_barrier(client, info, Work::ListMembers, Vec::new(), deadline_ns)?;
        } else {
            self.list_members(client, info.number, turn);
        }
        Ok(())
    }

    /// Sends the list of members, for which no barrier is needed any more.
    pub fn list_members(&self, client: &mut Client<'_>, stream: u64, turn: &TurnContext<'_>) {
        self.member
            .answer(client, stream, Method::MemberList, &[], turn.reader);
    }

    /// Begins a defragmentation, now or after a barrier. Another member may have acknowledged a compaction that this
    /// one has yet to apply, and without the barrier the defragmentation would not free that compaction's space.
    pub fn request_defragmentation(
        &mut self,
        client: &mut Client<'_>,
        pending: &mut Pending,
        info: &RequestInfo<'_>,
    ) -> Result<(), api::Error> {
        if pending.has_local_reads() || !self.member.can_catch_up() {
            return self.begin_defragmentation(client, pending, info);
        }
        pending.await_barrier(client, info, Work::Defragment, Vec::new(), NO_DEADLINE)?;
        Ok(())
    }

    /// Begins a defragmentation for which no barrier is needed any more.
    pub fn begin_defragmentation(
        &mut self,
        client: &mut Client<'_>,
        pending: &mut Pending,
        info: &RequestInfo<'_>,
    ) -> Result<(), api::Error> {
        if self.is_stopping {
            return Err(api::Error::Stopped);
        }
        self.defragmentations.add(client, pending, info)
    }

    /// Serves a call that changes the members.
    pub fn change_members(
        &mut self,
        client: &mut Client<'_>,
        pending: &mut Pending,
        info: &RequestInfo<'_>,
        request: &MemberRequest,
    ) -> Result<(), api::Error> {
        self.changes.add(client, pending, info, request)
    }

    /// Serves a call that moves the leadership to the member `target`.
    pub fn move_leader(
        &mut self,
        client: &mut Client<'_>,
        number: u64,
        target: u64,
        reader: &Reader,
    ) {
        self.leader_transfers
            .add(client, number, target, &self.member, reader);
    }

    /// Forgets a call that its client has ended.
    pub fn end_call(&mut self, connection: ConnectionId, number: u64) {
        self.leader_transfers.remove(connection, number);
    }

    // ---- messages from and to the replica

    /// Records a change of Raft's status, and sends gRPC clients away if this member has fallen behind.
    pub fn set_raft_status(&mut self, status: RaftStatus, clients: &mut Clients) {
        self.member.set_raft_status(status, clients.shared.now_ns());
        self.leader_transfers.notify(clients, status.leader);
        clients.for_each(|client| {
            self.member.close_if_behind(client);
        });
    }

    /// Records the size of the store and the commit index, for status responses.
    pub fn set_stats(&mut self, total_bytes: u64, commit_index: u64) {
        self.member.set_stats(total_bytes, commit_index);
    }

    /// Answers the calls of `Defragment` up to the one with this number.
    pub fn end_defragmentations(
        &mut self,
        call: u64,
        result: Result<(), DefragmentationFailure>,
        clients: &mut Clients,
        pending: &mut Pending,
        reader: &Reader,
    ) {
        let waiters = self.defragmentations.take_until(call);
        self.member
            .answer_defragmentations(waiters, result, clients, pending, reader);
    }

    pub fn has_work(&self) -> bool {
        self.changes.has_work() || self.defragmentations.has_work()
    }

    /// Returns the next message for the replica.
    pub fn take_message(&mut self, front: FrontId) -> Option<FrontMessage> {
        if let Some((waiter, request)) = self.changes.take() {
            let waiter = Some((front, waiter));
            return Some(FrontMessage::ChangeMembers { waiter, request });
        }
        if let Some(to) = self.leader_transfers.take_request() {
            return Some(FrontMessage::TransferLeader { to });
        }
        let call = self.defragmentations.take_request()?;
        Some(FrontMessage::Defragment { front, call })
    }

    // ---- time

    /// Reads the members from the newest root, and ends the transfers of leadership whose time is up.
    pub fn review(&mut self, clients: &mut Clients, pending: &mut Pending, reader: &Reader) {
        self.member.review(pending, reader);
        self.leader_transfers.notify(clients, self.member.leader());
    }

    /// Refuses the calls that wait for a defragmentation, and all later ones.
    pub fn stop(&mut self, clients: &mut Clients, pending: &mut Pending, reader: &Reader) {
        self.is_stopping = true;
        let stopped = DefragmentationFailure::Refused(api::Error::Stopped);
        self.end_defragmentations(u64::MAX, Err(stopped), clients, pending, reader);
    }
}
