//! The result of a command.

use quoin_protocol::api::{AuthError, Error, Response};

/// The result of a command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// Success without a response: a put that did not request the previous pair, or a command of
    /// the leader.
    NoResponse {
        /// The store's revision after the command.
        revision: i64,
    },
    /// Any other success.
    Done {
        /// The store's revision after the command.
        revision: i64,
        /// The response.
        response: Box<Response>,
    },
    /// The command was refused. One exception: with [`Error::ResponseTooLarge`] it was applied, and
    /// only the response is missing.
    Failed {
        /// The store's revision after the command.
        revision: i64,
        /// The reason.
        error: Error,
    },
    /// The command was refused for its user, or a change of users or roles was refused.
    Denied {
        /// The store's revision.
        revision: i64,
        /// The reason.
        error: AuthError,
    },
}

impl Outcome {
    /// Returns the store's revision after the command.
    pub fn revision(&self) -> i64 {
        match self {
            Outcome::NoResponse { revision }
            | Outcome::Done { revision, .. }
            | Outcome::Failed { revision, .. }
            | Outcome::Denied { revision, .. } => *revision,
        }
    }
}
