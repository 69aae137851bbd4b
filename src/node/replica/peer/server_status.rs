//! What a server has and needs, as it tells servers that may be of another cluster, or of none.
//! `docs/reference/peer-protocol.md` specifies the bytes.

use crate::consensus::lineage::LogSummary;
use quoin_etcd::Member;
use quoin_etcd::cluster::text;
use quoin_etcd::ids::{ClusterId, HistoryId, MemberId};
use quoin_etcd::pb::{Value, put_bool, put_bytes, put_element, put_message, put_u64, read_fields};
use quoin_node_base::roster::Roster;

/// The longest body. It has space for the longest URLs of all members, several times.
const BODY_BYTES_MAX: usize = 128 << 10;

/// The message in which one server describes itself and its store to another.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServerStatus {
    /// The server's name and peer URLs, its data directory, and the id of its member if it has a store.
    pub server: Member,
    /// What its data directory holds.
    pub state: StoreState,
}

/// What a server's data directory holds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StoreState {
    /// No store.
    Nothing(EmptyServer),
    /// The store of a member, which may not run.
    Store(Box<ClusterView>),
    /// It does not say, because its store may have moved, or its release is too old to be asked.
    Unknown,
}

/// What a server without a store says.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct EmptyServer {
    /// Whether it keeps data that was set aside.
    pub has_old_data: bool,
    /// The members in its list, with the ids that they would have as initial members.
    pub list: Vec<Member>,
    /// The id of the cluster that it has agreed to bootstrap, if any.
    pub bootstrap: Option<ClusterId>,
}

/// What a server says about its store, and the cluster of that store.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ClusterView {
    /// The id of the cluster.
    pub cluster: ClusterId,
    /// The id of the store's history, if it is known.
    pub history: Option<HistoryId>,
    /// The leader, if there is one.
    pub leader: Option<MemberId>,
    /// The members and vacancies. Other servers do not receive the cluster version.
    pub roster: Roster,
    /// For an empty server that the cluster wants: what it waits for.
    pub notice: String,
    /// The entries that the store has applied, unless it cannot be read.
    pub log: Option<LogSummary>,
    /// Whether the store has data.
    pub contents: Contents,
    /// Whether the member must never vote again, because its log has diverged or lost entries.
    pub is_fenced: bool,
    /// The histories that have ended, as far as the server knows; perhaps its own.
    pub ended: Vec<HistoryId>,
    /// The members in the server's list.
    pub list: Vec<Member>,
    /// Whether the store has authentication enabled.
    pub has_authentication: bool,
}

/// Whether a store has data. The numbers are part of the protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Contents {
    /// It has, or it does not say.
    #[default]
    Written = 0,
    /// It has nothing that a client would miss.
    Unwritten = 1,
    /// Its member was admitted, and has never received its first snapshot.
    Blank = 2,
}

impl ClusterView {
    /// Returns whether the cluster has a member or a vacancy at a server's peer URLs.
    pub fn wants(&self, server: &Member) -> bool {
        self.roster.place_of(server).is_some()
    }

    /// Returns whether the cluster wants a server, or the list has it.
    pub fn names(&self, server: &Member) -> bool {
        self.wants(server) || self.list.iter().any(|listed| listed.shares_url(server))
    }

    /// Returns the id by which the operator names the history. A new cluster has none for a moment, and
    /// the id of the cluster stands in.
    pub fn history_key(&self) -> HistoryId {
        self.history.unwrap_or(self.stand_in())
    }

    /// Returns the id of the cluster as that of a history.
    pub fn stand_in(&self) -> HistoryId {
        HistoryId::from_random(self.cluster.0)
    }

    fn encode(&self, out: &mut Vec<u8>) {
        put_u64(out, 1, self.cluster.0);
        put_u64(out, 2, HistoryId::encode(self.history));
        put_u64(out, 3, MemberId::encode(self.leader));
        put_members(out, 4, &self.roster.members);
        put_members(out, 5, &self.roster.vacancies);
        for (field, ids) in [(6, &self.roster.voters), (7, &self.roster.removed)] {
            ids.iter().for_each(|id| put_u64(out, field, id.0));
        }
        put_bytes(out, 8, self.notice.as_bytes());
        if let Some(log) = &self.log {
            put_element(out, 10, &log.encode());
        }
        put_u64(out, 11, self.contents as u64);
        put_bool(out, 12, self.is_fenced);
        for id in &self.ended {
            put_u64(out, 13, id.get());
        }
        put_members(out, 14, &self.list);
        put_bool(out, 15, self.has_authentication);
    }

