//! The threads that hash and compare passwords.
//!
//! Anyone who can connect can keep these threads busy, so a flood must run with a low priority. But a thread with a low
//! priority also loses against every other process. So a job has a normal priority, unless many wait behind it, or
//! recent jobs have taken too much CPU time from the rest of the server.

use crate::runtime::machine::cores::ThreadRole;
use crate::runtime::machine::os;
use crate::runtime::machine::pool::Pool;
use quoin_data::start_error::StartError;
use quoin_transport::sync::lock;
use rustix::time::{ClockId, clock_gettime};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

/// With this many calls waiting in a front, its passwords count as a flood, and get a low priority.
const ORDINARY_PASSWORDS_WAITING: usize = 16;
/// They also do once they have taken this much CPU time from the rest of the server, beyond a tenth of a core.
const ORDINARY_PASSWORD_BURST_MS: u64 = 500;

pub struct PasswordThreads {
    normal: Arc<Pool>,
    low: Arc<Pool>,
    taken: Arc<Mutex<LeakyBucket>>,
}

impl PasswordThreads {
    /// Starts `count` threads for each priority. A thread cannot raise its priority again.
    pub fn start(count: usize) -> Result<PasswordThreads, StartError> {
        let start =
            |prepare: fn()| Pool::start("quoin-password", ThreadRole::Background, count, prepare);
        Ok(PasswordThreads {
            normal: start(|| ())?,
            low: start(os::lower_priority)?,
            taken: Arc::new(Mutex::new(LeakyBucket {
                empty_at: Instant::now(),
            })),
        })
    }

    /// Adds a job, behind which `waiting` others wait in its front. The caller bounds their number.
    pub fn run(&self, waiting: usize, job: impl FnOnce() + Send + 'static) {
        // A thread with a low priority may hold the lock, and a worker must not wait for it.
        let has_capacity = self
            .taken
            .try_lock()
            .is_ok_and(|taken| taken.has_capacity(Instant::now()));
        let is_ordinary = has_capacity && waiting < ORDINARY_PASSWORDS_WAITING;
        let pool = if is_ordinary { &self.normal } else { &self.low };
        let taken = Arc::clone(&self.taken);
        pool.run(move |()| {
            let time = contended_time(job);
            lock(&taken).add(time, Instant::now());
        });
    }
}

/// Runs a job, and returns how much CPU time it may have taken from the rest of the server: its own, but no more than
/// the other threads have used meanwhile. So logins on an idle server count for almost nothing.
fn contended_time(job: impl FnOnce()) -> Duration {
    let read = |clock| Duration::try_from(clock_gettime(clock)).unwrap_or_default();
    let (thread_before, process_before) =
        (read(ClockId::ThreadCPUTime), read(ClockId::ProcessCPUTime));
    job();
    let own = read(ClockId::ThreadCPUTime).saturating_sub(thread_before);
    let all = read(ClockId::ProcessCPUTime).saturating_sub(process_before);
    own.min(all.saturating_sub(own))
}

/// Holds CPU time, and leaks at the rate that a low priority gets beside a busy worker.
struct LeakyBucket {
    empty_at: Instant,
}

impl LeakyBucket {
    /// CPU time takes this many times as long to leak.
    const SLOWDOWN: u32 = 10;
    const BURST: Duration = Duration::from_millis(ORDINARY_PASSWORD_BURST_MS);

    fn level(&self, now: Instant) -> Duration {
        self.empty_at.saturating_duration_since(now) / Self::SLOWDOWN
    }

    fn has_capacity(&self, now: Instant) -> bool {
        self.level(now) < Self::BURST
    }

    /// A flood raises the level beyond the burst, so that no pause between its jobs frees capacity. But that has a
    /// limit, so that logins soon have a normal priority again.
    fn add(&mut self, time: Duration, now: Instant) {
        let level = (self.level(now) + time).min(2 * Self::BURST);
        self.empty_at = now + level * Self::SLOWDOWN;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn logins_in_a_loop_get_about_a_tenth_of_a_core_that_a_worker_needs() {
        for cost in [5 * MS, 70 * MS, 300 * MS] {
            let began = Instant::now();
            let (mut bucket, mut now) = (LeakyBucket { empty_at: began }, began);
            for _ in 0..1_000 {
                now += cost * if bucket.has_capacity(now) { 2 } else { 11 };
                bucket.add(cost, now);
            }
            let share = (cost * 1_000).div_duration_f64(now - began);
            assert!((0.09..0.12).contains(&share), "{cost:?}: {share}");
        }
    }

    #[test]
    fn there_is_capacity_again_soon_after_the_longest_flood() {
        let now = Instant::now();
        let mut bucket = LeakyBucket { empty_at: now };
        bucket.add(Duration::from_secs(3_600), now);
        assert!(!bucket.has_capacity(now + 4_000 * MS));
        assert!(bucket.has_capacity(now + 6_000 * MS));
    }
}
