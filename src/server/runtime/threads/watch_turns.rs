//! Lets watches keep up with a worker that is saturated with writes.
//!
//! A turn takes all writes that have arrived, but delivers only as many events as fit in the buffers
//! of the watches' connections. So heavy writes *earn* turns in which the worker only delivers events,
//! and the writers wait meanwhile. Such a turn is taken only if there is room for further events: a
//! client that does not read slows nobody. And a watch that reads old history gets only as many as
//! the writes have earned, which are few beside a light load.

use quoin_state::limits;

/// The bytes of writes that earn one turn. A turn delivers several times as much to each connection,
/// which leaves room for previous values, and for a watch that has to catch up.
const BYTES_PER_TURN: usize = limits::WATCH_OUTPUT_PER_CONNECTION / 8;

/// The most turns that can be saved up.
const TURNS_MAX: usize = 64;

/// The turns that watches have earned and not taken.
#[derive(Debug, Default)]
pub struct WatchTurns {
    bytes: usize,
}

impl WatchTurns {
    /// Records writes of this size that pass through the worker.
    pub fn earn(&mut self, bytes: usize) {
        self.bytes = (self.bytes + bytes).min(TURNS_MAX * BYTES_PER_TURN);
    }

    /// Takes a turn; returns `false` if none is left.
    pub fn take(&mut self) -> bool {
        let Some(left) = self.bytes.checked_sub(BYTES_PER_TURN) else {
            return false;
        };
        self.bytes = left;
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn turns_follow_the_writes_up_to_a_bound() {
        let mut turns = WatchTurns::default();
        let mut take_after = |bytes| {
            turns.earn(bytes);
            (0..).take_while(|_| turns.take()).count()
        };
        assert_eq!(take_after(BYTES_PER_TURN - 1), 0);
        assert_eq!(take_after(2 * BYTES_PER_TURN + 1), 3);
        assert_eq!(take_after(1_000 * BYTES_PER_TURN), TURNS_MAX);
    }
}
