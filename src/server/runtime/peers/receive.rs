//! Receives the messages of another member on one connection, on the replica's worker.

use super::connection::BODY_BYTES_ALLOCATED;
use super::failure::PeerFailure;
use super::link::Registration;
use super::local::LocalMember;
use super::stream::WorkerStream;
use crate::runtime::async_io::task::yield_now;
use crate::runtime::async_io::timer::sleep;
use crate::runtime::channels::messages::WorkerInput;
use crate::runtime::channels::queue::{Full, Sender};
use quoin_node::messages::{PeerBody, PeerMessage, ReplicaInput};
use quoin_node::peer::frame::{Frame, FrameError, HEADER_BYTES, Header};
use quoin_node::peer::member_frame::Lane;
use quoin_state::limits;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// After this many bytes, other tasks run first, such as the one that receives heartbeats.
const BYTES_PER_TURN: usize = limits::MIB;

/// The pause while the replica's inbox is full.
const PAUSE: Duration = Duration::from_millis(1);

/// A connection to receive on.
pub struct Reception {
    pub local: Arc<LocalMember>,
    /// The inbox of the replica's worker.
    pub inbox: Sender<WorkerInput>,
    pub registration: Registration,
    /// Whether a message has arrived.
    pub has_messages: bool,
}

impl Reception {
    /// Passes messages to the replica until the connection ends, and logs why it did.
    pub async fn run(mut self, mut stream: WorkerStream) {
        let Err(failure) = self.receive(&mut stream).await;
        let Registration { link, lane, .. } = &self.registration;
        if !failure.is_ended() {
            let failures = &link.metrics.receive_failures;
            failures.fetch_add(1, Ordering::Relaxed);
        }
        // The urgent lane stands for both if the other member closes them. With a connection that has
        // no messages, an earlier release only checks whether this member runs.
        if !failure.is_ended() || *lane == Lane::Urgent && self.has_messages {
            crate::log_warn!("a connection from another member ended: {failure}");
        }
    }

    async fn receive(
        &mut self,
        stream: &mut WorkerStream,
    ) -> Result<std::convert::Infallible, PeerFailure> {
        let mut frame = PartialFrame::default();
        let mut bytes_in_turn = 0;
        loop {
            let mut bytes = stream.read().await?;
            let received_bytes = &self.registration.link.metrics.received_bytes;
            received_bytes.fetch_add(bytes.len() as u64, Ordering::Relaxed);
            bytes_in_turn += bytes.len();
            while let Some(complete) = frame.extend(&mut bytes)? {
                let message = self.check(complete)?;
                self.pass_on(message).await;
            }
            if bytes_in_turn >= BYTES_PER_TURN {
                bytes_in_turn = 0;
                yield_now().await;
            }
        }
    }

    /// Returns the message in a frame, if the other member has sent it to this one.
    fn check(&mut self, frame: Frame) -> Result<PeerMessage, PeerFailure> {
        let link = &self.registration.link;
        let Frame::Message(message) = frame else {
            return Err(PeerFailure::Unexpected);
        };
        if message.from != link.member() || message.to != self.local.id {
            return Err(PeerFailure::Unexpected);
        }
        self.has_messages = true;
        if matches!(&message.body, PeerBody::Raft(message) if message.is_heartbeat_response()) {
            link.metrics.heartbeat_answered();
        }
        Ok(message)
    }

    /// Passes a message to the replica, and waits while its inbox is full.
    async fn pass_on(&self, message: PeerMessage) {
        if !self.local.directories.takes_part() {
            return;
        }
        let bytes = message.body.data_bytes();
        let mut input = WorkerInput::Replica(ReplicaInput::Peer(Box::new(message)));
        while let Err(Full(rejected)) = self.inbox.try_send_sized(input, bytes) {
            input = rejected;
            sleep(PAUSE).await;
        }
    }
}

/// The bytes of a frame that have arrived so far.
#[derive(Default)]
struct PartialFrame {
    bytes: Vec<u8>,
    /// Present once the bytes contain it.
    header: Option<Header>,
}

impl PartialFrame {
    /// Takes bytes from the beginning of `input` until the frame is complete, and returns it. Returns
    /// `None` if all of `input` was not enough.
    fn extend(&mut self, input: &mut &[u8]) -> Result<Option<Frame>, FrameError> {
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
    use quoin_node::messages::ClusterId;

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
