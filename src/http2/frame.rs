//! The terms of HTTP/2's frames (RFC 9113).

/// The longest payload of a frame, in both directions. Every implementation accepts this much.
pub const FRAME_BYTES_MAX: usize = 16 << 10;
/// The length of the head with which each frame begins.
pub const HEAD_BYTES: usize = 9;

pub const DATA: u8 = 0;
pub const HEADERS: u8 = 1;
pub const RST_STREAM: u8 = 3;
pub const SETTINGS: u8 = 4;
pub const PING: u8 = 6;
pub const WINDOW_UPDATE: u8 = 8;
pub const CONTINUATION: u8 = 9;

pub const ACK: u8 = 1;
pub const END_STREAM: u8 = 1;
pub const END_HEADERS: u8 = 4;

/// The id of a stream. A connection never uses one twice, and later streams have greater ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct StreamId(pub u32);

/// Why a stream or a connection ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ErrorCode {
    /// Nothing is wrong. On a stream, the response is complete, and the rest of the request is not needed.
    NoError = 0,
    /// The client has violated the protocol.
    Protocol = 1,
    /// The server has failed.
    Internal = 2,
    /// A frame is too long.
    FrameSize = 6,
    /// The request has had no effect, so clients repeat it on another connection.
    RefusedStream = 7,
    /// The response will not be completed.
    Cancel = 8,
    /// The client has exceeded a limit.
    EnhanceYourCalm = 11,
}
