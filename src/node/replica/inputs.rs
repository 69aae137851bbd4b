//! Accepts the inputs of the replica. The next turn does most of the work.

use super::Replica;
use super::reads::barriers::read_ready;
use crate::barrier_queue::Barrier;
use crate::consensus::{LogEntry, PeerError, ReplayFailed};
use crate::fatal::Fatal;
use crate::messages::{LogRetention, ReplicaInput, ReplicaOutput};
use crate::peer::message::{ForwardedWrites, PeerBody, PeerMessage};
use quoin_etcd::cluster::MemberRequest;
use quoin_node_base::messages::{FrontId, FrontInput, FrontMessage, LeaseRequests};
use quoin_node_base::waiters::WaiterId;
use quoin_state::command::EncodedBatch;
use quoin_storage::tree::CheckpointDone;

impl Replica {
    /// Accepts one input. Most of the work is done in the next turn.
    pub fn step(&mut self, now_ns: u64, input: ReplicaInput, out: &mut Vec<ReplicaOutput>) {
        if self.failed {
            return;
        }
        match input {
            ReplicaInput::Front(message) => self.accept_front_message(message, now_ns, out),
            ReplicaInput::SendingSnapshot(stage) => {
                self.applier.readers.count_transfer(stage, now_ns)
            }
            ReplicaInput::SnapshotProgress { member, bytes } => {
                self.proposals.pacing.snapshot_sent(member, bytes);
            }
            ReplicaInput::Persisted { number } => self.persisted(number, now_ns),
            ReplicaInput::EntriesRead(entries) => self.entries_read(entries, out),
            ReplicaInput::LogTruncated { index } => self.raft.log_truncated(index),
            ReplicaInput::LogFull(full) => self.disks.set_log_full(full),
            ReplicaInput::Checkpointed(done) => self.checkpoint_ended(*done, now_ns, out),
            ReplicaInput::Peer(message) => {
                if let Err(fatal) = self.accept_peer_message(*message, now_ns) {
                    self.fail(fatal, out);
                }
            }
            ReplicaInput::MemberProcess { member, state } => {
                self.leadership
                    .set_process_state(member, state, &mut self.raft);
            }
            ReplicaInput::Reconnected { member } => {
                self.raft.member_connected(member);
                self.proposals.forward_again(member);
                self.members.own_calls.send_again();
            }
            ReplicaInput::LaneSilent { member, is_silent } => {
                self.raft.set_lane_silent(member, is_silent);
            }
            ReplicaInput::JobEnded(result) => self.applier.job_ended(*result),
            ReplicaInput::FreeSpace(bytes) => self.applier.purge.free_bytes = bytes,
            ReplicaInput::PagesLoaded(is_read) => self.applier.pages.end_load(is_read, now_ns),
            ReplicaInput::Attach => self.raft.attach(),
            ReplicaInput::Abandon => self.drain.abandon(now_ns),
            ReplicaInput::Drain => self.drain.begin(now_ns),
        }
    }

    fn accept_front_message(
        &mut self,
        message: FrontMessage,
        now_ns: u64,
        out: &mut Vec<ReplicaOutput>,
    ) {
        match message {
            FrontMessage::Propose(batch) => self.accept_batch(batch),
            FrontMessage::Withdraw { front, waiters } => {
                self.proposals.withdraw(front, &waiters, &mut self.applier);
            }
            FrontMessage::ReadBarrier { front, token } => self.accept_barrier(front, token, out),
            FrontMessage::LocalReadsEnded { front } => self.local_reads.confirmed(front),
            FrontMessage::ChangeMembers { waiter, request } => {
                self.accept_change(waiter, request, now_ns, out)
            }
            FrontMessage::Leases(requests) => self.accept_lease_requests(requests, now_ns, out),
            FrontMessage::TransferLeader { to } => self.raft.transfer_leader(to),
            FrontMessage::WatchState { front, on, seen } => self.set_watch_state(front, on, seen),
            FrontMessage::FilterRoots { front, filter } => {
                self.applier.subscribers.set_filter(front, filter);
            }
            FrontMessage::HoldPurge { front, on } => {
                self.applier.hold_purge(front, on, now_ns, out);
            }
            FrontMessage::Reading { front, oldest } => self.applier.readers.reads(front, oldest),
            FrontMessage::Hashing { front, oldest } => self.applier.readers.hashes(front, oldest),
            FrontMessage::ResponsesReceived { front, bytes } => {
                self.applier.responses.received(front, bytes);
            }
            FrontMessage::Defragment { front, call } => {
                self.applier.defragmentation.request(front, call);
            }
            FrontMessage::WritesNeedPurge => self.applier.set_purge_deadline(now_ns),
        }
    }

    fn accept_barrier(&mut self, front: FrontId, token: u64, out: &mut Vec<ReplicaOutput>) {
        if !self.reads.push(Barrier::of_front(front, token)) {
            out.push(read_ready(front, token, false));
        }
    }

    fn set_watch_state(&mut self, front: FrontId, on: bool, seen: i64) {
        self.applier.readers.set_watch_state(front, on, seen);
        self.applier.subscribers.set_watching(front, on);
    }

    fn accept_batch(&mut self, batch: EncodedBatch) {
        let lacks_space = self.lacks_space();
        let is_draining = self.drain.has_begun();
        self.proposals
            .accept(batch, lacks_space, is_draining, &mut self.applier);
    }

