//! Why a connection between members ends.

use quoin_etcd::ids::{ClusterId, MemberId};
use quoin_node_base::cluster_version::{MINIMUM, UPGRADE_WAYS};
use quoin_replica::messages::ProcessState;
use quoin_replica::peer::frame::{FrameError, Hello};
use std::io;

/// What to do about a server that runs on the data directory of a member that was removed.
pub const START_ANEW: &str = "empty its data directory before you start it again \
                              (quoin explain 'A member has an old data directory')";

/// Why a connection between members ends.
#[derive(Debug)]
pub enum PeerFailure {
    /// The connection broke.
    Io(io::Error),
    /// The other side sent something that is not a frame.
    Frame(FrameError),
    /// The same, for the first bytes of a connection.
    NoHello(FrameError),
    /// The other side is a server that takes no part in the cluster at present.
    Declined,
    /// The other side speaks HTTP.
    Http,
    /// The other side belongs to another cluster.
    OtherCluster {
        /// The cluster of this member.
        own: ClusterId,
        /// The cluster of the other side.
        other: ClusterId,
    },
    /// The URL of one member leads to another one of the same cluster.
    OtherMember {
        /// The member that has the URL.
        expected: MemberId,
        /// The member that answers there.
        found: MemberId,
    },
    /// The other side has this id, which belongs to no other member of the cluster.
    UnknownMember(MemberId),
    /// The other side supports only this cluster version, which is below the minimum.
    BelowMinimum(u8),
    /// One of the two members does not support the cluster version.
    TooOld {
        /// The member that does not support the cluster version.
        member: MemberId,
        /// The newest cluster version that this member supports.
        supported: u8,
        /// The cluster version.
        needed: u8,
    },
    /// The other member has not recorded the data directory of this one, which is new.
    NotRecorded,
    /// The member with this id has another data directory than before.
    LostData(MemberId),
    /// The member with this id was removed from the cluster.
    Removed(MemberId),
    /// The member with this id has removed this one, and has a new number for its data directory.
    Forced(MemberId),
    /// The other member sends no snapshot, for this reason.
    NoSnapshot(String),
    /// The other side sent a frame that is not allowed at this point.
    Unexpected,
}

impl PeerFailure {
    /// Returns the failure if the hellos name different clusters, or if the side that has opened the
    /// connection has `found` another member than it has `expected`.
    pub fn mismatch(
        own: &Hello,
        other: &Hello,
        expected: MemberId,
        found: MemberId,
    ) -> Option<PeerFailure> {
        match (own.cluster, other.cluster) {
            (own, other) if own != other => Some(PeerFailure::OtherCluster { own, other }),
            _ => (expected != found).then_some(PeerFailure::OtherMember { expected, found }),
        }
    }

    /// Returns the failure for the first frame of a connection.
    pub fn in_hello(self) -> PeerFailure {
        match self {
            PeerFailure::Frame(error) => PeerFailure::NoHello(error),
            other => other,
        }
    }

    /// Whether the other side has refused the connection, or closed it.
    pub fn is_ended(&self) -> bool {
        use io::ErrorKind::{BrokenPipe, ConnectionRefused, ConnectionReset, UnexpectedEof};
        let PeerFailure::Io(error) = self else {
            return false;
        };
        matches!(
            error.kind(),
            BrokenPipe | ConnectionRefused | ConnectionReset | UnexpectedEof
        )
    }

    /// Returns what the failure of an attempt to connect shows about the other member's process.
    pub fn process_state(&self) -> ProcessState {
        match self {
            PeerFailure::Declined => ProcessState::Ended,
            PeerFailure::Io(error) if error.kind() == io::ErrorKind::ConnectionRefused => {
                ProcessState::Ended
            }
            _ if self.is_ended() => ProcessState::MayHaveEnded,
            _ => ProcessState::MayRun,
        }
    }
}

impl From<io::Error> for PeerFailure {
    fn from(error: io::Error) -> PeerFailure {
        PeerFailure::Io(error)
    }
}

impl From<FrameError> for PeerFailure {
    fn from(error: FrameError) -> PeerFailure {
        PeerFailure::Frame(error)
    }
}

impl std::fmt::Display for PeerFailure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            PeerFailure::Io(error) => error.fmt(f),
            PeerFailure::Frame(error) => error.fmt(f),
            PeerFailure::NoHello(error) => write!(
                f,
                "{error}; it is not a quoin member, or only one of the two ends uses https://"
            ),
            PeerFailure::Declined => {
                f.write_str("it runs, but takes no part in the cluster yet; its log says why")
            }
            PeerFailure::Http => f.write_str(
                "it speaks HTTP, and quoin members do not: a proxy between them must be a TCP proxy, \
                 a peer URL must not lead to a client port, and an etcd member cannot join \
                 (quoin explain 'A link between members fails')",
            ),
            PeerFailure::OtherCluster { own, other } => write!(
                f,
                "it belongs to cluster {:x}, and this member to cluster {:x}: one of them has the \
                 data of an earlier cluster, or they were bootstrapped with different values of \
                 --initial-cluster or --initial-cluster-token, or not both restored from the same \
                 backup (quoin explain 'A member has an old data directory')",
                other.0, own.0
            ),
            PeerFailure::OtherMember { expected, found } => write!(
                f,
                "the peer URL of member {expected:x} leads to member {found:x}: correct the URL, or, \
                 if {found:x} was removed and added again, stop it, and {START_ANEW}"
            ),
            PeerFailure::UnknownMember(member) => write!(
                f,
                "this member has no peer with the id {member:x}: if that member was removed and \
                 added again, stop it, and {START_ANEW}"
            ),
            PeerFailure::BelowMinimum(supported) => write!(
                f,
                "it supports only cluster version {supported}, and this release needs {MINIMUM}: \
                 {UPGRADE_WAYS}"
            ),
            PeerFailure::TooOld {
                member,
                supported,
                needed,
            } => write!(
                f,
                "member {member:x} supports cluster version {supported}, and the cluster has \
                 version {needed}: start a newer release of quoin on that member"
            ),
            PeerFailure::NotRecorded => f.write_str(
                "it cannot record the data directory of this new member: its disk is full",
            ),
            PeerFailure::LostData(member) => write!(
                f,
                "member {member:x} has a different data directory than before, so it has lost its \
                 data, and the cluster refuses it (quoin explain 'A member has lost its data')"
            ),
            PeerFailure::Removed(member) => write!(f, "member {member:x} was removed from the cluster"),
            PeerFailure::Forced(member) => write!(
                f,
                "member {member:x} has removed this member, probably with --force-new-cluster: stop \
                 this one, and if it was added again, {START_ANEW}"
            ),
            PeerFailure::NoSnapshot(why) => f.write_str(why),
            PeerFailure::Unexpected => f.write_str("it sent a frame of an unexpected kind"),
        }
    }
}
