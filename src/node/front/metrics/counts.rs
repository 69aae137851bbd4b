//! A front's metrics.

use quoin_protocol::api::AuthError;

/// Counters since the process started, and current values.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct FrontCounts {
    /// Ranges and read-only transactions, since the start.
    pub reads: u64,
    /// Requests over the native protocol, since the start.
    pub native: u64,
    /// Events sent to watches, since the start.
    pub events: u64,
    /// Turns that have ended with watches far behind, since the start.
    pub lag_reports: u64,
    /// Turns that have ended with writes waiting so that watches keep up, since the start.
    pub paced_turns: u64,
    /// The current number of connections.
    pub connections: u64,
    /// Unanswered requests.
    pub waiting: u64,
    /// Requests that wait until a claim could succeed. They are not among `waiting`.
    pub claim_waits: u64,
    /// Bytes of responses that clients have not read.
    pub unsent_bytes: u64,
    /// Watch streams.
    pub watch_streams: u64,
    /// Watches.
    pub watches: u64,
    /// Lagging watches.
    pub lagging: u64,
    /// Logins and refusals, since the start.
    pub access: AccessCounts,
    /// The values that were compressed, since the start.
    pub compression: CompressionCounts,
}

/// The bytes of compressed values.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct CompressionCounts {
    /// Their length as they were put.
    pub input_bytes: u64,
    /// Their length in the log.
    pub output_bytes: u64,
}

/// The logins with a password by their result, and the requests that were refused for their user.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct AccessCounts {
    /// Logins that have received a token.
    pub logins: u64,
    /// Logins that were refused while authentication was enabled.
    pub failed_logins: u64,
    /// Logins that were not examined, because too many were waiting.
    pub throttled_logins: u64,
    /// Refusals, in the order of [`AccessCounts::REASONS`].
    pub refusals: [u64; AccessCounts::REASONS.len()],
}

impl AccessCounts {
    /// The errors that count as refusals, each with its label.
    pub const REASONS: [(AuthError, &'static str); 4] = [
        (AuthError::UserEmpty, "no_user"),
        (AuthError::InvalidToken, "invalid_token"),
        (AuthError::OldRevision, "old_revision"),
        (AuthError::PermissionDenied, "permission_denied"),
    ];

    /// Counts an error that a client receives, if it is one of the reasons.
    pub(crate) fn add_refusal(&mut self, error: AuthError) {
        if let Some(at) = Self::REASONS
            .iter()
            .position(|(reason, _)| *reason == error)
        {
            self.refusals[at] += 1;
        }
    }
}
