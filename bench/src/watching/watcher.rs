//! The part that the watchers of all protocols share: what they return, and when they stop.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Instant;

use super::event_checker::{EventChecker, KeyVersion};
use crate::run::nanos;

/// Connections with open watches.
pub trait Watcher: Send {
    /// Receives events until all have arrived, or no more arrive.
    fn run(
        &mut self,
        event_checker: EventChecker,
        until: &StopCondition,
    ) -> Result<EventChecker, String>;
}

/// When the watchers stop.
#[derive(Debug, Clone)]
pub struct StopCondition {
    origin: Instant,
    /// The final versions of all keys, and the time at which they were read; set after the last
    /// write. There are none if the writes failed.
    final_versions: Arc<OnceLock<(Option<Vec<KeyVersion>>, u64)>>,
    /// The longest time without an event, in nanoseconds.
    timeout: u64,
    /// When the received events were last compared with the final versions.
    last_checked: Arc<AtomicU64>,
}

/// The interval at which received events are compared with the final versions, in nanoseconds.
const CHECK_INTERVAL_NS: u64 = 5_000_000;

impl StopCondition {
    /// Creates the condition: after [`StopCondition::end`], watchers stop when all events have
    /// arrived, or after `timeout` nanoseconds without one.
    pub fn new(origin: Instant, timeout: u64) -> StopCondition {
        StopCondition {
            origin,
            final_versions: Arc::default(),
            timeout,
            last_checked: Arc::default(),
        }
    }

    /// Records that the writes have ended, with the final versions of all keys. If there are none,
    /// because the writes failed, the watchers stop at once.
    pub fn end(&self, final_versions: Option<Vec<KeyVersion>>) {
        // Only the first call counts.
        let _ = self.final_versions.set((final_versions, self.now()));
    }

    /// Nanoseconds since the run began.
    pub fn now(&self) -> u64 {
        nanos(self.origin.elapsed())
    }

    /// Whether all events have arrived, or no more arrive.
    pub fn is_finished(&self, event_checker: &EventChecker, now: u64) -> bool {
        let (final_versions, since) = match self.final_versions.get() {
            None => return false,
            Some((None, _)) => return true,
            Some((Some(final_versions), since)) => (final_versions, since),
        };
        if now.saturating_sub(self.last_checked.load(Ordering::Relaxed)) < CHECK_INTERVAL_NS {
            return false;
        }
        self.last_checked.store(now, Ordering::Relaxed);
        let silent = now.saturating_sub(event_checker.last_event().max(*since)) > self.timeout;
        silent || event_checker.missing(final_versions) == 0
    }
}
