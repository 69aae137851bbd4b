//! Drives the `raft` crate; no other code calls it.
//!
//! This file has the state of a member, and passes messages and proposals to the crate; [`log_reads`]
//! passes old entries. [`elections`] decides when this member starts an election or gives up its leadership,
//! and [`first_election`] does so after a start.
//! [`ready`] collects the crate's outputs, some of which have to wait until the log is durable.
//! [`commits`] informs the followers of the commit index, and [`followers`] judges whether they keep
//! up. [`priority`] moves the leadership to the member that the operator prefers. [`reads`] lets a
//! quorum confirm reads. [`blocked`] ends a leadership whose entries reach no quorum.
//! [`divergence`] keeps out members with another log, and [`detached`] keeps this one out.

mod blocked;
mod commits;
mod detached;
mod divergence;
mod elections;
mod first_election;
mod followers;
mod log_reads;
mod priority;
mod reads;
mod ready;

use super::confchange::{self, MemberChange};
use super::config::{InitialState, RaftCoreConfig};
use super::entry::{EntryId, FIRST_ENTRY};
use super::internals::{Internals, OutboxMark};
use super::lineage::{Lineage, TermId, TermStart};
use super::message_check::{self, PeerError, RaftMessage};
use super::outcome::{Committed, CommittedData, ProposeError, RaftOutput};
use super::read_quorum::ReadQuorum;
use super::replay::Replay;
use super::start_error::StartError;
use super::tail::LogTail;
use bytes::Bytes;
use quoin_node_base::membership::Membership;
use quoin_state::rng::Rng;
use raft::eraftpb::{Entry, EntryType, Message, MessageType};
use raft::{GetEntriesContext, RawNode, StateRole};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// The state until the early election, or until it is clear that there will be none.
#[derive(Debug)]
struct FirstElection {
    term_at_start: u64,
    /// This member, and those to which it has connected.
    reached: BTreeSet<u64>,
    ticks_with_quorum: usize,
}

impl FirstElection {
    fn new(member: u64, term_at_start: u64) -> FirstElection {
        FirstElection {
            term_at_start,
            reached: BTreeSet::from([member]),
            ticks_with_quorum: 0,
        }
    }
}

/// A `Ready` of the raft crate that may not be durable yet, with the messages that must wait until
/// it is.
#[derive(Debug)]
struct PendingReady {
    /// The number of the `Ready`.
    ready: u64,
    /// The append that makes it durable. `None` if there was nothing to write; the `Ready` then
    /// only waits for earlier appends.
    append: Option<u64>,
    /// Messages that may be sent only when the write is durable, because they acknowledge it.
    messages: Vec<Message>,
}

/// How long a leader's disk has been behind those of a majority.
#[derive(Debug, Default)]
struct DiskLag {
    /// An index that was committed `ticks` ago, and that this member has not made durable yet.
    index: u64,
    ticks: usize,
}

/// Whether the entries of this member reach a quorum while it leads. Times are in ticks.
#[derive(Debug, Default)]
struct Blockage {
    /// The members to which the lane for entries is silent.
    silent: BTreeSet<u64>,
    /// The commit index at the last tick.
    commit: u64,
    /// For how long entries have waited for silent lanes, without any commit.
    ticks: u64,
    /// For how long this member still leaves the leadership to others.
    pause_ticks: u64,
    /// The term in which the last heartbeat has said that its sender is blocked, if it has.
    reported_in: Option<u64>,
    /// How often it has given way.
    count: u64,
}

/// What the other members have done recently. Times are in ticks.
#[derive(Debug, Default)]
struct Activity {
    now: u64,
    /// When the last message of each member arrived.
    heard: BTreeMap<u64, u64>,
    /// The last entry that each of these members has applied, if it has reported that.
    applied: BTreeMap<u64, u64>,
    /// The commit index at the last two multiples of half an election timeout, the older one first.
    commits: [u64; 2],
    /// The position and term of the last large probe for each member, and when it was sent.
    probes: BTreeMap<u64, ((u64, u64), u64)>,
    /// The sizes of the appends that each member has not acknowledged, the newest first.
    in_flight: BTreeMap<u64, VecDeque<usize>>,
}

