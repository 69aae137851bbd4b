//! The result of a command.
//!
//! The types of responses belong to the client library. So whatever the state machine has to
//! tell a front about a write goes into the [`Outcome`]. Only this file constructs one:
//! the code between the two passes it on whole.

use crate::command::CommandKind;
use quoin_protocol::api::{AuthError, Error, Response};
use quoin_protocol::wire::Ticket;

/// The result of a command.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Outcome {
    /// The store's revision after the command.
    pub revision: i64,
    /// How the command has ended.
    pub kind: OutcomeKind,
}

/// How a command has ended.
#[derive(Debug, Clone, PartialEq, Eq)]
// A word-sized tag aligns every payload; unaligned copies of an outcome stall the CPU.
#[repr(u64)]
pub enum OutcomeKind {
    /// Success, and the response has only a header, so nothing is allocated for it: a put that did not
    /// request the previous pair, or a command of the leader.
    HeaderOnly,
    /// Any other success.
    Done(Box<Response>),
    /// The command was refused. One exception: with [`Error::ResponseTooLarge`] it was applied, and
    /// only the response is missing.
    Failed(Error),
    /// The command was refused for its user, or a change of users or roles was refused.
    Denied(AuthError),
    /// The command was refused because its front has checked no user: authentication was enabled while the command
    /// was on its way. The front gets it back, so that it can check it now; `None` if there was no memory for that.
    Unchecked(Option<Box<ReturnedCommand>>),
    /// A session was continued or opened.
    Session(Box<SessionReply>),
}

/// A command without its envelope, in the form of the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReturnedCommand {
    /// Its kind.
    pub kind: CommandKind,
    /// Its body.
    pub body: Vec<u8>,
}

/// The result of a session request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SessionReply {
    /// The session that was named, or a new one; 0 if it is closed, or a copy of the client has used it.
    pub session: u64,
    /// The kept results of its writes, in order.
    pub results: Vec<(Ticket, Outcome)>,
}

impl OutcomeKind {
    /// Returns the error if the command was refused for its user.
    #[inline]
    pub fn denial(&self) -> Option<AuthError> {
        match self {
            OutcomeKind::Denied(error) => Some(*error),
            OutcomeKind::Unchecked(_) => Some(AuthError::UserEmpty),
            _ => None,
        }
    }

    /// Returns the outcome of a command that has left the store at this revision.
    #[inline]
    pub fn at(self, revision: i64) -> Outcome {
        Outcome {
            revision,
            kind: self,
        }
    }
}
