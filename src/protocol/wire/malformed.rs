//! The errors of received and of outgoing messages.

use super::layout::{TXN_DEPTH_MAX, TXN_OPS_MAX};
use std::fmt;

/// Why received bytes are refused. If they are a complete frame with a correct checksum, only their
/// request is refused; otherwise the connection is closed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Malformed {
    /// The preamble does not start with the magic.
    BadMagic,
    /// The other side uses this version, which this code does not support.
    UnknownVersion(u16),
    /// Flags that this version does not support.
    UnknownFlags(u16),
    /// The checksum does not match.
    BadCrc,
    /// The frame is longer than this side accepts.
    TooLong {
        /// The length of the frame, including its header.
        bytes: u64,
        /// The limit.
        limit: u64,
    },
    /// An unknown kind, or one that the other side must not send.
    UnknownKind(u8),
    /// Bytes that must be zero are not.
    NonZeroReserved,
    /// A request has id 0, which stands for the connection itself.
    ZeroId,
    /// The body is shorter than the struct of its kind.
    TooShort {
        /// The length of the body.
        bytes: u64,
        /// The size of the struct.
        needed: u64,
    },
    /// A field lies outside the body or its part of it, or has a wrong length; contains the name of
    /// the field.
    BadArchive(&'static str),
    /// The archive is valid but does not have the required order, or contains unused bytes.
    NotCanonical,
    /// A field has an invalid value; contains the name of the field.
    BadValue(&'static str),
    /// A transaction is nested too deeply.
    TooDeep,
    /// A transaction has too many operations in total.
    TooManyOps,
}

impl Malformed {
    /// Returns the number of this error in an error frame. The top bit distinguishes it from the
    /// numbers of [`crate::api::Error`].
    pub fn code(self) -> u16 {
        match self {
            Malformed::BadMagic => 0x8001,
            Malformed::UnknownVersion(_) => 0x8002,
            Malformed::UnknownFlags(_) => 0x8003,
            Malformed::BadCrc => 0x8004,
            Malformed::TooLong { .. } => 0x8005,
            Malformed::UnknownKind(_) => 0x8006,
            Malformed::NonZeroReserved => 0x8007,
            Malformed::ZeroId => 0x8008,
            Malformed::TooShort { .. } | Malformed::BadArchive(_) => 0x8009,
            Malformed::NotCanonical => 0x800a,
            Malformed::BadValue(_) => 0x800b,
            Malformed::TooDeep => 0x800c,
            Malformed::TooManyOps => 0x800d,
        }
    }
}

impl fmt::Display for Malformed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Malformed::BadMagic => write!(f, "bad magic"),
            Malformed::UnknownVersion(version) => write!(f, "unknown version {version}"),
            Malformed::UnknownFlags(flags) => write!(f, "unknown flags {flags:#06x}"),
            Malformed::BadCrc => write!(f, "bad checksum"),
            Malformed::TooLong { bytes, limit } => {
                write!(f, "the frame has {bytes} bytes, and the limit is {limit}")
            }
            Malformed::UnknownKind(kind) => write!(f, "unknown kind {kind:#04x}"),
            Malformed::NonZeroReserved => write!(f, "reserved bytes are not zero"),
            Malformed::ZeroId => write!(f, "request id 0"),
            Malformed::TooShort { bytes, needed } => write!(
                f,
                "the body is not a valid archive of its kind: it has {bytes} bytes, and its struct \
                 alone takes {needed}"
            ),
            Malformed::BadArchive(field) => write!(
                f,
                "the body is not a valid archive of its kind: the field '{field}' has a wrong \
                 offset or length"
            ),
            Malformed::NotCanonical => write!(f, "the body is not in canonical order"),
            Malformed::BadValue(field) => write!(f, "invalid value for {field}"),
            Malformed::TooDeep => write!(f, "transactions are nested too deeply"),
            Malformed::TooManyOps => write!(f, "too many operations in one transaction"),
        }
    }
}

impl std::error::Error for Malformed {}

/// Why a message cannot be encoded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Unencodable {
    /// The body would exceed the limit.
    TooLong,
    /// A transaction is nested more deeply than [`super::TXN_DEPTH_MAX`].
    TooDeep,
    /// A transaction has more than [`super::TXN_OPS_MAX`] comparisons and operations.
    TooManyOps,
}

impl fmt::Display for Unencodable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Unencodable::TooLong => f.write_str(
                "the message is too long for one frame, which the server's --max-request-bytes limits",
            ),
            Unencodable::TooDeep => write!(
                f,
                "transactions are nested too deeply: a frame holds {TXN_DEPTH_MAX} levels"
            ),
            Unencodable::TooManyOps => write!(
                f,
                "too many operations in one transaction: a frame holds {TXN_OPS_MAX}, and the \
                 server's --max-txn-ops may allow fewer"
            ),
        }
    }
}

impl std::error::Error for Unencodable {}