    fn accept_forwarded(&mut self, writes: ForwardedWrites) {
        let led_term = self.led_term();
        let lacks_space = self.lacks_space();
        let is_draining = self.drain.has_begun();
        let applier = &mut self.applier;
        self.proposals
            .accept_forwarded(writes, led_term, lacks_space, is_draining, applier);
    }

    fn accept_lease_requests(
        &mut self,
        requests: LeaseRequests,
        now_ns: u64,
        out: &mut Vec<ReplicaOutput>,
    ) {
        let revision = self.applier.meta().revision;
        let leases = &mut self.leader_tasks.leases;
        leases.accept(requests, &self.config, &self.raft, revision, now_ns, out);
    }

    fn accept_change(
        &mut self,
        waiter: Option<(FrontId, WaiterId)>,
        request: MemberRequest,
        now_ns: u64,
        out: &mut Vec<ReplicaOutput>,
    ) {
        let deadline_ns = now_ns + self.config.request_limit_ns();
        let added = self.members.own_calls.add(waiter, request, deadline_ns);
        if let Err(refusal) = added
            && let Some((front, waiter)) = waiter
        {
            let refused = FrontInput::MembersChanged(waiter, Err(refusal));
            out.push(ReplicaOutput::Front(front, refused));
        }
    }

    fn checkpoint_ended(
        &mut self,
        done: CheckpointDone,
        now_ns: u64,
        out: &mut Vec<ReplicaOutput>,
    ) {
        let retention = self.log_retention(now_ns);
        self.applier.checkpoint_ended(done, retention, now_ns, out);
        self.proposals.checkpoint_ended(&self.applier);
    }

    fn entries_read(&mut self, entries: Option<Vec<LogEntry>>, out: &mut Vec<ReplicaOutput>) {
        if let Err(ReplayFailed { index }) = self.raft.entries_read(entries, &mut self.raft_output)
        {
            self.fail(Fatal::Replay { index }, out);
        }
    }

    /// Tells Raft that an append is durable here. If that completes a quorum, the next `collect_raft_output` finds its
    /// entries committed; otherwise a follower's acknowledgement does, in `RaftCore::step`.
    fn persisted(&mut self, number: u64, now_ns: u64) {
        self.proposals.times.synced(number, now_ns);
        self.raft.persisted(number, &mut self.raft_output);
    }

    /// Returns whether this member leads and has no space for writes that add data. A follower
    /// forwards such writes although its disk is full: it has to store all writes of its leader
    /// anyway.
    fn lacks_space(&self) -> bool {
        self.raft.is_leader() && self.disks.is_full(&self.applier)
    }

    /// Returns which entries the log keeps for other members.
    fn log_retention(&self, now_ns: u64) -> LogRetention {
        LogRetention {
            bytes: if self.raft.is_alone() {
                0
            } else {
                self.config.log_bytes_kept
            },
            stored_by_all: self.raft.stored_by_all(),
            follows_snapshot: self.applier.readers.is_snapshot_followed(now_ns),
        }
    }

    /// Processes a message from another member. Messages that are not for this member, or that
    /// consensus refuses, are dropped without a reply. Fails if the message shows that this member
    /// has lost data.
    fn accept_peer_message(&mut self, message: PeerMessage, now_ns: u64) -> Result<(), Fatal> {
        let config = &self.config;
        let is_for_this = message.cluster == config.cluster && message.to == config.core.member;
        if !is_for_this || self.raft.is_detached() {
            return Ok(());
        }
        let from = message.from;
        let is_draining = self.drain.has_begun();
        match message.body {
            PeerBody::Raft(message) if self.drain.refuses_to_lead() && message.asks_to_lead() => {}
            PeerBody::Raft(message) => {
                // If this member took part in the next election, the others could elect a leader
                // without acknowledged entries.
                if let Err(PeerError::CommitBeyondLog { commit, last }) = self.raft.step(message) {
                    return Err(Fatal::EntriesLost { commit, last });
                }
            }
            PeerBody::Writes(writes) => self.accept_forwarded(writes),
            PeerBody::WritesRefused(refused) => {
                self.proposals
                    .forwarded_refused(&refused, from, is_draining, &mut self.applier);
            }
            PeerBody::LeaseRequests(incarnation, requests) => {
                // A member that does not lead ignores the requests; their sender repeats them to
                // the next leader.
                if self.led_term().is_some() {
                    let leases = &mut self.leader_tasks.leases;
                    leases.hold(Some(incarnation), requests, now_ns);
                }
            }
            PeerBody::LeaseResponses(forwarded) => {
                if forwarded.incarnation == self.config.incarnation {
                    let revision = self.applier.meta().revision;
                    let leases = &mut self.leader_tasks.leases;
                    leases.answered_by_leader(forwarded, revision, now_ns);
                }
            }
            PeerBody::LogTruncated(first) => {
                self.leadership.log_begins(from, first, &mut self.raft)
            }
            PeerBody::MemberCall(term, id, request) => {
                let raft = &self.raft;
                let messages = &mut self.proposals.messages;
                self.members
                    .accept(term, id, request, raft, messages, now_ns);
            }
            PeerBody::MemberCallRefused(term, id, refusal) => {
                self.members.own_calls.refused(id, term, refusal)
            }
            PeerBody::HashRequest(request) => self.corruption_check.requested(request),
            PeerBody::StateHashRequest(request) => self.corruption_check.state_requested(request),
            PeerBody::HashResponse(response) => self.corruption_check.answered(from, response),
        }
        Ok(())
    }
}
