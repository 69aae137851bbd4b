//! Tells a member that is frozen or cut off from one that is slow: while calls or watches wait, it gets
//! pings that require a leader.

use std::time::{Duration, Instant};

use super::time_after::time_after;
use quoin_protocol::wire;

/// The id of the pings. No request of a client has it.
pub const PROBE_ID: u64 = 2;

/// How often a call that waits looks after its connection.
pub const TICK: Duration = Duration::from_millis(25);

/// How long a call waits before the first ping, and the time between two.
pub const PROBE_INTERVAL: Duration = Duration::from_millis(250);

/// How long a member may be silent after a ping if there are others to turn to.
pub const PATIENCE: Duration = Duration::from_millis(500);

/// A ping waits behind the writes before it, so each byte of the longest adds this to the patience.
pub const PATIENCE_PER_BYTE: Duration = Duration::from_micros(2);

/// The pings of one connection.
#[derive(Debug, Default)]
pub struct Probe {
    pub sent_at: Option<Instant>,
    pub is_unanswered: bool,
    /// How many connections in a row were left as silent before they had made progress. A ping may wait
    /// behind a long request on a slow link, so each of them doubles the patience.
    doublings: u32,
}

impl Probe {
    /// Returns whether a ping is due, which the caller then has to send.
    pub fn begin(&mut self, now: Instant) -> bool {
        let is_due =
            !self.is_unanswered && self.sent_at.is_none_or(|at| now >= at + PROBE_INTERVAL);
        if is_due {
            (self.sent_at, self.is_unanswered) = (Some(now), true);
        }
        is_due
    }

    /// Appends a ping if one is due.
    pub fn send(&mut self, now: Instant, out: &mut Vec<u8>) {
        if self.begin(now) {
            let start = out.len();
            wire::encode_ping(PROBE_ID, out);
            wire::require_leader(&mut out[start..]);
        }
    }

    /// Returns the patience of this connection, given the usual one.
    pub fn patience(&self, usual: Duration) -> Duration {
        usual.saturating_mul(1 << self.doublings.min(16))
    }

    /// Returns when the server will have been silent for too long, if it owes a reply.
    pub fn overdue_at(&self, last_sign_of_life: Instant, usual: Duration) -> Option<Instant> {
        let sent_at = self.sent_at.filter(|_| self.is_unanswered)?;
        let since = sent_at.max(last_sign_of_life);
        Some(time_after(since, self.patience(usual)))
    }

    /// Returns whether the server has owed a reply, and sent nothing, for too long.
    pub fn is_overdue(&self, last_sign_of_life: Instant, usual: Duration, now: Instant) -> bool {
        self.overdue_at(last_sign_of_life, usual)
            .is_some_and(|at| now >= at)
    }

    /// Returns the state for the connection that replaces this one.
    pub fn successor(&self, has_progressed: bool) -> Probe {
        let doublings = if has_progressed {
            0
        } else {
            self.doublings + u32::from(self.is_unanswered)
        };
        Probe {
            doublings,
            ..Probe::default()
        }
    }
}
