//! Monotonic time in nanoseconds since the start of the process, as fronts and the replica receive
//! it.

use std::time::Instant;

/// The monotonic clock. All copies show the same time.
#[derive(Debug, Clone, Copy)]
pub struct Clock {
    start: Instant,
}

impl Clock {
    /// Starts the clock at zero.
    pub fn start() -> Clock {
        Clock {
            start: Instant::now(),
        }
    }

    /// Returns the nanoseconds since [`Clock::start`].
    pub fn now_ns(self) -> u64 {
        // Enough for 584 years.
        self.start.elapsed().as_nanos() as u64
    }
}

/// Returns the time of day, in milliseconds since 1970. Unlike a [`Clock`], it may jump.
pub fn unix_ms() -> u64 {
    let elapsed = std::time::UNIX_EPOCH.elapsed().unwrap_or_default();
    u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX)
}
