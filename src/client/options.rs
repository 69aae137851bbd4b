//! Options of a client.

use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

use super::raw;

/// Options of a client. The defaults suit a service that shares one client.
///
/// ```
/// # use {quoin_client::ClientOptions, std::time::Duration};
/// let options = ClientOptions::default()
///     .with_deadline(Duration::from_millis(100))
///     .with_connections(2);
/// ```
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct ClientOptions {
    /// The number of connections that requests are spread over. One connection carries many
    /// requests at a time; more connections help when one core cannot read all the replies. Requests
    /// on different connections may take effect in any order. Lists have as many connections of their own,
    /// the renewals of leases have one, and so do the waits for claims.
    pub connections: usize,
    /// The time limit of a request, including the wait for a connection. If a request gets no reply
    /// within a limit of a second or more, later requests use another connection, because the
    /// server may be cut off from the leader. Connecting, logging in and attaching the session go on
    /// after this limit, for the next request.
    pub deadline: Duration,
    /// The time limit for opening a connection. If there are several servers, they share this time
    /// until each of them has been tried, and after each twentieth of it, one more is tried at the same
    /// time. If requests or watches on an open connection have waited this long and the server has sent
    /// nothing, the client uses another connection.
    pub connect_timeout: Duration,
    /// Whether a read is sent again on another connection, within its deadline, if its connection
    /// broke or its server lost the leader.
    pub retry_reads: bool,
    /// The pause after the first failed connection attempt; it doubles with each further failure.
    pub backoff_min: Duration,
    /// The longest pause. After an election, the client waits for a random time between half and
    /// all of it before it changes to the new leader.
    pub backoff_max: Duration,
    /// The maximum number of requests in flight on one connection; the server's own limit applies
    /// as well.
    pub in_flight_max: usize,
    /// Bounds of each connection's buffers.
    pub buffers: raw::Options,
}

impl Default for ClientOptions {
    fn default() -> Self {
        ClientOptions {
            connections: 1,
            deadline: Duration::from_secs(10),
            connect_timeout: Duration::from_secs(5),
            retry_reads: true,
            backoff_min: Duration::from_millis(20),
            backoff_max: Duration::from_secs(2),
            in_flight_max: 4096,
            buffers: raw::Options::default(),
        }
    }
}

impl ClientOptions {
    /// Sets [`ClientOptions::connections`].
    #[must_use]
    pub fn with_connections(mut self, connections: usize) -> ClientOptions {
        self.connections = connections;
        self
    }

    /// Sets [`ClientOptions::deadline`].
    #[must_use]
    pub fn with_deadline(mut self, deadline: Duration) -> ClientOptions {
        self.deadline = deadline;
        self
    }

    /// Sets [`ClientOptions::connect_timeout`].
    #[must_use]
    pub fn with_connect_timeout(mut self, timeout: Duration) -> ClientOptions {
        self.connect_timeout = timeout;
        self
    }

    /// Sets [`ClientOptions::retry_reads`].
    #[must_use]
    pub fn with_retry_reads(mut self, retry: bool) -> ClientOptions {
        self.retry_reads = retry;
        self
    }

    /// Sets [`ClientOptions::backoff_min`].
    #[must_use]
    pub fn with_backoff_min(mut self, pause: Duration) -> ClientOptions {
        self.backoff_min = pause;
        self
    }

    /// Sets [`ClientOptions::backoff_max`].
    #[must_use]
    pub fn with_backoff_max(mut self, pause: Duration) -> ClientOptions {
        self.backoff_max = pause;
        self
    }

    /// Sets [`ClientOptions::in_flight_max`].
    #[must_use]
    pub fn with_in_flight_max(mut self, requests: usize) -> ClientOptions {
        self.in_flight_max = requests;
        self
    }

    /// Sets [`ClientOptions::buffers`].
    #[must_use]
    pub fn with_buffers(mut self, buffers: raw::Options) -> ClientOptions {
        self.buffers = buffers;
        self
    }

    /// The pause after `failures` failures in a row: a random time between half and all of the
    /// doubled value, so that many clients do not reconnect at the same moment.
    pub(super) fn backoff(&self, failures: u32) -> Duration {
        let doubled = self
            .backoff_min
            .saturating_mul(1 << failures.saturating_sub(1).min(16));
        let whole = doubled.min(self.backoff_max);
        // A fresh hasher's keys are random.
        let random = RandomState::new().hash_one(failures) % 1024;
        whole / 2 + whole.mul_f64(random as f64 / 2048.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_grow_and_stay_bounded() {
        let options = ClientOptions::default();
        for failures in 1..100 {
            let pause = options.backoff(failures);
            assert!(pause >= options.backoff_min / 2 && pause <= options.backoff_max);
        }
        assert!(options.backoff(50) >= options.backoff_max / 2);
    }
}
