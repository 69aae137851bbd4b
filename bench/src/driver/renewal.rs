//! Repeats the requests of a native connection that are refused for an old token.

use std::time::Instant;

use quoin_client::ConnectionLogin;
use quoin_protocol::api::AuthError;
use quoin_protocol::wire::Refusal;

use crate::login;
use crate::record::Failure;

/// The login of a connection, and its requests in flight.
#[derive(Debug)]
pub struct Renewal {
    login: ConnectionLogin,
    /// For each slot, the frame of its last request, and how often that has been repeated.
    slots: Vec<(Vec<u8>, u32)>,
    /// The slots whose requests wait to be repeated, in the order of their refusals.
    refused: Vec<usize>,
}

impl Renewal {
    pub fn new(login: ConnectionLogin) -> Renewal {
        Renewal {
            login,
            slots: Vec::new(),
            refused: Vec::new(),
        }
    }

    /// Keeps the frame of a new request.
    pub fn record_request(&mut self, slot: usize, frame: &[u8]) {
        if slot >= self.slots.len() {
            self.slots.resize_with(slot + 1, Default::default);
        }
        let (kept, repetitions) = &mut self.slots[slot];
        kept.clear();
        kept.extend_from_slice(frame);
        *repetitions = 0;
    }

    /// Processes the frame that answers a login.
    pub fn record_login(&mut self, frame: &[u8]) {
        self.login
            .record_reply(login::read_reply(frame), Instant::now());
    }

    /// Processes the refusal of a request. Returns its failure, or `None` if it will be repeated.
    pub fn record_refusal(&mut self, slot: usize, refusal: &Refusal<'_>) -> Option<Failure> {
        if let Some(error) = AuthError::from_code(refusal.code).filter(|error| error.needs_login())
            && let Some((_, repetitions)) = self.slots.get_mut(slot)
        {
            let failure = self.login.record_refusal();
            if self.login.account().may_repeat(error, *repetitions) {
                *repetitions += 1;
                self.refused.push(slot);
                return None;
            }
            if let Some(failure) = failure {
                return Some(failure.root().to_string().into());
            }
        }
        Some(refusal.message.to_owned().into())
    }

    pub fn has_refused(&self) -> bool {
        !self.refused.is_empty()
    }

    /// Appends a login and the refused requests to `out`, unless another connection is about to receive a
    /// token.
    pub fn repeat_refused(&mut self, out: &mut Vec<u8>) -> Result<(), String> {
        if !self.login.should_wait(Instant::now()) {
            login::send_if_due(&mut self.login, out)?;
            for slot in self.refused.drain(..) {
                out.extend_from_slice(&self.slots[slot].0);
            }
        }
        Ok(())
    }
}
