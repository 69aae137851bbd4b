//! Keeps a worker awake during a write to the log, while it has nobody to serve but one client that
//! waits for this write; see docs/internals/decisions/runtime.md.

use crate::runtime::channels::queue::Receiver;
use quoin_state::limits::{LONE_APPENDS, LONE_WAIT_US};
use std::thread;
use std::time::{Duration, Instant};

/// Finds out whether a worker's sockets bring nothing but one client's writes, one at a time.
#[derive(Debug, Default)]
pub struct LoneWriter {
    /// The worker's activity at the last append.
    activity: u64,
    /// The number of appends in a row before which the activity was a single request.
    lone_appends: u32,
}

impl LoneWriter {
    /// Records an append to the log. `activity` is the number of requests so far, plus the number
    /// of times that the worker has turned to another connection.
    pub fn appended(&mut self, activity: u64) {
        self.lone_appends = match activity - std::mem::replace(&mut self.activity, activity) {
            1 => self.lone_appends.saturating_add(1),
            _ => 0,
        };
    }

    /// If the writer is alone, polls the inbox until a message arrives, for about [`LONE_WAIT_US`]
    /// at most, and moves the messages to `inputs`. No socket is served meanwhile.
    pub fn wait<T>(&mut self, inbox: &Receiver<T>, inputs: &mut Vec<T>) {
        if self.lone_appends < LONE_APPENDS {
            return;
        }
        let began = Instant::now();
        while !inbox.take(inputs) {
            if began.elapsed() > Duration::from_micros(LONE_WAIT_US) {
                // Compared with such a slow write, it costs little to wake the worker.
                self.lone_appends = 0;
                return;
            }
            // The log thread usually needs this core.
            thread::yield_now();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::channels::queue::{QueueBounds, bounded};

    /// Returns whether the worker waits for a log that responds in time.
    fn waits(writer: &mut LoneWriter) -> bool {
        let (log, inbox) = bounded(QueueBounds::items(1, 0));
        log.send(());
        let mut inputs = Vec::new();
        writer.wait(&inbox, &mut inputs);
        !inputs.is_empty()
    }

    /// Appends single writes until the worker waits, and returns their number.
    fn write_alone(writer: &mut LoneWriter) -> Option<u32> {
        (1..=2 * LONE_APPENDS).find(|_| {
            writer.appended(writer.activity + 1);
            waits(writer)
        })
    }

    #[test]
    fn the_worker_waits_only_after_many_single_writes_in_a_row() {
        let mut writer = LoneWriter::default();
        assert_eq!(write_alone(&mut writer), Some(LONE_APPENDS));
        assert_eq!(write_alone(&mut writer), Some(1));
        // Two requests have arrived; or none, as on a follower.
        for requests in [2, 0] {
            writer.appended(writer.activity + requests);
            assert!(!waits(&mut writer));
            assert_eq!(write_alone(&mut writer), Some(LONE_APPENDS));
        }
    }

    #[test]
    fn a_log_that_does_not_respond_delays_the_worker_only_once() {
        let mut writer = LoneWriter::default();
        write_alone(&mut writer);
        let (_log, inbox) = bounded::<()>(QueueBounds::items(1, 0));
        writer.wait(&inbox, &mut Vec::new());
        assert_eq!(write_alone(&mut writer), Some(LONE_APPENDS));
    }
}
