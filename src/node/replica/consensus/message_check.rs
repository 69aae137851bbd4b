//! Checks messages from other members before the raft crate processes them.
//!
//! The raft crate trusts its peers. It obeys messages from non-members, and panics on a heartbeat
//! with a commit index beyond the log, or on an empty proposal. A broken or malicious member must
//! not be able to stop this member, so this module verifies everything that the crate assumes.
//! There is one exception: a member is fenced if its leader shows that it has lost data.

use super::confchange::decode_change;
use super::entry::EntryId;
use crate::barrier_queue::{CONTEXT_BYTES, ReadContext};
use quoin_state::command::Batch;
use raft::eraftpb::{Entry, EntryType, Message, MessageType};

/// The largest valid term or index. The limit prevents sums from overflowing.
const MAX_NUMBER: u64 = 1 << 62;

/// The maximum number of entries in one message.
pub const MAX_ENTRIES: usize = 1 << 16;

/// A message between members of the same cluster.
#[derive(Debug, Clone, PartialEq)]
pub struct RaftMessage {
    pub(super) message: Message,
}

impl RaftMessage {
    /// Returns the bytes of the log entries in the message.
    pub fn data_bytes(&self) -> usize {
        self.message
            .entries
            .iter()
            .map(|entry| entry.data.len())
            .sum()
    }

    /// Returns the member that the message is addressed to.
    pub fn to(&self) -> u64 {
        self.message.to
    }

    /// Returns whether a leader hands over its role with this message.
    pub fn asks_to_lead(&self) -> bool {
        self.message.get_msg_type() == MessageType::MsgTimeoutNow
    }

    /// Returns whether the message keeps or elects a leader, or confirms reads. Such a message is
    /// short, and may overtake entries.
    pub fn is_urgent(&self) -> bool {
        use MessageType::{MsgAppend, MsgAppendResponse, MsgTimeoutNow};
        !matches!(
            self.message.get_msg_type(),
            MsgAppend | MsgAppendResponse | MsgTimeoutNow
        )
    }

    /// Returns whether this is the heartbeat of a leader.
    pub fn is_heartbeat(&self) -> bool {
        self.message.get_msg_type() == MessageType::MsgHeartbeat
    }

    /// Returns whether this is the response to a heartbeat.
    pub fn is_heartbeat_response(&self) -> bool {
        self.message.get_msg_type() == MessageType::MsgHeartbeatResponse
    }
}

/// Why a message was refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PeerError {
    /// The sender was removed from the cluster, or its id is impossible.
    NotAMember(u64),
    /// Messages of this type are never sent between members.
    ForbiddenType(&'static str),
    /// The message has a term, index or position that no correct member sends.
    BadNumber(&'static str),
    /// The message has entries that are not consecutive or cannot be decoded.
    BadEntries(&'static str),
    /// The message has an invalid read context.
    BadContext,
    /// Entries that this member has acknowledged are committed, but its log does not contain them:
    /// this member has lost data.
    CommitBeyondLog {
        /// The commit index of the message.
        commit: u64,
        /// The last index of this log.
        last: u64,
    },
    /// The message contains a snapshot; these have connections of their own.
    Snapshot,
}

/// The state of this member, as far as the checks need it.
#[derive(Debug, Clone, Copy)]
pub struct MemberState<'a> {
    /// The member's id.
    pub member: u64,
    /// The ids of removed members, whose messages are refused. Messages from unknown ids are
    /// accepted: their senders may have joined while this member was away, and this member needs
    /// their messages to catch up.
    pub removed: &'a [u64],
    /// The member's term.
    pub term: u64,
    /// The leader that the member follows; 0 if there is none.
    pub leader: u64,
    /// Whether the member is the leader.
    pub is_leader: bool,
    /// The last index of the member's log.
    pub last: u64,
    /// The last entry that is committed as far as the member has learnt.
    pub committed: EntryId,
}

impl MemberState<'_> {
    /// Returns whether a message responds to this member as the leader of the current term. Other
    /// responses need not fit this log: they may name entries that this member has lost in a crash.
    fn answers_this_leader(&self, m: &Message) -> bool {
        self.is_leader && m.term == self.term
    }
}

