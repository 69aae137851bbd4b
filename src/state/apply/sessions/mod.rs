//! Sessions, with which clients make each write happen once. docs/reference/protocol.md has the rules,
//! and docs/internals/decisions/sessions.md the reasons.

mod eviction;
mod record;

use super::envelope::{Envelope, SessionTag};
use super::execute::allowance;
use super::failure::Failure;
use super::outcome::{Outcome, OutcomeKind, SessionReply};
use super::replicated_limits::{RESULT_BYTES_MAX, SESSIONS_COST_KEPT, SESSIONS_COST_MAX};
use crate::limits;
use quoin_protocol::api::Error;
use quoin_storage::mvcc::state::{self, StateKind};
use quoin_storage::mvcc::{self, Meta};
use quoin_storage::tree::{TreeRead, TreeWrite};
use record::Record;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

/// A response that takes more of a budget than this is too long to keep when it is encoded.
const RESULT_BUDGET: usize = 8 * RESULT_BYTES_MAX;

/// The error of a command whose number is not the next one. It tells clients to send the write again.
const OUT_OF_ORDER: Error = Error::LeaderChanged;

/// The sessions that one transaction of the tree uses. Each is read and written once, not for each write.
#[derive(Debug, Default)]
pub struct Sessions {
    used: BTreeMap<u64, Record>,
    /// The cost of all sessions as the tree has it; `None` until one is used.
    stored_cost: Option<u64>,
    cost: u64,
    buffer: Vec<u8>,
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
        let Some(SessionTag { session, ticket }) = envelope.tag else {
            return execute(tree, meta, budget);
        };
        self.read_cost(tree)?;
        let (user, number) = (envelope.checked_user(), ticket.number());
        let is_next = |last: u64| number == last + 1 || number > last && ticket.oldest() == number;
        let found = find(&mut self.used, tree, session)?;
        let Some(record) = found.filter(|it| it.is_open_to(user) && is_next(it.head.last)) else {
            return Ok(Some(OutcomeKind::Failed(OUT_OF_ORDER).at(meta.revision)));
        };
        // Budgets differ between members, and what is kept must not.
        let granted = (*budget).max(limits::RESPONSE_BYTES_KEPT + RESULT_BUDGET);
        let mut left = granted;
        let Some(mut outcome) = execute(tree, meta, &mut left)? else {
            return Ok(None);
        };
        let (bytes, too_large) = (
            granted - left,
            OutcomeKind::Failed(Error::ResponseTooLarge).at(outcome.revision),
        );
        self.cost -= record.head.cost();
        record.advance(ticket, meta.applied_index + 1, user);
        record.forget_below(tree, ticket.oldest())?;
        let kept = if bytes <= RESULT_BUDGET {
            &outcome
        } else {
            &too_large
        };
        record.keep(tree, ticket, kept, &mut self.buffer)?;
        self.cost += record.head.cost();
        match bytes <= allowance(*budget) {
            true => *budget -= bytes,
            false => outcome = too_large,
        }
        self.limit(tree)?;
        Ok(Some(outcome))
    }

    /// Executes a session request. If the store does not know the session, it opens the `fresh` one.
    pub fn resume(
        &mut self,
        tree: &mut impl TreeWrite,
        meta: &Meta,
        envelope: &Envelope<'_>,
        fresh: u64,
        budget: &mut usize,
    ) -> Result<Outcome, Failure> {
        let refused = |error| Ok(OutcomeKind::Failed(error).at(meta.revision));
        let Some(SessionTag {
            mut session,
            ticket,
        }) = envelope.tag.filter(|tag| tag.ticket.number() > 0)
        else {
            return refused(OUT_OF_ORDER);
        };
        self.read_cost(tree)?;
        let user = envelope.checked_user();
        if !find(&mut self.used, tree, session)?.is_some_and(|it| it.is_open_to(user)) {
            if find(&mut self.used, tree, fresh)?.is_some() {
                return refused(OUT_OF_ORDER);
            }
            session = fresh;
            self.cost += self
                .used
                .entry(session)
                .or_insert(Record::new(session))
                .head
                .cost();
        }
        // A member that was frozen may propose a request that the client has long replaced.
        let Some(record) = self
            .used
            .get_mut(&session)
            .filter(|it| ticket.number() > it.head.last)
        else {
            return refused(OUT_OF_ORDER);
        };
        self.cost -= record.head.cost();
        record.advance(ticket, meta.applied_index + 1, user);
        self.cost += record.head.cost();
        // The budget also bounds the work of a turn. Decoded results take about twice their stored size.
        let bytes = 2 * record.head.result_bytes as usize;
        let results = (bytes <= allowance(*budget))
            .then(|| record.results(tree))
            .transpose()?;
        self.limit(tree)?;
        let Some(results) = results else {
            return refused(Error::TooManyRequests);
        };
        *budget -= bytes;
        Ok(OutcomeKind::Session(Box::new(SessionReply { session, results })).at(meta.revision))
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
        self.evict(tree, None)
    }

    #[inline]
    fn limit(&mut self, tree: &mut impl TreeWrite) -> Result<(), mvcc::Error> {
        match self.cost > SESSIONS_COST_MAX {
            true => self.evict(tree, Some(self.cost - SESSIONS_COST_KEPT)),
            false => Ok(()),
        }
    }

    /// Forgets sessions of at least this cost, or all.
    #[cold]
    fn evict(&mut self, tree: &mut impl TreeWrite, cost: Option<u64>) -> Result<(), mvcc::Error> {
        self.store(tree)?;
        self.read_cost(tree)?;
        let mut sessions = eviction::all(tree)?;
        assert_eq!(
            self.cost,
            sessions.iter().map(|(_, head)| head.cost()).sum::<u64>(),
            "the cost of the sessions"
        );
        if let Some(cost) = cost {
            eviction::choose(&mut sessions, cost);
        }
        for (id, head) in sessions {
            Record::load(tree, id)?
                .expect("it was just listed")
                .remove(tree)?;
            self.cost -= head.cost();
        }
        Ok(())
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
