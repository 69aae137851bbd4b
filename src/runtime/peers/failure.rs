//! Why a connection between members ends.

use crate::node::peer::frame::{FrameError, Hello};
use std::io;

/// Why a connection between members ends.
#[derive(Debug)]
pub enum PeerFailure {
    /// The connection broke.
    Io(io::Error),
    /// The other side sent something that is not a frame.
    Frame(FrameError),
    /// The same, for the first bytes of a connection.
    NoHello(FrameError),
    /// The other side is not a member of this cluster, or not the expected one.
    Stranger(Hello),
    /// One of the two members does not support the cluster version.
    TooOld {
        /// The member that does not support the cluster version.
        member: u64,
        /// The newest cluster version that this member supports.
        supported: u8,
        /// The cluster version.
        needed: u8,
    },
    /// The other member has not recorded the data directory of this one, which is new.
    NotRecorded,
    /// The member with this id has another data directory than before.
    LostData(u64),
    /// The member with this id was removed from the cluster.
    Removed(u64),
    /// The other member sends no snapshot, for this reason.
    NoSnapshot(String),
    /// The other side sent a frame that is not allowed at this point.
    Unexpected,
}

impl PeerFailure {
    /// Returns the failure for the first frame of a connection.
    pub fn in_hello(self) -> PeerFailure {
        match self {
            PeerFailure::Frame(error) => PeerFailure::NoHello(error),
            other => other,
        }
    }

    /// Whether the other side's process has ended, or is ending: its system refuses connections, or
    /// closes them.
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
                "{error}; it is no member of quoin, or only one of the two ends uses https://"
            ),
            PeerFailure::Stranger(hello) => write!(
                f,
                "it is member {:x} of cluster {:x}, and tried to reach member {:x}: check that all \
                 members have the same --initial-cluster and --initial-cluster-token, and that all \
                 or none are restored from the same backup",
                hello.from, hello.cluster.0, hello.to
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
                "it cannot record the data directory of this new member: its disk is full, or it runs \
                 an older release of quoin",
            ),
            PeerFailure::LostData(member) => write!(
                f,
                "member {member:x} has another data directory than before, so it has lost its data, \
                 and the cluster refuses it (quoin explain 'A member has lost its data')"
            ),
            PeerFailure::Removed(member) => write!(f, "member {member:x} was removed from the cluster"),
            PeerFailure::NoSnapshot(why) => f.write_str(why),
            PeerFailure::Unexpected => f.write_str("it sent a frame of an unexpected kind"),
        }
    }
}