/// A voter with a higher priority than this member, which leads.
#[derive(Debug, Default)]
struct Preferred {
    priority: i32,
    is_fit: bool,
    /// For how long it has been fit and has kept up, without interruption.
    stable: u64,
}

/// The terms that a member has led, or was asked to lead, since it has last led for a long time.
#[derive(Debug, Default)]
struct Attempts {
    count: u32,
    last_term: u64,
}

/// What a member knows to choose the preferred leader.
#[derive(Debug, Default)]
struct Priorities {
    /// Whether this member could take over the leadership.
    is_fit: bool,
    /// Whether a heartbeat has called this member preferred since the last probe.
    is_preferred: bool,
    /// The term at the last tick, and for how long its leader has been known.
    term: u64,
    led: u64,
    preferred: BTreeMap<u64, Preferred>,
    /// The last priority that each voter has reported, and whether it could lead.
    reported: BTreeMap<u64, (i32, bool)>,
    /// Followers count, too: any of them may lead after the preferred member has failed again.
    attempts: BTreeMap<u64, Attempts>,
    /// The commit index when a handover was last considered.
    commit: u64,
}

/// The consensus state of one member.
pub struct RaftCore {
    config: RaftCoreConfig,
    node: RawNode<LogTail>,
    membership: Membership,
    rng: Rng,
    /// The term and role for which the election timeout was last chosen; `None` if it must be
    /// chosen again.
    timeout_set_for: Option<(u64, StateRole)>,
    pending: VecDeque<PendingReady>,
    /// The newest entry that the caller has received as committed, or had applied at the start.
    delivered: EntryId,
    /// The newest applied entry. The crate's own index is ahead of it during the replay.
    applied: u64,
    replay: Replay,
    next_append: u64,
    /// The newest append that changes the term or the vote, and the newest durable append.
    vote_append: u64,
    durable_append: u64,
    /// The append with the commit index of the newest committed change of the membership.
    change_append: u64,
    /// The term and vote of the newest append.
    written_term: u64,
    written_vote: u64,
    /// Whether the hard state has changed since the last append. A new commit index alone causes no
    /// append; the next one includes it.
    hard_state_due: bool,
    disk_lag: DiskLag,
    blockage: Blockage,
    /// The newest commit index that this member, as the leader, has sent to each other member.
    sent_commits: BTreeMap<u64, u64>,
    /// See [`RaftCore::set_disk_full`].
    disk_full: bool,
    first_election: Option<FirstElection>,
    /// Whether the disk of each other member is full, and the term in which it reported that.
    disk_reports: BTreeMap<u64, (u64, bool)>,
    activity: Activity,
    priorities: Priorities,
    read_quorum: ReadQuorum,
    /// The lineage of the log, up to the entries of the last `Ready`.
    lineage: Lineage,
    /// The ids of the terms that this process leads follow from this random number.
    term_seed: u64,
    /// The last term that this process has led.
    led: Option<TermStart>,
    /// The last term whose leader's log this process has compared with its own.
    verified_term: Option<TermId>,
    /// A member that was ignored for its log since there last was a leader.
    diverged_candidate: Option<u64>,
    diverged_messages: u64,
}

impl std::fmt::Debug for RaftCore {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let raft = &self.node.raft;
        f.debug_struct("Core")
            .field("member", &self.config.member)
            .field("term", &raft.term)
            .field("role", &raft.state)
            .field("committed", &raft.raft_log.committed)
            .field("persisted", &raft.raft_log.persisted)
            .field("last", &raft.raft_log.last_index())
            .finish_non_exhaustive()
    }
}

