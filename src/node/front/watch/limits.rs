//! Limits how much of a front's watch capacity one client may use.

use quoin_state::limits;

/// Besides its reserved watches, a connection may use 1/`WATCHES_SHARE` of the watches that are
/// neither in use nor reserved. The same applies to the bytes of watched keys.
const WATCHES_SHARE: usize = 2;
/// Like [`WATCHES_SHARE`], for the watch streams of a connection.
const WATCH_STREAMS_SHARE: usize = 1;
/// Deliveries to live watches in one turn; an event that is sent to a group of equal watches counts
/// once. If the next revision alone needs more, its watches become laggards.
const WATCH_PAIRS_PER_TURN: usize = 16_384;
/// Live watches to which one turn delivers events. If the next revision alone matches more, they
/// become laggards.
const WATCHES_NOTIFIED_PER_TURN: usize = 65_536;
/// Steps that one turn spends on moving watches between the live ones and the laggards, and the
/// same number on removing watches. A step takes about 100 ns.
const WATCH_STEPS_PER_TURN: usize = 16_384;
/// If the keys and values of one revision have at least this many bytes, a watch's message is
/// encoded over several turns.
const WATCH_LONG_BYTES: usize = 4 * limits::MIB;
/// The maximum number of segments of sorted keys that are distinguished in a revision with very many
/// changes; see `watch/history/segments.rs`.
const WATCH_SEGMENTS_MAX: usize = 1_024;

/// A limit that all clients of a front share, and that none of them can exhaust.
///
/// Unlike that of a [`limits::SharedBudget`], the total is a strict limit, even for the reserved
/// parts. The watches of a closed stream stay in the total until they are removed, but its client
/// no longer has them, so a client that reconnects again and again could otherwise exceed the total.
#[derive(Debug, Clone, Copy)]
pub struct Budget {
    /// The limit for all clients together.
    pub total: usize,
    /// The part reserved for each client.
    pub reserved: usize,
    /// The number of clients for which a part is reserved.
    pub clients: usize,
    /// A client may use more than `reserved`, up to 1/`share` of what is free and not reserved.
    pub share: usize,
}

impl Budget {
    /// Returns whether a client that uses `own` of the `used` total may add `more`.
    pub fn allows(&self, used: usize, own: usize, more: usize) -> bool {
        let reserved_total = self.reserved * self.clients;
        let free = self.total.saturating_sub(reserved_total + used);
        used.saturating_add(more) <= self.total
            && own.saturating_add(more) <= self.reserved.max(free / self.share)
    }
}

/// The settings for a front's watches.
#[derive(Debug, Clone, Copy)]
pub struct WatchConfig {
    /// Interval of the progress notifications of idle watches that requested them. Each stream adds
    /// a random time of up to a tenth of it.
    pub progress_interval_ns: u64,
    /// Limits on streams, watches and keys.
    pub limits: WatchLimits,
    /// Limits on the work of one turn.
    pub turn: WatchTurnLimits,
    /// Seed for the random times of progress notifications. Clients can compute the seed from these
    /// times, so it must not be used for anything else.
    pub seed: u64,
    /// Secret seed for hashes and search trees, so that clients cannot make them slow on purpose.
    pub hash_seed: u64,
}

/// Limits on the watches of a front.
#[derive(Debug, Clone, Copy)]
pub struct WatchLimits {
    /// The number of watches.
    pub watches: Budget,
    /// Bytes of watched keys. In the total, equal interests count once.
    pub key_bytes: Budget,
    /// The number of watch streams.
    pub streams: Budget,
}

impl WatchLimits {
    /// Returns the limits of a front with these budgets.
    pub fn new(memory: &limits::FrontMemory) -> WatchLimits {
        let budget = |total, reserved, share| Budget {
            total: memory.scale(total),
            reserved,
            clients: memory.connections,
            share,
        };
        WatchLimits {
            watches: budget(
                limits::WATCHES_PER_FRONT,
                limits::WATCHES_RESERVED,
                WATCHES_SHARE,
            ),
            key_bytes: budget(
                limits::WATCH_KEY_BYTES_PER_FRONT,
                limits::WATCH_KEY_BYTES_RESERVED,
                WATCHES_SHARE,
            ),
            streams: budget(
                limits::WATCH_STREAMS_PER_FRONT,
                limits::WATCH_STREAMS_RESERVED,
                WATCH_STREAMS_SHARE,
            ),
        }
    }
}

