//! Changes of the membership, and the roles of members, in the forms of the raft crate.
//!
//! Bytes from outside are never passed to the protobuf parser that the raft crate depends on,
//! because it recurses without limit on malicious input. The few fields of a change are decoded
//! here instead.

use quoin_etcd::pb::{self, Value, read_fields};
use quoin_node_base::membership::{MAX_MEMBERS, Roles};
use raft::eraftpb::{
    ConfChangeSingle, ConfChangeTransition, ConfChangeType, ConfChangeV2, ConfState,
};

/// The maximum length of a change's context, which identifies the request for the change.
pub const MAX_CONTEXT: usize = 1024;

/// The entry type of a configuration change, as the log stores it.
pub const KIND_CHANGE: u8 = 2;

/// Returns the roles as the raft crate expects them.
pub(super) fn to_conf_state(roles: Roles) -> ConfState {
    ConfState {
        voters: roles.voters,
        learners: roles.learners,
        voters_outgoing: roles.voters_outgoing,
        learners_next: roles.learners_next,
        auto_leave: roles.auto_leave,
        ..ConfState::default()
    }
}

/// Returns the roles that the raft crate has computed.
pub(super) fn to_roles(state: ConfState) -> Roles {
    Roles {
        voters: state.voters,
        learners: state.learners,
        voters_outgoing: state.voters_outgoing,
        learners_next: state.learners_next,
        auto_leave: state.auto_leave,
    }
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
            decode_change(&bytes);
        }
    }
}
