//! Cluster membership: its stored form, its rules, and the decoding of changes.
//!
//! Bytes from outside are never passed to the protobuf parser that the raft crate depends on,
//! because it recurses without limit on malicious input. The few fields of a change are decoded
//! here instead.

use quoin_etcd::pb::{self, Value, read_fields};
use raft::eraftpb::{
    ConfChangeSingle, ConfChangeTransition, ConfChangeType, ConfChangeV2, ConfState,
};
use std::fmt;

/// The maximum number of members with one role; real clusters have a handful.
pub const MAX_MEMBERS: usize = 64;

/// The maximum length of a change's context, which identifies the request for the change.
pub const MAX_CONTEXT: usize = 1024;

/// The number of removed members whose ids are kept. It is limited because the stored form must fit
/// in [`quoin_storage::mvcc::CONF_STATE_MAX`] bytes.
pub const REMOVED_MAX: usize = 32;

/// The entry type of a configuration change, as the log stores it.
pub const KIND_CHANGE: u8 = 2;

/// The version of the stored form without removed members.
const VERSION: u8 = 1;
/// The version with removed members.
const VERSION_REMOVED: u8 = 2;

/// Why a membership is invalid.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ConfStateError {
    /// The bytes cannot be decoded.
    Malformed,
    /// There are no voters.
    NoVoters,
    /// There are too many members.
    TooMany,
    /// A member id is 0, or occurs twice in a list.
    BadId(u64),
    /// A member has two roles that exclude each other, or is listed as a future learner without
    /// being an outgoing voter.
    Inconsistent(u64),
    /// A joint configuration is incomplete.
    IncompleteJoint,
}

impl fmt::Display for ConfStateError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ConfStateError::Malformed => f.write_str("its bytes are malformed"),
            ConfStateError::NoVoters => f.write_str("it has no voters"),
            ConfStateError::TooMany => write!(f, "it has more than {MAX_MEMBERS} members"),
            ConfStateError::BadId(id) => write!(f, "member {id:x} is 0 or listed twice"),
            ConfStateError::Inconsistent(id) => write!(f, "member {id:x} has two roles"),
            ConfStateError::IncompleteJoint => {
                f.write_str("it contains only a part of a transition")
            }
        }
    }
}

impl std::error::Error for ConfStateError {}

/// The members of a cluster and their roles. Members with the same applied index store the same
/// membership.
#[derive(Debug, Clone, PartialEq)]
pub struct Membership {
    /// The roles, as the raft crate expects them.
    pub roles: ConfState,
    /// The ids of the last members that were removed, oldest first; at most [`REMOVED_MAX`].
    pub removed: Vec<u64>,
}

impl Membership {
    /// Returns the membership of a new cluster.
    pub fn initial(voters: &[u64]) -> Membership {
        let roles = ConfState {
            voters: voters.to_vec(),
            ..ConfState::default()
        };
        Membership {
            roles,
            removed: Vec::new(),
        }
    }

    /// Checks the rules whose violation would make the raft crate panic.
    pub fn check(&self) -> Result<(), ConfStateError> {
        check_conf_state(&self.roles)
    }

    /// Returns the ids of all members, whatever their role, in ascending order.
    pub fn ids(&self) -> Vec<u64> {
        let mut all: Vec<u64> = lists(&self.roles).into_iter().flatten().copied().collect();
        all.sort_unstable();
        all.dedup();
        all
    }

    /// Replaces the roles, and records which members this removes.
    pub fn change(&mut self, roles: ConfState) {
        let before = self.ids();
        self.roles = roles;
        let now = self.ids();
        let gone = before.into_iter().filter(|id| !now.contains(id));
        self.removed.extend(gone);
        self.removed.retain(|id| !now.contains(id));
        let surplus = self.removed.len().saturating_sub(REMOVED_MAX);
        self.removed.drain(..surplus);
    }

