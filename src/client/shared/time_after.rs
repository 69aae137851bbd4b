//! Computes deadlines from the settings of the application.

use std::time::{Duration, Instant};

/// Long enough to mean "for ever", and short enough to be added to any [`Instant`].
const CENTURY: Duration = Duration::from_secs(100 * 365 * 86_400);

/// Returns the time that is `duration` after `start`, or a century after it if that is earlier.
pub fn time_after(start: Instant, duration: Duration) -> Instant {
    start + duration.min(CENTURY)
}
