//! What the store keeps of one session. docs/reference/formats.md describes the bytes.

use super::kept_result::{INLINE_BYTES_MAX, KeptReply, KeptResult, NO_ERROR};
use crate::apply::envelope::SessionTag;
use crate::apply::outcome::{Outcome, OutcomeKind};
use crate::apply::replicated_limits::{RESULT_BYTES_MAX, SESSION_BYTES_MAX, SESSION_COST};
use quoin_protocol::api::{self, AddResponse, Header, Response};
use quoin_protocol::wire::{self, Decoded, FrameDecoder, OwnWrites, Ticket};
use quoin_storage::mvcc::Error;
use quoin_storage::mvcc::state::{self, StateKind};
use quoin_storage::tree::{TreeId, TreeRead, TreeWrite};
use std::collections::BTreeSet;
use std::num::NonZeroU64;

/// The last number of a closed session. No ticket has a higher one, so nothing is executed after it.
const CLOSED: u64 = u64::MAX;
/// The id in a kept reply. A front replaces it by the ticket.
const KEPT_REPLY_ID: u64 = 1;

/// The fixed fields of a record.
#[derive(Debug, Clone, Copy, Default)]
pub struct Head {
    /// The number of the last write or session request that was executed.
    pub last: u64,
    /// The index of its entry.
    pub used_at: u64,
    /// The length of the results, with the replies that are stored beside them.
    pub result_bytes: u32,
    user_bytes: u16,
}

impl Head {
    /// Returns the head of a stored record, and the rest.
    pub fn decode(bytes: &[u8]) -> Option<(Head, &[u8])> {
        let (last, rest) = bytes.split_first_chunk()?;
        let (used_at, rest) = rest.split_first_chunk()?;
        let (result_bytes, rest) = rest.split_first_chunk()?;
        let (user_bytes, rest) = rest.split_first_chunk()?;
        let head = Head {
            last: u64::from_le_bytes(*last),
            used_at: u64::from_le_bytes(*used_at),
            result_bytes: u32::from_le_bytes(*result_bytes),
            user_bytes: u16::from_le_bytes(*user_bytes),
        };
        Some((head, rest))
    }

    /// Returns whether the client has closed the session.
    pub fn is_closed(&self) -> bool {
        self.last == CLOSED
    }

    /// Returns what the session counts against the limit of all.
    #[inline]
    pub fn cost(&self) -> u64 {
        SESSION_COST + u64::from(self.result_bytes) + u64::from(self.user_bytes)
    }
}

/// Returns the length of the replies that are stored beside a record, given what follows its head.
pub fn long_reply_bytes(head: &Head, rest: &[u8]) -> u64 {
    let inline_bytes = rest.len().saturating_sub(head.user_bytes.into());
    u64::from(head.result_bytes).saturating_sub(inline_bytes as u64)
}

/// A session.
#[derive(Debug, Default)]
pub struct Record {
    id: u64,
    pub head: Head,
    /// Empty if it was only used while authentication was disabled.
    user: Vec<u8>,
    results: Vec<u8>,
    /// The results before this offset are no longer kept.
    start: usize,
    /// The nonce whose entry ends `results`, if one does.
    last_nonce: Option<NonZeroU64>,
}

impl Record {
    /// Returns a session without writes.
    pub fn new(id: u64) -> Record {
        Record {
            id,
            ..Record::default()
        }
    }

    /// Reads a session, if the store has it.
    pub fn load(tree: &impl TreeRead, id: u64) -> Result<Option<Record>, Error> {
        let decode = |bytes| {
            let (head, rest) = Head::decode(bytes)?;
            let (user, kept) = rest.split_at_checked(head.user_bytes.into())?;
            // About as many results will be added as there are.
            let mut results = Vec::with_capacity(2 * kept.len());
            results.extend_from_slice(kept);
            Some(Record {
                id,
                head,
                user: user.to_vec(),
                results,
                start: 0,
                last_nonce: KeptResult::all(kept).last().and_then(|it| it.as_nonce()),
            })
        };
        let stored = state::get(tree, StateKind::SESSION, &id.to_be_bytes())?;
        stored
            .map(|bytes| decode(bytes).ok_or_else(|| damaged(id)))
            .transpose()
    }

    /// Writes the session.
    pub fn store(&self, tree: &mut impl TreeWrite) -> Result<(), Error> {
        let Head {
            last,
            used_at,
            result_bytes,
            user_bytes,
        } = self.head;
        let parts: [&[u8]; 6] = [
            &last.to_le_bytes(),
            &used_at.to_le_bytes(),
            &result_bytes.to_le_bytes(),
            &user_bytes.to_le_bytes(),
            &self.user,
            &self.results[self.start..],
        ];
        state::put(
            tree,
            StateKind::SESSION,
            &self.id.to_be_bytes(),
            &parts.concat(),
        )
    }

