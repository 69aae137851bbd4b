//! The output buffer of an HTTP connection.

use quoin_state::limits;

/// The bytes that wait for a socket.
///
/// The reply to an HTTP/2 ping is held back. Clients in Go and C++ send a ping after each response
/// unless one is unanswered, and size their flow-control windows by what arrives until the reply; see
/// docs/internals/decisions/network.md.
#[derive(Default)]
pub struct OutputBuffer {
    bytes: Vec<u8>,
    /// The number of bytes at the beginning that have been sent.
    sent: usize,
    /// The number of bytes ever added.
    added: u64,
    /// Whether the last bytes may end within a frame.
    is_within_frame: bool,
    /// The ping reply that is held back.
    pong: Option<[u8; PONG_BYTES]>,
    /// Whether that reply only waits for the end of a frame.
    is_pong_due: bool,
}

/// The frame header of a ping reply: length, type, flag and stream.
const PONG: [u8; 9] = [0, 0, 8, 6, 1, 0, 0, 0, 0];
const PONG_BYTES: usize = PONG.len() + 8;
/// A write of this size is usually a piece of a long response, and more will follow.
const LARGE: usize = 8 * limits::KIB;

impl OutputBuffer {
    /// Adds output of the codec.
    pub fn push(&mut self, bytes: &[u8]) {
        if !self.is_within_frame && bytes.starts_with(&PONG) {
            if self.holds_pong() {
                self.release_pong();
            } else if let Ok(pong) = bytes.try_into() {
                self.pong = Some(pong);
                return;
            }
        }
        self.is_within_frame = true;
        self.append(bytes);
    }

    /// Records that the codec has written all of its frames completely.
    pub fn end_frames(&mut self) {
        self.is_within_frame = false;
        if self.is_pong_due {
            self.release_pong();
        }
    }

    /// Whether a ping reply is held back.
    pub fn holds_pong(&self) -> bool {
        self.pong.is_some()
    }

    /// Adds the ping reply that is held back, as soon as it cannot end up within another frame.
    pub fn release_pong(&mut self) {
        if let Some(pong) = self.pong.take_if(|_| !self.is_within_frame) {
            self.append(&pong);
        }
        self.is_pong_due = self.holds_pong();
    }

    fn append(&mut self, bytes: &[u8]) {
        if self.bytes.is_empty() && bytes.len() >= LARGE {
            // More will follow: reserve the space now, because a growing buffer would be copied
            // repeatedly.
            self.bytes.reserve(limits::CHUNK_BYTES + 4 * LARGE);
        }
        self.bytes.extend_from_slice(bytes);
        self.added += bytes.len() as u64;
    }

    /// The number of bytes ever added, and how many of them have been sent.
    pub fn passed(&self) -> (u64, u64) {
        (self.added, self.added - self.unsent().len() as u64)
    }

    /// Whether the socket must accept data before more is added.
    pub fn is_full(&self) -> bool {
        self.unsent().len() >= limits::SOCKET_OUTPUT_BYTES
    }

    /// The bytes that are still to be sent.
    pub fn unsent(&self) -> &[u8] {
        &self.bytes[self.sent..]
    }

    /// Removes the first `count` bytes, which have been sent.
    pub fn sent(&mut self, count: usize) {
        self.sent += count;
        debug_assert!(self.sent <= self.bytes.len(), "more was sent than written");
        if self.sent >= limits::POOLED_BUFFER_BYTES && self.sent >= self.bytes.len() / 2 {
            // Frees the sent bytes here, because the buffer may never become empty while the client
            // keeps reading.
            self.bytes.drain(..self.sent);
            self.sent = 0;
        }
    }

    /// Empties the buffer after everything has been sent.
    pub fn clear(&mut self) {
        self.sent = 0;
        if self.bytes.capacity() > limits::POOLED_BUFFER_BYTES {
            self.bytes = Vec::new();
        } else {
            self.bytes.clear();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{LARGE, OutputBuffer, PONG};
    use quoin_state::limits;

    #[test]
    fn what_is_gone_takes_no_memory_although_there_is_always_more() {
        let mut output = OutputBuffer::default();
        output.push(&[0; 1000]);
        for n in 1..=1000u64 {
            output.push(&[n as u8; 10_000]);
            output.sent(10_000);
            assert_eq!(output.unsent().len(), 1000);
            assert_eq!(output.unsent()[999], n as u8);
            assert_eq!(output.passed(), (n * 10_000 + 1000, n * 10_000));
        }
        let most = 4 * limits::POOLED_BUFFER_BYTES + limits::CHUNK_BYTES;
        assert!(output.bytes.capacity() < most);
    }

    fn pong(payload: u8) -> Vec<u8> {
        [&PONG[..], &[payload; 8]].concat()
    }

    /// Returns a buffer to which the codec has written these complete frames, one by one.
    fn with_frames(frames: &[&[u8]]) -> OutputBuffer {
        let mut output = OutputBuffer::default();
        for frame in frames {
            output.push(frame);
            output.end_frames();
        }
        output
    }

    #[test]
    fn an_answer_to_a_ping_waits_until_it_is_released_or_another_answer_follows() {
        let mut output = with_frames(&[&pong(1), b"short"]);
        assert_eq!(output.unsent(), b"short");
        output.release_pong();
        assert_eq!(output.unsent(), [&b"short"[..], &pong(1)].concat());
        let long = vec![9; 4 * LARGE];
        assert_eq!(with_frames(&[&pong(1), &long]).unsent(), long);
        let output = with_frames(&[&pong(1), &pong(2)]);
        assert_eq!(output.unsent(), [pong(1), pong(2)].concat());
        assert!(!output.holds_pong());
    }

    #[test]
    fn no_bytes_move_within_a_frame() {
        let mut output = with_frames(&[&pong(1)]);
        output.push(b"header");
        // The value of a key can look like anything.
        output.push(&pong(2));
        output.release_pong();
        output.push(b"rest");
        output.end_frames();
        let sent = [&b"header"[..], &pong(2), b"rest", &pong(1)];
        assert_eq!(output.unsent(), sent.concat());
    }
}
