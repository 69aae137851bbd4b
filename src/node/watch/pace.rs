//! Tells fast readers from slow ones, whose lag is their own fault.

/// The least time between two ticks of an [`ActivityClock`].
const TICK_NS: u64 = 2_000_000;
/// A connection needs this many ticks to send a full buffer to a client that reads at once.
const TICKS_TO_SEND: u64 = 3;
/// A reader is slow when its watches have waited this many ticks longer than that. Fast readers pause, too.
const SLOW_TICKS: u64 = 32;

/// Advances only while the front delivers events. Real time would blame a reader for a front that lacks CPU time, and
/// turns can be too short for any reader.
#[derive(Debug, Default)]
pub(super) struct ActivityClock {
    pub ticks: u64,
    next_ns: u64,
}

impl ActivityClock {
    pub fn advance(&mut self, now_ns: u64) {
        if now_ns >= self.next_ns {
            self.ticks += 1;
            self.next_ns = now_ns + TICK_NS;
        }
    }
}

/// Whether the client of a stream takes events as fast as the front delivers them.
#[derive(Debug)]
pub(super) struct ReaderPace {
    /// The tick since which the client has had no capacity.
    full_since: Option<u64>,
    /// A leaky bucket of the ticks without capacity.
    waited_ticks: u64,
}

impl Default for ReaderPace {
    /// A new reader is slow after its first long wait.
    fn default() -> ReaderPace {
        ReaderPace {
            full_since: None,
            waited_ticks: SLOW_TICKS,
        }
    }
}

impl ReaderPace {
    /// Records whether the client has capacity for events in this tick.
    pub fn observe(&mut self, has_capacity: bool, tick: u64) {
        if !has_capacity {
            self.full_since.get_or_insert(tick);
            return;
        }
        let leaked = match self.full_since.take() {
            Some(since) => (self.waited_ticks + tick - since).saturating_sub(TICKS_TO_SEND),
            None => self.waited_ticks.saturating_sub(1),
        };
        self.waited_ticks = leaked.min(2 * SLOW_TICKS);
    }

    pub fn is_slow(&self) -> bool {
        self.waited_ticks > SLOW_TICKS
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reader_is_slow_while_it_keeps_its_watches_waiting() {
        let (mut pace, mut tick) = (ReaderPace::default(), 0);
        for (times, ticks, is_slow) in [
            (100, 2, false),
            (1, 20, false),
            (3, 20, true),
            (20, 1, false),
        ] {
            for _ in 0..times {
                pace.observe(false, tick);
                tick += ticks;
                pace.observe(true, tick);
            }
            assert_eq!(pace.is_slow(), is_slow, "{tick}");
        }
    }
}
