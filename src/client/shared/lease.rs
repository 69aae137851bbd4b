//! When the keeper of a lease renews it, and when the lease counts as lost.

use std::fmt;
use std::time::{Duration, Instant};

use super::time_after::time_after;
use crate::ClientError;
use quoin_protocol::api::Error;

/// Why a lease is no longer kept alive. Keys attached to it may be gone, and other clients may hold
/// the locks that these keys represented.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub enum LeaseLost {
    /// The server reports that the lease does not exist: it has expired or was revoked.
    Gone,
    /// No renewal was confirmed during the lease's time to live: it may have expired. A recipe also
    /// reports this if it has not been permitted to read its key for that long.
    Unconfirmed {
        /// The error of the last attempt.
        cause: Box<ClientError>,
    },
    /// The key of a [recipe](crate::recipes) was deleted, on its own or together with its lease.
    KeyDeleted,
}

impl fmt::Display for LeaseLost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            LeaseLost::Gone => f.write_str("the lease is gone"),
            LeaseLost::Unconfirmed { cause } => {
                write!(
                    f,
                    "no renewal was confirmed for as long as the lease lives: {cause}"
                )
            }
            LeaseLost::KeyDeleted => f.write_str("the key by which it was held was deleted"),
        }
    }
}

impl std::error::Error for LeaseLost {}

/// When to renew, and until when the holder may rely on the lease.
#[derive(Debug, Clone)]
pub struct Schedule {
    ttl: Duration,
    /// The lease lives at least until this time, which is counted from just before the last
    /// confirmed renewal was sent.
    pub valid_until: Instant,
}

impl Schedule {
    /// Begins the schedule of a lease that was renewed for `ttl` seconds. A `ttl` of 0 means that
    /// the lease does not exist.
    pub fn begin(sent_at: Instant, ttl: i64) -> Result<Schedule, ClientError> {
        match ttl {
            0 => Err(ClientError::Refused(Error::LeaseNotFound)),
            ttl => Ok(Schedule::renewed(sent_at, ttl)),
        }
    }

    fn renewed(sent_at: Instant, ttl: i64) -> Schedule {
        let ttl = Duration::from_secs(u64::try_from(ttl).unwrap_or(0));
        Schedule {
            ttl,
            valid_until: time_after(sent_at, ttl),
        }
    }

    /// The time limit of a single attempt, and the pause between a success and the next renewal.
    pub fn interval(&self) -> Duration {
        (self.ttl / 3).min(Duration::from_secs(86_400))
    }

    /// The time limit of an attempt that begins now. It does not extend beyond `valid_until`, so
    /// that the loss of the lease is reported on time.
    pub fn attempt(&self, now: Instant) -> Duration {
        let left = self.valid_until.saturating_duration_since(now);
        self.interval().min(left)
    }

    /// How long to wait after a failed attempt.
    fn retry(&self) -> Duration {
        (self.ttl / 20).clamp(Duration::from_millis(50), Duration::from_secs(5))
    }

    /// Evaluates an attempt: returns the pause before the next one, or why the lease is lost.
    pub fn next(
        &mut self,
        sent_at: Instant,
        attempt: Result<i64, ClientError>,
        now: Instant,
    ) -> Result<Duration, LeaseLost> {
        match attempt {
            Ok(0) => Err(LeaseLost::Gone),
            // The confirmation came too late: the holders already consider the lease lost, because
            // its time has passed, and a loss is final.
            Ok(_) if now >= self.valid_until => Err(unconfirmed()),
            Ok(ttl) => {
                *self = Schedule::renewed(sent_at, ttl);
                Ok(self.interval())
            }
            Err(cause) if now >= self.valid_until => Err(LeaseLost::Unconfirmed {
                cause: Box::new(cause),
            }),
            Err(_) => Ok(self.retry().min(self.valid_until - now)),
        }
    }
}

/// Returns the reason for a loss that no request has reported: the lease's time has passed.
pub fn unconfirmed() -> LeaseLost {
    LeaseLost::Unconfirmed {
        cause: Box::new(ClientError::Deadline),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seconds(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    #[test]
    fn the_holder_relies_on_the_lease_from_before_the_question_left() {
        let begun = Instant::now();
        let mut schedule = Schedule::renewed(begun, 30);
        assert_eq!(schedule.interval(), seconds(10));
        let failed = || Err(ClientError::Deadline);
        let wait = schedule.next(begun + seconds(10), failed(), begun + seconds(20));
        assert_eq!(wait.expect("there is time"), schedule.retry());
        // The confirmation came late: the lease counts from when the renewal was sent.
        let wait = schedule.next(begun + seconds(22), Ok(30), begun + seconds(29));
        assert_eq!(wait.expect("it is renewed"), seconds(10));
        assert_eq!(schedule.valid_until, begun + seconds(52));
        let wait = schedule.next(
            begun + seconds(40),
            failed(),
            begun + Duration::from_millis(51_900),
        );
        assert_eq!(wait.expect("a moment is left"), Duration::from_millis(100));
        // An attempt that begins at this moment has only the remaining time.
        let late = begun + Duration::from_millis(51_900);
        assert_eq!(schedule.attempt(late), Duration::from_millis(100));
        assert_eq!(schedule.attempt(begun + seconds(32)), seconds(10));
        let lost = schedule.next(begun + seconds(50), failed(), begun + seconds(52));
        assert!(matches!(lost, Err(LeaseLost::Unconfirmed { .. })));
        let late = schedule.next(begun + seconds(51), Ok(30), begun + seconds(53));
        assert!(matches!(late, Err(LeaseLost::Unconfirmed { .. })));
        let gone = schedule.next(begun, Ok(0), begun);
        assert!(matches!(gone, Err(LeaseLost::Gone)));
    }
}
