//! A front's information about its member and its cluster, and the calls that need only this
//! information.

mod changes;
pub mod cluster;
mod defragmentations;
mod leader_transfers;

use crate::config::FrontConfig;
use crate::connections::clients::Client;
use crate::connections::connection::{HttpVersion, Phase};
use crate::connections::respond;
use crate::flow_control::turn::TurnContext;
use crate::requests::parked::SnapshotFormat;
use crate::waiting::pending::Pending;
use quoin_etcd::http::MemberMetrics;
use quoin_etcd::ids::MemberId;
use quoin_etcd::maintenance::{self, MemberContext, SnapshotClient, SnapshotRequest};
use quoin_etcd::{Code, MemberStatus, Method, Status};
use quoin_node_base::cluster_version;
use quoin_node_base::messages::{FrontId, RaftStatus};
use quoin_node_base::roster::Roster;
use quoin_node_base::waiters::WaiterId;
use quoin_protocol::api::{AlarmKind, PublishMemberRequest, Request};
use quoin_protocol::wire::{self, Kind};
use quoin_state::apply::{
    Envelope, Failure, alarms, history_id, is_raised, parent, set_history_id,
};
use quoin_state::auth::AuthState;
use quoin_state::limits;
use quoin_storage::mvcc::{Horizon, Meta, View};
use quoin_storage::tree::{Interval, Reader, Snapshot};

/// A front's information about its member.
#[derive(Debug)]
pub struct MemberState {
    config: FrontConfig,
    /// The status of Raft, as last reported.
    raft: RaftStatus,
    /// When the last leader was lost.
    leader_lost_ns: u64,
    /// When a leader was last found after a time without one.
    leader_found_ns: u64,
    /// Bytes that the store uses on disk and in dirty pages, as last reported.
    total_bytes: u64,
    /// The newest log entry known to be committed, as last reported.
    commit_index: u64,
    /// The members, as of the last call of [`MemberState::review`].
    roster: Roster,
}

impl MemberState {
    pub fn new(config: FrontConfig) -> MemberState {
        let members = config.members.to_vec();
        MemberState {
            roster: Roster {
                voters: members.iter().map(|member| member.id).collect(),
                members,
                ..Roster::default()
            },
            raft: RaftStatus {
                is_detached: config.is_detached,
                ..RaftStatus::default()
            },
            config,
            leader_lost_ns: 0,
            leader_found_ns: 0,
            total_bytes: 0,
            commit_index: 0,
        }
    }

    /// Records the size of the store, and the commit index.
    pub fn set_stats(&mut self, total_bytes: u64, commit_index: u64) {
        self.total_bytes = total_bytes;
        self.commit_index = commit_index;
    }

    /// Returns the id of the leader; 0 if there is none.
    pub fn leader(&self) -> u64 {
        self.raft.leader
    }

    /// Returns whether the cluster has other members.
    pub fn has_others(&self) -> bool {
        self.roster.members.len() > 1
    }

    /// Returns whether this is a restored cluster of which not all members vote yet.
    pub fn awaits_members(&self) -> bool {
        self.roster.awaited().next().is_some()
    }

    /// Returns the number of members of the cluster.
    pub fn count(&self) -> usize {
        self.roster.members.len().max(1)
    }

    fn is_learner(&self) -> bool {
        let own = self.roster.member(MemberId(self.config.member_id));
        own.is_some_and(|own| own.is_learner)
    }

    /// Returns the members according to the newest root.
    pub fn roster(&self, reader: &Reader) -> Result<Roster, Failure> {
        self.roster_at(&reader.pin())
    }

    /// Returns the members according to this root.
    pub fn roster_at(&self, tree: &Snapshot<'_>) -> Result<Roster, Failure> {
        if self.config.has_no_store {
            return Ok(self.roster.clone());
        }
        Roster::read(
            tree,
            &Meta::decode(tree.user_data())?.conf_state,
            MemberId(self.config.member_id),
            &self.config.members,
        )
    }

    /// Returns whether the store has the entry of a first leader, so that the cluster exists.
    pub fn is_bootstrapped(&self, reader: &Reader) -> bool {
        Meta::decode(reader.pin().user_data()).is_ok_and(|meta| meta.applied_index > 1)
    }

    /// Returns whether the cluster has a leader.
    pub fn has_leader(&self) -> bool {
        self.raft.leader != 0
    }

    /// Returns whether the cluster version may be about to rise. Members publish their versions only when they have a
    /// leader, so it may be too low while there is none, and shortly after an election.
    pub fn awaits_versions(&self, now_ns: u64) -> bool {
        !self.has_leader() || now_ns < self.leader_found_ns + limits::VERSIONS_WAIT_MS * 1_000_000
    }

    /// Returns whether a read barrier would probably succeed soon.
    pub fn can_catch_up(&self) -> bool {
        self.has_leader() && !self.raft.is_behind && !self.config.has_no_store
    }

