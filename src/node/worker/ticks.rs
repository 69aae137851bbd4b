//! Decides when a worker's clock ticks. Waking up is nearly all that an idle server does, so a worker
//! that has had nothing to do but heartbeats for a while ticks less often.

use quoin_state::limits;

const TICK_NS: u64 = limits::TICK_MS * 1_000_000;
/// A worker that is not idle wakes for a tick only this late. Usually a request wakes it before, and
/// the tick needs no wake-up of its own.
const BUSY_TICK_NS: u64 = TICK_NS * 3 / 2;
/// This is longer than the usual time between heartbeats, so that these cause a follower's ticks.
const IDLE_TICK_NS: u64 = 5 * TICK_NS;
const _: () = assert!(IDLE_TICK_NS < limits::CLAIM_TIMER_MS * 1_000_000);
/// A worker is idle after this many ticks without activity.
const IDLE_AFTER_TICKS: u32 = 40;

/// The schedule of a worker's ticks.
#[derive(Debug, Default)]
pub struct Ticks {
    last_ns: Option<u64>,
    /// When the worker's timer ends.
    planned_ns: u64,
    quiet_ticks: u32,
}

/// A tick that is due.
#[derive(Debug, PartialEq, Eq)]
pub struct Tick {
    /// How long after its planned time it has come.
    pub late_ns: u64,
    /// Whether it is the first in its second.
    pub begins_second: bool,
}

impl Ticks {
    /// Records that the worker has something to do, so that it ticks at the usual interval.
    pub fn record_activity(&mut self) {
        self.quiet_ticks = 0;
    }

    /// Returns the tick of a turn, if it has one. After a stall, several ticks count as one.
    pub fn begin_turn(&mut self, now_ns: u64) -> Option<Tick> {
        if self
            .last_ns
            .is_some_and(|last_ns| now_ns < last_ns + TICK_NS)
        {
            return None;
        }
        self.quiet_ticks = self.quiet_ticks.saturating_add(1);
        let last_ns = self.last_ns.replace(now_ns);
        Some(Tick {
            late_ns: last_ns.map_or(0, |_| now_ns.saturating_sub(self.planned_ns)),
            begins_second: now_ns / 1_000_000_000 != last_ns.unwrap_or(0) / 1_000_000_000,
        })
    }

    /// Returns when the timer has to end, if that has changed. `needed_ns` is when the replica or a
    /// connection needs the next tick.
    pub fn end_turn(&mut self, needed_ns: u64) -> Option<u64> {
        let last_ns = self.last_ns?;
        let pause_max_ns = if self.quiet_ticks < IDLE_AFTER_TICKS {
            BUSY_TICK_NS
        } else {
            IDLE_TICK_NS
        };
        let planned_ns = needed_ns.clamp(last_ns + TICK_NS, last_ns + pause_max_ns);
        (std::mem::replace(&mut self.planned_ns, planned_ns) != planned_ns).then_some(planned_ns)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ticks_are_rare_only_while_nothing_happens_and_nothing_is_due() {
        let (mut ticks, mut now_ns) = (Ticks::default(), 7);
        let mut sleep = |needed_in_ns: u64| {
            assert_eq!(ticks.begin_turn(now_ns).unwrap().late_ns, 0);
            let pause_ns = ticks.end_turn(now_ns + needed_in_ns).unwrap() - now_ns;
            now_ns += pause_ns;
            pause_ns
        };
        assert!((1..IDLE_AFTER_TICKS).all(|_| sleep(9 * TICK_NS) == BUSY_TICK_NS));
        assert_eq!(
            [0, 2, 9].map(|due| sleep(due * TICK_NS) / TICK_NS),
            [1, 2, 5]
        );
        // A heartbeat arrives right after the last tick, and then a request.
        let last_ns = now_ns - IDLE_TICK_NS;
        assert_eq!(ticks.begin_turn(last_ns + 1), None);
        assert_eq!(ticks.end_turn(u64::MAX), None, "it was only a heartbeat");
        ticks.record_activity();
        assert_eq!(ticks.end_turn(u64::MAX), Some(last_ns + BUSY_TICK_NS));
        assert_eq!(ticks.begin_turn(last_ns + 2), None);
        assert_eq!(ticks.end_turn(u64::MAX), None);
        assert_eq!(
            ticks.begin_turn(last_ns + 9 * TICK_NS).unwrap().late_ns,
            9 * TICK_NS - BUSY_TICK_NS
        );
    }
}
