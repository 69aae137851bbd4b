//! Moves watches between their three positions: live, lagging, and ahead of the head.

use super::ids::WatchIndex;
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

    /// Returns the first revision at which a watch that is ahead begins.
    pub(super) fn first_start_ahead(&self) -> Option<i64> {
        self.ahead.first_key_value().map(|(start, _)| *start)
    }

    /// Returns the first revision that the head has reached, and whose watches are still listed as
    /// ahead.
    pub(super) fn first_reached_start(&self) -> Option<i64> {
        self.first_start_ahead()
            .filter(|start| *start <= self.head + 1)
    }

    /// Moves watches that the head has reached to their new position; returns the steps left.
    pub(super) fn place_reached(&mut self, mut steps_left: usize) -> usize {
        while steps_left > 0
            && let Some(start) = self.first_reached_start()
            && let Some(watch) = self.ahead[&start].first()
        {
            self.move_and_charge(watch, start, &mut steps_left);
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
        if next > self.head + 1 {
            self.link_ahead(watch);
        } else if next == self.head + 1 && self.demotion.is_none() {
            self.link_live(watch);
        } else {
            self.link_lagging(watch);
        }
    }

    /// Removes a watch from the list of its position.
    pub(super) fn unlink(&mut self, watch: WatchIndex) {
        match self.watches[watch].position {
            Position::Ahead => self.unlink_ahead(watch),
            Position::Live => self.unlink_live(watch),
            Position::Lagging => self.unlink_lagging(watch),
        }
    }

    fn link_ahead(&mut self, watch: WatchIndex) {
        let entry = &mut self.watches[watch];
        entry.position = Position::Ahead;
        self.streams[entry.stream].ahead += 1;
        let list = self.ahead.entry(entry.next).or_default();
        list.push(watch, &mut self.watches);
    }

    fn unlink_ahead(&mut self, watch: WatchIndex) {
        let entry = &self.watches[watch];
        let start = entry.next;
        self.streams[entry.stream].ahead -= 1;
        let list = self.ahead.get_mut(&start);
        let list = list.expect("a watch ahead is in the list of its revision");
        list.remove(watch, &mut self.watches);
        if list.is_empty() {
            self.ahead.remove(&start);
        }
    }

    fn link_live(&mut self, watch: WatchIndex) {
        let entry = &mut self.watches[watch];
        entry.position = Position::Live;
        entry.was_live = true;
        if entry.future {
            self.streams[entry.stream].future_start.add(entry.next);
        }
        self.groups.add_live(entry.group, watch, &mut self.watches);
        self.live += 1;
    }

    fn unlink_live(&mut self, watch: WatchIndex) {
        let entry = &self.watches[watch];
        if entry.future {
            self.streams[entry.stream].future_start.remove(entry.next);
        }
        self.groups
            .remove_live(entry.group, watch, &mut self.watches);
        self.live -= 1;
    }

    /// Queues a watch after the other laggards of its stream.
    fn link_lagging(&mut self, watch: WatchIndex) {
        let entry = &mut self.watches[watch];
        entry.position = Position::Lagging;
        entry.future = false;
        if entry.was_live && self.undelivered.is_none_or(|oldest| entry.next < oldest) {
            self.undelivered = Some(entry.next);
        }
        let stream = entry.stream;
        self.streams[stream].laggards.push(watch, &mut self.watches);
        self.lagging += 1;
        self.wake(stream);
    }

    fn unlink_lagging(&mut self, watch: WatchIndex) {
        let stream = self.watches[watch].stream;
        self.streams[stream]
            .laggards
            .remove(watch, &mut self.watches);
        self.lagging -= 1;
    }
}