    /// Encodes the membership for storage; `docs/reference/formats.md` describes the bytes.
    pub fn encode(&self) -> Vec<u8> {
        let version = if self.removed.is_empty() {
            VERSION
        } else {
            VERSION_REMOVED
        };
        let mut bytes = vec![version, u8::from(self.roles.auto_leave)];
        let removed = (version == VERSION_REMOVED).then_some(&self.removed);
        let length = |list: &Vec<u64>| (list.len() as u16).to_le_bytes();
        for list in lists(&self.roles).into_iter().chain(removed) {
            bytes.extend_from_slice(&length(list));
        }
        let mut sorted = lists(&self.roles).map(Vec::clone);
        sorted.iter_mut().for_each(|list| list.sort_unstable());
        for id in sorted.iter().chain(removed).flatten() {
            bytes.extend_from_slice(&id.to_le_bytes());
        }
        bytes
    }

    /// Decodes and checks the stored form.
    pub fn decode(bytes: &[u8]) -> Result<Membership, ConfStateError> {
        let malformed = ConfStateError::Malformed;
        let (&version, rest) = bytes.split_first().ok_or(malformed)?;
        let (&auto_leave, rest) = rest.split_first().ok_or(malformed)?;
        let count = match version {
            VERSION => 4,
            VERSION_REMOVED => 5,
            _ => return Err(malformed),
        };
        let (lengths, mut ids) = rest.split_at_checked(2 * count).ok_or(malformed)?;
        if auto_leave > 1 {
            return Err(malformed);
        }
        let mut decoded = [const { Vec::new() }; 5];
        for (length, list) in lengths.chunks_exact(2).zip(&mut decoded) {
            let length = usize::from(u16::from_le_bytes([length[0], length[1]]));
            if length > MAX_MEMBERS {
                return Err(ConfStateError::TooMany);
            }
            let (mine, rest) = ids.split_at_checked(length * 8).ok_or(malformed)?;
            list.extend(mine.chunks_exact(8).map(id_at));
            ids = rest;
        }
        if !ids.is_empty() {
            return Err(malformed);
        }
        let [voters, learners, voters_outgoing, learners_next, removed] = decoded;
        let roles = ConfState {
            voters,
            learners,
            voters_outgoing,
            learners_next,
            auto_leave: auto_leave == 1,
            ..ConfState::default()
        };
        let membership = Membership { roles, removed };
        membership.check()?;
        Ok(membership)
    }
}

/// Returns the id in the first eight bytes.
fn id_at(bytes: &[u8]) -> u64 {
    let mut id = [0; 8];
    id.copy_from_slice(&bytes[..8]);
    u64::from_le_bytes(id)
}

/// See [`Membership::check`].
fn check_conf_state(conf: &ConfState) -> Result<(), ConfStateError> {
    if conf.voters.is_empty() {
        return Err(ConfStateError::NoVoters);
    }
    for list in lists(conf) {
        if list.len() > MAX_MEMBERS {
            return Err(ConfStateError::TooMany);
        }
        for (at, &id) in list.iter().enumerate() {
            if id == 0 || list[..at].contains(&id) {
                return Err(ConfStateError::BadId(id));
            }
        }
    }
    for id in &conf.learners {
        if conf.voters.contains(id) || conf.voters_outgoing.contains(id) {
            return Err(ConfStateError::Inconsistent(*id));
        }
    }
    for id in &conf.learners_next {
        if !conf.voters_outgoing.contains(id) || conf.voters.contains(id) {
            return Err(ConfStateError::Inconsistent(*id));
        }
    }
    let joint = !conf.voters_outgoing.is_empty();
    if !joint && (conf.auto_leave || !conf.learners_next.is_empty()) {
        return Err(ConfStateError::IncompleteJoint);
    }
    Ok(())
}

fn lists(conf: &ConfState) -> [&Vec<u64>; 4] {
    [
        &conf.voters,
        &conf.learners,
        &conf.voters_outgoing,
        &conf.learners_next,
    ]
}

