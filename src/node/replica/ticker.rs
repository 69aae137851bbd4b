//! Turns the passing of time into the ticks of Raft.

use crate::consensus::RaftCore;

/// The schedule of the ticks.
#[derive(Debug)]
pub struct Ticker {
    tick_ns: u64,
    last_ns: u64,
    late_heartbeats: u64,
}

impl Ticker {
    pub fn new(tick_ns: u64, now_ns: u64) -> Ticker {
        Ticker {
            tick_ns,
            last_ns: now_ns,
            late_heartbeats: 0,
        }
    }

    /// Passes a tick to Raft if one is due; returns whether it was.
    pub fn tick(&mut self, raft: &mut RaftCore, now_ns: u64) -> bool {
        let passed_ns = now_ns.saturating_sub(self.last_ns);
        if passed_ns < self.tick_ns {
            return false;
        }
        // With each tick, a leader sends a heartbeat to every other member.
        let sends_heartbeats = raft.is_leader() && !raft.is_alone();
        self.late_heartbeats += u64::from(sends_heartbeats && passed_ns > 2 * self.tick_ns);
        // After a stall only one missed tick is made up for; the others are dropped. Otherwise this
        // member would take others for dead because its own loop stood still.
        self.last_ns = self.next_ns().max(now_ns.saturating_sub(self.tick_ns));
        raft.tick();
        true
    }

    /// Returns when the last tick was due.
    pub fn last_ns(&self) -> u64 {
        self.last_ns
    }

    /// Returns when a turn has to follow for the next tick. A follower leaves its leader's next heartbeat
    /// the time to cause that turn, which saves it a wake-up. The ticks keep their rate.
    pub fn turn_needed_ns(&self, raft: &RaftCore) -> u64 {
        match raft.other_leader() {
            Some(_) => self.next_ns() + self.tick_ns * 3 / 4,
            None => self.next_ns(),
        }
    }

    /// Returns when the next tick is due.
    fn next_ns(&self) -> u64 {
        self.last_ns + self.tick_ns
    }

    /// Returns how often this member, as the leader, has sent its heartbeats more than a tick late.
    pub fn late_heartbeats(&self) -> u64 {
        self.late_heartbeats
    }
}
