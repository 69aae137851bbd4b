//! Keeps the crate from messages of members whose logs have diverged from this one. A message cannot show which
//! of the two has gone back; `cluster::self_managing::store` decides that.
//!
//! A leader fills the first entry of its term with its lineage. Its appends and heartbeats carry the
//! id of the term in `request_snapshot`, which the crate uses only in responses to appends. A
//! [`LogSummary`] travels in `context`.

use super::RaftCore;
use crate::consensus::internals::Internals;
use crate::consensus::lineage::{Lineage, LogSummary, TermId, TermStart};
use crate::consensus::{EntryId, PeerError};
use bytes::Bytes;
use quoin_state::rng::Rng;
use raft::ProgressState;
use raft::eraftpb::{Message, MessageType};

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

    /// Returns whether the crate may process a message.
    pub(super) fn admit(&mut self, message: &Message, summary: Option<&LogSummary>) -> bool {
        use MessageType::*;
        let id = TermId::new(message.request_snapshot);
        match (message.get_msg_type(), summary) {
            (MsgAppend | MsgHeartbeat, _) if id.is_none() || id == self.verified_term => true,
            (MsgAppend | MsgHeartbeat, Some(summary)) => {
                let agrees = self.check_log_of(message.from, summary);
                if agrees && message.term >= self.term() {
                    self.verified_term = id;
                }
                agrees
            }
            // The next heartbeat leads to the summary, and the leader then repeats the entries.
            (MsgAppend, None) => false,
            (MsgHeartbeat, None) => {
                self.ask_for_summary(message);
                false
            }
            (MsgHeartbeatResponse, _) if id.is_some() => {
                self.send_summary(message);
                false
            }
            (MsgRequestVote | MsgRequestPreVote, Some(summary)) => {
                self.check_log_of(message.from, summary)
            }
            _ => true,
        }
    }

    /// Returns a member that this one can neither vote for nor follow, if there is no leader. Neither log need be the wrong one.
    pub fn diverged_candidate(&self) -> Option<u64> {
        self.diverged_candidate
    }

    /// Returns how many messages were ignored because the logs of their senders have diverged.
    pub fn diverged_messages(&self) -> u64 {
        self.diverged_messages
    }

    /// Returns whether Raft can reconcile this log with that of a message's sender, and records if not.
    fn check_log_of(&mut self, sender: u64, log: &LogSummary) -> bool {
        let has_diverged = self.summary().conflict_with(log).is_some();
        if has_diverged {
            self.diverged_messages += 1;
            self.diverged_candidate = (self.leader() == 0).then_some(sender);
        }
        !has_diverged
    }

    fn ask_for_summary(&mut self, heartbeat: &Message) {
        if self.is_log_behind() {
            return;
        }
        let mut request = self.message_to(heartbeat.from, MessageType::MsgHeartbeatResponse);
        request.term = heartbeat.term;
        request.request_snapshot = heartbeat.request_snapshot;
        self.node.enqueue(request);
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
            self.node.enqueue(heartbeat);
        }
    }

    /// Returns the summary of the whole log.
    pub fn summary(&self) -> LogSummary {
        let mut lineage = self.lineage.clone();
        follow_new_entries(&mut lineage, &self.node);
        LogSummary {
            lineage,
            last: self.last_entry(),
            committed: self.commit_index(),
        }
    }

    fn summary_context(&self) -> Bytes {
        [SUMMARY, &self.summary().encode()].concat().into()
    }

    /// Adds ids and summaries to what the crate has produced. Call this before each `Ready`.
    pub(super) fn add_lineage(&mut self) {
        follow_new_entries(&mut self.lineage, &self.node);
        if self.leader() != 0 {
            self.diverged_candidate = None;
        }
        let is_new_term = self.led.is_none_or(|led| led.entry.term != self.term());
        if self.is_leader() && is_new_term {
            self.begin_term();
        }
        for mut message in self.node.take_outbox() {
            let led = self.led.filter(|led| led.entry.term == message.term);
            if let (MessageType::MsgAppend | MessageType::MsgHeartbeat, Some(led)) =
                (message.get_msg_type(), led)
            {
                message.request_snapshot = led.id.get();
            }
            if self.needs_summary(&message) {
                message.context = self.summary_context();
            }
            self.node.enqueue(message);
        }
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

    /// Draws the id of the term that this member has begun to lead, and stores the lineage in its first entry.
    fn begin_term(&mut self) {
        let term = self.term();
        // The id must pass the checks on the numbers in a message.
        let random = Rng::new(self.term_seed ^ term).next_u64() >> 2;
        self.node.fill_first_entry(|before| {
            let start = TermStart {
                entry: EntryId {
                    index: before.index + 1,
                    term,
                },
                previous_term: before.term,
                id: TermId::new(random).unwrap_or(TermId::MIN),
            };
            self.lineage.began_ms = self.lineage.began_ms.or(self.config.started_ms);
            self.lineage.push(start);
            self.led = Some(start);
            self.lineage.to_entry(self.config.member)
        });
    }
}

/// Updates a lineage with the entries that the crate has accepted since its last `Ready`.
fn follow_new_entries(lineage: &mut Lineage, node: &impl Internals) {
    if let Some((before, entries)) = node.new_entries() {
        let entries = entries.iter().map(|entry| (entry.term, &entry.data[..]));
        lineage.follow(before, entries);
    }
}
