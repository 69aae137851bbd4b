//! The frames in which members send each other messages. `docs/reference/peer-protocol.md` specifies them.
//!
//! A frame is a header of [`HEADER_BYTES`] and a body. The checksum covers everything after it, so
//! a damaged message never reaches consensus.

use super::member_frame::{self, Opening};
use super::{hash_frame, lease_frame};
use crate::consensus::RaftMessage;
use crate::peer::message::{ForwardedWrites, PeerBody, PeerMessage, RefusedWrites};
use bytes::Bytes;
use quoin_etcd::ids::{ClusterId, DirectoryId, MemberId};
use quoin_protocol::api::Error;
use quoin_state::command::{BatchId, Incarnation};
use quoin_state::limits;
use quoin_storage::log::ENTRY_BYTES_MAX;
use std::fmt;

/// The protocol version. Members with different versions refuse each other's connections.
pub const VERSION: u8 = 1;

/// The length of a header.
pub const HEADER_BYTES: usize = 40;

/// The longest body: an entry of the maximum length, and 2 MiB for the rest of the message.
const BODY_BYTES_MAX: usize = ENTRY_BYTES_MAX + 2 * limits::MIB;
// A lease request or its reply takes at most 32 bytes. A member may send all its waiting requests
// in one message, and the leader may add the replies to all of them to one message.
const _: () =
    assert!((limits::LEASE_REPLIES_PER_MESSAGE + limits::REQUESTS.total) * 32 < BODY_BYTES_MAX);

/// The offsets of the fields in the header of a hello.
const SUPPORTED_VERSION_AT: usize = 10;
const CLUSTER_VERSION_AT: usize = 11;
const DIRECTORY_AT: usize = 12;

const HELLO: u8 = 1;
const RAFT: u8 = 2;
const WRITES: u8 = 3;
const WRITES_REFUSED: u8 = 4;
const LEASE_REQUESTS: u8 = 5;
const LEASE_RESPONSES: u8 = 6;
const LOG_TRUNCATED: u8 = 7;
const HASH_REQUEST: u8 = 8;
const HASH_RESPONSE: u8 = 9;
const STATE_HASH_REQUEST: u8 = 10;
const PROBE: u8 = 18;
const RECEIPT: u8 = 19;

/// Why bytes from another member are not a frame. The connection is closed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FrameError {
    /// The sender uses another version of the protocol.
    Version(u8),
    /// The frame is longer than any message.
    TooLong(usize),
    /// The checksum does not match.
    Checksum,
    /// The body cannot be decoded.
    Malformed,
}

impl fmt::Display for FrameError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            FrameError::Version(version) => write!(
                f,
                "it uses version {version} of the peer protocol, but this member uses {VERSION}"
            ),
            FrameError::TooLong(bytes) => write!(f, "it sent a frame of {bytes} bytes"),
            FrameError::Checksum => f.write_str("the checksum of a frame does not match"),
            FrameError::Malformed => f.write_str("it sent a frame that cannot be decoded"),
        }
    }
}

/// The first frame in each direction. It identifies the sender, and the member that the sender
/// means to reach.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Hello {
    /// The sender's cluster. Its id is computed from the ids of all initial members.
    pub cluster: ClusterId,
    /// The sender.
    pub from: MemberId,
    /// The member that the sender means to reach.
    pub to: MemberId,
    /// The newest cluster version that the sender supports.
    pub supported_version: u8,
    /// The cluster version, as far as the sender knows.
    pub cluster_version: u8,
    /// Identifies the data directory of the member that opens the connection. The response contains
    /// the directory that the answering member has recorded for the other one, if any.
    pub directory: Option<DirectoryId>,
}

/// A decoded frame.
#[derive(Debug, Clone)]
pub enum Frame {
    /// The beginning of a connection.
    Hello(Hello),
    /// What follows the hellos.
    Opening(Opening),
    /// A message.
    Message(PeerMessage),
    /// A frame that shows whether a lane works.
    Signal(Signal),
}

/// The frames of [`liveness`](super::liveness), between members that have both announced them. They
/// have no body, and name no members.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Signal {
    /// From the end that sends the messages: it asks for a receipt.
    Probe,
    /// From the other end: bytes arrive there.
    Receipt,
}

impl Signal {
    /// Appends the frame to `out`.
    pub fn encode(self, out: &mut Vec<u8>) {
        let kind = match self {
            Signal::Probe => PROBE,
            Signal::Receipt => RECEIPT,
        };
        frame(ClusterId(0), 0, 0, out, |_| Some(kind));
    }
}

/// The length and the checksum from the header of a frame.
#[derive(Debug, Clone, Copy)]
pub struct Header {
    crc: u32,
    body_bytes: usize,
}

