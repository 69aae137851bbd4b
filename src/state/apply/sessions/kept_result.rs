//! The result of one write, as its session stores it. docs/reference/formats.md describes the bytes.

use quoin_protocol::wire::Ticket;
use std::num::NonZeroU64;

/// A record is rewritten for each batch of writes, so longer replies are stored beside it.
pub const INLINE_BYTES_MAX: usize = 256;
/// The error code of a write that has succeeded.
pub const NO_ERROR: u16 = 0;
/// The bytes of the ticket, the revision, the error and the length of the reply.
const FIXED_BYTES: usize = 22;

/// The result of a write, within a record.
#[derive(Clone, Copy)]
pub struct KeptResult<'r> {
    pub ticket: Ticket,
    pub revision: i64,
    pub error: u16,
    pub reply: KeptReply<'r>,
}

/// The frame with the response to a write; for an add, only its sum.
#[derive(Clone, Copy)]
pub enum KeptReply<'r> {
    /// It is part of the record. It is empty for an error, and for a put without the previous pair.
    Inline(&'r [u8]),
    /// It is stored beside the record.
    Long { bytes: usize },
}

impl KeptReply<'_> {
    #[inline]
    fn len(&self) -> usize {
        match self {
            KeptReply::Inline(frame) => frame.len(),
            KeptReply::Long { bytes } => *bytes,
        }
    }
}

impl<'r> KeptResult<'r> {
    /// Returns the entry that follows the results of the writes with this nonce. It looks like the result
    /// of write 0, for which no client waits.
    #[inline]
    pub fn nonce_entry(nonce: NonZeroU64) -> KeptResult<'r> {
        KeptResult {
            ticket: Ticket::new(0, 0),
            revision: nonce.get().cast_signed(),
            error: NO_ERROR,
            reply: KeptReply::Inline(&[]),
        }
    }

    /// Returns the nonce, if this is a [`KeptResult::nonce_entry`].
    #[inline]
    pub fn as_nonce(&self) -> Option<NonZeroU64> {
        match self.ticket.number() {
            0 => NonZeroU64::new(self.revision.cast_unsigned()),
            _ => None,
        }
    }

    /// Returns the first of the encoded results, and the others.
    #[inline]
    pub fn split_first(results: &'r [u8]) -> Option<(KeptResult<'r>, &'r [u8])> {
        let (ticket, rest) = results.split_first_chunk()?;
        let (revision, rest) = rest.split_first_chunk()?;
        let (error, rest) = rest.split_first_chunk()?;
        let (length, mut rest) = rest.split_first_chunk()?;
        let reply = match u32::from_le_bytes(*length) as usize {
            bytes @ ..=INLINE_BYTES_MAX => KeptReply::Inline(rest.split_off(..bytes)?),
            bytes => KeptReply::Long { bytes },
        };
        let result = KeptResult {
            ticket: Ticket::from_id(u64::from_le_bytes(*ticket))?,
            revision: i64::from_le_bytes(*revision),
            error: u16::from_le_bytes(*error),
            reply,
        };
        Some((result, rest))
    }

    /// Returns all of the encoded results, in order.
    pub fn all(mut results: &'r [u8]) -> impl Iterator<Item = KeptResult<'r>> {
        std::iter::from_fn(move || {
            let (first, rest) = KeptResult::split_first(results)?;
            results = rest;
            Some(first)
        })
    }

    /// Appends the result to those of a record.
    #[inline]
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.ticket.id().to_le_bytes());
        out.extend_from_slice(&self.revision.to_le_bytes());
        out.extend_from_slice(&self.error.to_le_bytes());
        out.extend_from_slice(&(self.reply.len() as u32).to_le_bytes());
        if let KeptReply::Inline(frame) = self.reply {
            assert!(frame.len() <= INLINE_BYTES_MAX, "a long reply is inline");
            out.extend_from_slice(frame);
        }
    }

    /// Returns the length of the result and its reply, wherever that is stored.
    #[inline]
    pub fn stored_bytes(&self) -> u32 {
        (FIXED_BYTES + self.reply.len()) as u32
    }
}
