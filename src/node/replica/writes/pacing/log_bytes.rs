//! Converts a position in the log to the bytes that follow it, also for entries that are no longer in
//! memory.

use quoin_state::limits;

/// The most marks. At this number every second one is dropped, so older ones are further apart.
const MARKS_MAX: usize = 4_096;
/// The least bytes between two marks, so that an idle time does not push out the marks of a busy one.
const MARK_BYTES_MIN: u64 = limits::BATCH_BYTES_MAX as u64;

/// The sum of the batches since the start of the process, up to an entry.
#[derive(Debug, Clone, Copy, Default)]
struct Mark {
    index: u64,
    bytes: u64,
}

/// The sizes of the committed entries. Those between two marks count as equally long, and so do those
/// before the second mark.
#[derive(Debug)]
pub struct LogBytes {
    /// The least time between two marks.
    interval_ns: u64,
    next_mark_ns: u64,
    marks: Vec<Mark>,
    end: Mark,
}

impl LogBytes {
    pub fn new(interval_ns: u64) -> LogBytes {
        LogBytes {
            interval_ns,
            next_mark_ns: 0,
            marks: Vec::new(),
            end: Mark::default(),
        }
    }

    /// Adds the next entry that has a batch.
    pub fn push(&mut self, index: u64, bytes: u64, now_ns: u64) {
        assert!(index > self.end.index, "entries are committed in order");
        self.end = Mark {
            index,
            bytes: self.end.bytes + bytes,
        };
        let is_far = |last: &Mark| self.end.bytes >= last.bytes + MARK_BYTES_MIN;
        if now_ns < self.next_mark_ns || !self.marks.last().is_none_or(is_far) {
            return;
        }
        if self.marks.len() == MARKS_MAX {
            self.marks = self.marks.iter().copied().step_by(2).collect();
        }
        self.marks.push(self.end);
        self.next_mark_ns = now_ns + self.interval_ns;
    }

    /// Returns the bytes of the entries after this one.
    pub fn bytes_after(&self, index: u64) -> u64 {
        let next = self.marks.partition_point(|it| it.index <= index).max(1);
        let to = self.marks.get(next).unwrap_or(&self.end);
        let from = self.marks.get(next - 1).unwrap_or(to);
        let entries = u128::from(to.index.saturating_sub(index));
        let part = (entries * u128::from(to.bytes - from.bytes))
            .checked_div(u128::from(to.index - from.index));
        self.end.bytes - to.bytes + part.unwrap_or(0) as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_count_by_their_size_and_unknown_ones_like_the_oldest() {
        let mut log = LogBytes::new(100);
        assert_eq!(log.bytes_after(7), 0);
        (1_000..=2_000).for_each(|index| log.push(index, 1_000, index));
        (2_001..=2_250).for_each(|index| log.push(index, 50_000, index));
        let after = [3_000, 2_250, 2_240, 2_000, 1_950, 0].map(|index| log.bytes_after(index));
        assert_eq!(after, [0, 0, 500_000, 12_500_000, 12_550_000, 14_500_000]);
    }

    #[test]
    fn the_marks_are_bounded_and_reach_back_to_the_start() {
        let mut log = LogBytes::new(1);
        (1..=50_000).for_each(|index| log.push(index, MARK_BYTES_MIN, index));
        assert!(log.marks.len() <= MARKS_MAX);
        assert_eq!(log.bytes_after(10), 49_990 * MARK_BYTES_MIN);
    }
}