impl RaftCore {
    /// Creates the state from the contents of log and tree, after checking everything that would
    /// make the raft crate panic. A sole voter starts an election at once. `out` receives the
    /// cluster's first entry, unless the tree already contains it.
    pub fn new(
        config: RaftCoreConfig,
        mut start: InitialState,
        seed: u64,
        out: &mut RaftOutput,
    ) -> Result<RaftCore, StartError> {
        start.check(&config)?;
        skip_first_entry(&mut start, out);
        let membership = start.membership.clone();
        let lineage = start.lineage_of_log();
        let applied = start.applied;
        let written = start.log.hard_state;
        let replay = start.replay();
        let tail = restored_tail(start, &config);
        // The raft crate's own log messages are discarded: they are useful only to its developers,
        // and the callers of this module log what matters.
        let silent = slog::Logger::root(slog::Discard, slog::o!());
        let node = RawNode::new(&config.raft(replay.last()), tail, &silent)
            .map_err(|error| StartError::Raft(error.to_string()))?;
        let mut core = RaftCore {
            membership,
            rng: Rng::new(seed),
            timeout_set_for: None,
            first_election: config
                .advances_first_election
                .then(|| FirstElection::new(config.member, written.term)),
            config,
            node,
            pending: VecDeque::new(),
            delivered: applied,
            applied: applied.index,
            replay,
            next_append: 1,
            vote_append: 0,
            durable_append: 0,
            change_append: 0,
            written_term: written.term,
            written_vote: written.vote,
            hard_state_due: false,
            disk_lag: DiskLag::default(),
            blockage: Blockage::default(),
            sent_commits: BTreeMap::new(),
            disk_full: false,
            disk_reports: BTreeMap::new(),
            activity: Activity::default(),
            priorities: Priorities::default(),
            read_quorum: ReadQuorum::default(),
            lineage,
            term_seed: Rng::new(!seed).next_u64(),
            led: None,
            verified_term: None,
            diverged_candidate: None,
            diverged_messages: 0,
        };
        core.commit_own_entries();
        core.update_election_timeout();
        if core.is_sole_voter() {
            core.campaign();
        }
        Ok(core)
    }

    /// Processes a message from another member, if it passes the checks of `message_check`.
    pub fn step(&mut self, RaftMessage { mut message }: RaftMessage) -> Result<(), PeerError> {
        assert!(!self.is_detached(), "a detached member receives nothing");
        let summary = Self::take_summary(&mut message)?;
        let raft = &self.node.raft;
        let (index, term) = raft.raft_log.commit_info();
        let view = message_check::MemberState {
            member: self.config.member,
            removed: &self.membership.removed,
            term: raft.term,
            leader: raft.leader_id,
            is_leader: self.is_leader(),
            last: raft.raft_log.last_index(),
            committed: EntryId { index, term },
        };
        message_check::check(&message, view)?;
        if !self.admit(&message, summary.as_ref()) {
            return Ok(());
        }
        self.heard_from(message.from);
        let is_ignored = match message.get_msg_type() {
            MessageType::MsgTimeoutNow => !self.may_campaign(),
            MessageType::MsgAppend => !message.entries.is_empty() && self.has_backlog(),
            MessageType::MsgAppendResponse => self.is_late_rejection(&message),
            // On a follower, the crate would forward the request to the leader, which accepts only
            // a member's own requests. The sender repeats the request.
            MessageType::MsgReadIndex => !self.is_leader(),
            _ => false,
        };
        if is_ignored {
            return Ok(());
        }
        // `RaftCore::send` explains what the responses to heartbeats report.
        let is_heartbeat_response = message.get_msg_type() == MessageType::MsgHeartbeatResponse;
        if is_heartbeat_response && self.node.raft.prs().get(message.from).is_some() {
            let report = (message.term, message.reject);
            self.disk_reports.insert(message.from, report);
        }
        if is_heartbeat_response {
            self.receive_applied_index(&message);
            self.note_read_majority(&message);
        }
        if message.get_msg_type() == MessageType::MsgAppendResponse {
            self.note_refused_probe(&message);
        }
        self.receive_priority(&message);
        self.receive_blockage(&message);
        let is_heartbeat = message.get_msg_type() == MessageType::MsgHeartbeat;
        let is_empty_append =
            message.get_msg_type() == MessageType::MsgAppend && message.entries.is_empty();
        // A reader that lacks entries needs its heartbeat: the response makes the crate repeat lost appends.
        let may_spare_members = message.get_msg_type() == MessageType::MsgReadIndex
            && self.has_committed_entries(message.from);
        let earlier_messages = self.node.mark_outbox();
        // The crate refuses responses from members that were just removed; they can be ignored.
        let _ = self.node.step(message);
        if may_spare_members {
            self.drop_spare_heartbeats(earlier_messages);
        }
        if is_empty_append && self.commit_index() > index {
            self.drop_response_to_notice(earlier_messages);
        }
        if is_heartbeat && self.is_log_behind() {
            // The response would wait in memory for the disk, which may be full for hours. While
            // clients read, there are thousands of heartbeats a second.
            let is_response = |of: &Message| of.get_msg_type() == MessageType::MsgHeartbeatResponse;
            self.node.withdraw(OutboxMark::default(), is_response);
        }
        self.update_election_timeout();
        Ok(())
    }

