//! Committed entries on their way to the state machine.

use super::reply_target::ReplyTarget;
use crate::config::ReplicaConfig;
use crate::consensus::{Committed, CommittedData};
use crate::fatal::Fatal;
use bytes::Bytes;
use quoin_etcd::request_summary;
use quoin_node_base::membership::Membership;
use quoin_node_base::messages::FrontId;
use quoin_node_base::waiters::WaiterId;
use quoin_protocol::api::Request;
use quoin_state::apply::{self, Action, DecodeError, RosterChange};
use quoin_state::command::Batch;
use quoin_state::limits::{APPLY_BYTES_MAX, APPLY_COMMANDS_MAX, TURN_BYTES};
use std::collections::VecDeque;

/// A part of a backlog has at least this many commands, unless it reaches [`limits::TURN_BYTES`]. Each
/// transaction of the tree copies the upper pages, which would cost too much for fewer commands.
const TURN_COMMANDS_MIN: usize = 48;

const _: () = assert!(TURN_BYTES <= APPLY_BYTES_MAX);

/// A turn applies one of this many parts of a backlog.
const BACKLOG_PARTS: usize = 4;

/// With several fronts, a part has at least one of this many writes in flight. That leaves a part for each stage of a
/// write, and some to spare.
const PARTS_IN_FLIGHT: usize = 6;

/// What the store records about a committed change of the members.
#[derive(Debug)]
pub struct CommittedChange {
    /// The new membership, in its stored form.
    pub conf_state: Vec<u8>,
    /// The change of a member's record, if there is one.
    pub roster: Option<RosterChange>,
}

/// An entry that is being applied.
#[derive(Debug)]
struct QueuedEntry {
    entry: Committed,
    /// The membership after this entry, if the entry changes it.
    conf_state: Option<Vec<u8>>,
    roster: Option<RosterChange>,
    /// The front that waits for the outcomes.
    front: Option<FrontId>,
}

type Commands<'e> = Vec<apply::Entry<'e, ReplyTarget>>;

self_cell::self_cell!(
    /// Entries with their commands, which are decoded once, however many turns they take.
    struct Decoded {
        owner: Vec<QueuedEntry>,
        #[covariant]
        dependent: Commands,
    }
);

/// The entries that share one transaction of the tree, until they are completely applied.
pub struct EntryQueue {
    /// The entries until their first turn.
    new: Vec<QueuedEntry>,
    /// The entries from their first turn to the end of their last.
    decoded: Option<Decoded>,
    /// How many of these are applied.
    applied: usize,
    commands_per_turn: usize,
    /// The fewest commands in a part of a backlog.
    part_commands_min: usize,
    /// The initial voters, in their stored form.
    voters: Vec<u8>,
    /// Whether this turn has worked on `decoded`.
    has_worked: bool,
}

impl EntryQueue {
    pub fn new(config: &ReplicaConfig) -> EntryQueue {
        assert!(config.commands_per_turn <= APPLY_COMMANDS_MAX);
        EntryQueue {
            new: Vec::new(),
            decoded: None,
            applied: 0,
            commands_per_turn: config.commands_per_turn,
            part_commands_min: TURN_COMMANDS_MIN,
            voters: Membership::initial(&config.voters).encode(),
            has_worked: false,
        }
    }

    pub fn is_empty(&self) -> bool {
        self.unapplied().is_empty()
    }

    fn unapplied(&self) -> &[QueuedEntry] {
        match &self.decoded {
            Some(decoded) => &decoded.borrow_owner()[self.applied..],
            None => &self.new,
        }
    }

    /// Returns the entries that are not completely applied.
    pub fn committed(&self) -> impl Iterator<Item = &Committed> {
        self.unapplied().iter().map(|queued| &queued.entry)
    }

    /// Returns the bytes of the batches that are not completely applied.
    pub fn bytes(&self) -> usize {
        self.unapplied()
            .iter()
            .filter_map(QueuedEntry::batch)
            .map(Bytes::len)
            .sum()
    }

    /// Lets the parts of a backlog grow with the writes in flight. Each part wakes every front that has a write in it.
    pub fn fit_parts_to(&mut self, writes_in_flight: usize) {
        self.part_commands_min = (writes_in_flight / PARTS_IN_FLIGHT).max(TURN_COMMANDS_MIN);
    }

    /// Returns how many of these entries one turn may apply: at least one, if there are any.
    ///
    /// With `in_parts`, that is a quarter of them. The clients of these writes then send their next
    /// ones, and the log writes those while the rest is applied; see
    /// docs/internals/decisions/apply.md.
    pub fn turn_len(&self, committed: &VecDeque<Committed>, in_parts: bool) -> usize {
        let mut commands = 0;
        let mut bytes = 0;
        for (taken, entry) in committed.iter().enumerate() {
            let has_part = in_parts
                && taken >= committed.len() / BACKLOG_PARTS
                && commands >= self.part_commands_min;
            if has_part || commands >= self.commands_per_turn || bytes >= TURN_BYTES {
                return taken;
            }
            if let CommittedData::Batch(data) = &entry.data {
                // A batch that cannot be decoded counts as empty; it ends the process anyway.
                commands += Batch::head(data).map_or(0, |(_, count)| count as usize);
                bytes += data.len();
            }
        }
        committed.len()
    }