    /// Returns whether this member leads.
    pub fn is_leader(&self) -> bool {
        self.raft.leader == self.config.member_id
    }

    /// Records the status of Raft.
    pub fn set_raft_status(&mut self, status: RaftStatus, now_ns: u64) {
        if self.has_leader() {
            self.leader_lost_ns = now_ns;
        } else {
            self.leader_found_ns = now_ns;
        }
        self.raft = status;
    }

    /// Returns whether streams that require a leader have to end, because there has been no leader
    /// for too long.
    pub fn is_leaderless(&self, now_ns: u64) -> bool {
        self.is_leaderless_for(limits::LEADERLESS_ELECTION_TIMEOUTS, now_ns)
    }

    /// Returns whether there has been no leader for this number of election timeouts.
    pub fn is_leaderless_for(&self, election_timeouts: u64, now_ns: u64) -> bool {
        let lost_for_ns = now_ns.saturating_sub(self.leader_lost_ns);
        !self.has_leader() && lost_for_ns >= election_timeouts * self.config.election_ns
    }

    /// Closes a gRPC connection if this member is behind its leader; returns whether it has. Clients of etcd spread
    /// their calls over all members to which they are connected, and do not repeat a write that one of them has
    /// refused. So an open connection would make a share of their writes fail, while without it they use the other
    /// members. A learner keeps its connections, because operators ask it how far it has caught up.
    pub fn close_if_behind(&self, client: &mut Client<'_>) -> bool {
        let cannot_serve = self.raft.is_behind || self.raft.is_detached || self.config.has_no_store;
        let is_behind = cannot_serve && !self.is_learner();
        let closes = is_behind && client.connection.phase() == Phase::Http(HttpVersion::Two);
        if closes {
            client.abandon("this member is behind the others, which serve gRPC clients meanwhile");
        }
        closes
    }

    /// Checks, as etcd does, whether this member can make another one the leader.
    pub fn check_successor(&self, target: u64, reader: &Reader) -> Result<(), Status> {
        let refused = |text: &'static str| Err(Status::new(Code::FailedPrecondition, text));
        if !self.is_leader() {
            return refused("etcdserver: not leader");
        }
        if self
            .roster(reader)
            .is_ok_and(|roster| roster.voters.contains(&MemberId(target)))
        {
            Ok(())
        } else {
            refused("etcdserver: bad leader transferee")
        }
    }

    /// Returns the format of a backup. Unless the operator has set one, the user agent decides: gRPC libraries send
    /// that header, and their users expect etcd's format. quoinctl does not send it, and gets quoin's
    /// format.
    pub fn snapshot_format(&self, request: SnapshotRequest, reader: &Reader) -> SnapshotFormat {
        // If the roster is damaged, the backup gets a format that every release reads.
        let allows_unpadded = || {
            self.roster(reader)
                .is_ok_and(|roster| roster.version >= cluster_version::UNPADDED_BACKUPS)
        };
        match (self.config.snapshot_format, request.asker) {
            (Some(SnapshotFormat::Etcd), _) | (None, SnapshotClient::WithUserAgent) => {
                SnapshotFormat::Etcd
            }
            _ if request.accepts_unpadded && allows_unpadded() => SnapshotFormat::Unpadded,
            (_, SnapshotClient::AcceptingStored) => SnapshotFormat::AsStored,
            _ => SnapshotFormat::Quoin,
        }
    }

    /// Returns the error for a backup whose read barrier has failed. Its code is not UNAVAILABLE, because etcd's
    /// clients would retry that without an end, and never show the text.
    pub fn stale_backup_refusal(&self) -> Status {
        let leader = self.roster.member(MemberId(self.raft.leader));
        let cause = match leader.filter(|_| !self.is_leader()) {
            Some(leader) => format!(
                "it has not caught up; save a backup of the leader, '{}'",
                leader.name
            ),
            None => "it reaches no quorum; save a backup of another member".to_owned(),
        };
        let text = format!(
            "quoin: this member may lack acknowledged writes, because {cause}, or save this member's \
             own data with 'quoinctl snapshot save --allow-stale'"
        );
        Status::new(Code::FailedPrecondition, text)
    }

    /// Answers a native request of the kind *ping*, *status* or *leader*.
    pub fn send_server_info(
        &self,
        client: &mut Client<'_>,
        request: u64,
        kind: Kind,
        turn: &mut TurnContext<'_>,
    ) {
        let revision = match turn.view() {
            Ok(view) => view.horizon().revision,
            Err(_) => client.shared.header.revision,
        };
        let header = client.shared.header_at(revision);
        client.write(|connection| {
            let out = connection.output.buffer();
            match kind {
                Kind::Status => {
                    wire::encode_status_reply(&header, self.config.version, request, out);
                }
                Kind::Leader => wire::encode_leader_reply(&header, self.raft.leader, request, out),
                _ => wire::encode_ping_reply(&header, request, out),
            }
        });
    }

