//! Tells two logs apart that have equal terms at equal indexes, as after disks have gone back.
//! `docs/internals/decisions/volumes.md` gives the reasons, and `docs/reference/formats.md` the bytes.

use super::entry::{EntryId, FIRST_ENTRY};
use bytes::Bytes;
use quoin_etcd::pb::{put_element, put_message, put_u64, read_fields};
use quoin_protocol::api::Request;
use quoin_state::apply::{Failure, lineage_in, lineage_record, set_lineage};
use quoin_state::command::{Batch, BatchBuilder, INTERNAL_FRONT, Incarnation};
use quoin_storage::tree::TreeRead;
use std::num::NonZeroU64;

/// The number of terms that a lineage lists.
const TERMS_MAX: usize = 64;

/// The random id of a term.
pub type TermId = NonZeroU64;

/// The first entry of a term.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TermStart {
    /// Its index and term.
    pub entry: EntryId,
    /// The term of the entry before it.
    pub previous_term: u64,
    /// The id that the leader has drawn.
    pub id: TermId,
}

/// The last terms of a log whose leaders have given them ids.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Lineage {
    /// When the first of these leaders started, in milliseconds since 1970.
    pub began_ms: Option<NonZeroU64>,
    /// Terms that start before this index may be missing.
    complete_from: u64,
    /// In the order of the log.
    starts: Vec<TermStart>,
}

impl Lineage {
    /// Reads the lineage of the entries that a store has applied.
    pub fn read(tree: &impl TreeRead, applied: u64) -> Result<Lineage, Failure> {
        Ok(match lineage_record(tree)? {
            None => Lineage::default(),
            Some(record) => Lineage::decode(record).unwrap_or_else(|| Lineage::unknown(applied)),
        })
    }

    /// Returns a lineage that proves nothing about the entries up to `index`.
    pub fn unknown(index: u64) -> Lineage {
        Lineage {
            complete_from: index + 1,
            ..Lineage::default()
        }
    }

    /// Returns the newest term that has an id.
    pub fn newest(&self) -> Option<&TermStart> {
        self.starts.last()
    }

    /// Returns whether [`Lineage::began_ms`] may be the beginning of the log, and not that of an upgrade.
    pub fn may_begin_with_log(&self) -> bool {
        // The first entry has term 1.
        let follows_first_entry = |start: &TermStart| start.previous_term <= FIRST_ENTRY;
        self.complete_from > 0 || self.starts.first().is_some_and(follows_first_entry)
    }

    /// Returns whether both lineages have a term with the same random id.
    pub fn shares_term_with(&self, other: &Lineage) -> bool {
        self.starts.iter().any(|start| other.starts.contains(start))
    }

    /// Adds a term.
    pub fn push(&mut self, start: TermStart) {
        assert!(
            self.newest().is_none_or(|newest| start.follows(newest)),
            "{start:?} does not continue {self:?}"
        );
        if self.starts.len() == TERMS_MAX {
            let dropped = self.starts.remove(0);
            self.complete_from = self.complete_from.max(dropped.entry.index + 1);
        }
        self.starts.push(start);
    }

    /// Follows the log, in which these entries, each a term and its data, replace all after `previous`.
    pub(super) fn follow<'e>(
        &mut self,
        mut previous: EntryId,
        entries: impl Iterator<Item = (u64, &'e [u8])>,
    ) {
        let is_replaced = |start: &mut TermStart| start.entry.index > previous.index;
        while self.starts.pop_if(is_replaced).is_some() {}
        for (index, (term, data)) in (previous.index + 1..).zip(entries) {
            let entry = EntryId { index, term };
            if term != previous.term
                && let Some(lineage) = Lineage::of_entry(entry, data)
            {
                *self = lineage;
            }
            previous = entry;
        }
    }

    /// Returns the data of the entry with which the leader `member` stores this lineage.
    pub(super) fn to_entry(&self, member: u64) -> Bytes {
        let boot = self.newest().map_or(0, |start| start.id.get());
        internal_batch(Incarnation { member, boot }, &set_lineage(&self.encode()))
    }

    /// Returns the lineage that an entry stores, if it is the first of its term.
    pub(super) fn of_entry(entry: EntryId, data: &[u8]) -> Option<Lineage> {
        let command = Batch::decode(data).ok()?.commands().next()?;
        let lineage = Lineage::decode(lineage_in(&command.request().ok()?)?)?;
        (lineage.newest()?.entry == entry).then_some(lineage)
    }

    fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        put_u64(&mut out, 1, self.began_ms.map_or(0, NonZeroU64::get));
        put_u64(&mut out, 2, self.complete_from);
        for start in &self.starts {
            put_message(&mut out, 3, |out| {
                put_u64(out, 1, start.entry.index);
                put_u64(out, 2, start.entry.term);
                put_u64(out, 3, start.previous_term);
                put_u64(out, 4, start.id.get());
            });
        }
        out
    }

    fn decode(message: &[u8]) -> Option<Lineage> {
        let mut lineage = Lineage::default();
        read_fields(message, |field, value| {
            match field {
                1 => lineage.began_ms = NonZeroU64::new(value.number()?),
                2 => lineage.complete_from = lineage.complete_from.max(value.number()?),
                3 => {
                    let start = TermStart::decode(value.bytes()?)?;
                    let fits = lineage.newest().is_none_or(|newest| start.follows(newest));
                    fits.then(|| lineage.push(start))?;
                }
                _ => {}
            }
            Some(())
        })?;
        Some(lineage)
    }
}

