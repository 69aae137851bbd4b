//! Frames: finds them in received bytes, and completes them in bytes to send.

use super::Malformed;
use super::Unencodable;
use super::kind::Kind;
use super::layout::{
    BODY_BYTES_MAX, CRC_AT, FLAGS_AT, FRAME_HEADER_BYTES, ID_AT, KIND_AT, LENGTH_AT, TIMEOUT_AT,
};

/// The flag of a request that requires a leader.
const REQUIRE_LEADER: u8 = 1;

/// A frame found in a buffer; its checksum is correct.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Frame<'a> {
    /// The kind of message.
    pub kind: Kind,
    /// The id chosen by the client; the reply repeats it.
    pub id: u64,
    /// How long the client waits for the reply, in milliseconds; 0 if the client sets no limit.
    pub timeout_ms: u16,
    /// The archive, not validated yet: see [`super::decode_request`] and [`super::decode_reply`].
    pub body: &'a [u8],
}

/// The result of decoding the beginning of a buffer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Decoded<'a> {
    /// A complete frame; the next one begins after `consumed` bytes.
    Frame {
        /// The frame.
        frame: Frame<'a>,
        /// The length of the frame, including its header.
        consumed: usize,
    },
    /// An incomplete frame.
    NeedMore {
        /// The length that the buffer must have before the next attempt: the length of the header
        /// or, once the header is complete, of the whole frame. Let the buffer grow only as bytes
        /// arrive, because the other side may announce a long frame and never send it.
        total: usize,
    },
    /// A complete frame that this version does not support. Its id and its length are known, so
    /// only this message is refused and the connection goes on.
    Unsupported {
        /// The id of the request; 0 for a reply that concerns no request.
        id: u64,
        /// The length of the frame, including its header.
        consumed: usize,
        /// The unknown kind or flag.
        what: Malformed,
    },
}

/// Finds frames in a growing buffer. Stateless: the caller removes the consumed bytes.
#[derive(Debug, Clone, Copy)]
pub struct FrameDecoder {
    replies: bool,
    frame_bytes_max: usize,
    allowed_flags: u8,
}

impl FrameDecoder {
    /// Creates the decoder of a server. It accepts only requests of at most `frame_bytes_max`
    /// bytes, including the header.
    pub fn requests(frame_bytes_max: usize) -> Self {
        Self::new(false, frame_bytes_max)
    }

    /// Creates the decoder of a client. It accepts only replies.
    pub fn replies(frame_bytes_max: usize) -> Self {
        Self::new(true, frame_bytes_max)
    }

    fn new(replies: bool, frame_bytes_max: usize) -> Self {
        FrameDecoder {
            replies,
            frame_bytes_max: frame_bytes_max.min(BODY_BYTES_MAX + FRAME_HEADER_BYTES),
            allowed_flags: 0,
        }
    }

    /// Returns a decoder that also accepts requests that require a leader. The caller has to check
    /// each of them with [`requires_leader`].
    pub fn with_leader_flag(self) -> Self {
        FrameDecoder {
            allowed_flags: REQUIRE_LEADER,
            ..self
        }
    }

    /// Decodes the frame at the beginning of `bytes`. An invalid frame is refused as soon as its
    /// header is complete, without waiting for the body.
    #[inline]
    pub fn decode<'a>(&self, bytes: &'a [u8]) -> Result<Decoded<'a>, Malformed> {
        let Some(header) = bytes.first_chunk::<FRAME_HEADER_BYTES>() else {
            return Ok(Decoded::NeedMore {
                total: FRAME_HEADER_BYTES,
            });
        };
        let length = u32_at(header, LENGTH_AT);
        let total = FRAME_HEADER_BYTES as u64 + u64::from(length);
        if total > self.frame_bytes_max as u64 {
            let limit = self.frame_bytes_max as u64;
            return Err(Malformed::TooLong {
                bytes: total,
                limit,
            });
        }
        let total = total as usize;
        let Some(frame) = bytes.get(..total) else {
            return Ok(Decoded::NeedMore { total });
        };
        if crc32fast::hash(&frame[LENGTH_AT..]) != u32_at(header, CRC_AT) {
            return Err(Malformed::BadCrc);
        }
        let number = header[KIND_AT];
        let kind = match Kind::from_u8(number) {
            Some(kind) if kind.is_reply() == self.replies => kind,
            _ => return self.unsupported(header, total, Malformed::UnknownKind(number)),
        };
        if header[FLAGS_AT] & !self.allowed_flags != 0 {
            let flags = Malformed::UnknownFlags(u16::from(header[FLAGS_AT]));
            return self.unsupported(header, total, flags);
        }
        let timeout_ms = u16::from_le_bytes([header[TIMEOUT_AT], header[TIMEOUT_AT + 1]]);
        if self.replies && timeout_ms != 0 {
            return Err(Malformed::NonZeroReserved);
        }
        let id = u64_at(header, ID_AT);
        if id == 0 && !matches!(kind, Kind::ErrorReply | Kind::GoingAway) {
            return Err(Malformed::ZeroId);
        }
        let body = &frame[FRAME_HEADER_BYTES..];
        Ok(Decoded::Frame {
            frame: Frame {
                kind,
                id,
                timeout_ms,
                body,
            },
            consumed: total,
        })
    }

    #[cold]
    fn unsupported<'a>(
        &self,
        header: &[u8; FRAME_HEADER_BYTES],
        consumed: usize,
        what: Malformed,
    ) -> Result<Decoded<'a>, Malformed> {
        match u64_at(header, ID_AT) {
            0 if !self.replies => Err(Malformed::ZeroId),
            id => Ok(Decoded::Unsupported { id, consumed, what }),
        }
    }
}