/// Checks whether the raft crate can process a message to this member safely.
pub fn check(message: &Message, view: MemberState<'_>) -> Result<(), PeerError> {
    let from = message.from;
    if from == 0 || from == view.member || view.removed.contains(&from) {
        return Err(PeerError::NotAMember(from));
    }
    check_numbers(message)?;
    check_shape(message, view)
}

fn check_numbers(m: &Message) -> Result<(), PeerError> {
    for (what, number) in [
        ("term", m.term),
        ("log term", m.log_term),
        ("index", m.index),
        ("commit index", m.commit),
        ("commit term", m.commit_term),
        ("rejection hint", m.reject_hint),
        ("snapshot request", m.request_snapshot),
    ] {
        if number > MAX_NUMBER {
            return Err(PeerError::BadNumber(what));
        }
    }
    // The crate treats a message with term 0 as a local one. Only read-index requests are sent
    // without a term.
    let local = m.get_msg_type() == MessageType::MsgReadIndex;
    if local != (m.term == 0) {
        return Err(PeerError::BadNumber("term"));
    }
    Ok(())
}

fn check_shape(m: &Message, view: MemberState<'_>) -> Result<(), PeerError> {
    let kind = m.get_msg_type();
    let carries_entries = matches!(
        kind,
        MessageType::MsgAppend | MessageType::MsgReadIndex | MessageType::MsgReadIndexResp
    );
    if !carries_entries && !m.entries.is_empty() {
        return Err(PeerError::BadEntries("entries where none belong"));
    }
    if kind != MessageType::MsgSnapshot && m.snapshot.is_some() {
        return Err(PeerError::Snapshot);
    }
    match kind {
        MessageType::MsgAppend => check_append(m, view),
        MessageType::MsgHeartbeat => {
            // In a heartbeat, the commit index is at most the last index that this member has
            // acknowledged to the leader. Committed entries are never replaced.
            if m.commit > view.last {
                return Err(PeerError::CommitBeyondLog {
                    commit: m.commit,
                    last: view.last,
                });
            }
            if !m.context.is_empty() && m.context.len() != CONTEXT_BYTES {
                return Err(PeerError::BadContext);
            }
            Ok(())
        }
        MessageType::MsgHeartbeatResponse => {
            check_commit(m, view)?;
            if m.context.is_empty() {
                return Ok(());
            }
            // Heartbeats contain read contexts of this member, or of a follower that forwarded its
            // request here.
            ReadContext::decode(&m.context)
                .map(|_| ())
                .ok_or(PeerError::BadContext)
        }
        MessageType::MsgAppendResponse => {
            check_commit(m, view)?;
            let request = m.request_snapshot;
            if view.answers_this_leader(m) && (m.index > view.last || request > view.last) {
                return Err(PeerError::BadNumber("index"));
            }
            Ok(())
        }
        MessageType::MsgRequestVote | MessageType::MsgRequestPreVote => {
            if m.log_term > m.term || m.commit > m.index || m.commit_term > m.log_term {
                return Err(PeerError::BadNumber("position"));
            }
            Ok(())
        }
        MessageType::MsgRequestVoteResponse | MessageType::MsgRequestPreVoteResponse => Ok(()),
        MessageType::MsgTimeoutNow => {
            if m.from != view.leader || m.term != view.term {
                return Err(PeerError::ForbiddenType("time-out"));
            }
            Ok(())
        }
        MessageType::MsgReadIndex => check_read(m, m.from),
        // The index may be beyond the log of this member, which may be behind the leader.
        MessageType::MsgReadIndexResp => check_read(m, view.member),
        MessageType::MsgSnapshot => Err(PeerError::Snapshot),
        MessageType::MsgPropose => Err(PeerError::ForbiddenType("proposal")),
        MessageType::MsgTransferLeader => Err(PeerError::ForbiddenType("transfer")),
        MessageType::MsgHup
        | MessageType::MsgBeat
        | MessageType::MsgUnreachable
        | MessageType::MsgSnapStatus
        | MessageType::MsgCheckQuorum => Err(PeerError::ForbiddenType("local")),
    }
}

fn check_commit(m: &Message, view: MemberState<'_>) -> Result<(), PeerError> {
    if view.answers_this_leader(m) && m.commit > view.last {
        return Err(PeerError::BadNumber("commit index"));
    }
    Ok(())
}

