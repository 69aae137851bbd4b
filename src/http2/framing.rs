//! Finds the end of the next frame by reading only the heads of frames.
//!
//! A session decodes nothing but whole frames, and the frames of a header block together. So it never holds partial
//! input, which the caller could neither count nor time.

use crate::frame::{
    CONTINUATION, END_HEADERS, ErrorCode, FRAME_BYTES_MAX, HEAD_BYTES, HEADERS, Head,
};

/// The most bytes of the frames of one header block. A block that is too long for a request must still be decoded,
/// because it may change the table of HPACK. Beyond this, the connection ends instead.
const BLOCK_BYTES_MAX: usize = 4 * FRAME_BYTES_MAX;

#[derive(Debug, Default)]
pub struct Framing {
    /// The length of the frames that have arrived of an incomplete header block. They are not read again.
    block_bytes: usize,
}

impl Framing {
    /// Returns the length of the frame or header block with which `bytes` begin. If that is more than they have, it is
    /// only as much as is known so far. The next call must be for the same beginning, or follow [`Framing::advance`].
    pub fn measure(&mut self, bytes: &[u8]) -> Result<usize, ErrorCode> {
        loop {
            let start = self.block_bytes;
            let Some(head) = bytes.get(start..).and_then(Head::read) else {
                return Ok(start + HEAD_BYTES);
            };
            let end = start + HEAD_BYTES + head.payload_bytes;
            if head.payload_bytes > FRAME_BYTES_MAX {
                return Err(ErrorCode::FrameSize);
            }
            if end > BLOCK_BYTES_MAX {
                return Err(ErrorCode::EnhanceYourCalm);
            }
            if start > 0 && head.kind != CONTINUATION {
                return Err(ErrorCode::Protocol);
            }
            if start == 0 && head.kind != HEADERS || head.has(END_HEADERS) || end > bytes.len() {
                return Ok(end);
            }
            self.block_bytes = end;
        }
    }

    /// Records that what was measured has been decoded.
    pub fn advance(&mut self) {
        self.block_bytes = 0;
    }
}
