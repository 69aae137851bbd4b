//! The threads that hash and compare passwords.
//!
//! Anyone who can connect can keep these threads busy, so a flood must run with a low priority. But such a thread also
//! loses against every other process. So the jobs have a normal priority while they arrive at an ordinary rate, and
//! only a few wait.

use crate::runtime::machine::cores::ThreadRole;
use crate::runtime::machine::os;
use crate::runtime::machine::pool::Pool;
use quoin_data::start_error::StartError;
use quoin_state::limits;
use quoin_transport::sync::lock;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

/// See the module.
pub struct PasswordThreads {
    normal: Arc<Pool>,
    low: Arc<Pool>,
    arrivals: Mutex<LeakyBucket>,
}

impl PasswordThreads {
    /// Starts `count` threads for each priority. A thread cannot raise its priority again.
    pub fn start(count: usize) -> Result<PasswordThreads, StartError> {
        let start =
            |prepare: fn()| Pool::start("quoin-password", ThreadRole::Background, count, prepare);
        Ok(PasswordThreads {
            normal: start(|| ())?,
            low: start(os::lower_priority)?,
            arrivals: Mutex::new(LeakyBucket {
                empty_at: Instant::now(),
            }),
        })
    }

    /// Adds a job, behind which `waiting` others wait in its front. The caller bounds their number.
    pub fn run(&self, waiting: usize, job: impl FnOnce() + Send + 'static) {
        let is_ordinary = lock(&self.arrivals).add(waiting, Instant::now());
        let pool = if is_ordinary { &self.normal } else { &self.low };
        pool.run(|()| job());
    }
}

/// Measures the rate of jobs. Those that overflow count too, so a flood keeps it full.
struct LeakyBucket {
    empty_at: Instant,
}

impl LeakyBucket {
    const INTERVAL: Duration = Duration::from_millis(limits::ORDINARY_PASSWORD_INTERVAL_MS);

    /// Adds a job; returns whether it fits together with those that wait. They count because a front passes on one job
    /// at a time: if passwords are slow to compare, a flood arrives here at a low rate.
    fn add(&mut self, waiting: usize, now: Instant) -> bool {
        let capacity = Self::INTERVAL * limits::ORDINARY_PASSWORD_BURST;
        let level = self.empty_at.saturating_duration_since(now) + Self::INTERVAL;
        self.empty_at = now + level.min(capacity);
        level + Self::INTERVAL * waiting as u32 <= capacity
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Adds jobs with a pause before each; returns how many are ordinary.
    fn count_ordinary(pauses: impl IntoIterator<Item = Duration>, waiting: usize) -> u32 {
        let mut now = Instant::now();
        let mut bucket = LeakyBucket { empty_at: now };
        let is_ordinary = |pause: &Duration| {
            now += *pause;
            bucket.add(waiting, now)
        };
        pauses.into_iter().filter(is_ordinary).count() as u32
    }

    #[test]
    fn only_the_beginning_of_a_flood_is_ordinary_and_so_are_logins_after_it() {
        let burst = limits::ORDINARY_PASSWORD_BURST;
        let [at_once, fast, slow] = [0, 1, 2].map(|it| [LeakyBucket::INTERVAL * it / 2; 100]);
        assert_eq!(count_ordinary(at_once, 0), burst);
        assert_eq!(count_ordinary([at_once, fast].concat(), 0), burst);
        assert_eq!(count_ordinary([at_once, slow].concat(), 0), burst + 100);
    }

    #[test]
    fn a_long_queue_is_a_flood_however_slowly_it_moves() {
        let burst = limits::ORDINARY_PASSWORD_BURST as usize;
        let slow = [10 * LeakyBucket::INTERVAL; 100];
        assert_eq!(count_ordinary(slow, burst - 1), 100);
        assert_eq!(count_ordinary(slow, burst), 0);
    }
}
