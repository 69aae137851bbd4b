//! When requests are sent: one after the other (closed loop), or at a fixed rate whatever the
//! server does (open loop).
//!
//! In an open loop, every request has an intended send time, from which its latency counts. A
//! server that stalls delays later requests. A tool that measured from the actual sending would
//! omit exactly those delays ("coordinated omission").
//!
//! Times are in nanoseconds since the start of the run.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// The schedule of one worker.
#[derive(Debug)]
pub struct Pacer {
    /// The nanoseconds between intended sends; `None` in a closed loop.
    interval: Option<f64>,
    /// The number of requests started in the open loop, including the warm-up.
    issued: u64,
    /// The number of requests that may still start in the measured time.
    remaining: u64,
    /// The end of the warm-up.
    warmup_end: u64,
    /// No request starts at or after this time.
    end: u64,
    /// No request starts once this is true.
    stop: Arc<AtomicBool>,
}

impl Pacer {
    /// Creates a schedule that starts at 0, is measured from `warmup_end` on, and ends at `end` or after
    /// `total` measured requests; `rate` is in requests per second.
    pub fn new(rate: Option<f64>, warmup_end: u64, end: Option<u64>, total: Option<u64>) -> Pacer {
        Pacer {
            interval: rate.map(|rate| 1e9 / rate),
            issued: 0,
            remaining: total.unwrap_or(u64::MAX),
            warmup_end,
            end: end.unwrap_or(u64::MAX),
            stop: Arc::default(),
        }
    }

    /// Creates a schedule that ends when `stop` becomes true; `rate` is in requests per second.
    pub fn until(rate: Option<f64>, stop: Arc<AtomicBool>) -> Pacer {
        Pacer {
            stop,
            ..Pacer::new(rate, 0, None, None)
        }
    }

    /// Returns the start time for a request, if one may be sent now.
    pub fn take(&mut self, now: u64) -> Option<u64> {
        let start = self.next_due(now)?;
        if start > now || now >= self.end {
            return None;
        }
        self.issued += 1;
        if start >= self.warmup_end {
            self.remaining -= 1;
        }
        Some(start)
    }

    /// Returns when the next request is due: `now` in a closed loop; `None` if there are no more.
    pub fn next_due(&self, now: u64) -> Option<u64> {
        let due = match self.interval {
            None => now,
            Some(interval) => (self.issued as f64 * interval) as u64,
        };
        (due < self.end && self.remaining > 0 && !self.stop.load(Ordering::Relaxed)).then_some(due)
    }

    /// Whether all requests have started or the time has ended.
    pub fn is_finished(&self, now: u64) -> bool {
        now >= self.end || self.next_due(now).is_none()
    }

    /// Returns the intended times, up to `now`, of measured requests that were due but never sent.
    pub fn unsent(&mut self, now: u64) -> impl Iterator<Item = u64> + '_ {
        std::iter::from_fn(move || {
            self.interval?;
            loop {
                let due = self.next_due(now).filter(|due| *due <= now)?;
                self.issued += 1;
                if due >= self.warmup_end {
                    self.remaining -= 1;
                    return Some(due);
                }
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_closed_loop_sends_whenever_asked() {
        let mut pacer = Pacer::new(None, 10, Some(100), None);
        assert_eq!(pacer.take(0), Some(0));
        assert_eq!(pacer.take(99), Some(99));
        assert_eq!(pacer.take(100), None);
        assert!(pacer.is_finished(100) && !pacer.is_finished(99));
        assert_eq!(pacer.unsent(1000).count(), 0);
    }

    #[test]
    fn a_total_counts_measured_requests_only() {
        let mut pacer = Pacer::new(None, 10, None, Some(2));
        assert_eq!(pacer.take(5), Some(5));
        assert_eq!(pacer.take(10), Some(10));
        assert_eq!(pacer.take(11), Some(11));
        assert_eq!(pacer.take(12), None);
        assert!(pacer.is_finished(12));
    }

    #[test]
    fn an_open_loop_keeps_its_intended_times_through_a_stall() {
        // One request per millisecond.
        let ms = 1_000_000;
        let mut pacer = Pacer::new(Some(1000.0), 0, Some(10 * ms), None);
        assert_eq!(pacer.take(0), Some(0));
        assert_eq!(pacer.take(ms / 2), None);
        assert_eq!(pacer.next_due(ms / 2), Some(ms));
        // The server stalls until 5 ms; the requests that became due keep their intended times.
        let late: Vec<u64> = std::iter::from_fn(|| pacer.take(5 * ms)).collect();
        assert_eq!(late, [ms, 2 * ms, 3 * ms, 4 * ms, 5 * ms]);
        // The server stalls beyond the end; the requests that were due are still counted.
        assert_eq!(pacer.take(12 * ms), None);
        let unsent: Vec<u64> = pacer.unsent(12 * ms).collect();
        assert_eq!(unsent, [6 * ms, 7 * ms, 8 * ms, 9 * ms]);
        assert!(pacer.is_finished(12 * ms));
    }

    #[test]
    fn warm_up_requests_that_were_never_sent_do_not_count() {
        let ms = 1_000_000;
        let mut pacer = Pacer::new(Some(1000.0), 3 * ms, Some(5 * ms), None);
        assert_eq!(pacer.unsent(5 * ms).collect::<Vec<_>>(), [3 * ms, 4 * ms]);
    }
}