    /// Adds an entry. The very first entry of a log also stores the initial voters; `has_voters`
    /// says that they are already stored.
    pub fn push(
        &mut self,
        entry: Committed,
        change: Option<CommittedChange>,
        front: Option<FrontId>,
        has_voters: bool,
    ) {
        assert!(self.decoded.is_none(), "earlier entries are being applied");
        if let Some(last) = self.new.last() {
            assert!(last.entry.index < entry.index, "entries are out of order");
            assert!(last.entry.term <= entry.term, "the terms of the log fall");
        }
        let mut queued = QueuedEntry {
            entry,
            conf_state: None,
            roster: None,
            front,
        };
        if let Some(change) = change {
            queued.conf_state = Some(change.conf_state);
            queued.roster = change.roster;
        } else if !has_voters && self.new.is_empty() {
            queued.conf_state = Some(self.voters.clone());
        }
        self.new.push(queued);
    }

    /// Frees the entries if the last turn has completed them.
    pub fn begin_turn(&mut self) {
        self.has_worked = false;
        if self.is_empty()
            && let Some(decoded) = self.decoded.take()
        {
            self.new = decoded.into_owner();
            self.new.clear();
            self.applied = 0;
        }
    }

    /// Returns the commands of the entries that are not completely applied.
    pub fn commands(&mut self) -> Result<&[apply::Entry<'_, ReplyTarget>], Fatal> {
        self.has_worked = true;
        let decoded = match self.decoded.take() {
            Some(decoded) => decoded,
            None => Decoded::try_new(std::mem::take(&mut self.new), |entries| {
                entries.iter().map(QueuedEntry::decode).collect()
            })?,
        };
        Ok(&self.decoded.insert(decoded).borrow_dependent()[self.applied..])
    }

    /// Returns the most expensive request of this turn's entries, formatted for the log; empty if it had none.
    pub fn costliest_request(&self) -> String {
        let decoded = self.decoded.iter().filter(|_| self.has_worked);
        let requests = decoded
            .flat_map(Decoded::borrow_dependent)
            .flat_map(|entry| &entry.commands)
            .filter_map(|command| match &command.action {
                Action::Store(request, kind) => Some((request, kind)),
                Action::Auth(_) | Action::Session(_) | Action::Bump(_) => None,
            });
        let mut text = String::new();
        if let Some((request, kind)) = requests.max_by_key(|(request, _)| estimated_cost(request)) {
            request_summary::describe_command(&mut text, request, &|value| {
                kind.value_of(value).len()
            });
        }
        text
    }

    /// Removes the first `count` entries, which are applied.
    pub fn remove(&mut self, count: usize) {
        self.applied += count;
    }
}

/// Estimates the cost of a request, relative to others. A delete of an interval counts most,
/// because it may delete any number of keys.
fn estimated_cost(request: &Request<'_>) -> usize {
    const INTERVAL: usize = 1 << 40;
    const TXN: usize = INTERVAL / 2;
    const LEASE_END: usize = INTERVAL / 4;
    match request {
        Request::Put(put) => put.key.len() + put.value.len(),
        Request::Append(append) => append.key_len() + append.value.len(),
        Request::Claim(_) => TXN,
        Request::DeleteRange(delete) if !delete.range_end.is_empty() => INTERVAL,
        Request::Txn(txn) => TXN + txn.success.len().max(txn.failure.len()),
        Request::LeaseRevoke(_) | Request::LeaseExpire(_) => LEASE_END,
        _ => 0,
    }
}

impl QueuedEntry {
    fn batch(&self) -> Option<&Bytes> {
        match &self.entry.data {
            CommittedData::Batch(batch) => Some(batch),
            CommittedData::Empty | CommittedData::Change(_) => None,
        }
    }

    fn decode(&self) -> Result<apply::Entry<'_, ReplyTarget>, Fatal> {
        let index = self.entry.index;
        let mut bytes = 0;
        let mut commands = Vec::new();
        if let Some(data) = self.batch() {
            let target = |waiter| ReplyTarget {
                front: self.front,
                waiter: WaiterId(waiter),
            };
            bytes = data.len();
            commands = apply::Command::decode_batch(data, target).map_err(|error| match error {
                DecodeError::Framing(error) => Fatal::Entry { index, error },
                DecodeError::Command(at, error) => Fatal::Command { index, at, error },
            })?;
        }
        Ok(apply::Entry {
            index,
            term: self.entry.term,
            bytes,
            conf_state: self.conf_state.clone(),
            roster: self.roster.clone(),
            commands,
        })
    }
}
