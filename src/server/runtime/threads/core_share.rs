//! Notices that a worker that polls has to share its core, which no setting shows.

use rustix::time::{ClockId, clock_gettime};
use std::time::Duration;

/// The time over which the share is measured.
const WINDOW_NS: u64 = 5_000_000_000;
/// The least share of its core that a worker gets beside the log thread and interrupts, in percent.
const SHARE_MIN: u64 = 60;

/// Compares the processor time of the calling thread with the time that passes.
#[derive(Debug, Default)]
pub struct CoreShare {
    /// The time, and the thread's processor time, when the window began.
    began: Option<(u64, u64)>,
    has_warned: bool,
}

impl CoreShare {
    /// Warns once if the thread has had too little of its core.
    pub fn review(&mut self, now_ns: u64) {
        if self.has_warned
            || self
                .began
                .is_some_and(|(at_ns, _)| now_ns < at_ns + WINDOW_NS)
        {
            return;
        }
        let ran = Duration::try_from(clock_gettime(ClockId::ThreadCPUTime));
        let ran_ns = ran.unwrap_or_default().as_nanos() as u64;
        let Some((began_ns, ran_before_ns)) = self.began.replace((now_ns, ran_ns)) else {
            return;
        };
        let share = ran_ns.saturating_sub(ran_before_ns) * 100 / (now_ns - began_ns);
        self.has_warned = share < SHARE_MIN;
        if self.has_warned {
            crate::log_warn!(
                "--poll may raise the latency, because a worker gets only {share} % of its core; keep \
                 other programs away from the server's cores, or remove --poll"
            );
        }
    }
}
