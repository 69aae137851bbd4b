//! Moves watches between their positions: live, lagging alone or in a pass, and ahead of the head.

use super::ids::WatchIndex;
use super::passes::PassId;
use super::registry::{Position, Watches};

/// The cost of moving or removing a watch, in steps of some 100 ns.
struct MoveCost {
    steps: usize,
    /// This many bytes of the watch's keys cost another step.
    key_bytes_per_step: usize,
}

const SINGLE_KEY_COST: MoveCost = MoveCost {
    steps: 4,
    key_bytes_per_step: 1024,
};

/// A watch of an interval requires a search in a tree by key.
const INTERVAL_COST: MoveCost = MoveCost {
    steps: 64,
    key_bytes_per_step: 64,
};

impl<O: Copy> Watches<O> {
    /// Returns the cost of moving or removing a watch, in steps of some 100 ns.
    pub(super) fn steps(&self, watch: WatchIndex) -> usize {
        let interest = self.groups.interest(self.watches[watch].group);
        let steps_at = |cost: MoveCost| cost.steps + interest.bytes() / cost.key_bytes_per_step;
        if interest.is_interval() {
            steps_at(INTERVAL_COST)
        } else {
            steps_at(SINGLE_KEY_COST)
        }
    }

    /// Returns a watch that the head has reached, and that is still listed as ahead.
    pub(super) fn first_reached(&self) -> Option<WatchIndex> {
        self.ahead.first_reached(self.head.revision() + 1)
    }

    /// Moves watches that the head has reached to their new position; returns the steps left.
    pub(super) fn place_reached(&mut self, mut steps_left: usize) -> usize {
        while steps_left > 0
            && let Some(watch) = self.first_reached()
        {
            self.move_and_charge(watch, self.watches[watch].next, &mut steps_left);
        }
        steps_left
    }

    /// Like [`Watches::move_to`], and subtracts the cost from `steps_left`.
    pub(super) fn move_and_charge(&mut self, watch: WatchIndex, next: i64, steps_left: &mut usize) {
        *steps_left = steps_left.saturating_sub(self.steps(watch));
        self.move_to(watch, next);
    }

    /// Moves a watch to the position that matches its next revision.
    pub(super) fn move_to(&mut self, watch: WatchIndex, next: i64) {
        self.unlink(watch);
        self.place(watch, next);
    }

    /// Adds a watch, which must not be in any list, to the position that matches its next revision.
    pub(super) fn place(&mut self, watch: WatchIndex, next: i64) {
        self.watches[watch].next = next;
        if next > self.head.revision() + 1 {
            self.link_ahead(watch);
        } else if next == self.head.revision() + 1 && self.head.demotion().is_none() {
            self.link_live(watch);
        } else {
            self.link_lagging(watch);
        }
    }

    /// Like [`Watches::place`], but a watch that is behind the head joins a pass.
    pub(super) fn place_in_pass(&mut self, watch: WatchIndex, next: i64) {
        if next > self.head.revision() {
            return self.place(watch, next);
        }
        let pass = self.passes.choose(next, self.head.revision());
        let entry = &mut self.watches[watch];
        entry.next = next;
        entry.position = Position::AheadOfPass(pass);
        entry.future = false;
        self.backlog.add(next, entry.was_live);
        self.streams[entry.stream].in_passes += 1;
        self.passes[pass]
            .ahead
            .insert(next, watch, &mut self.watches);
    }

    /// Moves a watch that its pass has reached into the index of that pass.
    pub(super) fn index_in_pass(&mut self, watch: WatchIndex, id: PassId) {
        let entry = &mut self.watches[watch];
        debug_assert_eq!(entry.position, Position::AheadOfPass(id));
        entry.position = Position::InPass(id);
        let group = entry.group;
        let pass = &mut self.passes[id];
        pass.ahead.remove(entry.next, watch, &mut self.watches);
        pass.insert(watch, group, &self.groups, &mut self.watches);
    }

    /// Removes a watch from the list of its position.
    pub(super) fn unlink(&mut self, watch: WatchIndex) {
        match self.watches[watch].position {
            Position::Ahead => self.unlink_ahead(watch),
            Position::Live => self.unlink_live(watch),
            Position::Lagging => self.unlink_lagging(watch),
            Position::AheadOfPass(pass) | Position::InPass(pass) => {
                self.unlink_from_pass(watch, pass)
            }
        }
    }

    fn unlink_from_pass(&mut self, watch: WatchIndex, id: PassId) {
        let entry = &self.watches[watch];
        self.streams[entry.stream].in_passes -= 1;
        self.backlog.remove();
        let pass = &mut self.passes[id];
        if entry.position == Position::InPass(id) {
            pass.remove(watch, entry.group, &self.groups, &mut self.watches);
        } else {
            pass.ahead.remove(entry.next, watch, &mut self.watches);
        }
    }

    fn link_ahead(&mut self, watch: WatchIndex) {
        let entry = &mut self.watches[watch];
        entry.position = Position::Ahead;
        self.streams[entry.stream].ahead += 1;
        self.ahead.insert(entry.next, watch, &mut self.watches);
    }

    fn unlink_ahead(&mut self, watch: WatchIndex) {
        let entry = &self.watches[watch];
        self.streams[entry.stream].ahead -= 1;
        self.ahead.remove(entry.next, watch, &mut self.watches);
    }

    fn link_live(&mut self, watch: WatchIndex) {
        let entry = &mut self.watches[watch];
        entry.position = Position::Live;
        entry.was_live = true;
        self.streams[entry.stream].lag.record_catch_up();
        if entry.future {
            self.streams[entry.stream].future_start.add(entry.next);
        }
        self.groups.add_live(entry.group, watch, &mut self.watches);
    }

    fn unlink_live(&mut self, watch: WatchIndex) {
        let entry = &self.watches[watch];
        if entry.future {
            self.streams[entry.stream].future_start.remove(entry.next);
        }
        self.groups
            .remove_live(entry.group, watch, &mut self.watches);
    }

    /// Queues a watch after the other laggards of its stream.
    fn link_lagging(&mut self, watch: WatchIndex) {
        let entry = &mut self.watches[watch];
        entry.position = Position::Lagging;
        entry.future = false;
        self.backlog.add(entry.next, entry.was_live);
        let stream = entry.stream;
        if self.streams[stream].laggards.is_empty() {
            self.streams[stream].lag.record_first_laggard();
        }
        self.streams[stream].laggards.push(watch, &mut self.watches);
        self.wake(stream);
    }

    fn unlink_lagging(&mut self, watch: WatchIndex) {
        let stream = self.watches[watch].stream;
        self.streams[stream]
            .laggards
            .remove(watch, &mut self.watches);
        self.backlog.remove();
    }
}
