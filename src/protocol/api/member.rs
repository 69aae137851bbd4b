//! The information that the members of a cluster publish about themselves.

/// Stores how a member can be reached, for the other members and for clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct PublishMemberRequest<'a> {
    /// The member, which sends this request itself.
    pub member_id: u64,
    /// The member's record: etcd's protobuf message `Member`.
    pub record: &'a [u8],
}
