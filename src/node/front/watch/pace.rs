//! Finds out whether the server itself is too slow for its watches, so that the front can give them more time.
//!
//! Watches are *falling behind* while their lag grows although their clients could take events. They are *far behind*
//! once such lag exceeds the window of `WATCH_WINDOW_REVISIONS` or `WATCH_WINDOW_BYTES`. Both are findings about a
//! whole front, and not positions of a watch. Both slow down writers, so the lag of very many watches counts for
//! neither (`PACED_WATCHES_PER_CLIENT`): a single client could otherwise slow all writers.

use super::collections::ids::WatchIndex;
use super::history::HistoryRange;
use super::registry::Registry;
use super::registry::stream_lag::{Read, TURNS_TO_SEND, Turn};
use quoin_state::limits::PACED_WATCHES_PER_CLIENT;

/// Watches are far behind if the server has left them more than this many revisions behind.
const WATCH_WINDOW_REVISIONS: i64 = 2_048;
/// So are they if those revisions have about this many bytes of keys and values.
const WATCH_WINDOW_BYTES: i64 = 4 << 20;

/// A replica that shares its worker with watches that are falling behind runs in one of this many turns.
const TURNS_PER_REPLICA_TURN: u64 = 4;

/// What the recent turns of a front have found. Each finding lasts for [`TURNS_TO_SEND`] more turns, because its
/// stream cannot be examined again before its output has been sent.
#[derive(Debug, Default)]
pub struct Pace {
    /// The number of the first turn in which watches no longer count as falling behind.
    falling_behind_until: u64,
    /// The same for being far behind.
    far_behind_until: u64,
    /// The average size of a revision in the last read of events. It converts a lag in revisions to one in bytes.
    bytes_per_revision: i64,
}

impl Pace {
    pub fn are_falling_behind(&self, turn: Turn) -> bool {
        turn.number < self.falling_behind_until
    }

    pub fn are_far_behind(&self, turn: Turn) -> bool {
        turn.number < self.far_behind_until
    }

    /// Returns whether the watches should have this turn without the replica.
    pub fn have_claim_to(&self, turn: Turn) -> bool {
        self.are_falling_behind(turn) && !turn.number.is_multiple_of(TURNS_PER_REPLICA_TURN)
    }

    /// Learns from a read how large the revisions are.
    pub fn record_sizes(&mut self, history: &HistoryRange<'_>) {
        if !history.events.is_empty() {
            self.bytes_per_revision =
                history.bytes as i64 / (history.through - history.first_revision() + 1);
        }
    }

    /// Records the lag of the live watches, unless their clients have very many each.
    pub fn record_head<O: Copy>(&mut self, registry: &Registry<O>) {
        let head = registry.head();
        if registry.are_live_watches_behind()
            && !head.is_cold()
            && registry.groups().live_watches()
                <= registry.streams().client_count() * PACED_WATCHES_PER_CLIENT
        {
            self.record_lag(head.newest_revision() - head.revision(), registry.turn());
        }
    }

    /// Records the lag of a laggard that is being served, unless its client has very many watches.
    pub fn record_laggard<O: Copy>(&mut self, registry: &mut Registry<O>, watch: WatchIndex) {
        let (stream, turn) = (registry[watch].stream, registry.turn());
        if registry.streams().usage_of_client(stream).watches <= PACED_WATCHES_PER_CLIENT {
            let read = Read {
                delivered: registry[watch].next - 1,
                newest: registry.head().newest_revision(),
            };
            let lag = &mut registry[stream].lag;
            if lag.record_read(read) {
                self.falling_behind_until = turn.number + 1 + TURNS_TO_SEND;
                self.record_lag(lag.revisions, turn);
            }
        }
    }

    fn record_lag(&mut self, revisions: i64, turn: Turn) {
        if revisions > WATCH_WINDOW_REVISIONS
            || revisions * self.bytes_per_revision > WATCH_WINDOW_BYTES
        {
            self.far_behind_until = turn.number + 1 + TURNS_TO_SEND;
        }
    }
}
