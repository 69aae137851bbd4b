//! The times at which connections are to be woken, one per connection. A connection asks for the
//! earliest deadline of its calls, so that calls with later deadlines cost nothing here.

use std::collections::BTreeSet;

/// The wake-up times. Connections are identified by their slots.
#[derive(Debug, Default)]
pub struct WakeTimers {
    times: BTreeSet<(u64, usize)>,
    by_slot: Vec<Option<u64>>,
}

impl WakeTimers {
    /// Returns the earliest time; `u64::MAX` if there is none.
    pub fn next_ns(&self) -> u64 {
        self.times.first().map_or(u64::MAX, |(at_ns, _)| *at_ns)
    }

    /// Wakes a connection at `at_ns`, instead of any time set before.
    pub fn set(&mut self, slot: usize, at_ns: u64) {
        if self.by_slot.len() <= slot {
            self.by_slot.resize(slot + 1, None);
        }
        let set = &mut self.by_slot[slot];
        if *set == Some(at_ns) {
            return;
        }
        if let Some(before) = set.replace(at_ns) {
            self.times.remove(&(before, slot));
        }
        self.times.insert((at_ns, slot));
    }

    /// Removes a closed connection.
    pub fn clear(&mut self, slot: usize) {
        if let Some(set) = self.by_slot.get_mut(slot).and_then(Option::take) {
            self.times.remove(&(set, slot));
        }
    }

    /// Removes and returns the next connection that is due.
    pub fn take_due(&mut self, now_ns: u64) -> Option<usize> {
        let (at_ns, slot) = *self.times.first()?;
        if at_ns > now_ns {
            return None;
        }
        self.times.pop_first();
        if let Some(set) = self.by_slot.get_mut(slot) {
            *set = None;
        }
        Some(slot)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_is_woken_once_at_the_time_that_it_asked_for_last() {
        let mut wake_timers = WakeTimers::default();
        wake_timers.set(3, 70);
        wake_timers.set(3, 50);
        wake_timers.set(1, 30);
        wake_timers.set(1, 40);
        wake_timers.set(2, 10);
        wake_timers.clear(2);
        wake_timers.clear(9);
        assert_eq!(wake_timers.take_due(39), None);
        assert_eq!(wake_timers.take_due(50), Some(1));
        assert_eq!(wake_timers.take_due(50), Some(3));
        assert_eq!(wake_timers.take_due(u64::MAX), None);
        wake_timers.set(3, 5);
        assert_eq!(wake_timers.take_due(5), Some(3));
        assert!(wake_timers.times.is_empty());
    }
}
