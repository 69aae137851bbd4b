//! Finds the watches that need more of the server's time: *overdue* ones, and *late* ones.

use super::ids::WatchIndex;
use super::lag::Read;
use super::registry::Watches;
use quoin_state::limits::PACED_WATCHES_PER_CLIENT;

/// A replica that shares its worker with overdue watches runs in one of this many turns.
const TURNS_PER_REPLICA_TURN: u64 = 4;

impl<O: Copy> Watches<O> {
    /// Records the end of a turn of the front.
    pub fn count_turn(&mut self, now_ns: u64) {
        self.turns.current.number += 1;
        self.turns.current.now_ns = now_ns;
    }

    /// Returns whether watches are overdue: they have fallen behind for lack of the front's time.
    pub fn are_overdue(&self) -> bool {
        self.turns.are_watches_overdue()
    }

    /// Returns whether overdue watches should have this turn without the replica.
    pub fn have_claim_to_turn(&self) -> bool {
        let turn = self.turns.current.number;
        self.are_overdue() && !turn.is_multiple_of(TURNS_PER_REPLICA_TURN)
    }

    /// Returns whether watches are late: more than a window behind, for lack of the front's time. Only further turns
    /// can end that.
    pub fn are_late(&self) -> bool {
        self.turns.are_watches_late()
    }

    /// Records the lag of the live watches, unless their clients have very many each.
    pub(super) fn note_head_lag(&mut self) {
        if self.are_live_watches_behind()
            && !self.head.is_cold()
            && self.groups.live_watches() <= self.client_count() * PACED_WATCHES_PER_CLIENT
        {
            self.turns
                .record_lag(self.head.newest_revision() - self.head.revision());
        }
    }

    /// Records the lag of a laggard that is being served, unless its client has very many watches.
    pub(super) fn note_lag(&mut self, watch: WatchIndex) {
        let watch = &self.watches[watch];
        if self.watches_of_client(watch.stream) <= PACED_WATCHES_PER_CLIENT {
            let lag = &mut self.streams[watch.stream].lag;
            let is_overdue = lag.record_read(Read {
                delivered: watch.next - 1,
                newest: self.head.newest_revision(),
            });
            if is_overdue {
                self.turns.record_overdue();
                self.turns.record_lag(lag.revisions);
            }
        }
    }
}