fn check_read(m: &Message, requester: u64) -> Result<(), PeerError> {
    let [entry] = m.entries.as_ref() else {
        return Err(PeerError::BadEntries("other than one read"));
    };
    match ReadContext::decode(&entry.data) {
        Some(context) if context.incarnation.member == requester => Ok(()),
        _ => Err(PeerError::BadContext),
    }
}

fn check_append(m: &Message, view: MemberState<'_>) -> Result<(), PeerError> {
    // A leader's log contains all committed entries. If it did not, the crate would search for a
    // common entry before the committed ones, and panic.
    let lacks_committed =
        m.term >= view.term && m.index >= view.committed.index && m.log_term < view.committed.term;
    if m.log_term > m.term || (m.index == 0) != (m.log_term == 0) || lacks_committed {
        return Err(PeerError::BadNumber("position"));
    }
    if m.entries.len() > MAX_ENTRIES {
        return Err(PeerError::BadEntries("too many entries"));
    }
    let mut before = (m.index, m.log_term);
    for entry in m.entries.iter() {
        if entry.index != before.0 + 1 || entry.term < before.1 || entry.term > m.term {
            return Err(PeerError::BadEntries("entries that are not consecutive"));
        }
        check_entry(entry)?;
        before = (entry.index, entry.term);
    }
    Ok(())
}

