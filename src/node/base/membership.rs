//! Cluster membership: its stored form, and its rules.

use std::fmt;

/// The maximum number of members with one role; real clusters have a handful.
pub const MAX_MEMBERS: usize = 64;

/// The number of removed members whose ids are kept. It is limited because the stored form must fit
/// in [`quoin_storage::mvcc::CONF_STATE_MAX`] bytes.
pub const REMOVED_MAX: usize = 32;

/// The version of the stored form without removed members. Members compare its bytes, so the choice must not change.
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

/// The ids of the members in each role. The last three fields are set only in a joint configuration.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Roles {
    /// The members that vote.
    pub voters: Vec<u64>,
    /// The members that only receive the log.
    pub learners: Vec<u64>,
    /// The voters before the change.
    pub voters_outgoing: Vec<u64>,
    /// The outgoing voters that become learners.
    pub learners_next: Vec<u64>,
    /// Whether the leader ends the joint configuration by itself.
    pub auto_leave: bool,
}

/// The members of a cluster and their roles. Members with the same applied index store the same
/// membership.
#[derive(Debug, Clone, PartialEq)]
pub struct Membership {
    /// Who votes, and who learns.
    pub roles: Roles,
    /// The ids of the last members that were removed, oldest first; at most [`REMOVED_MAX`].
    pub removed: Vec<u64>,
}

impl Membership {
    /// Returns the membership of a new cluster.
    pub fn initial(voters: &[u64]) -> Membership {
        let roles = Roles {
            voters: voters.to_vec(),
            ..Roles::default()
        };
        Membership {
            roles,
            removed: Vec::new(),
        }
    }

    /// Checks the rules whose violation would make the raft crate panic.
    pub fn check(&self) -> Result<(), ConfStateError> {
        check_roles(&self.roles)
    }

    /// Returns the ids of all members, whatever their role, in ascending order.
    pub fn ids(&self) -> Vec<u64> {
        let mut all: Vec<u64> = lists(&self.roles).into_iter().flatten().copied().collect();
        all.sort_unstable();
        all.dedup();
        all
    }

    /// Replaces the roles, and records which members this removes.
    pub fn change(&mut self, roles: Roles) {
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
        for (&length, list) in lengths.as_chunks().0.iter().zip(&mut decoded) {
            let length = usize::from(u16::from_le_bytes(length));
            if length > MAX_MEMBERS {
                return Err(ConfStateError::TooMany);
            }
            let (mine, rest) = ids.split_at_checked(length * 8).ok_or(malformed)?;
            list.extend(mine.as_chunks().0.iter().copied().map(u64::from_le_bytes));
            ids = rest;
        }
        if !ids.is_empty() {
            return Err(malformed);
        }
        let [voters, learners, voters_outgoing, learners_next, removed] = decoded;
        let roles = Roles {
            voters,
            learners,
            voters_outgoing,
            learners_next,
            auto_leave: auto_leave == 1,
        };
        let membership = Membership { roles, removed };
        membership.check()?;
        Ok(membership)
    }
}

/// See [`Membership::check`].
fn check_roles(roles: &Roles) -> Result<(), ConfStateError> {
    if roles.voters.is_empty() {
        return Err(ConfStateError::NoVoters);
    }
    for list in lists(roles) {
        if list.len() > MAX_MEMBERS {
            return Err(ConfStateError::TooMany);
        }
        for (at, &id) in list.iter().enumerate() {
            if id == 0 || list[..at].contains(&id) {
                return Err(ConfStateError::BadId(id));
            }
        }
    }
    for id in &roles.learners {
        if roles.voters.contains(id) || roles.voters_outgoing.contains(id) {
            return Err(ConfStateError::Inconsistent(*id));
        }
    }
    for id in &roles.learners_next {
        if !roles.voters_outgoing.contains(id) || roles.voters.contains(id) {
            return Err(ConfStateError::Inconsistent(*id));
        }
    }
    let joint = !roles.voters_outgoing.is_empty();
    if !joint && (roles.auto_leave || !roles.learners_next.is_empty()) {
        return Err(ConfStateError::IncompleteJoint);
    }
    Ok(())
}

fn lists(roles: &Roles) -> [&Vec<u64>; 4] {
    [
        &roles.voters,
        &roles.learners,
        &roles.voters_outgoing,
        &roles.learners_next,
    ]
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn joint() -> Roles {
        Roles {
            voters: vec![1, 2, 3],
            learners: vec![9],
            voters_outgoing: vec![1, 2, 4],
            learners_next: vec![4],
            auto_leave: true,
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
        let refused = |change: fn(&mut Roles)| {
            let mut roles = joint();
            change(&mut roles);
            check_roles(&roles).unwrap_err()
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

    proptest! {
        #[test]
        fn arbitrary_bytes_never_panic(bytes in prop::collection::vec(any::<u8>(), 0..100)) {
            if let Ok(membership) = Membership::decode(&bytes) {
                prop_assert!(membership.check().is_ok());
            }
        }
    }
}