/// A change of one member's role.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MemberChange {
    /// Add the member as a voter, or promote it.
    Voter,
    /// Add the member as a learner, or demote it.
    Learner,
    /// Remove the member.
    Remove,
}

/// Returns a change as the raft crate expects it.
pub(super) fn build_change(context: &[u8], changes: &[(u64, MemberChange)]) -> ConfChangeV2 {
    let mut change = ConfChangeV2 {
        context: context.to_vec().into(),
        ..ConfChangeV2::default()
    };
    for &(member, kind) in changes {
        let mut single = ConfChangeSingle {
            node_id: member,
            ..Default::default()
        };
        single.set_change_type(match kind {
            MemberChange::Voter => ConfChangeType::AddNode,
            MemberChange::Learner => ConfChangeType::AddLearnerNode,
            MemberChange::Remove => ConfChangeType::RemoveNode,
        });
        change.changes.push(single);
    }
    change
}

/// Returns the data of an entry that changes the role of one member. `context` is not empty.
pub fn encode_change(context: &[u8], member: u64, role: MemberChange) -> Vec<u8> {
    let kind = match role {
        MemberChange::Voter => 0,
        MemberChange::Remove => 1,
        MemberChange::Learner => 2,
    };
    // The kind is written even if it is 0, which `put_u64` would omit.
    let mut single = vec![1 << 3, kind, 2 << 3];
    pb::put_varint(&mut single, member);
    let mut data = Vec::new();
    pb::put_element(&mut data, 2, &single);
    pb::put_element(&mut data, 3, context);
    data
}

/// Decodes the data of a configuration change entry. It must be a `ConfChangeV2`, because quoin
/// never writes the raft crate's older form. Returns `None` for anything else, including unknown
/// fields.
pub fn decode_change(bytes: &[u8]) -> Option<ConfChangeV2> {
    let mut change = ConfChangeV2::default();
    read_fields(bytes, |number, value| {
        match (number, value) {
            (1, Value::Varint(n)) => change.set_transition(match n {
                0 => ConfChangeTransition::Auto,
                1 => ConfChangeTransition::Implicit,
                2 => ConfChangeTransition::Explicit,
                _ => return None,
            }),
            (2, Value::Bytes(single)) => {
                if change.changes.len() >= MAX_MEMBERS {
                    return None;
                }
                change.changes.push(decode_single(single)?);
            }
            (3, Value::Bytes(context)) if context.len() <= MAX_CONTEXT => {
                change.context = context.to_vec().into();
            }
            _ => return None,
        }
        Some(())
    })?;
    Some(change)
}

