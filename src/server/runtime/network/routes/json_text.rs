//! Converts messages to and from JSON, and sends long texts in pieces.

use super::exchange::UnsentBytes;
use crate::runtime::async_io::task::run_blocking;
use bytes::{Buf, Bytes};
use quoin_state::limits;

/// JSON up to this size is converted by the worker itself; larger JSON by a helper thread.
const JSON_BYTES_INLINE: usize = 64 * limits::KIB;
/// The longest piece of a text that is passed to the codec at a time.
const TEXT_PIECE_BYTES: usize = 256 * limits::KIB;

/// Converts `bytes` bytes: directly if they are few, otherwise on another thread, so that the
/// executor can serve others.
pub async fn convert_text<R: Send + 'static>(
    bytes: usize,
    convert: impl FnOnce() -> R + Send + 'static,
) -> R {
    if bytes <= JSON_BYTES_INLINE {
        convert()
    } else {
        run_blocking(convert).await
    }
}

/// The part of a text that the codec has not received yet.
#[derive(Default)]
pub struct UnsentText {
    rest: Bytes,
    unsent_bytes: Option<UnsentBytes>,
}

impl UnsentText {
    /// Creates a text; `unsent_bytes` are those of the message from which it was converted, if any.
    pub fn new(text: impl Into<Bytes>, unsent_bytes: Option<UnsentBytes>) -> UnsentText {
        UnsentText {
            rest: text.into(),
            unsent_bytes,
        }
    }

    /// Creates a text that is part of the program, without copying it.
    pub fn from_static(text: &'static str) -> UnsentText {
        UnsentText {
            rest: text.into(),
            unsent_bytes: None,
        }
    }

    /// The length of the rest.
    pub fn len(&self) -> usize {
        self.rest.len()
    }

    /// Takes the next piece; `None` at the end.
    pub fn next_piece(&mut self) -> Option<Bytes> {
        if self.rest.is_empty() {
            return None;
        }
        let piece = self.rest.slice_ref(self.chunk());
        self.advance(piece.len());
        Some(piece)
    }

    /// Takes the whole rest; `None` at the end.
    pub fn take_rest(&mut self) -> Option<UnsentText> {
        self.has_remaining().then(|| std::mem::take(self))
    }
}

impl From<Bytes> for UnsentText {
    fn from(text: Bytes) -> UnsentText {
        UnsentText::new(text, None)
    }
}

impl Buf for UnsentText {
    fn remaining(&self) -> usize {
        self.rest.len()
    }

    fn chunk(&self) -> &[u8] {
        &self.rest[..self.rest.len().min(TEXT_PIECE_BYTES)]
    }

    fn advance(&mut self, count: usize) {
        self.rest.advance(count);
        if let Some(unsent_bytes) = &mut self.unsent_bytes {
            // The front counts the bytes of the message, and the text is longer. So each byte of the
            // text releases half a byte, and the last piece releases the rest.
            let is_last = self.rest.is_empty();
            unsent_bytes.release(if is_last { usize::MAX } else { count / 2 });
        }
    }
}
