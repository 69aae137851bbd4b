//! Chooses the members that a leader asks to confirm a read.
//!
//! A quorum suffices, and each further member costs two messages and two wake-ups. So after each
//! tick, reads ask all members only until one is confirmed, and then those that have confirmed it.
//! This affects only how long a read takes: the raft crate still counts the responses.

/// If the chosen members take this long to confirm a read, all members are asked.
pub const PATIENCE_NS: u64 = 1_000_000;

/// Whom the reads ask until the next tick.
#[derive(Debug, Default)]
pub enum ReadQuorum {
    /// All members, until a read is confirmed.
    #[default]
    Undecided,
    /// The quorum that has confirmed that read.
    Quickest {
        members: Vec<u64>,
        /// `None` while no read waits.
        timed: Option<TimedRead>,
    },
    /// All members, because the quickest were late.
    Everyone,
}

/// A read that waits for the chosen members. Only one is timed at a time; it stands for all earlier ones.
#[derive(Debug)]
pub struct TimedRead {
    /// Identifies the read for the raft crate.
    pub context: Vec<u8>,
    /// When its confirmation is late.
    pub due_ns: u64,
}

impl ReadQuorum {
    /// Returns whether the next read asks this member.
    pub fn asks(&self, member: u64) -> bool {
        match self {
            ReadQuorum::Quickest { members, .. } => members.contains(&member),
            ReadQuorum::Undecided | ReadQuorum::Everyone => true,
        }
    }

    /// Returns when the chosen members are late; `None` if no read waits for them alone.
    pub fn due_ns(&self) -> Option<u64> {
        match self {
            ReadQuorum::Quickest { timed, .. } => timed.as_ref().map(|read| read.due_ns),
            ReadQuorum::Undecided | ReadQuorum::Everyone => None,
        }
    }
}