    /// Returns whether a rejection is outdated, because the follower has accepted a later append
    /// since. Because of such a rejection, the crate would go back to entries that the log may no
    /// longer contain, and then send nothing.
    fn is_late_rejection(&self, response: &Message) -> bool {
        let progress = self.node.raft.prs().get(response.from);
        response.reject && progress.is_some_and(|known| response.reject_hint < known.matched)
    }

    /// Returns whether too many appends wait for the disk, or too many committed entries wait to be
    /// applied. If so, this member accepts no more entries, because all of these are kept in
    /// memory. The leader sends the refused entries again later.
    fn has_backlog(&self) -> bool {
        let log = &self.node.raft.raft_log;
        let bytes_max = self.config.max_uncommitted_bytes as usize / 4;
        let is_applier_behind = log.committed > self.applied
            && self.tail().bytes() > self.config.tail_bytes.saturating_add(bytes_max);
        is_applier_behind || self.is_log_behind()
    }

    /// Returns whether this member leads, and is not handing over its leadership.
    pub fn accepts_proposals(&self) -> bool {
        self.is_leader() && self.node.raft.lead_transferee.is_none()
    }

    /// Proposes batches, one log entry each. Either all of them are accepted, or none.
    pub fn propose(&mut self, batches: impl Iterator<Item = Bytes>) -> Result<(), ProposeError> {
        let entries: Vec<Entry> = batches
            .map(|data| Entry {
                data,
                ..Entry::default()
            })
            .collect();
        // The crate panics on an empty proposal.
        if entries.is_empty() {
            return Ok(());
        }
        // A follower would forward the proposal to the leader, and could not find out the result.
        if !self.accepts_proposals() {
            return Err(ProposeError::NotLeader);
        }
        let bytes: usize = entries.iter().map(|entry| entry.data.len()).sum();
        let uncommitted = self.node.raft.uncommitted_size();
        if uncommitted > 0 && (uncommitted + bytes) as u64 > self.config.max_uncommitted_bytes {
            return Err(ProposeError::TooManyUncommitted);
        }
        let mut message = Message::default();
        message.set_msg_type(MessageType::MsgPropose);
        message.from = self.config.member;
        message.set_entries(entries.into());
        self.node.step(message).map_err(|_| ProposeError::NotLeader)
    }

