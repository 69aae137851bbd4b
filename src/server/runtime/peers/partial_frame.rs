//! Collects the bytes of a connection into frames, on the replica's worker.

use super::connection::BODY_BYTES_ALLOCATED;
use quoin_replica::peer::frame::{Frame, FrameError, HEADER_BYTES, Header};

/// The bytes of a frame that have arrived so far.
#[derive(Default)]
pub struct PartialFrame {
    bytes: Vec<u8>,
    /// Present once the bytes contain it.
    header: Option<Header>,
}

impl PartialFrame {
    /// Takes bytes from the beginning of `input` until the frame is complete, and returns it. Returns
    /// `None` if all of `input` was not enough.
    pub fn extend(&mut self, input: &mut &[u8]) -> Result<Option<Frame>, FrameError> {
        let header = match self.header {
            Some(header) => header,
            None => {
                self.fill(input, HEADER_BYTES);
                let Some(head) = self.bytes.first_chunk() else {
                    return Ok(None);
                };
                let header = Header::decode(head)?;
                let allocated = header.body_bytes().min(BODY_BYTES_ALLOCATED);
                self.bytes.reserve_exact(allocated);
                *self.header.insert(header)
            }
        };
        let length = HEADER_BYTES + header.body_bytes();
        self.fill(input, length);
        if self.bytes.len() < length {
            return Ok(None);
        }
        let complete = std::mem::take(self);
        header.frame(complete.bytes.into()).map(Some)
    }

    /// Takes bytes from the beginning of `input` until the frame has `length` of them.
    fn fill(&mut self, input: &mut &[u8], length: usize) {
        let (taken, rest) = input.split_at(input.len().min(length - self.bytes.len()));
        self.bytes.extend_from_slice(taken);
        *input = rest;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quoin_etcd::ids::ClusterId;
    use quoin_replica::peer::message::{PeerBody, PeerMessage};

    #[test]
    fn frames_are_complete_however_their_bytes_are_split() {
        let mut stream = Vec::new();
        for first in 1..=3 {
            let message = PeerMessage {
                cluster: ClusterId(7),
                from: 1,
                to: 2,
                body: PeerBody::LogTruncated(first),
            };
            message.encode(&mut stream);
        }
        for piece_bytes in 1..=stream.len() {
            let (mut frame, mut found) = (PartialFrame::default(), Vec::new());
            for mut piece in stream.chunks(piece_bytes) {
                while let Some(complete) = frame.extend(&mut piece).unwrap() {
                    let Frame::Message(message) = complete else {
                        panic!("all frames are messages");
                    };
                    message.encode(&mut found);
                }
                assert!(piece.is_empty());
            }
            assert_eq!(found, stream, "in pieces of {piece_bytes} bytes");
        }
    }
}
