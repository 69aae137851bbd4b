//! What a command carries beside its request.
//!
//! The types of requests belong to the client library. So whatever a front has to tell the
//! state machine about a write goes into the [`Envelope`]. Only this file constructs one:
//! the code between the two passes it on whole.

use crate::auth::AuthContext;
use crate::command::{BatchId, Command, INTERNAL_FRONT, envelope_bytes};
use quoin_protocol::wire::{Malformed, Ticket};
use std::num::NonZeroU64;

/// The first byte of an envelope that has a tag of each [`TagVersion`]. An auth context begins with 0 or 1.
const TAG_OF_VERSION_4: u8 = 2;
const TAG_OF_VERSION_5: u8 = 3;
/// The most bytes of a tag, with that first one.
const TAG_BYTES: usize = 25;

/// What a command carries beside its request.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Envelope<'e> {
    /// Who has asked for the command.
    pub origin: Origin<'e>,
    /// Its place in a session, if it has one.
    pub tag: Option<SessionTag>,
}

/// The place of a command in a session.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SessionTag {
    /// The id of the session.
    pub session: u64,
    /// The id of the client's frame.
    pub ticket: Ticket,
    /// Which rules apply to the command.
    pub version: TagVersion,
}

/// The cluster version for which a front has written a tag. It is part of the command, so that all
/// members evict the same sessions, whenever they apply it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TagVersion {
    /// An eviction removes whole sessions.
    Four,
    /// An eviction begins with closed sessions and long results.
    Five {
        /// The client's nonce, if it sends them.
        nonce: Option<NonZeroU64>,
    },
}

impl SessionTag {
    /// Returns the nonce of the write, if it has one.
    #[inline]
    pub fn nonce(&self) -> Option<NonZeroU64> {
        match self.version {
            TagVersion::Four => None,
            TagVersion::Five { nonce } => nonce,
        }
    }

    #[inline]
    fn encode(&self, out: &mut Vec<u8>) {
        match self.version {
            TagVersion::Four => out.push(TAG_OF_VERSION_4),
            TagVersion::Five { nonce } => {
                out.push(TAG_OF_VERSION_5);
                out.extend(nonce.map_or(0, NonZeroU64::get).to_le_bytes());
            }
        }
        out.extend(self.session.to_le_bytes());
        out.extend(self.ticket.id().to_le_bytes());
    }

    /// Returns the tag at the start of `bytes`, and the rest.
    #[inline]
    fn decode(bytes: &[u8]) -> Option<(SessionTag, &[u8])> {
        let (version, rest) = match bytes {
            [TAG_OF_VERSION_4, rest @ ..] => (TagVersion::Four, rest),
            [TAG_OF_VERSION_5, rest @ ..] => {
                let (nonce, rest) = rest.split_first_chunk()?;
                let nonce = NonZeroU64::new(u64::from_le_bytes(*nonce));
                (TagVersion::Five { nonce }, rest)
            }
            _ => return None,
        };
        let (session, rest) = rest.split_first_chunk()?;
        let (id, rest) = rest.split_first_chunk()?;
        let tag = SessionTag {
            session: u64::from_le_bytes(*session),
            ticket: Ticket::from_id(u64::from_le_bytes(*id))?,
            version,
        };
        Some((tag, rest))
    }
}

/// Who has asked for a command.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Origin<'e> {
    /// The replica of a member, for example to let a lease expire.
    Replica,
    /// A front that had neither permissions to check nor an audit log.
    #[default]
    Anonymous,
    /// A front, for this client.
    Client(AuthContext<'e>),
}

impl<'e> From<Option<AuthContext<'e>>> for Origin<'e> {
    #[inline]
    fn from(auth_context: Option<AuthContext<'e>>) -> Origin<'e> {
        auth_context.map_or(Origin::Anonymous, Origin::Client)
    }
}

impl<'e> Envelope<'e> {
    /// Returns an envelope that only says who has asked.
    #[inline]
    pub fn new(origin: impl Into<Origin<'e>>) -> Envelope<'e> {
        let origin = origin.into();
        Envelope { origin, tag: None }
    }

    /// Returns the same envelope with this tag.
    #[inline]
    pub fn with_tag(self, tag: Option<SessionTag>) -> Envelope<'e> {
        Envelope { tag, ..self }
    }

    /// Returns the user whose permissions the front has checked; empty if it has checked none.
    #[inline]
    pub fn checked_user(&self) -> &'e str {
        match self.auth_context() {
            Some(context) if context.is_checked() => context.user,
            _ => "",
        }
    }

    /// Returns the auth context, if there is one.
    #[inline]
    pub fn auth_context(&self) -> Option<&AuthContext<'e>> {
        match &self.origin {
            Origin::Client(auth_context) => Some(auth_context),
            Origin::Replica | Origin::Anonymous => None,
        }
    }

    /// Returns the most bytes that the envelope adds to its command.
    #[inline]
    pub fn command_bytes(&self) -> usize {
        let context_bytes = self.auth_context().map_or(0, |it| it.command_bytes());
        let tag_bytes = self.tag.map_or(0, |_| envelope_bytes(&[0; TAG_BYTES]));
        context_bytes + tag_bytes
    }

    /// Appends the envelope as the log stores it. An empty envelope has no bytes.
    #[inline]
    pub fn encode(&self, out: &mut Vec<u8>) {
        if let Some(tag) = &self.tag {
            tag.encode(out);
        }
        if let Some(auth_context) = self.auth_context() {
            auth_context.encode(out);
        }
    }

    /// Decodes the envelope of a command in the batch with this id.
    #[inline(always)]
    pub fn decode(batch: BatchId, command: &Command<'e>) -> Result<Envelope<'e>, Malformed> {
        let (tag, rest) = match command.envelope {
            [TAG_OF_VERSION_4 | TAG_OF_VERSION_5, ..] => {
                let (tag, rest) =
                    SessionTag::decode(command.envelope).ok_or(Malformed::BadValue("tag"))?;
                (Some(tag), rest)
            }
            untagged => (None, untagged),
        };
        let origin = match rest {
            [] if batch.front == INTERNAL_FRONT => Origin::Replica,
            [] => Origin::Anonymous,
            _ => Origin::Client(
                AuthContext::decode(rest).ok_or(Malformed::BadValue("auth context"))?,
            ),
        };
        Ok(Envelope { origin, tag })
    }
}
