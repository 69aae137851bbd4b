//! The negotiation of features of the protocol.
//!
//! The two frames have no [`Kind`](super::Kind), because applications may match that enum exhaustively.
//! [`FrameDecoder`](super::FrameDecoder) checks them like any frame, and reports them as
//! [`Decoded::Unsupported`](super::Decoded::Unsupported).

use super::header::write_header;
use super::layout::{FLAGS_AT, FRAME_HEADER_BYTES, HEADER, KIND_AT};
use super::{Frame, Kind, Malformed, frame};
use crate::api::Header;

pub(super) const NEGOTIATE: u8 = 0x14;
const NEGOTIATE_REPLY: u8 = NEGOTIATE | 0x80;

/// A set of features: optional parts of the protocol. A connection may use those that both sides
/// support.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Features(u64);

impl Features {
    /// No features.
    pub const NONE: Features = Features(0);
    /// A request may have a timeout in its header.
    pub const TIMEOUTS: Features = Features(1);
    /// The client may cancel requests.
    pub const CANCEL: Features = Features(1 << 1);
    /// The client may ask for the leader.
    pub const LEADER: Features = Features(1 << 2);
    /// The server may announce that it stops.
    pub const GOING_AWAY: Features = Features(1 << 3);
    /// The client may log in.
    pub const LOGIN: Features = Features(1 << 4);
    /// A request or a watch stream may [require a leader](super::require_leader).
    pub const REQUIRE_LEADER: Features = Features(1 << 5);
    /// The client may open a [session](super::encode_session).
    pub const SESSIONS: Features = Features(1 << 6);
    /// The client may name the [parent](super::TraceParent) of a request's span.
    pub const TRACES: Features = Features(1 << 7);
    /// The client may send [nonces](super::encode_nonce), and close its session.
    pub const NONCES: Features = Features(1 << 8);
    /// The client may send add, append and claim, also in transactions, and may wait for a claim.
    pub const ATOMIC_OPS: Features = Features(1 << 9);
    /// The features that a connection gets without a negotiation, once its client uses one of them.
    /// This set never changes.
    pub const IMPLIED: Features = Features::TIMEOUTS
        .union(Features::CANCEL)
        .union(Features::LEADER)
        .union(Features::GOING_AWAY);
    /// The features that this version supports.
    pub const SUPPORTED: Features = Features::IMPLIED
        .union(Features::LOGIN)
        .union(Features::REQUIRE_LEADER)
        .union(Features::SESSIONS)
        .union(Features::TRACES)
        .union(Features::NONCES)
        .union(Features::ATOMIC_OPS);

    /// Returns whether this set has every feature of `other`.
    pub const fn contains(self, other: Features) -> bool {
        self.0 & other.0 == other.0
    }

    /// Returns the features that are in either set.
    pub const fn union(self, other: Features) -> Features {
        Features(self.0 | other.0)
    }

    /// Returns the features that are in both sets.
    pub const fn intersection(self, other: Features) -> Features {
        Features(self.0 & other.0)
    }

    /// Returns [`Features::IMPLIED`] if the request uses one of these features.
    #[inline]
    pub fn implied_by(request: &Frame<'_>) -> Option<Features> {
        let uses_one =
            request.timeout_ms != 0 || matches!(request.kind, Kind::Cancel | Kind::Leader);
        uses_one.then_some(Features::IMPLIED)
    }
}

/// Appends the request that offers the client's features.
pub fn encode_negotiate(offered: Features, id: u64, out: &mut Vec<u8>) {
    let start = frame::begin(out);
    out.extend_from_slice(&offered.0.to_le_bytes());
    frame::seal(&mut out[start..], NEGOTIATE, id);
}

/// Appends the reply that names the features of a connection.
pub fn encode_negotiate_reply(header: &Header, agreed: Features, id: u64, out: &mut Vec<u8>) {
    let start = frame::begin(out);
    write_header(header, out);
    out.extend_from_slice(&agreed.0.to_le_bytes());
    frame::seal(&mut out[start..], NEGOTIATE_REPLY, id);
}

/// Decodes a whole frame, including its header, that the frame decoder has reported as unsupported.
/// Returns the features that the client offers, or why the frame is no such offer.
pub fn decode_negotiate(frame: &[u8]) -> Result<Features, Malformed> {
    decode(frame, NEGOTIATE, 0)
}

/// Like [`decode_negotiate`], for the reply.
pub fn decode_negotiate_reply(frame: &[u8]) -> Result<Features, Malformed> {
    decode(frame, NEGOTIATE_REPLY, HEADER)
}

/// Returns the body of a whole frame, which must have this kind and no flags.
pub(super) fn body_of(frame: &[u8], kind: u8) -> Result<&[u8], Malformed> {
    let parts = frame.split_first_chunk::<FRAME_HEADER_BYTES>();
    let (header, body) = parts.ok_or(Malformed::BadArchive("header"))?;
    if header[KIND_AT] != kind {
        return Err(Malformed::UnknownKind(header[KIND_AT]));
    }
    if header[FLAGS_AT] != 0 {
        return Err(Malformed::UnknownFlags(u16::from(header[FLAGS_AT])));
    }
    Ok(body)
}

fn decode(frame: &[u8], kind: u8, features_at: usize) -> Result<Features, Malformed> {
    let body = body_of(frame, kind)?;
    // Later versions may append fields.
    let bits = body.get(features_at..).and_then(<[u8]>::first_chunk);
    let bits = bits.ok_or(Malformed::BadArchive("features"))?;
    Ok(Features(u64::from_le_bytes(*bits)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frame(kind: u8, body: &[u8]) -> Vec<u8> {
        let mut out = Vec::new();
        frame::begin(&mut out);
        out.extend_from_slice(body);
        frame::seal(&mut out, kind, 1);
        out
    }

    #[test]
    fn an_offer_of_a_later_version_is_understood() {
        let offered = decode_negotiate(&frame(NEGOTIATE, &[0xff; 24])).unwrap();
        let agreed = offered.intersection(Features::SUPPORTED);
        assert_eq!(agreed, Features::SUPPORTED);
    }

    #[test]
    fn other_frames_are_no_offer() {
        let short = frame(NEGOTIATE, &[0; 7]);
        assert_eq!(
            decode_negotiate(&short),
            Err(Malformed::BadArchive("features"))
        );
        assert_eq!(
            decode_negotiate(&short[..9]),
            Err(Malformed::BadArchive("header"))
        );
        let other = frame(0x15, &[0; 8]);
        assert_eq!(decode_negotiate(&other), Err(Malformed::UnknownKind(0x15)));
        let mut flagged = frame(NEGOTIATE, &[0; 8]);
        flagged[FLAGS_AT] = 2;
        assert_eq!(decode_negotiate(&flagged), Err(Malformed::UnknownFlags(2)));
        let reply = frame(NEGOTIATE_REPLY, &[0; HEADER + 7]);
        assert_eq!(
            decode_negotiate_reply(&reply),
            Err(Malformed::BadArchive("features"))
        );
    }
}
