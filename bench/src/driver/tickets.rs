//! Numbers the writes of a connection as the client libraries do, to measure what sessions cost. A load
//! counts its failures, so nothing is sent again.

use std::collections::VecDeque;

use quoin_protocol::wire::{self, Features, Ticket};
use quoin_transport::BlockingStream;

use crate::login::{LOGIN_ID, exchange};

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
        let mut out = Vec::new();
        wire::encode_negotiate(Features::SESSIONS, LOGIN_ID, &mut out);
        exchange(stream, &std::mem::take(&mut out))?;
        wire::encode_session(0, Ticket::new(1, 1), &mut out);
        wire::decode_session_reply(&exchange(stream, &out)?)
            .map_err(|_| "the server opens no session")?;
        Ok(Tickets {
            oldest: 2,
            slots: VecDeque::new(),
        })
    }

    /// Returns the id for the write in this slot.
    pub fn issue(&mut self, slot: u32) -> u64 {
        let number = self.oldest + self.slots.len() as u64;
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
