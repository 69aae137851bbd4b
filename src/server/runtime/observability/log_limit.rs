//! Limits the log lines that clients can cause.

use std::cell::Cell;

/// Log lines about clients and slow requests that a worker writes in one second.
const NOTICES_PER_SECOND: u32 = 20;

/// Counts the lines that a worker logs about clients and slow requests in one second.
#[derive(Debug, Default)]
pub struct LogLimit {
    logged: Cell<u32>,
    suppressed: Cell<u32>,
}

impl LogLimit {
    /// Whether another line may be logged in this second; if not, counts it as suppressed.
    pub fn may_log(&self) -> bool {
        let may_log = self.logged.get() < NOTICES_PER_SECOND;
        let count = if may_log {
            &self.logged
        } else {
            &self.suppressed
        };
        count.set(count.get() + 1);
        may_log
    }

    /// Begins the next second, and logs how many lines were suppressed in the last one.
    pub fn begin_second(&self) {
        self.logged.set(0);
        let suppressed = self.suppressed.take();
        if suppressed > 0 {
            crate::log_warn!("{suppressed} more client events were not logged");
        }
    }
}
