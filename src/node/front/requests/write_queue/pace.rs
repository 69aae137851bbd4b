//! Limits the rate of a front's writes to what the replica asks for, so that watches keep up.

use crate::front::recent::RecentWrites;

const MS: u64 = 1_000_000;

/// A client is exempt if another one writes more than this many times as much.
const HEAVIER: u64 = 4;
/// The most unused time that is saved up. A worker that lacks CPU time wakes late, and must still reach the rate.
const CREDIT_NS: u64 = 50 * MS;
/// The most that overdue writes delay the next ones.
const DEBT_NS: u64 = 100 * MS;
/// The least time between two releases of writes. Smaller batches would use up the CPU time that
/// the watches should get.
const STEP_NS: u64 = 4 * MS;

/// A token bucket, and who is subject to it.
#[derive(Debug, Default)]
pub struct WritePace {
    /// The time between two writes; `None` if there is no limit.
    gap_ns: Option<u64>,
    /// When the next write is due.
    next_ns: u64,
    /// The most that any connection has written.
    heaviest: RecentWrites,
}

impl WritePace {
    pub fn set(&mut self, gap_ns: Option<u64>) {
        self.gap_ns = gap_ns;
    }

    pub fn is_on(&self) -> bool {
        self.gap_ns.is_some()
    }

    /// Counts a new write of a connection; returns whether it is subject to the limit.
    #[inline]
    pub fn applies_to(&mut self, own: &mut RecentWrites, bytes: usize, now_ns: u64) -> bool {
        let heaviest = &mut self.heaviest;
        let is_heavy = HEAVIER * own.count.get(now_ns) >= heaviest.count.get(now_ns)
            || HEAVIER * own.bytes.get(now_ns) >= heaviest.bytes.get(now_ns);
        own.count.add(RecentWrites::ONE, now_ns);
        own.bytes.add(bytes as u64, now_ns);
        heaviest.count.raise_to(own.count, now_ns);
        heaviest.bytes.raise_to(own.bytes, now_ns);
        is_heavy && self.is_on()
    }

    /// Returns when to try the next write again; `None` if it is due.
    pub fn closed_until(&self, now_ns: u64) -> Option<u64> {
        let due_ns = self.next_ns - self.next_ns % STEP_NS;
        (self.is_on() && now_ns < due_ns).then_some(due_ns)
    }

    /// Records that a write leaves for the replica.
    #[inline]
    pub fn charge(&mut self, now_ns: u64) {
        if let Some(gap_ns) = self.gap_ns {
            let earliest_ns = now_ns.saturating_sub(CREDIT_NS);
            self.next_ns = self.next_ns.clamp(earliest_ns, now_ns + DEBT_NS) + gap_ns;
        }
    }
}
