//! Sessions, with which clients make each write happen once. docs/reference/protocol.md has the rules,
//! and docs/internals/decisions/sessions.md the reasons.

mod command;
mod eviction;
mod kept_result;
mod record;

pub use command::SessionCommand;

use super::envelope::{Envelope, SessionTag};
use super::execute::allowance;
use super::failure::Failure;
use super::outcome::{Outcome, OutcomeKind, SessionReply};
use super::replicated_limits::{RESULT_BYTES_MAX, SESSIONS_COST_MAX};
use crate::limits;
use eviction::Eviction;
use quoin_protocol::api::Error;
use quoin_protocol::wire::OwnWrites;
use quoin_storage::mvcc::state::{self, StateKind};
use quoin_storage::mvcc::{self, Meta};
use quoin_storage::tree::{TreeRead, TreeWrite};
use record::Record;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

/// A response that takes more of a budget than this is too long to keep when it is encoded.
const RESULT_BUDGET: usize = 8 * RESULT_BYTES_MAX;

/// Decoded results take about this many times their stored size.
const DECODED_SIZE_FACTOR: usize = 2;

/// The sessions that one transaction of the tree uses. Each is read and written once, not for each write.
#[derive(Debug, Default)]
pub struct Sessions {
    used: BTreeMap<u64, Record>,
    /// The cost of all sessions as the tree has it; `None` until one is used.
    stored_cost: Option<u64>,
    cost: u64,
    buffer: Vec<u8>,
}

/// What a session request gets.
enum Choice {
    /// The session with this id.
    Session(u64),
    /// Nothing, but a request with another number may succeed.
    SendAgain,
    /// Nothing, because a copy of the client has used the session.
    UsedByCopy,
}

impl Sessions {
    /// Lets `execute` run or continue a write, with a budget as in [`super::execute()`]. A write of a session
    /// runs only in order, and its result is kept.
    #[inline]
    pub fn write<T: TreeWrite>(
        &mut self,
        tree: &mut T,
        meta: &mut Meta,
        envelope: &Envelope<'_>,
        budget: &mut usize,
        execute: impl FnOnce(&mut T, &mut Meta, &mut usize) -> Result<Option<Outcome>, Failure>,
    ) -> Result<Option<Outcome>, Failure> {
        let Some(tag) = &envelope.tag else {
            return execute(tree, meta, budget);
        };
        self.read_cost(tree)?;
        let user = envelope.checked_user();
        let found = find(&mut self.used, tree, tag.session)?;
        let Some(record) = found.filter(|it| it.is_open_to(user) && it.is_next(tag.ticket)) else {
            return Ok(Some(send_again().at(meta.revision)));
        };

        // Budgets differ between members, and what is kept must not.
        let granted = (*budget).max(limits::RESPONSE_BYTES_KEPT + RESULT_BUDGET);
        let mut left = granted;
        let Some(outcome) = execute(tree, meta, &mut left)? else {
            return Ok(None);
        };
        let response_bytes = granted - left;
        let too_large = OutcomeKind::Failed(Error::ResponseTooLarge).at(outcome.revision);

        let kept = if response_bytes <= RESULT_BUDGET {
            &outcome
        } else {
            &too_large
        };
        self.cost -= record.head.cost();
        record.advance(tag.ticket, entry_index(meta), user);
        record.forget_below(tree, tag.ticket.oldest())?;
        record.keep(tree, tag, kept, &mut self.buffer)?;
        self.cost += record.head.cost();
        self.evict_if_full(tree, meta, tag)?;

        if response_bytes > allowance(*budget) {
            return Ok(Some(too_large));
        }
        *budget -= response_bytes;
        Ok(Some(outcome))
    }

    /// Executes a command that concerns a session itself.
    pub fn execute(
        &mut self,
        tree: &mut impl TreeWrite,
        meta: &Meta,
        envelope: &Envelope<'_>,
        command: &SessionCommand,
        budget: &mut usize,
    ) -> Result<Outcome, Failure> {
        let Some(tag) = envelope.tag.filter(|tag| tag.ticket.number() > 0) else {
            return Ok(send_again().at(meta.revision));
        };
        self.read_cost(tree)?;
        let user = envelope.checked_user();
        let kind = match command {
            SessionCommand::Attach { new_id, own_writes } => {
                match self.choose(tree, &tag, user, *new_id, own_writes.as_ref())? {
                    Choice::Session(session) => {
                        self.attach(tree, meta, &SessionTag { session, ..tag }, user, budget)?
                    }
                    Choice::SendAgain => send_again(),
                    Choice::UsedByCopy => no_session(),
                }
            }
            SessionCommand::Close => {
                self.close(tree, &tag, user)?;
                no_session()
            }
        };
        Ok(kind.at(meta.revision))
    }

    /// Decides which session a request gets. Opens one with `new_id` if the user has none of that tag.
    fn choose(
        &mut self,
        tree: &impl TreeRead,
        tag: &SessionTag,
        user: &str,
        new_id: u64,
        own_writes: Option<&OwnWrites>,
    ) -> Result<Choice, mvcc::Error> {
        let found = find(&mut self.used, tree, tag.session)?;
        let Some(record) = found.filter(|it| it.is_open_to(user)) else {
            return self.open(tree, new_id);
        };
        // A member that was frozen may also propose a request that the client has long replaced. Nobody
        // waits for the reply to that one.
        let is_late = record.has_passed(tag.ticket);
        Ok(match own_writes {
            Some(own) if is_late || record.has_foreign_write(own) => Choice::UsedByCopy,
            None if is_late => Choice::SendAgain,
            Some(_) | None => Choice::Session(tag.session),
        })
    }

