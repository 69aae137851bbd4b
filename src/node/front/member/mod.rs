//! A front's information about its member and its cluster, and the calls that need only this
//! information.
#![forbid(unsafe_code)]

pub mod leader_transfers;

use super::config::FrontConfig;
use super::connections::clients::Client;
use super::connections::connection::{HttpVersion, Phase};
use super::connections::respond;
use super::requests::pending::Pending;
use super::turn::TurnContext;
use crate::api::{AlarmKind, PublishMemberRequest, Request};
use crate::apply::{Failure, alarms, is_raised, member_record};
use crate::etcd::http::MemberMetrics;
use crate::etcd::maintenance::{self, MemberContext};
use crate::etcd::{Code, MemberStatus, Method, Status};
use crate::limits;
use crate::node::messages::{FrontId, RaftStatus};
use crate::node::peer::cluster_version::cluster_version;
use crate::propose::waiters::WaiterId;
use crate::wire::{self, Kind};
use quoin_storage::mvcc::{Horizon, Meta, View};
use quoin_storage::tree::{Interval, Reader, TreeRead};

/// A front's information about its member.
#[derive(Debug)]
pub struct MemberState {
    config: FrontConfig,
    /// The status of Raft, as last reported.
    pub raft: RaftStatus,
    /// When the last leader was lost.
    leader_lost_ns: u64,
    /// Bytes that the store uses on disk and in unflushed pages, as last reported.
    pub total_bytes: u64,
    /// The newest log entry known to be committed, as last reported.
    pub commit_index: u64,
}

impl MemberState {
    pub fn new(config: FrontConfig) -> MemberState {
        MemberState {
            config,
            raft: RaftStatus::default(),
            leader_lost_ns: 0,
            total_bytes: 0,
            commit_index: 0,
        }
    }

    /// Returns whether the cluster has other members.
    pub fn has_others(&self) -> bool {
        self.config.members.len() > 1
    }

    /// Returns whether the cluster has a leader.
    pub fn has_leader(&self) -> bool {
        self.raft.leader != 0
    }

    /// Records the status of Raft.
    pub fn set_raft_status(&mut self, status: RaftStatus, now_ns: u64) {
        if self.has_leader() {
            self.leader_lost_ns = now_ns;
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

    /// Closes a gRPC connection if this member is behind its leader. Clients of etcd spread their
    /// calls over all members to which they are connected, and do not repeat a write that one of
    /// them has refused.
    pub fn close_if_behind(&self, client: &mut Client<'_>) {
        if self.raft.is_behind && client.connection.phase == Phase::Http(HttpVersion::Two) {
            client.abandon("this member is behind the others, which serve gRPC clients meanwhile");
        }
    }

    /// Checks, as etcd does, whether this member can make another one the leader.
    pub fn check_successor(&self, target: u64) -> Result<(), Status> {
        let refused = |text: &'static str| Err(Status::new(Code::FailedPrecondition, text));
        if self.raft.leader != self.config.member_id {
            return refused("etcdserver: not leader");
        }
        match self.config.members.iter().any(|member| member.id == target) {
            true => Ok(()),
            false => refused("etcdserver: bad leader transferee"),
        }
    }

    /// Refuses a backup if there is a leader and this member cannot catch up with it, because the
    /// backup would be old.
    pub fn check_backup(&self) -> Result<(), Status> {
        let mut members = self.config.members.iter();
        match members.find(|member| member.id == self.raft.leader) {
            Some(leader) if self.raft.needs_snapshot => {
                let text = format!(
                    "quoin: the data of this member is old, and it cannot catch up; save a backup \
                     of the leader, '{}' (quoin explain 'A member needs a snapshot')",
                    leader.name
                );
                Err(Status::new(Code::FailedPrecondition, text))
            }
            _ => Ok(()),
        }
    }

    /// Answers a native request of the kind *ping*, *status* or *leader*.
    pub fn send_server_info(
        &self,
        client: &mut Client<'_>,
        (request, kind): (u64, Kind),
        turn: &mut TurnContext<'_>,
    ) {
        let revision = match turn.view() {
            Ok(view) => view.horizon().revision,
            Err(_) => client.shared.header.revision,
        };
        let header = client.shared.header_at(revision);
        client.write(|connection| {
            let out = &mut connection.output;
            match kind {
                Kind::Status => {
                    wire::encode_status_reply(&header, self.config.version, request, out);
                }
                Kind::Leader => wire::encode_leader_reply(&header, self.raft.leader, request, out),
                _ => wire::encode_ping_reply(&header, request, out),
            }
        });
    }

    /// Publishes the names and addresses of this member if they differ from those that the cluster
    /// has. Only the first front does that, and only if there are other members.
    pub fn publish(&self, pending: &mut Pending, reader: &Reader) {
        let FrontConfig {
            member_id, members, ..
        } = &self.config;
        let is_needed = self.config.front == FrontId(0) && self.has_others() && self.has_leader();
        let own = members.iter().find(|member| member.id == *member_id);
        let Some(own) = own.filter(|_| is_needed) else {
            return;
        };
        let record = own.encode();
        let tree = reader.pin();
        if member_record(&tree, *member_id).is_ok_and(|stored| stored != Some(&record)) {
            let request = Request::PublishMember(PublishMemberRequest {
                member_id: *member_id,
                record: &record,
            });
            // If the command is lost, the next call of this function proposes it again.
            pending.propose(WaiterId::NONE, &request, None);
        }
    }

    /// Returns the encoded record of each member: the last one that it has published, or else the
    /// one in this member's settings.
    fn members(&self, tree: &impl TreeRead) -> Result<Vec<Vec<u8>>, Failure> {
        let members = self.config.members.iter();
        members
            .map(|member| {
                let published = member_record(tree, member.id)?;
                Ok(published.map_or_else(|| member.encode(), <[u8]>::to_vec))
            })
            .collect()
    }

    /// Answers a call that does not concern the store. A list of the members needs no barrier,
    /// because the members cannot change in this version.
    pub fn answer(
        &self,
        client: &mut Client<'_>,
        (stream, method, message): (u64, Method, &[u8]),
        reader: &Reader,
    ) {
        let metrics = self.metrics(reader);
        let header = client.shared.header_at(metrics.revision);
        let read = match method {
            Method::Status => alarms(&reader.pin(), None).map(|alarms| (alarms, Vec::new())),
            Method::MemberList => {
                let members = self.members(&reader.pin());
                members.map(|members| (Vec::new(), members))
            }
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
                maintenance::respond(method, message, &context, &mut connection.output)
            });
            respond::close(connection, stream, written.err());
        });
    }

    /// Returns the cluster version; 0 if it cannot be read.
    fn cluster_version(&self, tree: &impl TreeRead) -> u8 {
        let members = self.config.members.iter().map(|member| member.id);
        cluster_version(tree, members).unwrap_or(0)
    }

    /// Returns the figures about store and member for status responses.
    pub fn metrics(&self, reader: &Reader) -> MemberMetrics {
        let meta = Meta::decode(reader.pin().user_data()).unwrap_or_default();
        let member_id = self.config.member_id;
        let quota = self.config.quota_bytes;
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
            needs_snapshot: self.raft.needs_snapshot,
            cluster_version: self.cluster_version(&reader.pin()),
        };
        MemberMetrics {
            member_status,
            member_id,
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
