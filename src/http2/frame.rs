//! The frames of HTTP/2 (RFC 9113, 4.1), and their terms.

/// The longest payload of a frame, in both directions. Every implementation accepts this much.
pub const FRAME_BYTES_MAX: usize = 16 << 10;
/// The length of the head with which each frame begins.
pub const HEAD_BYTES: usize = 9;
/// What a client may send on a stream before its window is extended. This is HTTP/2's default, which the server never
/// changes.
pub const INITIAL_WINDOW_BYTES: usize = 65_535;
/// The largest window, and the largest id of a stream.
pub const NUMBER_MAX: u32 = u32::MAX >> 1;
/// The text with which a client begins.
pub const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

pub const DATA: u8 = 0;
pub const HEADERS: u8 = 1;
pub const PRIORITY: u8 = 2;
pub const RST_STREAM: u8 = 3;
pub const SETTINGS: u8 = 4;
pub const PUSH_PROMISE: u8 = 5;
pub const PING: u8 = 6;
pub const GOAWAY: u8 = 7;
pub const WINDOW_UPDATE: u8 = 8;
pub const CONTINUATION: u8 = 9;

pub const ACK: u8 = 1;
pub const END_STREAM: u8 = 1;
pub const END_HEADERS: u8 = 4;
pub const PADDED: u8 = 8;
pub const HAS_PRIORITY: u8 = 32;

pub const HEADER_TABLE_SIZE: u16 = 1;
pub const ENABLE_PUSH: u16 = 2;
pub const MAX_CONCURRENT_STREAMS: u16 = 3;
pub const INITIAL_WINDOW_SIZE: u16 = 4;
pub const MAX_FRAME_SIZE: u16 = 5;
pub const MAX_HEADER_LIST_SIZE: u16 = 6;

/// The id of a stream. A connection never uses one twice, and later streams have greater ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct StreamId(pub u32);

/// The id in the frames that concern the whole connection.
pub const CONNECTION: StreamId = StreamId(0);

/// Why a stream or a connection ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ErrorCode {
    /// Nothing is wrong. On a stream, the response is complete, and the rest of the request is not needed.
    NoError = 0,
    /// The client has violated the protocol.
    Protocol = 1,
    /// The server cannot complete the response. The request may have had its effect.
    Internal = 2,
    /// The client has overrun a window, or has opened one too far.
    FlowControl = 3,
    /// The client has sent more after the end of its request.
    StreamClosed = 5,
    /// A frame has the wrong length.
    FrameSize = 6,
    /// The request has had no effect, so clients repeat it on another connection.
    RefusedStream = 7,
    /// The response is not needed any more.
    Cancel = 8,
    /// A header block cannot be decoded.
    Compression = 9,
    /// The client has exceeded a limit.
    EnhanceYourCalm = 11,
}

/// The head of a frame.
#[derive(Debug, Clone, Copy)]
pub struct Head {
    pub payload_bytes: usize,
    pub kind: u8,
    pub flags: u8,
    pub stream: StreamId,
}

impl Head {
    /// Reads the head with which `bytes` begin, unless it is incomplete.
    pub fn read(bytes: &[u8]) -> Option<Head> {
        let &[high, middle, low, kind, flags, stream @ ..] = bytes.first_chunk::<HEAD_BYTES>()?;
        Some(Head {
            payload_bytes: u32::from_be_bytes([0, high, middle, low]) as usize,
            kind,
            flags,
            stream: StreamId(u32::from_be_bytes(stream) & NUMBER_MAX),
        })
    }

    pub fn to_bytes(self) -> [u8; HEAD_BYTES] {
        assert!(self.payload_bytes <= FRAME_BYTES_MAX, "{self:?}");
        let [high, low] = (self.payload_bytes as u16).to_be_bytes();
        let [a, b, c, d] = self.stream.0.to_be_bytes();
        [0, high, low, self.kind, self.flags, a, b, c, d]
    }

    pub fn has(self, flag: u8) -> bool {
        self.flags & flag != 0
    }

    /// Returns the payload of DATA or HEADERS without its padding.
    pub fn unpad(self, payload: &[u8]) -> Result<&[u8], ErrorCode> {
        if !self.has(PADDED) {
            return Ok(payload);
        }
        let (padding, rest) = payload.split_first().ok_or(ErrorCode::FrameSize)?;
        let length = rest.len().checked_sub(usize::from(*padding));
        Ok(&rest[..length.ok_or(ErrorCode::Protocol)?])
    }
}

/// Removes the frame with which `bytes` begin, and returns its head and its payload; `None` if it is incomplete.
pub fn take_frame<'b>(bytes: &mut &'b [u8]) -> Option<(Head, &'b [u8])> {
    let head = Head::read(bytes)?;
    let frame = bytes.split_off(..HEAD_BYTES + head.payload_bytes)?;
    Some((head, &frame[HEAD_BYTES..]))
}