    fn decode(message: &[u8]) -> Option<ClusterView> {
        let mut view = ClusterView::default();
        read_fields(message, |field, value| {
            match field {
                1 => view.cluster = ClusterId(value.number()?),
                2 => view.history = HistoryId::decode(value.number()?),
                3 => view.leader = MemberId::decode(value.number()?),
                4 => view.roster.members.push(member(value)?),
                5 => view.roster.vacancies.push(member(value)?),
                6 => view.roster.voters.push(MemberId(value.number()?)),
                7 => view.roster.removed.push(MemberId(value.number()?)),
                8 => view.notice = text(value).ok()?,
                10 => view.log = Some(LogSummary::decode(value.bytes()?)?),
                11 => {
                    view.contents = match value.number()? {
                        1 => Contents::Unwritten,
                        2 => Contents::Blank,
                        _ => Contents::Written,
                    }
                }
                12 => view.is_fenced = value.number()? != 0,
                13 => view.ended.push(HistoryId::decode(value.number()?)?),
                14 => view.list.push(member(value)?),
                15 => view.has_authentication = value.number()? != 0,
                _ => {}
            }
            Some(())
        })?;
        Some(view)
    }
}

/// The fields of a status.
const SERVER: u32 = 1;
const NOTHING: u32 = 2;
const STORE: u32 = 3;

fn put_members(out: &mut Vec<u8>, field: u32, members: &[Member]) {
    for member in members {
        put_element(out, field, &member.encode());
    }
}

fn member(value: Value<'_>) -> Option<Member> {
    Member::decode(value.bytes()?).ok()
}

impl ServerStatus {
    /// Returns what the server says about its cluster, if it has a store.
    pub fn view(&self) -> Option<&ClusterView> {
        match &self.state {
            StoreState::Store(view) => Some(view),
            StoreState::Nothing(_) | StoreState::Unknown => None,
        }
    }

    /// Returns what the server says, if it has no store.
    pub fn empty(&self) -> Option<&EmptyServer> {
        match &self.state {
            StoreState::Nothing(empty) => Some(empty),
            StoreState::Store(_) | StoreState::Unknown => None,
        }
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        put_element(out, SERVER, &self.server.encode());
        match &self.state {
            StoreState::Nothing(empty) => put_message(out, NOTHING, |out| empty.encode(out)),
            StoreState::Store(view) => put_message(out, STORE, |out| view.encode(out)),
            StoreState::Unknown => {}
        }
    }

    /// Decodes a body. A server with a state that this release does not know counts as having data.
    pub(super) fn decode(body: &[u8]) -> Option<ServerStatus> {
        if body.len() > BODY_BYTES_MAX {
            return None;
        }
        let mut server = None;
        let mut state = StoreState::Unknown;
        read_fields(body, |field, value| {
            match field {
                SERVER => server = Some(member(value)?),
                NOTHING => state = StoreState::Nothing(EmptyServer::decode(value.bytes()?)?),
                STORE => state = StoreState::Store(ClusterView::decode(value.bytes()?)?.into()),
                _ => {}
            }
            Some(())
        })?;
        Some(ServerStatus {
            server: server?,
            state,
        })
    }
}

impl EmptyServer {
    fn encode(&self, out: &mut Vec<u8>) {
        put_bool(out, 1, self.has_old_data);
        put_members(out, 2, &self.list);
        put_u64(out, 3, self.bootstrap.unwrap_or_default().0);
    }

    fn decode(message: &[u8]) -> Option<EmptyServer> {
        let mut empty = EmptyServer::default();
        read_fields(message, |field, value| {
            match field {
                1 => empty.has_old_data = value.number()? != 0,
                2 => empty.list.push(member(value)?),
                3 => empty.bootstrap = Some(ClusterId(value.number()?)),
                _ => {}
            }
            Some(())
        })?;
        Some(empty)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_status_has_these_bytes() {
        let member = |id| Member {
            id,
            ..Member::default()
        };
        let empty = EmptyServer {
            has_old_data: true,
            list: vec![member(MemberId(2))],
            bootstrap: Some(ClusterId(3)),
        };
        let view = ClusterView {
            cluster: ClusterId(2),
            history: HistoryId::decode(3),
            leader: Some(MemberId(4)),
            roster: Roster {
                members: vec![member(MemberId(5))],
                vacancies: vec![member(MemberId(6))],
                voters: vec![MemberId(7)],
                removed: vec![MemberId(8)],
                version: 0,
            },
            log: Some(LogSummary::default()),
            contents: Contents::Unwritten,
            is_fenced: true,
            ended: vec![HistoryId::from_random(9)],
            list: vec![member(MemberId(10))],
            notice: "n".into(),
            has_authentication: true,
        };
        for (state, end) in [
            (StoreState::Unknown, &b""[..]),
            (StoreState::Nothing(EmptyServer::default()), b"\x12\x00"),
            (
                StoreState::Nothing(empty),
                b"\x12\x08\x08\x01\x12\x02\x08\x02\x18\x03",
            ),
            (
                StoreState::Store(view.into()),
                b"\x1a\x25\x08\x02\x10\x03\x18\x04\x22\x02\x08\x05\x2a\x02\x08\x06\x30\x07\x38\x08\x42\x01n\
                  \x52\x02\x0a\x00\x58\x01\x60\x01\x68\x09\x72\x02\x08\x0a\x78\x01",
            ),
        ] {
            let server = member(MemberId(1));
            let (status, mut body) = (ServerStatus { server, state }, Vec::new());
            status.encode(&mut body);
            assert_eq!(body, [b"\x0a\x02\x08\x01", end].concat());
            assert_eq!(ServerStatus::decode(&body), Some(status));
        }
    }
}