    /// Proposes a change of the membership. `context` identifies the request; the entry with the
    /// change contains it.
    pub fn propose_change(
        &mut self,
        context: &[u8],
        changes: &[(u64, MemberChange)],
    ) -> Result<(), ProposeError> {
        assert!(
            context.len() <= confchange::MAX_CONTEXT,
            "followers would refuse this change"
        );
        if !self.is_leader() {
            return Err(ProposeError::NotLeader);
        }
        let change = confchange::build_change(context, changes);
        self.node
            .propose_conf_change(context.to_vec(), change)
            .map_err(|_| ProposeError::NotLeader)?;
        // If the change is currently impossible, the crate appends an empty entry instead and still
        // returns success.
        let last = self
            .node
            .new_entries()
            .and_then(|(_, entries)| entries.last());
        let replaced = last.is_none_or(|entry| entry.get_entry_type() == EntryType::EntryNormal);
        if replaced {
            Err(ProposeError::ChangeRefused)
        } else {
            Ok(())
        }
    }

    /// Applies a committed change of the membership. Returns the stored form of the new membership,
    /// and the context of the change; `None` if the change is invalid or impossible, and so has no
    /// effect on any member.
    pub fn apply_change(&mut self, data: &[u8]) -> (Vec<u8>, Option<Bytes>) {
        let mut context = None;
        if let Some(change) = confchange::decode_change(data)
            && let Ok(conf_state) = self.node.apply_conf_change(&change)
        {
            self.membership.change(confchange::to_roles(conf_state));
            context = Some(change.context);
            // The crate would let a leader continue to lead after it was removed.
            if self.is_leader() && !self.is_voter() {
                self.step_down();
            }
        }
        (self.membership.encode(), context)
    }

    /// Records that the state machine has applied everything up to `index`.
    pub fn applied(&mut self, index: u64) {
        let delivered = self.delivered.index;
        assert!(
            index <= delivered,
            "entry {index} was applied, but only {delivered} is committed"
        );
        self.applied = index;
        self.node.advance_apply_to(index.max(self.replay.last()));
        self.commit_own_entries();
        let (entries, bytes) = if self.is_alone() {
            (0, 0)
        } else {
            (self.config.tail_entries, self.config.tail_bytes)
        };
        self.node.mut_store().shrink(index, entries, bytes);
    }

    /// Records that the log on disk no longer contains the entries up to `index`.
    pub fn log_truncated(&mut self, index: u64) {
        self.node.mut_store().older.truncated(index);
    }

    /// Returns the members that need entries which this member no longer has. The result is empty
    /// unless this member leads.
    pub fn members_behind_log(&self) -> impl Iterator<Item = u64> {
        let leads = self.is_leader();
        let first = self.first_index();
        let members = self.node.raft.prs().iter();
        let behind = members.filter(move |(_, progress)| leads && progress.next_idx < first);
        behind.map(|(id, _)| *id)
    }

    /// Returns the index up to which all other members have stored the log; `u64::MAX` if this
    /// member does not lead, because then it does not receive the positions of the others.
    pub fn stored_by_all(&self) -> u64 {
        let members = self.node.raft.prs().iter();
        let others = members.filter(|(id, _)| **id != self.config.member);
        let stored = others.map(|(_, progress)| progress.matched).min();
        stored.filter(|_| self.is_leader()).unwrap_or(u64::MAX)
    }

    /// Returns the index of the first entry that a follower can get.
    pub fn first_index(&self) -> u64 {
        self.tail().first()
    }

    /// Returns the current term.
    pub fn term(&self) -> u64 {
        self.node.raft.term
    }

    /// Returns the leader's id; 0 if none is known.
    pub fn leader(&self) -> u64 {
        self.node.raft.leader_id
    }

    /// Returns the leader's id, if it is another member.
    pub fn other_leader(&self) -> Option<u64> {
        Some(self.leader()).filter(|leader| *leader != 0 && *leader != self.config.member)
    }

    /// Returns whether this member leads.
    pub fn is_leader(&self) -> bool {
        self.node.raft.state == StateRole::Leader
    }