/// Returns the bodies of the complete requests of this kind at the beginning of `bytes`. Nothing is
/// validated, not even the checksums, so the bodies are only a hint at the next requests.
pub fn peek_requests(bytes: &[u8], kind: Kind) -> impl Iterator<Item = &[u8]> {
    let mut rest = bytes;
    std::iter::from_fn(move || {
        let header = rest.first_chunk::<FRAME_HEADER_BYTES>()?;
        if header[KIND_AT] != kind.number() {
            return None;
        }
        let body_end = FRAME_HEADER_BYTES.saturating_add(u32_at(header, LENGTH_AT) as usize);
        let body = rest.get(FRAME_HEADER_BYTES..body_end)?;
        rest = &rest[body_end..];
        Some(body)
    })
}

/// Makes an encoded request require a leader. The connection needs
/// [`Features::REQUIRE_LEADER`](super::Features::REQUIRE_LEADER).
///
/// # Panics
/// If `frame`, which must be exactly one frame, is shorter than a header.
pub fn require_leader(frame: &mut [u8]) {
    assert!(frame.len() >= FRAME_HEADER_BYTES, "a frame has a header");
    frame[FLAGS_AT] |= REQUIRE_LEADER;
    write_crc(frame);
}

/// Returns whether the request at the beginning of `bytes` requires a leader.
#[inline]
pub fn requires_leader(bytes: &[u8]) -> bool {
    bytes
        .get(FLAGS_AT)
        .is_some_and(|flags| flags & REQUIRE_LEADER != 0)
}

fn u32_at(header: &[u8; FRAME_HEADER_BYTES], at: usize) -> u32 {
    u32::from_le_bytes([header[at], header[at + 1], header[at + 2], header[at + 3]])
}

fn u64_at(header: &[u8; FRAME_HEADER_BYTES], at: usize) -> u64 {
    u64::from(u32_at(header, at)) | u64::from(u32_at(header, at + 4)) << 32
}

/// Reserves a header at the end of `out`; returns the position of the frame.
#[inline]
pub(super) fn begin(out: &mut Vec<u8>) -> usize {
    let start = out.len();
    out.extend_from_slice(&[0; FRAME_HEADER_BYTES]);
    start
}

/// Fills in the header of the frame that [`begin`] started at `start`. If the body is longer than
/// `body_max`, removes the whole frame from `out`.
#[inline]
pub(super) fn finish(
    out: &mut Vec<u8>,
    start: usize,
    kind: Kind,
    id: u64,
    body_max: usize,
) -> Result<(), Unencodable> {
    debug_assert!(
        out.len() >= start + FRAME_HEADER_BYTES,
        "a frame was begun at {start}"
    );
    let length = out.len() - start - FRAME_HEADER_BYTES;
    if length > body_max.min(BODY_BYTES_MAX) {
        out.truncate(start);
        return Err(Unencodable::TooLong);
    }
    seal(&mut out[start..], kind.number(), id);
    Ok(())
}

/// Fills in the length, kind, id and checksum of a frame whose body is not too long.
#[inline]
pub(super) fn seal(frame: &mut [u8], kind: u8, id: u64) {
    write_fields(frame, kind, id);
    write_crc(frame);
}

/// Like [`seal`], for a body of any length whose checksum was computed while it was written.
pub(super) fn seal_with_body_crc(
    frame: &mut [u8],
    kind: Kind,
    id: u64,
    body_crc: &crc32fast::Hasher,
) -> Result<(), Unencodable> {
    if frame.len() - FRAME_HEADER_BYTES > BODY_BYTES_MAX {
        return Err(Unencodable::TooLong);
    }
    write_fields(frame, kind.number(), id);
    let mut crc = crc32fast::Hasher::new();
    crc.update(&frame[LENGTH_AT..FRAME_HEADER_BYTES]);
    crc.combine(body_crc);
    frame[CRC_AT..LENGTH_AT].copy_from_slice(&crc.finalize().to_le_bytes());
    Ok(())
}

#[inline]
fn write_fields(frame: &mut [u8], kind: u8, id: u64) {
    let length = frame.len() - FRAME_HEADER_BYTES;
    frame[LENGTH_AT..KIND_AT].copy_from_slice(&(length as u32).to_le_bytes());
    frame[KIND_AT] = kind;
    frame[ID_AT..FRAME_HEADER_BYTES].copy_from_slice(&id.to_le_bytes());
}

#[inline]
fn write_crc(frame: &mut [u8]) {
    let crc = crc32fast::hash(&frame[LENGTH_AT..]);
    frame[CRC_AT..LENGTH_AT].copy_from_slice(&crc.to_le_bytes());
}

/// Completes a request whose client waits `timeout_ms` for the reply.
#[inline]
pub(super) fn finish_request(
    out: &mut Vec<u8>,
    start: usize,
    kind: Kind,
    id: u64,
    timeout_ms: u16,
) -> Result<(), Unencodable> {
    out[start + TIMEOUT_AT..start + ID_AT].copy_from_slice(&timeout_ms.to_le_bytes());
    finish(out, start, kind, id, BODY_BYTES_MAX)
}

/// Completes a frame whose body is known to be short enough.
#[inline]
pub(super) fn finish_short(out: &mut Vec<u8>, start: usize, kind: Kind, id: u64) {
    let closed = finish(out, start, kind, id, BODY_BYTES_MAX);
    debug_assert!(closed.is_ok(), "a reply of bounded length fits a frame");
}
