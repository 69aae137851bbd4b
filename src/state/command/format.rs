//! The layout of a batch, and the kinds of commands.

use quoin_protocol::wire::Kind;
use quoin_storage::mvcc::Value;

/// The version of the batch format that this build writes and reads.
pub const VERSION: u8 = 1;

/// The size of a batch header.
pub const BATCH_HEADER: usize = SEQUENCE_AT + 8;

/// The size of a command header.
pub const COMMAND_HEADER: usize = WAITER_AT + 8;

/// The longest body that a decoder accepts. It is far above any limit on requests that a server can
/// be configured with.
pub const MAX_BODY: usize = 1 << 28;

/// The front number in the ids of the batches that a replica proposes itself; no front has it.
pub const INTERNAL_FRONT: u16 = u16::MAX;

/// The bit in a command's kind which says that an envelope, with its length, precedes the body.
pub(super) const HAS_ENVELOPE: u8 = 0x80;
/// The size of the length of an envelope.
pub(super) const ENVELOPE_HEADER: usize = 2;

pub(super) const FRONT_AT: usize = 2;
pub(super) const COUNT_AT: usize = FRONT_AT + 2;
pub(super) const MEMBER_AT: usize = COUNT_AT + 4;
pub(super) const BOOT_AT: usize = MEMBER_AT + 8;
pub(super) const SEQUENCE_AT: usize = BOOT_AT + 8;

pub(super) const KIND_AT: usize = 4;
pub(super) const WAITER_AT: usize = KIND_AT + 1;

const _: () = assert!(BATCH_HEADER == 32 && COMMAND_HEADER == 13);

/// Defines [`CommandKind`]: for each kind its number in the log, and the kind of frame that has the
/// same body.
macro_rules! command_kinds {
    ($($(#[$doc:meta])* $kind:ident = $code:literal, $wire:path;)*) => {
        /// The kind of a command, which determines the type of its body.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
        #[repr(u8)]
        pub enum CommandKind {
            $($(#[$doc])* $kind = $code,)*
            /// Change users or roles. No frame has such a body.
            Auth = 13,
            /// Continue, open or close a session.
            Session = 14,
            /// Record that a revision bump is due, or carry it out.
            Bump = 18,
        }

        impl CommandKind {
            /// Returns the kind with that number.
            pub fn from_code(code: u8) -> Option<CommandKind> {
                match code {
                    $($code => Some(CommandKind::$kind),)*
                    13 => Some(CommandKind::Auth),
                    14 => Some(CommandKind::Session),
                    18 => Some(CommandKind::Bump),
                    _ => None,
                }
            }

            /// Returns the kind of frame that has the same body, if there is one.
            pub fn wire_kind(self) -> Option<Kind> {
                match self {
                    $(CommandKind::$kind => Some($wire),)*
                    CommandKind::Auth | CommandKind::Session | CommandKind::Bump => None,
                }
            }

            /// Returns the kind of command that has the same body as a kind of frame; `None` if
            /// such a frame is not a write.
            #[expect(unreachable_patterns, reason = "the first of several kinds with one body")]
            pub fn from_wire(kind: Kind) -> Option<CommandKind> {
                match kind {
                    $($wire => Some(CommandKind::$kind),)*
                    _ => None,
                }
            }
        }
    };
}

command_kinds! {
    /// Write one key.
    Put = 1, Kind::Put;
    /// Delete a key or an interval.
    DeleteRange = 2, Kind::DeleteRange;
    /// A transaction; refused if it reads and deletes too much.
    Txn = 10, Kind::Txn;
    /// A transaction without a limit on what it reads and deletes, as logged by older versions.
    UnboundedTxn = 3, Kind::Txn;
    /// A transaction that may delete any number of keys; refused if it reads too much.
    DeletingTxn = 12, Kind::Txn;
    /// Compact history.
    Compact = 4, Kind::Compact;
    /// Grant a lease; the id and the TTL are already chosen.
    LeaseGrant = 5, Kind::LeaseGrant;
    /// Revoke a lease.
    LeaseRevoke = 6, Kind::LeaseRevoke;
    /// End expired leases.
    LeaseExpire = 7, Kind::LeaseExpire;
    /// Log the remaining time of leases.
    LeaseCheckpoint = 8, Kind::LeaseCheckpoint;
    /// Raise or clear an alarm.
    Alarm = 9, Kind::Alarm;
    /// Store how a member can be reached.
    PublishMember = 11, Kind::PublishMember;
    /// A put whose value is compressed.
    CompressedPut = 15, Kind::Put;
    /// Like [`CommandKind::Txn`], with compressed values.
    CompressedTxn = 16, Kind::Txn;
    /// Like [`CommandKind::DeletingTxn`], with compressed values.
    CompressedDeletingTxn = 17, Kind::Txn;
    /// Add to the number that a key holds.
    Add = 19, Kind::Add;
    /// Write a key that contains its revision.
    Append = 20, Kind::Append;
    /// Delete or mark the first items that have no mark.
    Claim = 21, Kind::Claim;
    /// An append whose value is compressed.
    CompressedAppend = 22, Kind::Append;
}

/// What counts against the limit on the keys that a transaction in the log may visit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TxnBound {
    /// It has no limit.
    Nothing,
    /// Its conditions and ranges.
    Reads,
    /// Its conditions, ranges and deletes.
    ReadsAndDeletes,
}

impl CommandKind {
    /// Returns the bound of a transaction of this kind. Other commands ignore it.
    pub fn txn_bound(self) -> TxnBound {
        match self {
            CommandKind::UnboundedTxn => TxnBound::Nothing,
            CommandKind::DeletingTxn | CommandKind::CompressedDeletingTxn => TxnBound::Reads,
            _ => TxnBound::ReadsAndDeletes,
        }
    }

    /// Returns the kind that has the same effect, and compressed values; `None` if there is none.
    pub(super) fn with_compression(self) -> Option<CommandKind> {
        match self {
            CommandKind::Put => Some(CommandKind::CompressedPut),
            CommandKind::Append => Some(CommandKind::CompressedAppend),
            CommandKind::Txn => Some(CommandKind::CompressedTxn),
            CommandKind::DeletingTxn => Some(CommandKind::CompressedDeletingTxn),
            _ => None,
        }
    }

    /// Returns the value of a put or an append in a command of this kind. In the kinds with compressed values,
    /// those that do not begin like a frame are as they were put.
    #[inline]
    pub fn value_of(self, bytes: &[u8]) -> Value<'_> {
        let frame = self.is_compressed().then_some(bytes);
        frame
            .and_then(Value::of_frame)
            .unwrap_or(Value::from(bytes))
    }

    /// Returns whether commands of this kind may hold compressed values.
    #[inline]
    pub(super) fn is_compressed(self) -> bool {
        use CommandKind::{CompressedAppend, CompressedDeletingTxn, CompressedPut, CompressedTxn};
        matches!(
            self,
            CompressedPut | CompressedAppend | CompressedTxn | CompressedDeletingTxn
        )
    }
}

/// One incarnation of a member: the time from a start of its process until that process ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Incarnation {
    /// The member's id.
    pub member: u64,
    /// A random number, unique among all incarnations of the member.
    pub boot: u64,
}

/// The unique id of a batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct BatchId {
    /// The incarnation of the member whose front built the batch.
    pub incarnation: Incarnation,
    /// The number of the front.
    pub front: u16,
    /// Increases with each batch of that front in that incarnation.
    pub sequence: u64,
}
