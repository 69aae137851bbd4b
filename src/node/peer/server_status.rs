//! What a server has and needs, as it tells servers that may be of another cluster, or of none.
//! `docs/reference/peer-protocol.md` specifies the bytes.

use crate::cluster::roster::Roster;
use quoin_etcd::Member;
use quoin_etcd::cluster::text;
use quoin_etcd::pb::{Value, put_bool, put_bytes, put_element, put_message, put_u64, read_fields};

/// The longest body. It has space for the longest URLs of all members, several times.
const BODY_BYTES_MAX: usize = 128 << 10;

/// See the module.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServerStatus {
    /// The server's name and peer URLs, the number of its data directory, and its id if it has data.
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
    Store(ClusterView),
    /// It does not say, as a member of a release before 0.6.0.
    Unknown,
}

/// What a server without a store says.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct EmptyServer {
    /// Whether it keeps data that was set aside.
    pub has_old_data: bool,
    /// The members in its list, with the ids that they would have as founders.
    pub list: Vec<Member>,
    /// The id of the cluster that it has agreed to found; 0 if there is none.
    pub founding: u64,
}

/// What a server says about the cluster of its store.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ClusterView {
    /// The id of the cluster.
    pub cluster: u64,
    /// The id of the store's history; 0 if it is not known.
    pub history_id: u64,
    /// The leader; 0 if there is none.
    pub leader: u64,
    /// The members and vacancies, without the cluster version.
    pub roster: Roster,
    /// When the store was created, in milliseconds since 1970; 0 if that is not known.
    pub created_ms: u64,
    /// For an empty server that the cluster wants: what it waits for.
    pub notice: String,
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
        let (mut server, mut state) = (None, StoreState::Unknown);
        read_fields(body, |field, value| {
            match field {
                SERVER => server = Some(member(value)?),
                NOTHING => state = StoreState::Nothing(EmptyServer::decode(value.bytes()?)?),
                STORE => state = StoreState::Store(ClusterView::decode(value.bytes()?)?),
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
        put_u64(out, 3, self.founding);
    }

    fn decode(message: &[u8]) -> Option<EmptyServer> {
        let mut empty = EmptyServer::default();
        read_fields(message, |field, value| {
            match field {
                1 => empty.has_old_data = value.number()? != 0,
                2 => empty.list.push(member(value)?),
                3 => empty.founding = value.number()?,
                _ => {}
            }
            Some(())
        })?;
        Some(empty)
    }
}

impl ClusterView {
    fn encode(&self, out: &mut Vec<u8>) {
        put_u64(out, 1, self.cluster);
        put_u64(out, 2, self.history_id);
        put_u64(out, 3, self.leader);
        put_members(out, 4, &self.roster.members);
        put_members(out, 5, &self.roster.vacancies);
        for (field, ids) in [(6, &self.roster.voters), (7, &self.roster.removed)] {
            ids.iter().for_each(|id| put_u64(out, field, *id));
        }
        put_bytes(out, 8, self.notice.as_bytes());
        put_u64(out, 9, self.created_ms);
    }

    fn decode(message: &[u8]) -> Option<ClusterView> {
        let mut view = ClusterView::default();
        read_fields(message, |field, value| {
            match field {
                1 => view.cluster = value.number()?,
                2 => view.history_id = value.number()?,
                3 => view.leader = value.number()?,
                4 => view.roster.members.push(member(value)?),
                5 => view.roster.vacancies.push(member(value)?),
                6 => view.roster.voters.push(value.number()?),
                7 => view.roster.removed.push(value.number()?),
                8 => view.notice = text(value).ok()?,
                9 => view.created_ms = value.number()?,
                _ => {}
            }
            Some(())
        })?;
        Some(view)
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
            list: vec![member(2)],
            founding: 3,
        };
        let view = ClusterView {
            cluster: 2,
            history_id: 3,
            leader: 4,
            roster: Roster {
                members: vec![member(5)],
                vacancies: vec![member(6)],
                voters: vec![7],
                removed: vec![8],
                version: 0,
            },
            created_ms: 9,
            notice: "n".into(),
        };
        for (state, end) in [
            (StoreState::Unknown, &b""[..]),
            (StoreState::Nothing(EmptyServer::default()), b"\x12\x00"),
            (
                StoreState::Nothing(empty),
                b"\x12\x08\x08\x01\x12\x02\x08\x02\x18\x03",
            ),
            (
                StoreState::Store(view),
                b"\x1a\x17\x08\x02\x10\x03\x18\x04\x22\x02\x08\x05\x2a\x02\x08\x06\x30\x07\x38\x08\x42\x01n\x48\x09",
            ),
        ] {
            let server = member(1);
            let (status, mut body) = (ServerStatus { server, state }, Vec::new());
            status.encode(&mut body);
            assert_eq!(body, [b"\x0a\x02\x08\x01", end].concat());
            assert_eq!(ServerStatus::decode(&body), Some(status));
        }
    }
}
