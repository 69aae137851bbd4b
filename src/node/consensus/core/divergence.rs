//! Keeps the crate from messages of members whose logs have diverged from this one.
//!
//! A leader fills the first entry of its term with its lineage. Its appends and heartbeats carry the
//! id of the term in `request_snapshot`, which the crate uses only in responses to appends. A
//! [`LogSummary`] travels in `context`. Releases before 0.7.0 ignore both, and send neither.

use super::RaftCore;
use crate::consensus::lineage::{LogSummary, TermId, TermStart};
use crate::consensus::{EntryId, PeerError};
use bytes::Bytes;
use quoin_state::rng::Rng;
use raft::ProgressState;
use raft::eraftpb::{Message, MessageType};
use raft::util::entry_approximate_size;

/// A context that begins like this goes on with a summary.
const SUMMARY: &[u8] = b"quoinlin";

impl RaftCore {
    /// Takes the sender's summary out of a message.
    pub(super) fn take_summary(message: &mut Message) -> Result<Option<LogSummary>, PeerError> {
        let Some(encoded) = message.context.strip_prefix(SUMMARY) else {
            return Ok(None);
        };
        let summary = LogSummary::decode(encoded).ok_or(PeerError::BadContext)?;
        message.context = Bytes::new();
        Ok(Some(summary))
    }

    /// Returns whether the crate may process a message. Fails if the only leader that this member hears
    /// has committed other entries.
    pub(super) fn admit(
        &mut self,
        message: &Message,
        summary: Option<&LogSummary>,
    ) -> Result<bool, PeerError> {
        use MessageType::*;
        let id = TermId::new(message.request_snapshot);
        match (message.get_msg_type(), summary) {
            (MsgAppend | MsgHeartbeat, _) if id.is_none() || id == self.verified_term => Ok(true),
            (MsgAppend | MsgHeartbeat, Some(summary)) => match self.conflict_with(summary) {
                Some(index)
                    if index <= summary.committed && !self.has_leader_besides(message.from) =>
                {
                    Err(PeerError::Diverged { index })
                }
                Some(_) => Ok(false),
                None => {
                    if message.term >= self.term() {
                        self.verified_term = id;
                    }
                    Ok(true)
                }
            },
            // The next heartbeat leads to the summary, and the leader then repeats the entries.
            (MsgAppend, None) => Ok(false),
            (MsgHeartbeat, None) => {
                self.ask_for_summary(message);
                Ok(false)
            }
            (MsgHeartbeatResponse, _) if id.is_some() => {
                self.send_summary(message);
                Ok(false)
            }
            (MsgRequestVote | MsgRequestPreVote, Some(summary)) => {
                let has_diverged = self.conflict_with(summary).is_some();
                if has_diverged {
                    self.diverged_candidate = Some(message.from);
                }
                Ok(!has_diverged)
            }
            _ => Ok(true),
        }
    }

    /// Returns a member for which this one cannot vote, if there is no leader. Neither log need be the wrong one.
    pub fn diverged_candidate(&self) -> Option<u64> {
        self.diverged_candidate
    }

    /// Returns whether this member leads, or follows a leader other than `sender`. Then it is the sender that has
    /// gone back, as to a snapshot in which it was the only voter.
    fn has_leader_besides(&self, sender: u64) -> bool {
        self.leader() != 0 && self.leader() != sender
    }

    /// Returns an index at which another log differs from this one in a way that Raft cannot resolve.
    fn conflict_with(&mut self, other: &LogSummary) -> Option<u64> {
        let own = self.summary();
        let difference = own.first_difference(other);
        let committed = difference.filter(|index| *index <= own.committed);
        committed.or_else(|| own.first_reused_term(other))
    }

    fn ask_for_summary(&mut self, heartbeat: &Message) {
        if self.is_log_behind() {
            return;
        }
        let mut request = self.message_to(heartbeat.from, MessageType::MsgHeartbeatResponse);
        request.term = heartbeat.term;
        request.request_snapshot = heartbeat.request_snapshot;
        self.node.raft.msgs.push(request);
    }

