//! The read barrier that shows that a member has caught up with its cluster since its start.
//!
//! The cluster goes on while a barrier waits, so a slow barrier proves nothing, and the member requests the
//! next one. A quick barrier is enough. But with a slow link or disk none is ever quick, so a series of slow
//! ones is enough, too, if the member stays close to the others and does not fall further behind.

use crate::barrier_queue::{Barrier, BarrierOwner, BarrierToken, ReadBarriers};
use crate::config::MS;
use quoin_state::limits;

/// A member is ready once a linearizable read takes no longer than this, or than an election timeout.
const READY_READ_MS: u64 = 1_000;

/// A series has to last this many times as long as a quick barrier may take. So a member that loses more
/// than a tenth of a second in each second completes none.
const SERIES_FACTOR: u64 = 10;

/// Slow barriers in a row, whose lags were short and have not grown much. The *lag* of a barrier is the time
/// from its confirmation until the member has applied its index, so it excludes the way to the leader and back.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Series {
    /// When the first barrier was released, and its lag.
    since_ns: u64,
    lag_ns: u64,
}

/// The state of this read barrier, which each member requests after its start.
#[derive(Debug, PartialEq, Eq)]
pub enum StartBarrier {
    /// Not requested yet, or it has failed or taken too long. The next one may continue this series.
    Due(Option<Series>),
    /// Requested, and not released yet.
    Waiting {
        requested_ns: u64,
        confirmed_ns: Option<u64>,
        series: Option<Series>,
    },
    /// The member has caught up, since this time.
    Passed(u64),
    /// The member has also reported that it is ready.
    Reported,
}

impl StartBarrier {
    /// Returns whether the member has caught up.
    pub fn has_passed(&self) -> bool {
        matches!(self, StartBarrier::Passed(_) | StartBarrier::Reported)
    }

    /// Requests the barrier if it is due.
    pub fn request(&mut self, reads: &mut ReadBarriers, now_ns: u64) {
        if let StartBarrier::Due(series) = *self {
            reads.push_own(Barrier {
                owner: BarrierOwner::Start,
                token: BarrierToken::default(),
            });
            *self = StartBarrier::Waiting {
                requested_ns: now_ns,
                confirmed_ns: None,
                series,
            };
        }
    }

    /// Records the time if the quorum has just confirmed the barrier. Call this before barriers are released.
    pub fn note_confirmation(&mut self, reads: &ReadBarriers, now_ns: u64) {
        if let StartBarrier::Waiting { confirmed_ns, .. } = self
            && confirmed_ns.is_none()
            && reads.newest_confirmed(BarrierOwner::Start).is_some()
        {
            *confirmed_ns = Some(now_ns);
        }
    }

    /// Records that the barrier is released, and decides whether another one is due.
    pub fn release(&mut self, election_ns: u64, now_ns: u64) {
        let StartBarrier::Waiting {
            requested_ns,
            confirmed_ns: Some(confirmed_ns),
            series,
        } = *self
        else {
            unreachable!("only a confirmed barrier is released");
        };
        let quick_ns = election_ns.max(READY_READ_MS * MS);
        let lag_ns = now_ns.saturating_sub(confirmed_ns);
        let new_series = Series {
            since_ns: now_ns,
            lag_ns,
        };
        let series = series
            .filter(|series| lag_ns <= series.lag_ns + quick_ns)
            .unwrap_or(new_series);
        let is_quick = now_ns.saturating_sub(requested_ns) <= quick_ns;
        *self = if lag_ns > limits::request_limit_ns(election_ns) {
            // The member is so far behind that the reads of clients would time out.
            StartBarrier::Due(None)
        } else if is_quick || now_ns >= series.since_ns + SERIES_FACTOR * quick_ns {
            StartBarrier::Passed(now_ns)
        } else {
            StartBarrier::Due(Some(series))
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quoin_state::command::Incarnation;

    /// Runs one barrier after the other, each with this round trip and the next of these lags. Returns how
    /// many the member needs to pass; `None` if they are not enough.
    fn barriers_needed(trip_ms: u64, lags_ms: impl IntoIterator<Item = u64>) -> Option<usize> {
        let mut reads = ReadBarriers::new(Incarnation { member: 1, boot: 1 }, 1, u64::MAX);
        let mut start = StartBarrier::Due(None);
        let mut now_ns = 0;
        let passed_at = lags_ms.into_iter().position(|lag_ms| {
            start.request(&mut reads, now_ns);
            let context = reads.request(now_ns).expect("a barrier is due");
            now_ns += trip_ms * MS;
            reads.confirmed(context, 1);
            start.note_confirmation(&reads, now_ns);
            now_ns += lag_ms * MS;
            start.note_confirmation(&reads, now_ns);
            reads.release(1, now_ns, |_| {});
            start.release(1_000 * MS, now_ns);
            start.has_passed()
        });
        passed_at.map(|at| at + 1)
    }

    #[test]
    fn a_member_that_catches_up_passes_with_its_first_quick_barrier() {
        assert_eq!(barriers_needed(1, [0]), Some(1));
        let lags_ms = [24_000, 12_000, 6_000, 3_000, 1_500, 750];
        assert_eq!(barriers_needed(1, lags_ms), Some(6));
    }

    #[test]
    fn a_member_that_keeps_up_passes_after_a_series_of_slow_barriers() {
        assert_eq!(barriers_needed(2_000, [0; 100]), Some(6));
        assert_eq!(barriers_needed(30_000, [0; 100]), Some(2));
        assert_eq!(barriers_needed(0, [2_000; 100]), Some(6));
        assert_eq!(barriers_needed(0, [2_000, 4_000].repeat(50)), Some(6));
    }

    #[test]
    fn a_member_that_is_far_behind_or_falls_behind_does_not_pass() {
        assert_eq!(barriers_needed(1, [8_000; 100]), None);
        assert_eq!(barriers_needed(1, [2_000, 8_000].repeat(50)), None);
        let growing = std::iter::successors(Some(1_100), |lag_ms| Some(lag_ms + lag_ms / 5));
        assert_eq!(barriers_needed(1, growing.take(30)), None);
    }
}
