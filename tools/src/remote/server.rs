//! How to reach one server, and the errors if that fails.

use crate::error::{CommandError, NEEDS_A_MAJORITY, START_THE_SERVER, exit, exit_code};
use quoin::api::Error;
use quoin::transport::{Connector, TlsRefusal};
use std::fmt::Display;
use std::io;
use std::time::{Duration, Instant};

/// One server.
#[derive(Debug, Clone)]
pub struct Remote {
    /// The endpoint as the user wrote it.
    pub endpoint: String,
    /// The address to dial, with its scheme.
    pub address: String,
    pub connector: Connector,
    /// The time limit for opening a connection.
    pub dial_timeout: Duration,
    /// The longest wait for the next bytes of a response.
    pub timeout: Duration,
}

impl Remote {
    /// Returns when an attempt to connect that begins now must end.
    pub fn dial_limit(&self) -> Instant {
        Instant::now() + self.dial_timeout
    }

    pub(super) fn unreachable(&self, error: &io::Error) -> CommandError {
        match TlsRefusal::caused(error) {
            true => self.unanswered(error, None),
            false => self.failed(error),
        }
    }

    pub(super) fn failed(&self, error: impl Display) -> CommandError {
        self.unanswered(error, Some(START_THE_SERVER))
    }

    pub(super) fn unanswered(
        &self,
        error: impl Display,
        step: Option<&'static str>,
    ) -> CommandError {
        CommandError::Unanswered {
            code: exit_code::BAD_CONNECTION,
            reason: format!("{}: {error}", self.endpoint),
            endpoints: vec![self.address.clone()],
            step,
        }
    }
}

/// Returns the error for a call that a server has refused with this message.
pub(super) fn refused(message: String) -> CommandError {
    let has_no_leader = message == Error::NoLeader.message();
    let error = exit(exit_code::ERROR, message);
    match has_no_leader {
        true => error.with_step(NEEDS_A_MAJORITY),
        false => error,
    }
}