impl TermStart {
    fn follows(&self, earlier: &TermStart) -> bool {
        self.entry.index > earlier.entry.index && self.entry.term > earlier.entry.term
    }

    fn decode(message: &[u8]) -> Option<TermStart> {
        let numbers = quoin_etcd::pb::numbers_of(message, [1, 2, 3, 4]).ok()?;
        let [index, term, previous_term, id] = numbers.map(|number| u64::try_from(number).ok());
        Some(TermStart {
            entry: EntryId {
                index: index?,
                term: term?,
            },
            previous_term: previous_term?,
            id: TermId::new(id?)?,
        })
    }
}

/// Returns the data of an entry with one command of a member's own.
pub fn internal_batch(incarnation: Incarnation, request: &Request<'_>) -> Bytes {
    let mut batch = BatchBuilder::new(incarnation, INTERNAL_FRONT, usize::MAX, 1);
    let pushed = batch.push_request(0, request, None);
    assert!(pushed.is_ok(), "a batch holds one command");
    batch.take().expect("it has a command").bytes
}

/// What another member needs to compare its log with this one.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct LogSummary {
    /// The lineage of the entries up to `last`.
    pub lineage: Lineage,
    /// The last entry.
    pub last: EntryId,
    /// The index of the last entry that is known to be committed.
    pub committed: u64,
}

impl LogSummary {
    /// Returns the first index at which the two logs provably have different entries.
    pub fn first_difference(&self, other: &LogSummary) -> Option<u64> {
        let starts = [
            self.first_start_missing_in(other),
            other.first_start_missing_in(self),
        ];
        let indexes = starts.into_iter().flatten().map(|start| start.entry.index);
        indexes.min()
    }

    fn first_start_missing_in(&self, other: &LogSummary) -> Option<&TermStart> {
        let known = other.lineage.complete_from..=other.last.index;
        self.lineage.starts.iter().find(|start| {
            known.contains(&start.entry.index) && !other.lineage.starts.contains(start)
        })
    }

    /// Returns the first index at which the two logs have committed different entries. That cannot
    /// happen unless a disk has gone back, or was copied.
    pub fn fork(&self, other: &LogSummary) -> Option<u64> {
        let committed = self.committed.min(other.committed);
        self.first_difference(other)
            .filter(|index| *index <= committed)
    }

    /// Returns an index at which another log differs from this one in a way that Raft cannot resolve.
    pub fn conflict_with(&self, other: &LogSummary) -> Option<u64> {
        let committed = self
            .first_difference(other)
            .filter(|index| *index <= self.committed);
        committed.or_else(|| self.first_reused_term(other))
    }

    /// Returns the index at which `other` starts its first term that has another id in this log.
    fn first_reused_term(&self, other: &LogSummary) -> Option<u64> {
        let is_reused = |theirs: &&TermStart| {
            let mut own = self.lineage.starts.iter();
            own.any(|own| own.entry.term == theirs.entry.term && own.id != theirs.id)
        };
        let reused = other.lineage.starts.iter().find(is_reused)?;
        Some(reused.entry.index)
    }

    /// Returns the id of the term that starts at this index.
    pub fn id_at(&self, index: u64) -> Option<TermId> {
        let mut starts = self.lineage.starts.iter();
        let start = starts.find(|start| start.entry.index == index)?;
        Some(start.id)
    }

    /// Returns whether this log has provably committed all entries of `other`.
    pub fn contains(&self, other: &LogSummary) -> bool {
        let term = other.last.term;
        let starts = &self.lineage.starts;
        let newest = other.lineage.newest();
        let Some(at) = starts.iter().position(|start| Some(start) == newest) else {
            return false;
        };
        // A term without an id may lie between two that have one.
        let end_of_term = match starts.get(at + 1) {
            Some(next) => (next.previous_term == term).then(|| next.entry.index.saturating_sub(1)),
            None => (self.last.term == term).then_some(self.last.index),
        };
        starts[at].entry.term == term
            && end_of_term.is_some_and(|end| other.last.index <= end.min(self.committed))
    }

    /// Returns the summary as a protobuf message.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        put_element(&mut out, 1, &self.lineage.encode());
        put_u64(&mut out, 2, self.last.index);
        put_u64(&mut out, 3, self.last.term);
        put_u64(&mut out, 4, self.committed);
        out
    }

    /// Decodes the result of [`LogSummary::encode`].
    pub fn decode(message: &[u8]) -> Option<LogSummary> {
        let mut summary = LogSummary::default();
        read_fields(message, |field, value| {
            match field {
                1 => summary.lineage = Lineage::decode(value.bytes()?)?,
                2 => summary.last.index = value.number()?,
                3 => summary.last.term = value.number()?,
                4 => summary.committed = value.number()?,
                _ => {}
            }
            Some(())
        })?;
        Some(summary)
    }
}

#[cfg(test)]
mod tests;
