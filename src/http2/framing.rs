//! Finds the end of the next frame by reading only the heads of frames.
//!
//! nghttp2 gets nothing but whole frames, and the frames of a header block together. So it never holds partial input,
//! which the caller could neither count nor time, and the caller sees every frame, even one that nghttp2 ignores.

use crate::frame::{CONTINUATION, END_HEADERS, ErrorCode, FRAME_BYTES_MAX, HEAD_BYTES, HEADERS};

/// The length of the text with which a client begins.
const PREFACE_BYTES: usize = 24;
/// The most bytes of the frames of one header block. A block that is too long for a request must still be decoded,
/// because it may change the table of HPACK. Beyond this, the connection ends instead.
const BLOCK_BYTES_MAX: usize = 4 * FRAME_BYTES_MAX;

/// See the module.
#[derive(Debug, Default)]
pub struct Framing {
    has_preface: bool,
    /// The length of the frames that have arrived of an incomplete header block. They are not read again.
    block_bytes: usize,
}

impl Framing {
    /// Returns the length of the preface, frame or header block with which `bytes` begin. If that is more than they
    /// have, it is only as much as is known so far. The next call must be for the same beginning, or follow
    /// [`Framing::advance`].
    pub fn measure(&mut self, bytes: &[u8]) -> Result<usize, ErrorCode> {
        if !self.has_preface {
            return Ok(PREFACE_BYTES);
        }
        loop {
            let start = self.block_bytes;
            let head = bytes
                .get(start..)
                .and_then(<[u8]>::first_chunk::<HEAD_BYTES>);
            let Some(&[high, middle, low, kind, flags, ..]) = head else {
                return Ok(start + HEAD_BYTES);
            };
            let payload_bytes = u32::from_be_bytes([0, high, middle, low]) as usize;
            let end = start + HEAD_BYTES + payload_bytes;
            if payload_bytes > FRAME_BYTES_MAX {
                return Err(ErrorCode::FrameSize);
            }
            if end > BLOCK_BYTES_MAX {
                return Err(ErrorCode::EnhanceYourCalm);
            }
            // nghttp2 reports a block that any other frame interrupts.
            let block_kind = if start == 0 { HEADERS } else { CONTINUATION };
            if kind != block_kind || flags & END_HEADERS != 0 || end > bytes.len() {
                return Ok(end);
            }
            self.block_bytes = end;
        }
    }

    /// Records that what was measured has been decoded.
    pub fn advance(&mut self) {
        self.has_preface = true;
        self.block_bytes = 0;
    }
}