    /// Notices changes of the members. Publishes the name and the addresses of this member if they
    /// differ from those that the cluster has; only the first front does that, and only if there are
    /// other members.
    pub fn review(&mut self, pending: &mut Pending, reader: &Reader) {
        let tree = reader.pin();
        // If the roster is damaged, the last one stays in use. The reads of clients and the scrub report the damage.
        if let Ok(roster) = self.roster_at(&tree) {
            self.roster = roster;
        }
        let member_id = self.config.member_id;
        if self.config.front != FrontId(0) || !self.has_others() || !self.has_leader() {
            return;
        }
        if let Ok(Some(record)) = self.roster.unpublished_record(&tree, MemberId(member_id)) {
            let request = Request::PublishMember(PublishMemberRequest {
                member_id,
                record: &record,
            });
            // If the command is lost, the next call of this function proposes it again.
            pending.queue_write(WaiterId::NONE, &Envelope::default(), &request, None);
        }
        // The leader proposes an id for the history only if the store has none. Once it has applied an entry of its own
        // term, it has also applied any id that an earlier leader has set, so it cannot replace that id.
        let is_current =
            || Meta::decode(tree.user_data()).is_ok_and(|meta| meta.applied_term == self.raft.term);
        if self.is_leader() && matches!(history_id(&tree), Ok(None)) && is_current() {
            let id = self.config.history_id.get().to_le_bytes();
            pending.queue_write(
                WaiterId::NONE,
                &Envelope::default(),
                &set_history_id(&id),
                None,
            );
        }
    }

    /// Answers a call that does not concern the keys.
    pub fn answer(
        &self,
        client: &mut Client<'_>,
        stream: u64,
        method: Method,
        message: &[u8],
        reader: &Reader,
    ) {
        let tree = reader.pin();
        let metrics = self.metrics(&tree);
        let header = client.shared.header_at(metrics.revision);
        let read = match method {
            Method::Status => alarms(&tree, None).map(|alarms| (alarms, Vec::new())),
            Method::MemberList => self
                .roster_at(&tree)
                .map(|roster| (Vec::new(), roster.members)),
            _ => Ok(Default::default()),
        };
        let read = read.map_err(|failure| client.shared.report_failure(&failure));
        client.write(|connection| {
            let written = read.map_err(Status::from).and_then(|(alarms, members)| {
                let context = MemberContext {
                    header,
                    members: &members,
                    status: &metrics.member_status,
                    alarms: &alarms,
                };
                maintenance::respond(method, message, &context, connection.output.buffer())
            });
            respond::finish(connection, stream, written.err());
        });
    }

    /// Returns the figures about store and member for status responses.
    pub fn metrics(&self, tree: &Snapshot<'_>) -> MemberMetrics {
        let meta = Meta::decode(tree.user_data()).unwrap_or_default();
        let member_id = self.config.member_id;
        let quota = self.config.quota_bytes;
        let roster = self.roster_at(tree).unwrap_or_default();
        let member_status = MemberStatus {
            // The bytes in use and the applied index are always current, but the total and the
            // commit index are updated only once a second, so they could be too small. Alerts that
            // were written for etcd compare the total with the quota, so it must never be smaller
            // than the bytes that count against the quota.
            total_bytes: self.total_bytes.max(meta.live_bytes),
            live_bytes: meta.live_bytes,
            quota_bytes: quota.map_or(-1, |quota| i64::try_from(quota).unwrap_or(i64::MAX)),
            leader: self.raft.leader,
            commit_index: self.commit_index.max(meta.applied_index),
            applied_index: meta.applied_index,
            is_out_of_space: is_raised(&meta, AlarmKind::NoSpace),
            is_corrupt: is_raised(&meta, AlarmKind::Corrupt),
            needs_snapshot: self.raft.needs_snapshot || self.config.has_no_store,
            is_learner: roster
                .member(MemberId(member_id))
                .is_some_and(|own| own.is_learner),
            has_no_store: self.config.has_no_store,
            is_detached: self.raft.is_detached,
            cluster_version: roster.version,
            history_id: match history_id(tree) {
                Ok(None) if roster.members.len() == 1 => Some(self.config.history_id),
                stored => stored.ok().flatten(),
            },
            parent: parent(tree).ok().flatten(),
        };
        let users = AuthState::decode(&meta.extra).unwrap_or_default();
        MemberMetrics {
            member_status,
            member_id,
            is_auth_enabled: users.is_enabled,
            auth_revision: users.revision,
            revision: meta.revision,
            compacted: meta.compacted,
        }
    }
}

/// Returns the number of keys, as counted by the tree; 0 if the tree cannot be read.
pub fn keys(reader: &Reader) -> u64 {
    let snapshot = reader.pin();
    let all = Interval {
        start: &[],
        end: None,
    };
    Horizon::decode(snapshot.user_data())
        .and_then(|horizon| View::new(&snapshot, horizon).count_at(all, 0))
        .unwrap_or(0)
}
