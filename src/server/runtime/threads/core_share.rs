//! Measures how much of its core a worker uses. For a worker that polls, this shows whether it has to share the
//! core, which no setting does.

use rustix::time::{ClockId, clock_gettime};
use std::time::Duration;

/// The least share of its core that a polling worker gets beside the log thread and interrupts, in percent.
const SHARE_MIN: u64 = 60;
/// The measurements in a row with less, after which the server warns.
const LOW_SHARES_MAX: u32 = 5;

/// Compares the CPU time of the calling thread with the time that passes.
#[derive(Debug, Default)]
pub struct CoreShare {
    /// The time, and the thread's CPU time, at the last measurement.
    last: Option<(u64, u64)>,
    low_shares: u32,
}

impl CoreShare {
    /// Returns the share since the last call, in percent.
    pub fn measure(&mut self, now_ns: u64) -> Option<u64> {
        let ran = Duration::try_from(clock_gettime(ClockId::ThreadCPUTime));
        let ran_ns = ran.unwrap_or_default().as_nanos() as u64;
        let (began_ns, ran_before_ns) = self.last.replace((now_ns, ran_ns))?;
        (ran_ns.saturating_sub(ran_before_ns) * 100).checked_div(now_ns - began_ns)
    }

    /// Warns once if a polling worker keeps getting too small a share.
    pub fn warn_if_shared(&mut self, share: u64) {
        if self.low_shares == LOW_SHARES_MAX {
            return;
        }
        self.low_shares = if share < SHARE_MIN {
            self.low_shares + 1
        } else {
            0
        };
        if self.low_shares == LOW_SHARES_MAX {
            crate::log_warn!(
                "--poll may raise the latency, because a worker gets only {share} % of its core; \
                 keep other processes away from the server's cores, or remove --poll"
            );
        }
    }
}
