//! Decides when a front asks the replica to pause the writers of all fronts.
//!
//! `watch_turns` delays only the writers of the front itself. If that is not enough, the front has a *backlog*:
//! turn after turn begins with events that clients would take at once.

use quoin_state::limits;

const MS: u64 = 1_000_000;

/// A shorter backlog is a burst, which the front clears by itself.
const BACKLOG_MIN_NS: u64 = 100 * MS;
/// After this long without a backlog, earlier lags no longer count.
const EPISODE_GAP_NS: u64 = 1_000 * MS;
/// The time between two requests: a fraction of a pause, so that one arrives soon after the replica allows the next.
const REQUEST_INTERVAL_NS: u64 = limits::WATCH_PAUSE_MS * MS / 4;
/// Pauses must shrink the lag within this time.
const TRIAL_NS: u64 = 2_000 * MS;
/// If they do not, the writers are left alone for this long.
const REST_NS: u64 = 14_000 * MS;

/// A lag in revisions, and when it was seen.
#[derive(Debug, Clone, Copy)]
struct Sample {
    at_ns: u64,
    lag: i64,
}

/// See the module.
#[derive(Debug, Default)]
pub struct Backpressure {
    /// Since when every turn has begun with a backlog, and when the last one has.
    backlog_since_ns: Option<u64>,
    last_backlog_ns: u64,
    lowest: Option<Sample>,
    /// The beginning of the pauses that have yet to shrink the lag.
    trial: Option<Sample>,
    next_request_ns: u64,
}

impl Backpressure {
    /// Records the `lag` of the backlog with which a turn begins; returns whether to ask for a pause.
    pub fn begin_turn(&mut self, lag: Option<i64>, is_load_heavy: bool, now_ns: u64) -> bool {
        let Some(lag) = lag else {
            self.backlog_since_ns = None;
            return false;
        };
        if now_ns >= std::mem::replace(&mut self.last_backlog_ns, now_ns) + EPISODE_GAP_NS {
            self.lowest = None;
            self.trial = None;
        }
        self.lowest.take_if(|lowest| lag < lowest.lag);
        self.trial.take_if(|trial| lag < trial.lag);
        let now = Sample { at_ns: now_ns, lag };
        let backlog_ns = *self.backlog_since_ns.get_or_insert(now_ns);
        // A watch that reads old history, and gains by itself, needs no help.
        let gained_ns = self.lowest.get_or_insert(now).at_ns;
        let is_stuck = now_ns >= backlog_ns.max(gained_ns) + BACKLOG_MIN_NS;
        if !is_load_heavy || !is_stuck || now_ns < self.next_request_ns {
            return false;
        }
        if now_ns >= self.trial.get_or_insert(now).at_ns + TRIAL_NS {
            self.trial = None;
            self.next_request_ns = now_ns + REST_NS;
            return false;
        }
        self.next_request_ns = now_ns + REQUEST_INTERVAL_NS;
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs 64 s of a watch that begins with `lag`, and receives 100 revisions in each millisecond. Returns the
    /// percentage of the time in which the writers have paused, and the largest lag.
    fn run(mut lag: i64, writes_per_ms: i64, is_load_heavy: bool) -> (u64, i64) {
        let mut backpressure = Backpressure::default();
        let (mut pause_end_ms, mut paused_ms, mut lag_max) = (0, 0, 0);
        for ms in 0..64_000 {
            let asks = backpressure.begin_turn((lag > 0).then_some(lag), is_load_heavy, ms * MS);
            if asks && ms >= pause_end_ms + limits::WATCH_PAUSE_MS {
                pause_end_ms = ms + limits::WATCH_PAUSE_MS;
            }
            if ms < pause_end_ms {
                paused_ms += 1;
            } else {
                lag += writes_per_ms;
            }
            lag = (lag - 100).max(0);
            lag_max = lag_max.max(lag);
        }
        (paused_ms / 640, lag_max)
    }

    #[test]
    fn writers_pause_as_much_as_the_watch_needs() {
        let (paused, lag_max) = run(0, 150, true);
        assert!((33..40).contains(&paused), "{paused}");
        assert!(lag_max < 10_000, "{lag_max}");
    }

    #[test]
    fn neither_a_light_load_nor_a_watch_that_gains_causes_a_pause() {
        assert_eq!(run(0, 150, false).0, 0);
        assert_eq!(run(10_000_000, 90, true).0, 0);
    }

    #[test]
    fn pauses_that_do_not_shrink_the_lag_are_rare() {
        assert!(run(0, 400, true).0 <= 7);

        // Once a second, a turn begins without a backlog.
        let mut backpressure = Backpressure::default();
        let lag = |ms: u64| (!ms.is_multiple_of(1_000)).then_some(ms as i64);
        let mut requests =
            (0..16_000).filter(|ms| backpressure.begin_turn(lag(*ms), true, ms * MS));
        assert!(requests.all(|ms| ms < 2_200));
    }
}
