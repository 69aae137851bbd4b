//! How to reach one server, and the errors if that fails.

use crate::error::{CommandError, exit, exit_code};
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
    pub(super) fn dial_limit(&self) -> Instant {
        Instant::now() + self.dial_timeout
    }

    pub(super) fn unreachable(&self, error: &io::Error) -> CommandError {
        match TlsRefusal::caused(error) {
            true => exit(
                exit_code::BAD_CONNECTION,
                format_args!("{}: {error}", self.endpoint),
            ),
            false => self.failed(error),
        }
    }

    pub(super) fn failed(&self, error: impl Display) -> CommandError {
        let message = format!(
            "{}: {error}\nstart the server, or name its address with --endpoints",
            self.endpoint
        );
        exit(exit_code::BAD_CONNECTION, message)
    }
}
