//! Tells fast readers from slow ones, whose lag is their own fault.

/// A connection needs this many turns to send a full buffer to a client that reads at once.
const TURNS_TO_SEND: u64 = 3;
/// A reader is slow when its watches have waited this many turns longer than that. Fast readers pause, too.
const SLOW_TURNS: u64 = 32;

/// Whether the client of a stream takes events as fast as the front delivers them.
#[derive(Debug)]
pub(super) struct ReaderPace {
    /// The turn since which the client has had no capacity.
    full_since: Option<u64>,
    /// A leaky bucket of the turns without capacity.
    waited_turns: u64,
}

impl Default for ReaderPace {
    /// A new reader is slow after its first long wait.
    fn default() -> ReaderPace {
        ReaderPace {
            full_since: None,
            waited_turns: SLOW_TURNS,
        }
    }
}

impl ReaderPace {
    /// Records whether the client has capacity for events in this turn.
    pub fn observe(&mut self, has_capacity: bool, turn: u64) {
        if !has_capacity {
            self.full_since.get_or_insert(turn);
            return;
        }
        let leaked = match self.full_since.take() {
            Some(since) => (self.waited_turns + turn - since).saturating_sub(TURNS_TO_SEND),
            None => self.waited_turns.saturating_sub(1),
        };
        self.waited_turns = leaked.min(2 * SLOW_TURNS);
    }

    pub fn is_slow(&self) -> bool {
        self.waited_turns > SLOW_TURNS
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reader_is_slow_while_it_keeps_its_watches_waiting() {
        let (mut pace, mut turn) = (ReaderPace::default(), 0);
        for (times, turns, is_slow) in [
            (100, 2, false),
            (1, 20, false),
            (3, 20, true),
            (20, 1, false),
        ] {
            for _ in 0..times {
                pace.observe(false, turn);
                turn += turns;
                pace.observe(true, turn);
            }
            assert_eq!(pace.is_slow(), is_slow, "{turn}");
        }
    }
}