    /// Returns whether this member is the only voter.
    pub fn is_sole_voter(&self) -> bool {
        let roles = &self.membership.roles;
        roles.voters == [self.config.member] && roles.voters_outgoing.is_empty()
    }

    /// Returns whether this member is the only one, whatever the role.
    pub fn is_alone(&self) -> bool {
        self.is_sole_voter() && self.membership.roles.learners.is_empty()
    }

    /// Returns the members and their roles, as of the last change that was passed on as committed.
    pub fn membership(&self) -> &Membership {
        &self.membership
    }

    /// Returns whether this member is a voter.
    pub fn is_voter(&self) -> bool {
        let me = self.config.member;
        let roles = &self.membership.roles;
        roles.voters.contains(&me) || roles.voters_outgoing.contains(&me)
    }

    /// Returns the ids of all members, whatever their role.
    pub fn members(&self) -> Vec<u64> {
        self.membership.ids()
    }

    /// Returns the last index known to be committed.
    pub fn commit_index(&self) -> u64 {
        self.node.raft.raft_log.committed
    }

    /// Returns the last index of the log, durable or not.
    pub fn last_index(&self) -> u64 {
        self.node.raft.raft_log.last_index()
    }

    /// Returns the last entry of the log, durable or not.
    pub fn last_entry(&self) -> EntryId {
        EntryId {
            index: self.last_index(),
            term: self.node.raft.raft_log.last_term(),
        }
    }

    /// Returns the batches in the log that are not applied yet, durable or not. The replay must have ended.
    pub fn unapplied_batches(&self) -> Vec<Bytes> {
        let log = &self.node.raft.raft_log;
        let entries = log.entries(self.applied + 1, None, GetEntriesContext::empty(false));
        let entries = entries.expect("the tail has all of them").into_iter();
        let normal = entries.filter(|entry| entry.get_entry_type() == EntryType::EntryNormal);
        let data = normal.map(|entry| entry.data);
        data.filter(|data| !data.is_empty()).collect()
    }

    /// Returns a message of the current term, for which the crate has no method.
    fn message_to(&self, to: u64, kind: MessageType) -> Message {
        let mut message = Message::default();
        message.set_msg_type(kind);
        message.from = self.config.member;
        message.to = to;
        message.term = self.term();
        message
    }

    /// Returns the in-memory end of the log.
    pub fn tail(&self) -> &LogTail {
        self.node.store()
    }
}

/// The first entry is never sent to others, so it counts as truncated. `out` receives it unless it is applied.
fn skip_first_entry(start: &mut InitialState, out: &mut RaftOutput) {
    if start.log.terms.base().index < FIRST_ENTRY {
        start.log.terms.truncate_front(FIRST_ENTRY);
        if start.before_entries() < FIRST_ENTRY {
            start.log.entries.remove(0);
        }
        if start.applied.index < FIRST_ENTRY {
            start.applied = start.log.terms.base();
            out.committed.push_back(Committed {
                index: FIRST_ENTRY,
                term: FIRST_ENTRY,
                data: CommittedData::Empty,
            });
        }
    }
}

fn restored_tail(start: InitialState, config: &RaftCoreConfig) -> LogTail {
    // The tree may be ahead of the last commit index in the log. Applied entries are always
    // committed.
    let commit = start.log.hard_state.commit.max(start.applied.index);
    let mut hard_state = raft::eraftpb::HardState::default();
    hard_state.term = start.log.hard_state.term;
    hard_state.vote = start.log.hard_state.vote;
    hard_state.commit = commit;
    let before = start.before_entries();
    let conf_state = confchange::to_conf_state(start.membership.roles);
    let mut tail = LogTail::new(start.log.terms, before, hard_state, conf_state);
    tail.append(start.log.entries.into_iter().map(Entry::from).collect());
    tail.shrink(start.applied.index, config.tail_entries, config.tail_bytes);
    tail
}
