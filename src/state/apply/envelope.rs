//! What a command carries beside its request.
//!
//! The types of requests belong to the client library, and never get another field. So whatever a
//! front has to tell the state machine about a write goes into the [`Envelope`]. Only this file
//! constructs one: the code between the two passes it on whole.

use crate::auth::Stamp;
use crate::command::{BatchId, Command, INTERNAL_FRONT};
use quoin_protocol::wire::Malformed;

/// What a command carries beside its request; see the module.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Envelope<'e> {
    /// Who has asked for the command.
    pub origin: Origin<'e>,
}

/// Who has asked for a command.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Origin<'e> {
    /// The replica of a member, for example to let a lease expire.
    Replica,
    /// A front that had neither permissions to check nor an audit log.
    #[default]
    Unstamped,
    /// A front, for this client.
    Stamped(Stamp<'e>),
}

impl<'e> From<Option<Stamp<'e>>> for Origin<'e> {
    #[inline]
    fn from(stamp: Option<Stamp<'e>>) -> Origin<'e> {
        stamp.map_or(Origin::Unstamped, Origin::Stamped)
    }
}

impl<'e> Envelope<'e> {
    /// Returns an envelope that only says who has asked.
    #[inline]
    pub fn new(origin: impl Into<Origin<'e>>) -> Envelope<'e> {
        let origin = origin.into();
        Envelope { origin }
    }

    /// Returns the stamp, if there is one.
    #[inline]
    pub fn stamp(&self) -> Option<&Stamp<'e>> {
        match &self.origin {
            Origin::Stamped(stamp) => Some(stamp),
            Origin::Replica | Origin::Unstamped => None,
        }
    }

    /// Returns the most bytes that the envelope adds to its command.
    #[inline]
    pub fn command_bytes(&self) -> usize {
        self.stamp().map_or(0, |stamp| stamp.command_bytes())
    }

    /// Appends the bytes that the log stores as the command's stamp; none if the envelope is empty.
    #[inline]
    pub fn encode(&self, out: &mut Vec<u8>) {
        if let Some(stamp) = self.stamp() {
            stamp.encode(out);
        }
    }

    /// Decodes the envelope of a command in the batch with this id.
    #[inline]
    pub fn decode(batch: BatchId, command: &Command<'e>) -> Result<Envelope<'e>, Malformed> {
        Ok(Envelope::new(match command.stamp {
            [] if batch.front == INTERNAL_FRONT => Origin::Replica,
            [] => Origin::Unstamped,
            stamp => Origin::Stamped(Stamp::decode(stamp).ok_or(Malformed::BadValue("stamp"))?),
        }))
    }
}
