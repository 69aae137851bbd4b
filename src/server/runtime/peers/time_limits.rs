//! The time limits between members. All grow with `--election-timeout`. Those on a silent connection
//! are also at least `--raft-read-timeout` and `--raft-write-timeout`.

use crate::config::Config;
use quoin_replica::peer::liveness::LaneTimes;
use std::num::NonZeroU64;
use std::time::Duration;

/// A shorter election timeout shortens only the times of the lanes. The other limits also cover name
/// servers, handshakes and disks.
const UNIT_MIN: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, Copy)]
pub struct TimeLimits {
    /// The times of the connections that carry messages.
    pub lanes: LaneTimes,
    /// The election timeout, but at least a second. The following limits are multiples of it.
    pub unit: Duration,
    /// For opening a socket.
    pub connect: Duration,
    /// For the handshake and the first frames of both sides.
    pub introduction: Duration,
    /// For a snapshot that makes no progress. Its receiver also waits for its disk.
    pub snapshot_stall: Duration,
    /// For the other members to learn of a change that is committed.
    pub spread: Duration,
    /// For what may need an election, or a DNS server that is not the first.
    pub patience: Duration,
}

impl TimeLimits {
    /// Returns the limits of a server.
    pub fn of(config: &Config) -> TimeLimits {
        let silence_min_ns = config.peer_read_ns.max(config.peer_write_ns);
        TimeLimits::new(config.election_ms * 1_000_000, silence_min_ns)
    }

    /// Returns the limits for an election timeout, and the shortest silence after which a connection
    /// may be given up.
    pub fn new(election_ns: u64, silence_min_ns: u64) -> TimeLimits {
        let unit = Duration::from_nanos(election_ns).max(UNIT_MIN);
        let silence_min = Duration::from_nanos(silence_min_ns);
        TimeLimits {
            lanes: LaneTimes::new(election_ns, silence_min_ns),
            unit,
            connect: 2 * unit,
            introduction: silence_min.max(2 * unit),
            snapshot_stall: silence_min.max(30 * unit),
            spread: 2 * unit,
            patience: 10 * unit,
        }
    }

    /// Returns the interval between receipts, as this member announces it.
    pub fn receipt_interval_ns(&self) -> NonZeroU64 {
        NonZeroU64::new(self.lanes.interval_ns).expect("the interval has a floor")
    }
}
