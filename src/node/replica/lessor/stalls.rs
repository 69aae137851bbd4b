//! Delays the expiry of leases after a stall of the event loop, because renewals may still be in sockets.

use quoin_state::limits;

/// For this long after [`limits::LEASE_HOLD_MS`] has passed, further stalls are ignored: a loop that stalls
/// again and again must not keep leases alive.
const LEASE_HOLD_PAUSE_MS: u64 = 2_000;

const MS: u64 = 1_000_000;

/// Detects stalls by the time between two checks of the deadlines.
#[derive(Debug)]
pub struct StallGuard {
    last_check_ns: u64,
    /// The end of the last hold; `None` before the first stall.
    hold_until_ns: Option<u64>,
}

impl StallGuard {
    pub fn new(now_ns: u64) -> StallGuard {
        StallGuard {
            last_check_ns: now_ns,
            hold_until_ns: None,
        }
    }

    /// Records a check of the deadlines, and begins a hold if it follows a stall. There is a pause
    /// between two holds, so that leases expire even if the stalls never end.
    pub fn record_check(&mut self, now_ns: u64) {
        let has_stalled = now_ns.saturating_sub(self.last_check_ns) >= limits::LEASE_STALL_MS * MS;
        self.last_check_ns = now_ns;
        let has_paused = |until_ns| now_ns >= until_ns + LEASE_HOLD_PAUSE_MS * MS;
        if has_stalled && self.hold_until_ns.is_none_or(has_paused) {
            self.hold_until_ns = Some(now_ns + limits::LEASE_HOLD_MS * MS);
        }
    }

    /// Returns the time before which no lease expires.
    pub fn hold_until_ns(&self) -> u64 {
        self.hold_until_ns.unwrap_or(0)
    }
}