    /// Answers with a heartbeat, which takes the lane that entries cannot block.
    fn send_summary(&mut self, request: &Message) {
        let Some(progress) = self.node.raft.prs().get(request.from) else {
            return;
        };
        let commit = progress.matched.min(self.commit_index());
        if self.is_leader() && request.term == self.term() {
            let mut heartbeat = self.message_to(request.from, MessageType::MsgHeartbeat);
            heartbeat.commit = commit;
            heartbeat.context = self.summary_context();
            self.node.raft.msgs.push(heartbeat);
        }
    }

    fn summary(&mut self) -> LogSummary {
        self.follow_lineage();
        LogSummary {
            lineage: self.lineage.clone(),
            last: self.last_entry(),
            committed: self.commit_index(),
        }
    }

    fn summary_context(&mut self) -> Bytes {
        [SUMMARY, &self.summary().encode()].concat().into()
    }

    /// Updates the lineage with the entries that the crate has accepted since its last `Ready`.
    fn follow_lineage(&mut self) {
        let log = &self.node.raft.raft_log;
        let entries = log.unstable_entries();
        if let Some(first) = entries.first() {
            let index = first.index - 1;
            let term = log.term(index).expect("the log has no gap");
            let entries = entries.iter().map(|entry| (entry.term, &entry.data[..]));
            self.lineage.follow(EntryId { index, term }, entries);
        }
    }

    /// Adds ids and summaries to what the crate has produced. Call this before each `Ready`.
    pub(super) fn add_lineage(&mut self) {
        self.follow_lineage();
        if self.leader() != 0 {
            self.diverged_candidate = None;
        }
        let is_new_term = self.led.is_none_or(|led| led.entry.term != self.term());
        if self.is_leader() && is_new_term {
            self.begin_term();
        }
        let mut messages = std::mem::take(&mut self.node.raft.msgs);
        for message in &mut messages {
            let led = self.led.filter(|led| led.entry.term == message.term);
            if let (MessageType::MsgAppend | MessageType::MsgHeartbeat, Some(led)) =
                (message.get_msg_type(), led)
            {
                message.request_snapshot = led.id.get();
            }
            if self.needs_summary(message) {
                message.context = self.summary_context();
            }
        }
        self.node.raft.msgs = messages;
    }

    fn needs_summary(&self, message: &Message) -> bool {
        match message.get_msg_type() {
            MessageType::MsgAppend => {
                let progress = self.node.raft.prs().get(message.to);
                progress.is_some_and(|progress| progress.state == ProgressState::Probe)
                    && self.is_leader()
                    && message.term == self.term()
            }
            // After a handover, the context says so. The last leader has compared the logs then.
            MessageType::MsgRequestVote | MessageType::MsgRequestPreVote => {
                message.context.is_empty()
            }
            _ => false,
        }
    }

    /// Fills the empty entry with which the crate has begun this member's term, and its copies in the
    /// messages. Nothing of the term has left the crate yet.
    fn begin_term(&mut self) {
        let raft = &mut self.node.raft;
        let term = raft.term;
        let unstable = &raft.raft_log.unstable.entries;
        let at = unstable.iter().position(|entry| entry.term == term);
        let at = at.expect("a leader begins its term with an entry");
        let index = unstable[at].index;
        // The id must pass the checks of all releases on the numbers in a message.
        let random = Rng::new(self.term_seed ^ term).next_u64() >> 2;
        let start = TermStart {
            entry: EntryId { index, term },
            previous_term: raft.raft_log.term(index - 1).expect("the log has no gap"),
            id: TermId::new(random).unwrap_or(TermId::MIN),
        };
        self.lineage.began_ms = self.lineage.began_ms.or(self.config.started_ms);
        self.lineage.push(start);
        self.led = Some(start);

        let data = self.lineage.to_entry(self.config.member);
        let unstable = &mut raft.raft_log.unstable;
        let entry = &mut unstable.entries[at];
        assert!(entry.data.is_empty(), "entry {index} is in use");
        unstable.entries_size -= entry_approximate_size(entry);
        entry.data = data.clone();
        unstable.entries_size += entry_approximate_size(entry);
        let copies = raft.msgs.iter_mut().flat_map(|it| it.entries.iter_mut());
        for copy in copies.filter(|copy| (copy.index, copy.term) == (index, term)) {
            copy.data = data.clone();
        }
    }
}
