//! The faults of a run.

use super::member::Member;
use super::network::Network;
use super::{MS, SECOND};
use quoin_state::rng::Rng;

/// How often each fault happens: once in this many seconds, never if 0.
pub struct Faults {
    partition_s: u64,
    crash_s: u64,
    stall_s: u64,
    next_ns: [u64; 3],
    /// When the current partition ends.
    joined_at_ns: u64,
    count: u64,
}

impl Faults {
    pub fn new(rng: &mut Rng) -> Faults {
        let mut often = || [0, 20, 5, 2][rng.below(4) as usize];
        Faults {
            partition_s: often(),
            crash_s: often(),
            stall_s: often(),
            next_ns: [0; 3],
            joined_at_ns: u64::MAX,
            count: 0,
        }
    }

    /// Returns how many faults there were.
    pub fn count(&self) -> u64 {
        self.count
    }

    pub fn inject(
        &mut self,
        members: &mut [Member],
        network: &mut Network,
        now_ns: u64,
        rng: &mut Rng,
    ) {
        if now_ns >= self.joined_at_ns {
            network.join();
            self.joined_at_ns = u64::MAX;
        }
        let often = [self.partition_s, self.crash_s, self.stall_s];
        for (kind, seconds) in often.into_iter().enumerate() {
            if seconds == 0 || now_ns < self.next_ns[kind] {
                continue;
            }
            let is_first = self.next_ns[kind] == 0;
            self.next_ns[kind] = now_ns + rng.below(2 * seconds * SECOND);
            if is_first {
                continue;
            }
            self.count += 1;
            let at = rng.below(members.len() as u64) as usize;
            match kind {
                0 => {
                    partition(members, network, rng);
                    self.joined_at_ns = now_ns + rng.below(10 * SECOND);
                }
                1 => members[at].crash(now_ns + rng.below(8 * SECOND), rng),
                // Some stalls last longer than a request may wait.
                _ => members[at].stall(now_ns + rng.below(10_000) * MS, rng),
            }
        }
    }

    /// Ends all faults: from now on nothing goes wrong.
    pub fn end(&mut self, members: &mut [Member], network: &mut Network) {
        (self.partition_s, self.crash_s, self.stall_s) = (0, 0, 0);
        network.mend();
        members.iter_mut().for_each(Member::heal);
    }
}

/// Cuts the network between one member and all others, between two groups, or in single directions.
fn partition(members: &[Member], network: &mut Network, rng: &mut Rng) {
    let (size, id) = (members.len() as u64, |number: u64| {
        members[number as usize - 1].id
    });
    let alone = 1 + rng.below(size);
    let groups = rng.next_u64();
    let shape = rng.below(4);
    for from in 1..=size {
        for to in (1..=size).filter(|to| *to != from) {
            let is_cut = match shape {
                0 => from == alone || to == alone,
                1 => (groups >> from) & 1 != (groups >> to) & 1,
                // One member can send, but not receive.
                2 => to == alone,
                _ => rng.one_in(3),
            };
            if is_cut {
                network.cut(id(from), id(to));
            }
        }
    }
}
