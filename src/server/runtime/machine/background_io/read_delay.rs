//! Tells a slow volume from busy CPUs, by the time for which a thread's reads block.

use super::schedstat::Schedstat;
use std::time::{Duration, Instant};

/// A fast volume completes a single read within this time.
const READ_LATENCY: Duration = Duration::from_micros(250);
/// A shorter delay may be chance.
const DELAY_MAX: Duration = Duration::from_millis(500);

/// How far the volume has fallen behind the reads of this thread.
#[derive(Debug, Default)]
pub struct ReadDelay(Duration);

impl ReadDelay {
    /// Runs `read`, whose bytes a fast volume transfers within `allowed`.
    pub fn measure<T>(&mut self, allowed: Duration, read: impl FnOnce() -> T) -> T {
        let before = Schedstat::read();
        let began = Instant::now();
        let result = read();
        let took = began.elapsed();
        match before.zip(Schedstat::read()) {
            Some((before, after)) => {
                let blocked =
                    took.saturating_sub(after.runnable().saturating_sub(before.runnable()));
                self.add(
                    blocked,
                    after.switches.saturating_sub(before.switches),
                    allowed,
                );
            }
            None => self.add(took, 0, allowed),
        }
        result
    }

    fn add(&mut self, blocked: Duration, waits: u64, allowed: Duration) {
        // Paced reads no longer reach the volume's limit, so they must not make it look fast again.
        if !self.is_volume_slow() {
            self.0 = (self.0 + blocked).saturating_sub(allowed + READ_LATENCY * waits as u32);
        }
    }

    /// Returns whether the volume has ever failed to keep up.
    pub fn is_volume_slow(&self) -> bool {
        self.0 > DELAY_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn only_a_lasting_lack_of_throughput_makes_a_volume_slow() {
        for (blocked_ms, waits, is_slow) in [
            (2, 3, false),
            (30, 256, false),
            (8, 3, true),
            (85, 256, true),
        ] {
            let mut delay = ReadDelay::default();
            for step in 0..1_000 {
                let stall_ms = if step % 300 == 0 { 200 } else { 0 };
                delay.add(MS * (blocked_ms + stall_ms), waits, 4 * MS);
            }
            assert_eq!(delay.is_volume_slow(), is_slow, "{blocked_ms} ms");
        }
    }

    #[test]
    fn a_blocked_read_counts_and_later_ones_do_not_undo_that() {
        let mut delay = ReadDelay::default();
        delay.measure(MS, || std::thread::sleep(3 * DELAY_MAX));
        delay.measure(100 * DELAY_MAX, || ());
        assert!(delay.is_volume_slow());
    }
}
