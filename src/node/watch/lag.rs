//! Measures how far behind the watches are that wait for the front, and not for their clients.

use super::registry::Watches;

/// The lag of a front's watches in a span of time.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct WatchLag {
    /// The newest revision that a turn has seen.
    pub revision: i64,
    /// The fewest revisions that a watch has lacked although its client had room for events; `None` if
    /// no such watch has lagged.
    pub least: Option<i64>,
}

impl<O: Copy> Watches<O> {
    /// Records that watches with room for events have received those up to this revision, and lag.
    pub(super) fn note_lag(&mut self, received: i64) {
        let lag = self.newest_revision - received;
        self.least_lag = Some(self.least_lag.map_or(lag, |least| least.min(lag)));
        self.turn_lag = Some(self.turn_lag.map_or(lag, |least| least.min(lag)));
    }

    /// Returns [`WatchLag::least`] for the last turn alone.
    pub fn last_lag(&self) -> Option<i64> {
        self.turn_lag
    }

    /// Returns the lag since the last call.
    pub fn take_lag(&mut self) -> WatchLag {
        WatchLag {
            revision: self.newest_revision,
            least: self.least_lag.take(),
        }
    }
}
