//! The messages that wait for a lane.

use quoin_replica::peer::message::PeerMessage;
use quoin_state::limits;
use std::collections::VecDeque;

/// Messages in their order, within the bounds of a lane.
#[derive(Default)]
pub struct MessageQueue {
    messages: VecDeque<PeerMessage>,
    data_bytes: usize,
}

impl MessageQueue {
    pub fn is_full(&self) -> bool {
        self.messages.len() >= limits::PEER_QUEUE_MESSAGES
            || self.data_bytes >= limits::PEER_QUEUE_BYTES
    }

    pub fn push(&mut self, message: PeerMessage) {
        self.data_bytes += message.body.data_bytes();
        self.messages.push_back(message);
    }

    pub fn pop(&mut self) -> Option<PeerMessage> {
        let message = self.messages.pop_front()?;
        self.data_bytes -= message.body.data_bytes();
        Some(message)
    }

    pub fn is_empty(&self) -> bool {
        self.messages.is_empty()
    }

    /// Returns the bytes of the entries and batches in all messages.
    pub fn data_bytes(&self) -> usize {
        self.data_bytes
    }

    /// Removes the first messages, until they have this many bytes of data.
    pub fn pop_bytes(&mut self, bytes: usize) -> Vec<PeerMessage> {
        let before = self.data_bytes;
        let next = || {
            if before - self.data_bytes < bytes {
                self.pop()
            } else {
                None
            }
        };
        std::iter::from_fn(next).collect()
    }

    pub fn pop_all(&mut self) -> VecDeque<PeerMessage> {
        std::mem::take(self).messages
    }
}
