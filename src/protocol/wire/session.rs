//! The frames and ids with which a client makes each write happen once. Like the frames that
//! negotiate, these have no [`Kind`](super::Kind).

use super::features::body_of;
use super::header::{decode_header, write_header};
use super::layout::{HEADER, ID_AT, KIND_AT, TIMEOUT_AT};
use super::{Malformed, frame};
use crate::api::Header;

const SESSION: u8 = 0x16;
const SESSION_REPLY: u8 = SESSION | 0x80;
const MARK: u64 = 1 << 63;
const OPEN_BITS: u32 = 12;

/// The id of a frame in a session: its number, and which earlier results the client still needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Ticket(u64);

impl Ticket {
    /// How far a write may be ahead of the oldest one without a reply.
    pub const OPEN_MAX: u64 = (1 << OPEN_BITS) - 1;

    /// Returns the ticket of a frame. `oldest` is the number of the oldest write without a reply, or else `number`.
    ///
    /// # Panics
    /// If `oldest` is above `number`, or more than [`Ticket::OPEN_MAX`] below it.
    #[inline]
    pub fn new(number: u64, oldest: u64) -> Ticket {
        let open = number.wrapping_sub(oldest);
        assert!(
            open <= Ticket::OPEN_MAX,
            "write {number} is sent while {oldest} is open"
        );
        Ticket(MARK | number << OPEN_BITS | open)
    }

    /// Returns the ticket that an id is, if it is one.
    #[inline]
    pub fn from_id(id: u64) -> Option<Ticket> {
        (id & MARK != 0).then_some(Ticket(id))
    }

    /// Returns the id of the frame.
    #[inline]
    pub fn id(self) -> u64 {
        self.0
    }

    /// Returns the number of the frame.
    #[inline]
    pub fn number(self) -> u64 {
        (self.0 & !MARK) >> OPEN_BITS
    }

    /// Returns the lowest number whose result the client still needs.
    #[inline]
    pub fn oldest(self) -> u64 {
        self.number().saturating_sub(self.0 & Ticket::OPEN_MAX)
    }
}

/// Gives an encoded request another id and timeout, so that it can be sent again.
///
/// # Panics
/// If `frame`, which must be exactly one frame, is shorter than a header.
pub fn renumber(frame: &mut [u8], id: u64, timeout_ms: u16) {
    frame[TIMEOUT_AT..ID_AT].copy_from_slice(&timeout_ms.to_le_bytes());
    let kind = frame[KIND_AT];
    frame::seal(frame, kind, id);
}

/// Appends the request that continues a session on a connection, or opens one if `session` is 0.
pub fn encode_session(session: u64, ticket: Ticket, out: &mut Vec<u8>) {
    let start = frame::begin(out);
    out.extend(session.to_le_bytes());
    frame::seal(&mut out[start..], SESSION, ticket.id());
}

/// Decodes a whole frame, including its header, that the frame decoder has reported as unsupported.
/// Returns the session to continue, or why the frame is no such request.
pub fn decode_session(frame: &[u8]) -> Result<u64, Malformed> {
    decode_id(body_of(frame, SESSION)?)
}

/// Appends the reply that names the session of a connection.
pub fn encode_session_reply(header: &Header, session: u64, id: u64, out: &mut Vec<u8>) {
    let start = frame::begin(out);
    write_header(header, out);
    out.extend(session.to_le_bytes());
    frame::seal(&mut out[start..], SESSION_REPLY, id);
}

/// Like [`decode_session`], for the reply.
pub fn decode_session_reply(frame: &[u8]) -> Result<(Header, u64), Malformed> {
    let parts = body_of(frame, SESSION_REPLY)?.split_at_checked(HEADER);
    let (header, session) = parts.ok_or(Malformed::BadArchive)?;
    Ok((decode_header(header)?, decode_id(session)?))
}

fn decode_id(bytes: &[u8]) -> Result<u64, Malformed> {
    bytes
        .try_into()
        .map(u64::from_le_bytes)
        .map_err(|_| Malformed::BadArchive)
}
