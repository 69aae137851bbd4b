//! The frames and ids with which a client makes each write happen once. Like the frames that
//! negotiate, these have no [`Kind`](super::Kind).

use super::features::{Features, body_of};
use super::header::{decode_header, write_header};
use super::layout::{HEADER, ID_AT, KIND_AT, TIMEOUT_AT};
use super::{Malformed, decode_empty, frame};
use crate::api::Header;

pub(super) const SESSION: u8 = 0x16;
const SESSION_REPLY: u8 = SESSION | 0x80;
pub(super) const NONCE: u8 = 0x18;
pub(super) const SESSION_CLOSE: u8 = 0x19;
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

/// What a client has sent in its session. Any other write from `oldest` on is that of a copy of the client.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct OwnWrites {
    /// The number of the oldest write without a result, or else that of the session request.
    pub oldest: u64,
    /// The nonces of all writes from that one on.
    pub nonces: Vec<u64>,
}

impl OwnWrites {
    /// Each open write may have a nonce of its own.
    const NONCES_MAX: usize = Ticket::OPEN_MAX as usize + 1;

    /// Creates it from its fields.
    pub fn new(oldest: u64, nonces: Vec<u64>) -> OwnWrites {
        OwnWrites { oldest, nonces }
    }

    /// Appends the fields.
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.extend(self.oldest.to_le_bytes());
        out.extend(self.nonces.iter().flat_map(|nonce| nonce.to_le_bytes()));
    }

    /// Decodes what [`OwnWrites::encode`] has written; `None` if there are no bytes.
    pub fn decode(bytes: &[u8]) -> Result<Option<OwnWrites>, Malformed> {
        match bytes.as_chunks() {
            ([], []) => Ok(None),
            ([oldest, nonces @ ..], []) if nonces.len() <= OwnWrites::NONCES_MAX => {
                Ok(Some(OwnWrites {
                    oldest: u64::from_le_bytes(*oldest),
                    nonces: nonces.iter().copied().map(u64::from_le_bytes).collect(),
                }))
            }
            _ => Err(Malformed::BadArchive("nonces")),
        }
    }
}

/// A frame with which a client manages its session.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum SessionFrame {
    /// It continues or opens a session.
    Request {
        /// The session to continue; 0 for a new one.
        session: u64,
        /// Present in the long form.
        own_writes: Option<OwnWrites>,
    },
    /// Its id is the nonce of the following writes.
    Nonce,
    /// It ends the session of the connection.
    Close,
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

/// Like [`encode_session`], in the form with which the cluster notices a copy of the client.
pub fn encode_long_session(session: u64, own: &OwnWrites, ticket: Ticket, out: &mut Vec<u8>) {
    let start = frame::begin(out);
    out.extend(session.to_le_bytes());
    own.encode(out);
    frame::seal(&mut out[start..], SESSION, ticket.id());
}

/// Appends the frame that sets the nonce of the following writes. It must not be 0.
pub fn encode_nonce(nonce: u64, out: &mut Vec<u8>) {
    let start = frame::begin(out);
    frame::seal(&mut out[start..], NONCE, nonce);
}

/// Appends the frame that ends the session of a connection.
pub fn encode_session_close(ticket: Ticket, out: &mut Vec<u8>) {
    let start = frame::begin(out);
    frame::seal(&mut out[start..], SESSION_CLOSE, ticket.id());
}

/// Decodes a whole frame, including its header, that the frame decoder has reported as unsupported.
/// Returns `None` if its kind does not concern sessions on a connection with these features.
pub fn decode_session_frame(
    frame: &[u8],
    features: Features,
) -> Result<Option<SessionFrame>, Malformed> {
    if !features.contains(Features::SESSIONS) {
        return Ok(None);
    }
    let has_nonces = features.contains(Features::NONCES);
    Ok(Some(match frame.get(KIND_AT).copied() {
        Some(SESSION) if has_nonces => {
            let parts = body_of(frame, SESSION)?.split_first_chunk();
            let (session, rest) = parts.ok_or(Malformed::BadArchive("session"))?;
            SessionFrame::Request {
                session: u64::from_le_bytes(*session),
                own_writes: OwnWrites::decode(rest)?,
            }
        }
        Some(SESSION) => SessionFrame::Request {
            session: decode_session(frame)?,
            own_writes: None,
        },
        Some(NONCE) if has_nonces => {
            decode_empty(body_of(frame, NONCE)?)?;
            SessionFrame::Nonce
        }
        Some(SESSION_CLOSE) if has_nonces => {
            decode_empty(body_of(frame, SESSION_CLOSE)?)?;
            SessionFrame::Close
        }
        _ => return Ok(None),
    }))
}

/// Like [`decode_session_frame`], for the short form of a session request alone. Returns the session to
/// continue, or why the frame is no such request.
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
    let (header, session) = parts.ok_or(Malformed::BadArchive("header"))?;
    Ok((decode_header(header)?, decode_id(session)?))
}

fn decode_id(bytes: &[u8]) -> Result<u64, Malformed> {
    bytes
        .try_into()
        .map(u64::from_le_bytes)
        .map_err(|_| Malformed::BadArchive("session"))
}