    /// Removes the session and its results from the store.
    pub fn remove(mut self, tree: &mut impl TreeWrite) -> Result<(), Error> {
        self.forget_below(tree, u64::MAX)?;
        state::remove(tree, StateKind::SESSION, &self.id.to_be_bytes()).map(drop)
    }

    /// Returns whether this user may use the session; the name is empty while authentication is disabled.
    #[inline]
    pub fn is_open_to(&self, user: &str) -> bool {
        user.is_empty() || self.user.is_empty() || self.user == user.as_bytes()
    }

    /// Returns whether the session has executed the number of a ticket, or a higher one.
    #[inline]
    pub fn has_passed(&self, ticket: Ticket) -> bool {
        ticket.number() <= self.head.last
    }

    /// Returns whether a write is in order: it has the next number, or its client waits for no earlier one.
    #[inline]
    pub fn is_next(&self, ticket: Ticket) -> bool {
        let may_leave_gap = ticket.oldest() == ticket.number();
        !self.has_passed(ticket) && (ticket.number() == self.head.last + 1 || may_leave_gap)
    }

    /// Returns whether a copy of the client has written with a number whose result the client needs, or a
    /// later one.
    pub fn has_foreign_write(&self, own: &OwnWrites) -> bool {
        let own_nonces = BTreeSet::from_iter(&own.nonces);
        KeptResult::all(&self.results[self.start..])
            .skip_while(|result| result.ticket.number() < own.oldest)
            .filter_map(|result| result.as_nonce())
            .any(|nonce| !own_nonces.contains(&nonce.get()))
    }

    /// Drops all results, and refuses all later commands. The record stays until its space is needed, so
    /// that a copy of the client does not take the session for an evicted one.
    pub fn close(&mut self, tree: &mut impl TreeWrite) -> Result<(), Error> {
        self.head.last = CLOSED;
        self.forget_below(tree, CLOSED)
    }

    /// Records that the entry at `index` has executed a frame of this user.
    #[inline]
    pub fn advance(&mut self, ticket: Ticket, index: u64, user: &str) {
        assert!(
            ticket.number() > self.head.last,
            "a number was executed twice"
        );
        self.head.last = ticket.number();
        self.head.used_at = index;
        if self.user.is_empty() && !user.is_empty() {
            self.user = user.into();
            self.head.user_bytes =
                u16::try_from(user.len()).expect("it is part of an auth context");
        }
    }

    /// Drops the results with lower numbers.
    #[inline]
    pub fn forget_below(&mut self, tree: &mut impl TreeWrite, number: u64) -> Result<(), Error> {
        while let Some((result, rest)) = KeptResult::split_first(&self.results[self.start..])
            && result.ticket.number() < number
        {
            if let KeptReply::Long { .. } = result.reply {
                self.remove_long_reply(tree, result.ticket)?;
            }
            self.head.result_bytes -= result.stored_bytes();
            self.start = self.results.len() - rest.len();
        }
        if self.start == self.results.len() {
            self.last_nonce = None;
        }
        Ok(())
    }

    /// Replaces each long reply by the error which says that the write was applied.
    pub fn drop_long_replies(&mut self, tree: &mut impl TreeWrite) -> Result<(), Error> {
        let mut shortened = Vec::new();
        for mut result in KeptResult::all(&self.results[self.start..]) {
            if let KeptReply::Long { .. } = result.reply {
                self.remove_long_reply(tree, result.ticket)?;
                result.error = api::Error::ResponseTooLarge.code();
                result.reply = KeptReply::Inline(&[]);
            }
            result.encode(&mut shortened);
        }
        self.head.result_bytes = shortened.len() as u32;
        self.results = shortened;
        self.start = 0;
        Ok(())
    }

    /// Adds the result of a write. `frame` is a buffer.
    #[inline]
    pub fn keep(
        &mut self,
        tree: &mut impl TreeWrite,
        tag: &SessionTag,
        outcome: &Outcome,
        frame: &mut Vec<u8>,
    ) -> Result<(), Error> {
        let mut error = NO_ERROR;
        let reply = match self.encode_reply(&outcome.kind, frame) {
            Ok(()) if frame.len() <= INLINE_BYTES_MAX => KeptReply::Inline(frame),
            Ok(()) => {
                let name = self.reply_name(tag.ticket);
                state::put(tree, StateKind::SESSION_REPLY, &name, frame)?;
                KeptReply::Long { bytes: frame.len() }
            }
            Err(failure) => {
                error = failure.code();
                KeptReply::Inline(&[])
            }
        };
        let result = KeptResult {
            ticket: tag.ticket,
            revision: outcome.revision,
            error,
            reply,
        };
        self.append(result, tag.nonce());
        Ok(())
    }

