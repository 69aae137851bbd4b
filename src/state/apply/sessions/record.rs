//! What the store keeps of one session. docs/reference/formats.md describes the bytes.

use crate::apply::outcome::{Outcome, OutcomeKind};
use crate::apply::replicated_limits::{RESULT_BYTES_MAX, SESSION_BYTES_MAX, SESSION_COST};
use quoin_protocol::api::{self, Header, Response};
use quoin_protocol::wire::{self, Decoded, FrameDecoder, Ticket};
use quoin_storage::mvcc::Error;
use quoin_storage::mvcc::state::{self, StateKind};
use quoin_storage::tree::{TreeId, TreeRead, TreeWrite};

/// A record is rewritten for each batch of writes, so longer replies are stored beside it.
const INLINE_BYTES_MAX: usize = 256;
const RESULT_HEADER: usize = 22;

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

    /// Returns what the session counts against the limit of all.
    #[inline]
    pub fn cost(&self) -> u64 {
        SESSION_COST + u64::from(self.result_bytes) + u64::from(self.user_bytes)
    }
}

/// The result of a write, within a record.
struct Kept<'r> {
    ticket: Ticket,
    revision: i64,
    /// 0 for success.
    error: u16,
    reply_bytes: usize,
    /// `None` if it is stored beside the record.
    reply: Option<&'r [u8]>,
    /// The later results.
    rest: &'r [u8],
}

impl Kept<'_> {
    #[inline]
    fn first(results: &[u8]) -> Option<Kept<'_>> {
        let (ticket, rest) = results.split_first_chunk()?;
        let (revision, rest) = rest.split_first_chunk()?;
        let (error, rest) = rest.split_first_chunk()?;
        let (reply_bytes, mut rest) = rest.split_first_chunk()?;
        let reply_bytes = u32::from_le_bytes(*reply_bytes) as usize;
        let reply = match reply_bytes {
            ..=INLINE_BYTES_MAX => Some(rest.split_off(..reply_bytes)?),
            _ => None,
        };
        Some(Kept {
            ticket: Ticket::from_id(u64::from_le_bytes(*ticket))?,
            revision: i64::from_le_bytes(*revision),
            error: u16::from_le_bytes(*error),
            reply_bytes,
            reply,
            rest,
        })
    }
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

    /// Records that the entry at `index` has executed a frame of this user.
    #[inline]
    pub fn advance(&mut self, ticket: Ticket, index: u64, user: &str) {
        assert!(
            ticket.number() > self.head.last,
            "a number was executed twice"
        );
        (self.head.last, self.head.used_at) = (ticket.number(), index);
        if self.user.is_empty() && !user.is_empty() {
            self.user = user.into();
            self.head.user_bytes = u16::try_from(user.len()).expect("it is part of a stamp");
        }
    }

    /// Drops the results with lower numbers.
    #[inline]
    pub fn forget_below(&mut self, tree: &mut impl TreeWrite, number: u64) -> Result<(), Error> {
        while let Some(kept) =
            Kept::first(&self.results[self.start..]).filter(|it| it.ticket.number() < number)
        {
            if kept.reply.is_none() {
                state::remove(
                    tree,
                    StateKind::SESSION_REPLY,
                    &self.reply_name(kept.ticket),
                )?;
            }
            self.head.result_bytes -= (RESULT_HEADER + kept.reply_bytes) as u32;
            self.start = self.results.len() - kept.rest.len();
        }
        Ok(())
    }

    /// Adds the result of a write. `reply` is a buffer.
    #[inline]
    pub fn keep(
        &mut self,
        tree: &mut impl TreeWrite,
        ticket: Ticket,
        outcome: &Outcome,
        reply: &mut Vec<u8>,
    ) -> Result<(), Error> {
        reply.clear();
        let bytes_max =
            RESULT_BYTES_MAX.min(SESSION_BYTES_MAX.saturating_sub(self.head.result_bytes as usize));
        let error = match &outcome.kind {
            OutcomeKind::NoResponse => 0,
            OutcomeKind::Done(response) => {
                match wire::encode_response(&Header::default(), response, 1, reply) {
                    // The number of results bounds the short ones.
                    Ok(()) if reply.len() <= bytes_max.max(INLINE_BYTES_MAX) => 0,
                    _ => {
                        reply.clear();
                        api::Error::ResponseTooLarge.code()
                    }
                }
            }
            OutcomeKind::Failed(error) => error.code(),
            OutcomeKind::Denied(_) | OutcomeKind::Session(_) => {
                unreachable!("no execution of a write ends so")
            }
        };
        let mut header = [0; RESULT_HEADER];
        header[..8].copy_from_slice(&ticket.id().to_le_bytes());
        header[8..16].copy_from_slice(&outcome.revision.to_le_bytes());
        header[16..18].copy_from_slice(&error.to_le_bytes());
        header[18..].copy_from_slice(&(reply.len() as u32).to_le_bytes());
        self.results.extend_from_slice(&header);
        match reply.len() {
            0 => {}
            1..=INLINE_BYTES_MAX => self.results.extend_from_slice(reply),
            _ => state::put(
                tree,
                StateKind::SESSION_REPLY,
                &self.reply_name(ticket),
                reply,
            )?,
        }
        self.head.result_bytes += (RESULT_HEADER + reply.len()) as u32;
        Ok(())
    }

    /// Returns the kept results, in order.
    pub fn results(&self, tree: &impl TreeRead) -> Result<Vec<(Ticket, Outcome)>, Error> {
        let all = std::iter::successors(Kept::first(&self.results[self.start..]), |kept| {
            Kept::first(kept.rest)
        });
        let outcome = |kept: Kept<'_>| {
            let reply = match kept.reply {
                None => state::get(
                    tree,
                    StateKind::SESSION_REPLY,
                    &self.reply_name(kept.ticket),
                )?,
                inline => inline,
            };
            let kind = match (kept.error, reply) {
                (0, Some([])) => Some(OutcomeKind::NoResponse),
                // No client could decode a reply that exceeds the limits of the protocol either.
                (0, reply) => reply.map(|it| {
                    decode_reply(it).map_or(
                        OutcomeKind::Failed(api::Error::ResponseTooLarge),
                        OutcomeKind::Done,
                    )
                }),
                (code, _) => api::Error::from_code(code).map(OutcomeKind::Failed),
            };
            Ok((
                kept.ticket,
                kind.ok_or_else(|| damaged(self.id))?.at(kept.revision),
            ))
        };
        all.map(outcome).collect()
    }

    fn reply_name(&self, ticket: Ticket) -> [u8; 16] {
        (u128::from(self.id) << 64 | u128::from(ticket.number())).to_be_bytes()
    }
}

fn decode_reply(bytes: &[u8]) -> Option<Box<Response>> {
    let Ok(Decoded::Frame { frame, .. }) = FrameDecoder::replies(RESULT_BYTES_MAX).decode(bytes)
    else {
        return None;
    };
    wire::decode_reply(&frame)
        .ok()?
        .1
        .to_response()
        .map(Box::new)
}

fn damaged(id: u64) -> Error {
    Error::corrupt(TreeId::State, &id.to_be_bytes(), "the record of no session")
}
