//! Numbers the writes of a connection as the client libraries do, to measure what sessions cost. Nothing
//! is sent again; for failover, `library` runs the real client.

use std::collections::VecDeque;

use quoin_protocol::wire::{self, Features, Ticket};
use quoin_transport::BlockingStream;

use crate::login::{exchange, negotiate};

/// The session of a connection.
#[derive(Debug)]
pub struct Tickets {
    /// The number of the first of the `slots`.
    oldest: u64,
    /// The slot of each write from the oldest one without a reply on.
    slots: VecDeque<Option<u32>>,
}

impl Tickets {
    /// Opens a session on a blocking connection whose preambles have been exchanged.
    pub fn open(stream: &BlockingStream) -> Result<Tickets, String> {
        // This replaces the features of a login, whose token may have to be renewed.
        let features = Features::SESSIONS.union(Features::NONCES);
        negotiate(stream, features.union(Features::LOGIN))?;
        let mut out = Vec::new();
        wire::encode_session(0, Ticket::new(1, 1), &mut out);
        wire::decode_session_reply(&exchange(stream, &out)?)
            .map_err(|_| "the server did not open a session")?;
        Ok(Tickets {
            oldest: 2,
            slots: VecDeque::new(),
        })
    }

    /// Returns the id for the write in this slot, which the caller appends to `out` next.
    pub fn issue(&mut self, slot: u32, out: &mut Vec<u8>) -> u64 {
        let number = self.oldest + self.slots.len() as u64;
        if out.is_empty() {
            // Nothing is sent again, so a nonce only has to differ from the last one.
            wire::encode_nonce(number, out);
        }
        self.slots.push_back(Some(slot));
        Ticket::new(
            number,
            self.oldest.max(number.saturating_sub(Ticket::OPEN_MAX)),
        )
        .id()
    }

    /// Returns the slot of the write that a reply belongs to.
    pub fn redeem(&mut self, id: u64) -> Option<u32> {
        let at = Ticket::from_id(id)?.number().checked_sub(self.oldest)?;
        let slot = self.slots.get_mut(at as usize)?.take();
        while self.slots.front() == Some(&None) {
            self.slots.pop_front();
            self.oldest += 1;
        }
        slot
    }
}