impl Header {
    /// Decodes the length of a frame, and checks its version.
    pub fn decode(bytes: &[u8; HEADER_BYTES]) -> Result<Header, FrameError> {
        if bytes[8] != VERSION {
            return Err(FrameError::Version(bytes[8]));
        }
        let word = |at: usize| u32::from_le_bytes([0, 1, 2, 3].map(|n| bytes[at + n]));
        let body_bytes = word(0) as usize;
        if body_bytes > BODY_BYTES_MAX {
            return Err(FrameError::TooLong(body_bytes));
        }
        Ok(Header {
            crc: word(4),
            body_bytes,
        })
    }

    /// Returns the length of the body.
    pub fn body_bytes(&self) -> usize {
        self.body_bytes
    }

    /// Decodes the whole frame, header included.
    pub fn frame(&self, frame: Bytes) -> Result<Frame, FrameError> {
        if frame.len() != HEADER_BYTES + self.body_bytes || crc32fast::hash(&frame[8..]) != self.crc
        {
            return Err(FrameError::Checksum);
        }
        let number = |at: usize| {
            let mut raw = [0; 8];
            raw.copy_from_slice(&frame[at..at + 8]);
            u64::from_le_bytes(raw)
        };
        let cluster = ClusterId(number(16));
        let from = number(24);
        let to = number(32);
        let kind = frame[9];
        let body = frame.slice(HEADER_BYTES..);
        let body = match kind {
            HELLO if body.is_empty() => {
                return Ok(Frame::Hello(Hello {
                    cluster,
                    from: MemberId(from),
                    to: MemberId(to),
                    supported_version: frame[SUPPORTED_VERSION_AT],
                    cluster_version: frame[CLUSTER_VERSION_AT],
                    directory: DirectoryId::decode(u32::from_le_bytes(
                        [0, 1, 2, 3].map(|n| frame[DIRECTORY_AT + n]),
                    )),
                }));
            }
            PROBE if body.is_empty() => return Ok(Frame::Signal(Signal::Probe)),
            RECEIPT if body.is_empty() => return Ok(Frame::Signal(Signal::Receipt)),
            member_frame::WELCOME..=member_frame::SNAPSHOT_ANSWER
            | member_frame::REPORT
            | member_frame::STATUS => {
                let opening = Opening::decode(kind, &body);
                return opening.map(Frame::Opening).ok_or(FrameError::Malformed);
            }
            member_frame::MEMBER_CALL => member_frame::decode_call(from, &body),
            member_frame::MEMBER_CALL_REFUSED => member_frame::decode_refusal(to, &body),
            RAFT => RaftMessage::decode(from, to, body).map(PeerBody::Raft),
            WRITES => decode_writes(from, &body),
            WRITES_REFUSED => decode_refused(to, &body),
            LEASE_REQUESTS => lease_frame::decode_requests(from, &body),
            LEASE_RESPONSES => lease_frame::decode_responses(to, &body),
            LOG_TRUNCATED => decode_truncated(&body),
            HASH_REQUEST => hash_frame::decode_request(from, &body),
            HASH_RESPONSE => hash_frame::decode_response(to, &body),
            STATE_HASH_REQUEST => hash_frame::decode_state_request(from, &body),
            _ => None,
        };
        Ok(Frame::Message(PeerMessage {
            cluster,
            from,
            to,
            body: body.ok_or(FrameError::Malformed)?,
        }))
    }
}

/// Appends a frame to `out`; `write` adds its body and returns its kind, or `None` if there is
/// nothing to send.
fn frame(
    cluster: ClusterId,
    from: u64,
    to: u64,
    out: &mut Vec<u8>,
    write: impl FnOnce(&mut Vec<u8>) -> Option<u8>,
) {
    let start = out.len();
    out.extend_from_slice(&[0; 8]);
    out.extend_from_slice(&[VERSION, 0, 0, 0, 0, 0, 0, 0]);
    for number in [cluster.0, from, to] {
        out.extend_from_slice(&number.to_le_bytes());
    }
    let Some(kind) = write(out) else {
        out.truncate(start);
        return;
    };
    out[start + 9] = kind;
    let body_bytes = (out.len() - start - HEADER_BYTES) as u32;
    let crc = crc32fast::hash(&out[start + 8..]);
    out[start..start + 4].copy_from_slice(&body_bytes.to_le_bytes());
    out[start + 4..start + 8].copy_from_slice(&crc.to_le_bytes());
}