    fn open(&mut self, tree: &impl TreeRead, id: u64) -> Result<Choice, mvcc::Error> {
        if find(&mut self.used, tree, id)?.is_some() {
            return Ok(Choice::SendAgain);
        }
        let record = Record::new(id);
        self.cost += record.head.cost();
        self.used.insert(id, record);
        Ok(Choice::Session(id))
    }

    /// Makes the session refuse all lower numbers, and returns its results.
    fn attach(
        &mut self,
        tree: &mut impl TreeWrite,
        meta: &Meta,
        tag: &SessionTag,
        user: &str,
        budget: &mut usize,
    ) -> Result<OutcomeKind, mvcc::Error> {
        let record = self.used.get_mut(&tag.session).expect("it was chosen");
        self.cost -= record.head.cost();
        record.advance(tag.ticket, entry_index(meta), user);
        self.cost += record.head.cost();

        // The budget also bounds the work of a turn.
        let response_bytes = DECODED_SIZE_FACTOR * record.head.result_bytes as usize;
        let kind = if response_bytes <= allowance(*budget) {
            *budget -= response_bytes;
            OutcomeKind::Session(Box::new(SessionReply {
                session: tag.session,
                results: record.results(tree)?,
            }))
        } else {
            OutcomeKind::Failed(Error::TooManyRequests)
        };
        self.evict_if_full(tree, meta, tag)?;
        Ok(kind)
    }

    fn close(
        &mut self,
        tree: &mut impl TreeWrite,
        tag: &SessionTag,
        user: &str,
    ) -> Result<(), mvcc::Error> {
        if let Some(record) = find(&mut self.used, tree, tag.session)?
            && record.is_open_to(user)
            && !record.has_passed(tag.ticket)
        {
            self.cost -= record.head.cost();
            record.close(tree)?;
            self.cost += record.head.cost();
        }
        Ok(())
    }

    /// Writes the sessions to the tree. This must precede the commit of the transaction.
    pub fn store(&mut self, tree: &mut impl TreeWrite) -> Result<(), mvcc::Error> {
        for record in std::mem::take(&mut self.used).values() {
            record.store(tree)?;
        }
        match self.stored_cost.take() {
            Some(stored) if stored != self.cost => {
                state::put(tree, StateKind::SESSION, b"", &self.cost.to_le_bytes())
            }
            _ => Ok(()),
        }
    }

    /// Forgets all sessions.
    pub(super) fn clear(&mut self, tree: &mut impl TreeWrite) -> Result<(), mvcc::Error> {
        self.begin_eviction(tree)?.remove_all(tree)?;
        self.cost = 0;
        Ok(())
    }

    #[inline]
    fn evict_if_full(
        &mut self,
        tree: &mut impl TreeWrite,
        meta: &Meta,
        tag: &SessionTag,
    ) -> Result<(), mvcc::Error> {
        if self.cost > SESSIONS_COST_MAX {
            let eviction = self.begin_eviction(tree)?;
            self.cost = eviction.free_space(tree, tag.version, entry_index(meta))?;
        }
        Ok(())
    }

    #[cold]
    fn begin_eviction(&mut self, tree: &mut impl TreeWrite) -> Result<Eviction, mvcc::Error> {
        self.store(tree)?;
        self.read_cost(tree)?;
        Eviction::begin(tree, self.cost)
    }

    #[inline]
    fn read_cost(&mut self, tree: &impl TreeRead) -> Result<(), mvcc::Error> {
        if self.stored_cost.is_none() {
            let stored = state::get(tree, StateKind::SESSION, b"")?.and_then(<[u8]>::first_chunk);
            self.cost = stored.copied().map_or(0, u64::from_le_bytes);
            self.stored_cost = Some(self.cost);
        }
        Ok(())
    }
}

/// Refuses a command that is out of order. The protocol has one error for "not executed; send it again on
/// this connection", which is named after its most frequent cause.
fn send_again() -> OutcomeKind {
    OutcomeKind::Failed(Error::LeaderChanged)
}

/// Returns the reply which says that the client cannot use its session any more.
fn no_session() -> OutcomeKind {
    OutcomeKind::Session(Box::new(SessionReply {
        session: 0,
        results: Vec::new(),
    }))
}

/// Returns the index of the entry that is being applied.
#[inline]
fn entry_index(meta: &Meta) -> u64 {
    meta.applied_index + 1
}

/// Returns a session, which is read from the tree at its first use.
#[inline]
fn find<'u>(
    used: &'u mut BTreeMap<u64, Record>,
    tree: &impl TreeRead,
    id: u64,
) -> Result<Option<&'u mut Record>, mvcc::Error> {
    Ok(match used.entry(id) {
        Entry::Occupied(found) => Some(found.into_mut()),
        Entry::Vacant(place) => Record::load(tree, id)?.map(|record| place.insert(record)),
    })
}