/// Refuses an entry that this member could not apply; it must not enter the log.
fn check_entry(entry: &Entry) -> Result<(), PeerError> {
    let readable = match entry.get_entry_type() {
        EntryType::EntryNormal => entry.data.is_empty() || Batch::decode(&entry.data).is_ok(),
        EntryType::EntryConfChange => false,
        EntryType::EntryConfChangeV2 => decode_change(&entry.data).is_some(),
    };
    if readable {
        Ok(())
    } else {
        Err(PeerError::BadEntries("an entry that cannot be read"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quoin_state::command::Incarnation;

    const VIEW: MemberState<'static> = MemberState {
        member: 1,
        removed: &[4, 7],
        term: 5,
        leader: 2,
        is_leader: false,
        last: 20,
        committed: EntryId { index: 10, term: 2 },
    };

    fn message(kind: MessageType) -> Message {
        let mut m = Message::default();
        m.set_msg_type(kind);
        m.from = 2;
        m.to = 1;
        m.term = 5;
        m
    }

    fn verdict(m: Message) -> Result<(), PeerError> {
        check(&m, VIEW)
    }

    fn append(index: u64, log_term: u64, entries: &[(u64, u64)]) -> Message {
        let mut m = message(MessageType::MsgAppend);
        (m.index, m.log_term) = (index, log_term);
        m.entries = entries
            .iter()
            .map(|&(index, term)| Entry {
                index,
                term,
                ..Entry::default()
            })
            .collect::<Vec<_>>()
            .into();
        m
    }

    #[test]
    fn removed_members_are_refused() {
        let good = append(20, 5, &[(21, 5)]);
        assert!(verdict(good.clone()).is_ok());
        for from in [0, 1, 4, 7] {
            let m = Message {
                from,
                ..good.clone()
            };
            assert_eq!(verdict(m), Err(PeerError::NotAMember(from)));
        }
    }

    /// A forged heartbeat of this kind makes etcd panic (its issue 21518).
    #[test]
    fn a_heartbeat_cannot_commit_what_is_not_there() {
        let mut m = message(MessageType::MsgHeartbeat);
        m.commit = 20;
        assert!(verdict(m.clone()).is_ok());
        m.commit = 21;
        assert_eq!(
            verdict(m),
            Err(PeerError::CommitBeyondLog {
                commit: 21,
                last: 20
            })
        );
    }

    #[test]
    fn proposals_and_local_messages_never_come_from_peers() {
        for kind in [
            MessageType::MsgPropose,
            MessageType::MsgHup,
            MessageType::MsgBeat,
            MessageType::MsgUnreachable,
            MessageType::MsgSnapStatus,
            MessageType::MsgCheckQuorum,
            MessageType::MsgTransferLeader,
        ] {
            assert!(matches!(
                verdict(message(kind)),
                Err(PeerError::ForbiddenType(_))
            ));
        }
        assert_eq!(
            verdict(message(MessageType::MsgSnapshot)),
            Err(PeerError::Snapshot)
        );
    }

    #[test]
    fn a_message_without_a_term_would_pass_for_a_local_one() {
        let mut m = append(20, 5, &[]);
        m.term = 0;
        assert_eq!(verdict(m), Err(PeerError::BadNumber("term")));
    }

    #[test]
    fn huge_numbers_are_refused() {
        for set in [
            (|m, n| m.term = n) as fn(&mut Message, u64),
            |m, n| m.index = n,
            |m, n| m.log_term = n,
            |m, n| m.commit = n,
            |m, n| m.commit_term = n,
            |m, n| m.reject_hint = n,
            |m, n| m.request_snapshot = n,
        ] {
            let mut m = append(20, 5, &[]);
            set(&mut m, u64::MAX);
            assert!(matches!(verdict(m), Err(PeerError::BadNumber(_))));
        }
    }

    #[test]
    fn entries_follow_each_other_and_can_be_read() {
        assert!(verdict(append(0, 0, &[(1, 1), (2, 1), (3, 5)])).is_ok());
        for bad in [
            append(20, 5, &[(22, 5)]),
            append(20, 5, &[(21, 5), (21, 5)]),
            append(20, 5, &[(21, 4)]),
            append(20, 4, &[(21, 6)]),
            append(20, 6, &[]),
            append(20, 0, &[]),
            // The last committed entry is of term 2, so entry 20 cannot be of term 1.
            append(20, 1, &[]),
        ] {
            assert!(verdict(bad).is_err());
        }
        let mut m = append(20, 5, &[(21, 5)]);
        m.mut_entries()[0].data = b"no batch".to_vec().into();
        let unreadable = PeerError::BadEntries("an entry that cannot be read");
        assert_eq!(verdict(m.clone()), Err(unreadable));
        // Nested protobuf groups overflow the stack of the raft crate's parser.
        m.mut_entries()[0].set_entry_type(EntryType::EntryConfChangeV2);
        m.mut_entries()[0].data = vec![0x0b; 100_000].into();
        assert_eq!(verdict(m), Err(unreadable));
    }

    #[test]
    fn reads_carry_the_context_of_whoever_asks() {
        let mut m = message(MessageType::MsgReadIndex);
        m.term = 0;
        assert!(verdict(m.clone()).is_err());
        let context = |member| {
            ReadContext {
                incarnation: Incarnation { member, boot: 1 },
                number: 1,
            }
            .encode()
            .to_vec()
        };
        let entry = |member| Entry {
            data: context(member).into(),
            ..Entry::default()
        };
        m.entries = vec![entry(2)].into();
        assert!(verdict(m.clone()).is_ok());
        m.entries = vec![entry(3)].into();
        assert_eq!(verdict(m.clone()), Err(PeerError::BadContext));
        m.entries = vec![entry(2), entry(2)].into();
        assert!(verdict(m).is_err());

        let mut m = message(MessageType::MsgReadIndexResp);
        m.entries = vec![entry(1)].into();
        m.index = 20;
        assert!(verdict(m.clone()).is_ok());
        m.entries = vec![entry(2)].into();
        assert_eq!(verdict(m.clone()), Err(PeerError::BadContext));
    }

    #[test]
    fn acknowledgements_stay_within_the_log() {
        let verdict = |m: &Message, is_leader| {
            let view = MemberState {
                is_leader,
                leader: 1,
                ..VIEW
            };
            check(m, view)
        };
        let mut m = message(MessageType::MsgAppendResponse);
        m.index = 20;
        assert!(verdict(&m, true).is_ok());
        m.index = 21;
        assert_eq!(verdict(&m, true), Err(PeerError::BadNumber("index")));
        assert!(
            verdict(&m, false).is_ok(),
            "this member has lost what it sent"
        );
    }

    #[test]
    fn only_the_leader_may_ask_to_take_over() {
        let mut m = message(MessageType::MsgTimeoutNow);
        assert!(verdict(m.clone()).is_ok());
        m.from = 3;
        assert!(verdict(m).is_err());
    }
}