impl Default for WatchLimits {
    /// Returns the limits of a server with plenty of memory.
    fn default() -> WatchLimits {
        WatchLimits::new(&limits::FrontMemory::default())
    }
}

/// Limits on the work of one turn; the rest is left for later turns.
#[derive(Debug, Clone, Copy)]
pub struct WatchTurnLimits {
    /// Events read for live watches, and the same number for laggards. Also the maximum number of
    /// events of one revision that are delivered in one turn.
    pub events: usize,
    /// Bytes of keys and values read.
    pub bytes: usize,
    /// Deliveries to live watches; an event that is sent to a group of equal watches counts once.
    pub pairs: usize,
    /// Live watches that receive events.
    pub watches: usize,
    /// Steps of some 100 ns each for moving watches, and the same number for removing them.
    pub steps: usize,
    /// A revision with at least this many bytes is encoded over several turns.
    pub large_revision_bytes: usize,
    /// The maximum number of segments of sorted keys that are recorded for one large revision; see `history::segments`.
    /// The changes after the last segment cannot be searched, and are all read.
    pub segments: usize,
}

impl Default for WatchTurnLimits {
    /// Returns the limits of a server.
    fn default() -> WatchTurnLimits {
        WatchTurnLimits {
            events: limits::WATCH_EVENTS_PER_TURN,
            bytes: limits::WATCH_BYTES_PER_TURN,
            pairs: WATCH_PAIRS_PER_TURN,
            watches: WATCHES_NOTIFIED_PER_TURN,
            steps: WATCH_STEPS_PER_TURN,
            large_revision_bytes: WATCH_LONG_BYTES,
            segments: WATCH_SEGMENTS_MAX,
        }
    }
}

/// The resources that a client, or one of its streams, uses.
#[derive(Debug, Clone, Copy, Default)]
pub struct Usage {
    pub watches: usize,
    pub key_bytes: usize,
    pub streams: usize,
}

impl Usage {
    /// The usage of a stream without watches.
    pub const ONE_STREAM: Usage = Usage {
        watches: 0,
        key_bytes: 0,
        streams: 1,
    };

    /// Returns the usage of a watch whose keys have this many bytes.
    pub fn one_watch(key_bytes: usize) -> Usage {
        Usage {
            watches: 1,
            key_bytes,
            streams: 0,
        }
    }

    pub fn add(&mut self, other: Usage) {
        self.watches += other.watches;
        self.key_bytes += other.key_bytes;
        self.streams += other.streams;
    }

    /// Subtracts usage that was added before.
    pub fn subtract(&mut self, other: Usage) {
        assert!(
            self.watches >= other.watches
                && self.key_bytes >= other.key_bytes
                && self.streams >= other.streams,
            "{other:?} is part of {self:?}"
        );
        self.watches -= other.watches;
        self.key_bytes -= other.key_bytes;
        self.streams -= other.streams;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_cannot_take_what_is_kept_for_the_others() {
        let budget = Budget {
            total: 800 + 2 * limits::CONNECTIONS_PER_FRONT,
            reserved: 2,
            clients: limits::CONNECTIONS_PER_FRONT,
            share: 2,
        };
        // Many clients in turn take as much as they can.
        let (mut used, mut most) = (0, Vec::new());
        for _ in 0..100 {
            let mut own = 0;
            while budget.allows(used, own, 1) {
                own += 1;
                used += 1;
            }
            most.push(own);
        }
        assert_eq!(most[..4], [267, 178, 118, 79], "of what is free, a part");
        assert!(most.iter().all(|own| *own >= 2), "{most:?}");
        assert!(used <= 800 + 2 * 100);
        assert!(!budget.allows(0, 0, 401), "half of what is free is less");
        assert!(!budget.allows(budget.total, 0, 1));
    }
}