impl Hello {
    /// Appends the frame to `out`.
    pub fn encode(&self, out: &mut Vec<u8>) {
        frame(self.cluster, self.from.0, self.to.0, out, |out| {
            let start = out.len() - HEADER_BYTES;
            out[start + SUPPORTED_VERSION_AT] = self.supported_version;
            out[start + CLUSTER_VERSION_AT] = self.cluster_version;
            let directory = start + DIRECTORY_AT;
            out[directory..directory + 4]
                .copy_from_slice(&DirectoryId::encode(self.directory).to_le_bytes());
            Some(HELLO)
        });
    }

    /// Appends a frame that the sender of this hello sends after it.
    pub fn encode_opening(&self, opening: &Opening, out: &mut Vec<u8>) {
        frame(self.cluster, self.from.0, self.to.0, out, |out| {
            Some(opening.encode_body(out))
        });
    }
}

impl PeerMessage {
    /// Appends the message to `out` as a frame; appends nothing if the message is not meant for
    /// other members.
    pub fn encode(&self, out: &mut Vec<u8>) {
        frame(self.cluster, self.from, self.to, out, |out| {
            Some(match &self.body {
                PeerBody::Raft(message) => return message.encode(out).then_some(RAFT),
                PeerBody::Writes(writes) => {
                    out.extend_from_slice(&writes.term.to_le_bytes());
                    put_batch_id(out, &writes.id);
                    out.extend_from_slice(&writes.batch);
                    WRITES
                }
                PeerBody::WritesRefused(refused) => {
                    out.extend_from_slice(&refused.error.code().to_le_bytes());
                    put_batch_id(out, &refused.id);
                    WRITES_REFUSED
                }
                PeerBody::LeaseRequests(incarnation, requests) => {
                    lease_frame::encode_requests(*incarnation, requests, out);
                    LEASE_REQUESTS
                }
                PeerBody::LeaseResponses(forwarded) => {
                    lease_frame::encode_responses(forwarded, out);
                    LEASE_RESPONSES
                }
                PeerBody::LogTruncated(first) => {
                    out.extend_from_slice(&first.to_le_bytes());
                    LOG_TRUNCATED
                }
                PeerBody::MemberCall(term, call, request) => {
                    member_frame::encode_call(*term, *call, request, out);
                    member_frame::MEMBER_CALL
                }
                PeerBody::MemberCallRefused(term, call, refusal) => {
                    member_frame::encode_refusal(*term, *call, *refusal, out);
                    member_frame::MEMBER_CALL_REFUSED
                }
                PeerBody::HashRequest(request) => {
                    hash_frame::encode_request(request, out);
                    HASH_REQUEST
                }
                PeerBody::StateHashRequest(request) => {
                    hash_frame::encode_state_request(request, out);
                    STATE_HASH_REQUEST
                }
                PeerBody::HashResponse(response) => {
                    hash_frame::encode_response(response, out);
                    HASH_RESPONSE
                }
            })
        });
    }
}

/// The length of an encoded batch id. It lacks the member that built the batch, which the frame's
/// header names.
const BATCH_ID_BYTES: usize = 18;

fn put_batch_id(out: &mut Vec<u8>, id: &BatchId) {
    out.extend_from_slice(&id.incarnation.boot.to_le_bytes());
    out.extend_from_slice(&id.sequence.to_le_bytes());
    out.extend_from_slice(&id.front.to_le_bytes());
}

fn batch_id(member: u64, bytes: &[u8; BATCH_ID_BYTES]) -> BatchId {
    let number = |at: usize| u64::from_le_bytes([0, 1, 2, 3, 4, 5, 6, 7].map(|n| bytes[at + n]));
    BatchId {
        incarnation: Incarnation {
            member,
            boot: number(0),
        },
        sequence: number(8),
        front: u16::from_le_bytes([bytes[16], bytes[17]]),
    }
}

fn decode_writes(from: u64, body: &Bytes) -> Option<PeerBody> {
    let (term, rest) = body.split_first_chunk::<8>()?;
    let (id, _) = rest.split_first_chunk::<BATCH_ID_BYTES>()?;
    Some(PeerBody::Writes(ForwardedWrites {
        term: u64::from_le_bytes(*term),
        id: batch_id(from, id),
        batch: body.slice(8 + BATCH_ID_BYTES..),
    }))
}

fn decode_refused(to: u64, body: &[u8]) -> Option<PeerBody> {
    let (code, id) = body.split_first_chunk::<2>()?;
    Some(PeerBody::WritesRefused(RefusedWrites {
        id: batch_id(to, id.try_into().ok()?),
        error: Error::from_code(u16::from_le_bytes(*code))?,
    }))
}