fn decode_single(bytes: &[u8]) -> Option<ConfChangeSingle> {
    let mut single = ConfChangeSingle::default();
    read_fields(bytes, |number, value| {
        match (number, value) {
            (1, Value::Varint(n)) => single.set_change_type(match n {
                0 => ConfChangeType::AddNode,
                1 => ConfChangeType::RemoveNode,
                2 => ConfChangeType::AddLearnerNode,
                _ => return None,
            }),
            (2, Value::Varint(id)) => single.node_id = id,
            _ => return None,
        }
        Some(())
    })?;
    (single.node_id != 0).then_some(single)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use protobuf::Message as _;

    fn joint() -> ConfState {
        ConfState {
            voters: vec![1, 2, 3],
            learners: vec![9],
            voters_outgoing: vec![1, 2, 4],
            learners_next: vec![4],
            auto_leave: true,
            ..ConfState::default()
        }
    }

    #[test]
    fn a_membership_survives_its_stored_form() {
        let bootstrap = Membership::initial;
        let with_removed = Membership {
            roles: joint(),
            removed: vec![8, 6],
        };
        for membership in [bootstrap(&[1]), bootstrap(&[3, 5, 7]), with_removed] {
            let decoded = Membership::decode(&membership.encode());
            assert_eq!(decoded, Ok(membership));
        }
        #[rustfmt::skip]
        let golden = [1, 0, 1, 0, 0, 0, 0, 0, 0, 0, 5, 0, 0, 0, 0, 0, 0, 0];
        assert_eq!(bootstrap(&[5]).encode(), golden);
        let mut changed = bootstrap(&[5]);
        changed.change(bootstrap(&[6]).roles);
        #[rustfmt::skip]
        let golden = [
            2, 0, 1, 0, 0, 0, 0, 0, 0, 0, 1, 0,
            6, 0, 0, 0, 0, 0, 0, 0, 5, 0, 0, 0, 0, 0, 0, 0,
        ];
        assert_eq!(changed.encode(), golden);
    }

    #[test]
    fn the_last_removed_members_are_remembered() {
        let mut membership = Membership::initial(&[1, 2, 3]);
        membership.change(joint());
        assert_eq!(membership.ids(), [1, 2, 3, 4, 9]);
        assert!(membership.removed.is_empty());
        membership.change(Membership::initial(&[2, 3]).roles);
        assert_eq!(membership.removed, [1, 4, 9]);
        membership.change(Membership::initial(&[4]).roles);
        assert_eq!(membership.removed, [1, 9, 2, 3], "member 4 is back");
        for id in 100..200 {
            membership.change(Membership::initial(&[id]).roles);
        }
        assert_eq!(membership.removed.len(), REMOVED_MAX);
        assert_eq!(membership.removed.last(), Some(&198));
    }

    #[test]
    fn what_would_panic_the_crate_is_refused() {
        let refused = |change: fn(&mut ConfState)| {
            let mut conf = joint();
            change(&mut conf);
            check_conf_state(&conf).unwrap_err()
        };
        assert_eq!(refused(|c| c.voters.clear()), ConfStateError::NoVoters);
        assert_eq!(refused(|c| c.voters.push(0)), ConfStateError::BadId(0));
        assert_eq!(refused(|c| c.voters.push(1)), ConfStateError::BadId(1));
        assert_eq!(
            refused(|c| c.learners.push(2)),
            ConfStateError::Inconsistent(2)
        );
        assert_eq!(
            refused(|c| c.learners_next.push(5)),
            ConfStateError::Inconsistent(5)
        );
        assert_eq!(
            refused(|c| c.voters_outgoing.clear()),
            ConfStateError::Inconsistent(4)
        );
        assert_eq!(
            refused(|c| {
                c.voters_outgoing.clear();
                c.learners_next.clear();
            }),
            ConfStateError::IncompleteJoint
        );
        assert_eq!(
            refused(|c| c.voters = (1..100).collect()),
            ConfStateError::TooMany
        );
    }

    #[test]
    fn a_change_reads_as_the_crate_wrote_it() {
        let mut change = ConfChangeV2::default();
        change.set_transition(ConfChangeTransition::Explicit);
        change.context = b"who asked".to_vec().into();
        for (id, kind) in [
            (1, ConfChangeType::RemoveNode),
            (u64::MAX, ConfChangeType::AddLearnerNode),
        ] {
            let mut single = ConfChangeSingle {
                node_id: id,
                ..ConfChangeSingle::default()
            };
            single.set_change_type(kind);
            change.changes.push(single);
        }
        let bytes = change.write_to_bytes().unwrap();
        assert_eq!(decode_change(&bytes), Some(change));
        assert_eq!(
            decode_change(b""),
            Some(ConfChangeV2::default()),
            "leaves the transition"
        );
        for len in 1..bytes.len() {
            decode_change(&bytes[..len]);
        }
    }

    #[test]
    fn deeply_nested_groups_are_refused() {
        assert_eq!(decode_change(&[0x0b; 100_000]), None);
    }

    proptest! {
        #[test]
        fn arbitrary_bytes_never_panic(bytes in prop::collection::vec(any::<u8>(), 0..100)) {
            if let Ok(membership) = Membership::decode(&bytes) {
                prop_assert!(membership.check().is_ok());
            }
            decode_change(&bytes);
        }
    }
}