    /// Appends a result. Consecutive ones with the same nonce share the entry for that.
    #[inline]
    fn append(&mut self, result: KeptResult<'_>, nonce: Option<NonZeroU64>) {
        let nonce_entry = nonce.map(KeptResult::nonce_entry);
        if let Some(shared) = nonce_entry
            && nonce == self.last_nonce
        {
            let bytes = shared.stored_bytes();
            self.results.truncate(self.results.len() - bytes as usize);
            self.head.result_bytes -= bytes;
        }
        for entry in [Some(result), nonce_entry].iter().flatten() {
            entry.encode(&mut self.results);
            self.head.result_bytes += entry.stored_bytes();
        }
        self.last_nonce = nonce;
    }

    /// Writes the reply to keep into `frame`, or returns the error to keep instead.
    #[inline]
    fn encode_reply(&self, kind: &OutcomeKind, frame: &mut Vec<u8>) -> Result<(), api::Error> {
        frame.clear();
        let response = match kind {
            OutcomeKind::Done(response) => response,
            OutcomeKind::HeaderOnly => return Ok(()),
            OutcomeKind::Failed(error) => return Err(*error),
            OutcomeKind::Denied(_) | OutcomeKind::Unchecked(_) | OutcomeKind::Session(_) => {
                unreachable!("no execution of a write ends so")
            }
        };
        // A frame would make the record of a pipeline of adds four times as long.
        if let Response::Add(add) = &**response {
            frame.extend_from_slice(&add.sum.to_le_bytes());
            return Ok(());
        }
        // Short replies are always kept, because the number of open writes bounds them.
        let bytes_left = SESSION_BYTES_MAX.saturating_sub(self.head.result_bytes as usize);
        let bytes_max = bytes_left.clamp(INLINE_BYTES_MAX, RESULT_BYTES_MAX);
        match wire::encode_response(&Header::default(), response, KEPT_REPLY_ID, frame) {
            Ok(()) if frame.len() <= bytes_max => Ok(()),
            _ => Err(api::Error::ResponseTooLarge),
        }
    }

    /// Returns the kept results, in order.
    pub fn results(&self, tree: &impl TreeRead) -> Result<Vec<(Ticket, Outcome)>, Error> {
        let mut outcomes = Vec::new();
        let entries = KeptResult::all(&self.results[self.start..]);
        for result in entries.filter(|it| it.as_nonce().is_none()) {
            let kind = self.decode_result(tree, &result)?;
            outcomes.push((result.ticket, kind.at(result.revision)));
        }
        Ok(outcomes)
    }

    fn decode_result(
        &self,
        tree: &impl TreeRead,
        result: &KeptResult<'_>,
    ) -> Result<OutcomeKind, Error> {
        if result.error != NO_ERROR {
            let error = api::Error::from_code(result.error).ok_or_else(|| damaged(self.id))?;
            return Ok(OutcomeKind::Failed(error));
        }
        let frame = match result.reply {
            KeptReply::Inline([]) => return Ok(OutcomeKind::HeaderOnly),
            KeptReply::Inline(frame) => frame,
            KeptReply::Long { .. } => {
                let name = self.reply_name(result.ticket);
                state::get(tree, StateKind::SESSION_REPLY, &name)?
                    .ok_or_else(|| damaged(self.id))?
            }
        };
        Ok(match decode_reply(frame) {
            Some(response) => OutcomeKind::Done(response),
            // It exceeds the limits of the protocol, so no client could decode it either.
            None => OutcomeKind::Failed(api::Error::ResponseTooLarge),
        })
    }

    fn remove_long_reply(&self, tree: &mut impl TreeWrite, ticket: Ticket) -> Result<(), Error> {
        state::remove(tree, StateKind::SESSION_REPLY, &self.reply_name(ticket))?;
        Ok(())
    }

    fn reply_name(&self, ticket: Ticket) -> [u8; 16] {
        (u128::from(self.id) << 64 | u128::from(ticket.number())).to_be_bytes()
    }
}

fn decode_reply(bytes: &[u8]) -> Option<Box<Response>> {
    // No frame is as short as a sum.
    if let Ok(sum) = <[u8; 8]>::try_from(bytes) {
        let add = AddResponse::new(i64::from_le_bytes(sum));
        return Some(Box::new(Response::Add(add)));
    }
    let Ok(Decoded::Frame { frame, .. }) = FrameDecoder::replies(RESULT_BYTES_MAX).decode(bytes)
    else {
        return None;
    };
    let (_header, reply) = wire::decode_reply(&frame).ok()?;
    reply.to_response().map(Box::new)
}

fn damaged(id: u64) -> Error {
    Error::corrupt(TreeId::State, &id.to_be_bytes(), "the record of no session")
}