fn decode_truncated(body: &[u8]) -> Option<PeerBody> {
    let first = u64::from_le_bytes(body.try_into().ok()?);
    Some(PeerBody::LogTruncated(first))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::peer::message::{HashRequest, HashResponse, StateHashRequest};
    use quoin_storage::mvcc::Revision;

    const CLUSTER: ClusterId = ClusterId(7);

    fn decode(bytes: &[u8]) -> Result<Frame, FrameError> {
        let header = bytes.first_chunk().ok_or(FrameError::Malformed)?;
        Header::decode(header)?.frame(bytes.to_vec().into())
    }

    /// Returns a message of member 1 to member 2.
    fn message(body: PeerBody) -> PeerMessage {
        PeerMessage {
            cluster: CLUSTER,
            from: 1,
            to: 2,
            body,
        }
    }

    fn writes() -> PeerMessage {
        message(PeerBody::Writes(ForwardedWrites {
            term: 3,
            id: batch_id(1, &[9; BATCH_ID_BYTES]),
            batch: Bytes::from_static(b"batch"),
        }))
    }

    fn state_request() -> PeerMessage {
        message(PeerBody::StateHashRequest(StateHashRequest {
            incarnation: Incarnation { member: 1, boot: 5 },
            number: 3,
            applied: 4,
            entries: 6,
            first: b"key".to_vec(),
        }))
    }

    #[test]
    fn frames_survive_the_connection() {
        let refused = PeerBody::WritesRefused(RefusedWrites {
            id: batch_id(2, &[9; BATCH_ID_BYTES]),
            error: Error::NoSpace,
        });
        let request = PeerBody::HashRequest(HashRequest {
            incarnation: Incarnation { member: 1, boot: 5 },
            number: 3,
            applied: 4,
            first: Revision::first(5),
            end: Revision { main: 6, sub: 7 },
        });
        let response = PeerBody::HashResponse(HashResponse {
            incarnation: Incarnation { member: 2, boot: 5 },
            number: 3,
            hashed_at: -1,
            crc: u32::MAX,
        });
        for message in [
            writes(),
            message(refused),
            message(PeerBody::LogTruncated(9)),
            message(request),
            state_request(),
            message(response),
        ] {
            let mut bytes = Vec::new();
            message.encode(&mut bytes);
            let Ok(Frame::Message(decoded)) = decode(&bytes) else {
                panic!("{message:?}");
            };
            assert_eq!(format!("{decoded:?}"), format!("{message:?}"));
        }
        let hello = Hello {
            cluster: CLUSTER,
            from: MemberId(1),
            to: MemberId(2),
            supported_version: 3,
            cluster_version: 4,
            directory: DirectoryId::decode(0x0807_0605),
        };
        let mut bytes = Vec::new();
        hello.encode(&mut bytes);
        assert_eq!(bytes[8..16], [1, 1, 3, 4, 5, 6, 7, 8]);
        assert!(matches!(decode(&bytes), Ok(Frame::Hello(decoded)) if decoded == hello));
    }

    #[test]
    fn the_format_is_what_it_was() {
        let batch = [&[9; BATCH_ID_BYTES][..], b"batch"].concat();
        for (message, kind, numbers, rest) in [
            (writes(), 3, &[7u64, 1, 2, 3][..], &batch[..]),
            (state_request(), 10, &[7, 1, 2, 5, 3, 4, 6], b"key"),
        ] {
            let mut bytes = Vec::new();
            message.encode(&mut bytes);
            let mut expected = vec![1, kind, 0, 0, 0, 0, 0, 0];
            for number in numbers {
                expected.extend_from_slice(&number.to_le_bytes());
            }
            expected.extend_from_slice(rest);
            let body_bytes = (expected.len() + 8 - HEADER_BYTES) as u32;
            assert_eq!(bytes[..4], body_bytes.to_le_bytes());
            assert_eq!(bytes[4..8], crc32fast::hash(&expected).to_le_bytes());
            assert_eq!(bytes[8..], expected);
        }
    }

    #[test]
    fn signals_have_these_bytes() {
        for (signal, kind) in [(Signal::Probe, 18), (Signal::Receipt, 19)] {
            let mut bytes = Vec::new();
            signal.encode(&mut bytes);
            let checked = [&[1, kind][..], &[0; 30]].concat();
            let crc = crc32fast::hash(&checked).to_le_bytes();
            assert_eq!(bytes, [&[0; 4][..], &crc, &checked].concat());
            assert!(matches!(decode(&bytes), Ok(Frame::Signal(decoded)) if decoded == signal));
        }
    }

    #[test]
    fn no_flipped_bit_passes() {
        let mut bytes = Vec::new();
        writes().encode(&mut bytes);
        for at in 0..bytes.len() * 8 {
            bytes[at / 8] ^= 1 << (at % 8);
            assert!(decode(&bytes).is_err(), "bit {at}");
            bytes[at / 8] ^= 1 << (at % 8);
        }
    }
}
