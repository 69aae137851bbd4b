//! Decides how long a write to the log waits for more requests.
//!
//! A durable write may cost the CPU and the disk as much as fifty requests. If requests
//! arrive a few thousand times a second, and each is written at once, a machine with few cores does
//! little else. The host of a virtual machine may then stop it for milliseconds. So the log waits
//! for a group of requests, but only until an interval has passed since its last write began; see
//! `commit_interval`.
//!
//! If clients wait for each response before they send the next request, nothing more arrives once
//! all of them have sent one, and a longer wait gains nothing. In this case the same number of
//! requests arrives each time, and the log learns to wait for exactly that number.

/// After this many waits in a row that ended with the same number of requests, fewer than wanted,
/// the log assumes that no further clients are active. It then stops trying for a while: it rests.
const MISSES: u32 = 4;
/// The length of the first rest: the number of writes during which the log does not try to get a
/// larger group. Each failed attempt doubles the length of the next rest.
const REST: u32 = 64;
const REST_MAX: u32 = 1 << 13;

/// The size of the next group, and how it has developed.
#[derive(Debug)]
pub struct GroupCommit {
    /// The log waits until this many requests have arrived.
    wanted: u64,
    /// When the last write began.
    began_ns: u64,
    /// The number of requests that arrived each time before the last rest.
    settled: u64,
    /// The number of requests in the last write that began with fewer than wanted, and how many
    /// such writes with the same number followed each other.
    missed: (u64, u32),
    /// Writes left before the next attempt to get a larger group.
    resting: u32,
    /// The length of the next rest.
    rest: u32,
}

impl GroupCommit {
    pub fn new() -> GroupCommit {
        GroupCommit {
            wanted: 1,
            began_ns: 0,
            settled: 0,
            missed: (0, 0),
            resting: 0,
            rest: REST,
        }
    }

    /// Returns how long to wait for more requests if this many have arrived; 0 means that the write
    /// should begin.
    pub fn wait_ns(&self, requests: u64, interval_ns: u64, now_ns: u64) -> u64 {
        if requests < self.wanted {
            (self.began_ns + interval_ns).saturating_sub(now_ns)
        } else {
            0
        }
    }

    /// Returns whether the same number of requests arrives each time, so that a write can begin as
    /// soon as the last of them has arrived.
    pub fn is_settled(&self) -> bool {
        self.resting > 0
    }

    /// Records that a write with this many requests begins.
    pub fn write_begins(&mut self, requests: u64, now_ns: u64) {
        self.began_ns = now_ns;
        if requests < self.wanted {
            self.miss(requests);
            return;
        }
        self.missed = (0, 0);
        if requests > self.settled {
            // More clients are active than before.
            (self.resting, self.rest) = (0, REST);
        }
        if self.resting > 0 {
            self.resting -= 1;
            return;
        }
        self.wanted = requests + 1;
    }

    fn miss(&mut self, requests: u64) {
        let (last, count) = self.missed;
        let count = if last == requests { count + 1 } else { 1 };
        self.missed = (requests, count);
        if count == MISSES {
            self.missed = (0, 0);
            (self.wanted, self.settled) = (requests, requests);
            self.resting = self.rest;
            self.rest = (2 * self.rest).min(REST_MAX);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quoin_state::rng::Rng;

    const INTERVAL_NS: u64 = 600_000;
    /// The duration of a write, and the time until its clients have sent their next requests.
    const WRITE_NS: u64 = 130_000;
    const CLIENT_NS: u64 = 100_000;

    #[test]
    fn clients_that_wait_for_their_responses_are_not_delayed() {
        let mut group = GroupCommit::new();
        let mut now_ns = 1_000_000_000;
        for clients in [1, 2, 8, 1, 64, 3] {
            let begun_ns = now_ns;
            for _ in 0..20_000 {
                now_ns += WRITE_NS + CLIENT_NS;
                now_ns += group.wait_ns(clients, INTERVAL_NS, now_ns);
                group.write_begins(clients, now_ns);
            }
            let usual_ns = 20_000 * (WRITE_NS + CLIENT_NS);
            let took_ns = now_ns - begun_ns;
            assert!(took_ns < usual_ns * 102 / 100, "{clients}: {took_ns}");
        }
    }

    #[test]
    fn requests_at_a_steady_rate_share_writes() {
        for (interval_ns, least_ns) in [(100_000, 500_000), (333_000, 450_000)] {
            let mut group = GroupCommit::new();
            let mut rng = Rng::new(7);
            let mut next_ns = 1_000_000_000;
            let (mut now_ns, mut writes) = (next_ns, 0);
            while now_ns < 3_000_000_000 {
                // Waits for the first request, and for as many more as the group wants.
                now_ns = now_ns.max(next_ns);
                let mut requests = 0;
                loop {
                    while next_ns <= now_ns {
                        requests += 1;
                        next_ns += rng.below(2 * interval_ns);
                    }
                    let wait_ns = group.wait_ns(requests, INTERVAL_NS, now_ns);
                    if wait_ns == 0 {
                        break;
                    }
                    now_ns = next_ns.min(now_ns + wait_ns);
                }
                group.write_begins(requests, now_ns);
                writes += 1;
                now_ns += WRITE_NS;
            }
            let mean_ns = 2_000_000_000 / writes;
            assert!(mean_ns > least_ns, "{interval_ns}: {mean_ns}");
        }
    }
}
