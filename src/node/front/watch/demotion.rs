//! Turns live watches into laggards, a limited number in each turn, when the events after the head
//! cannot be delivered to them together.

use super::head::Demotion;
use super::ids::{GroupId, SlabId, WatchIndex};
use super::registry::{Position, Watches};
use quoin_storage::mvcc::{Error, Event, Revision, View};
use quoin_storage::tree::TreeRead;
use std::ops::ControlFlow;

/// The groups that one search collects. An event may match far more than a turn can demote.
const GROUPS_PER_SEARCH: usize = 64;

/// The steps that it takes to read an event and to search for its groups.
const STEPS_PER_EVENT: usize = 2;

impl<O: Copy> Watches<O> {
    /// Starts to demote the watches that match this revision, because its events cannot all be
    /// delivered in one turn.
    pub(super) fn begin_demotion_of_interested(&mut self, revision: i64) {
        debug_assert!(revision > self.head.revision(), "the head only advances");
        self.head.advance_to(revision - 1);
        self.head.set_demotion(Demotion::Interested {
            from: Revision::first(revision),
        });
    }

    /// Starts to demote all live watches. Afterwards the head advances to `new_head`.
    pub(super) fn begin_demotion_of_all(&mut self, new_head: i64) {
        self.head.set_demotion(Demotion::All {
            from_slot: 0,
            new_head,
        });
    }

    /// Demotes the live watches that match an event of one revision, starting at the event `from`.
    pub(super) fn demote_interested<T: TreeRead>(
        &mut self,
        view: &View<'_, T>,
        from: Revision,
        mut steps_left: usize,
    ) -> Result<(), Error> {
        let mut unfinished_event = None;
        let mut groups = Vec::new();
        view.unpurged_events(from, &mut |event| {
            if event.revision.main != from.main {
                return Ok(false);
            }
            let flow = self.demote_for_event(event, &mut groups, &mut steps_left);
            if flow.is_break() {
                unfinished_event = Some(event.revision);
            }
            Ok(flow.is_continue())
        })
        .inspect_err(|_| self.begin_demotion_of_all(view.horizon().revision))?;
        match unfinished_event {
            Some(from) => self.head.set_demotion(Demotion::Interested { from }),
            None => self.head.advance_to(from.main),
        }
        Ok(())
    }

    /// Demotes the live watches that match an event; breaks if the steps run out first. `groups` is
    /// a buffer.
    fn demote_for_event(
        &mut self,
        event: &Event<'_>,
        groups: &mut Vec<GroupId>,
        steps_left: &mut usize,
    ) -> ControlFlow<()> {
        if *steps_left == 0 {
            return ControlFlow::Break(());
        }
        // Each search finds other groups, because those of the last have no live watches any more.
        loop {
            groups.clear();
            let search = self.groups.visit_interested(event, &mut |group| {
                groups.push(group);
                if groups.len() < GROUPS_PER_SEARCH {
                    ControlFlow::Continue(())
                } else {
                    ControlFlow::Break(())
                }
            });
            for group in groups.iter() {
                self.demote_group(*group, event.revision.main, steps_left)?;
            }
            if search.is_continue() {
                *steps_left = steps_left.saturating_sub(STEPS_PER_EVENT);
                return ControlFlow::Continue(());
            }
        }
    }

    /// Demotes the live watches of a group; breaks if the steps run out first.
    fn demote_group(
        &mut self,
        group: GroupId,
        next: i64,
        steps_left: &mut usize,
    ) -> ControlFlow<()> {
        while let Some(watch) = self.groups.first_live(group) {
            if *steps_left == 0 {
                return ControlFlow::Break(());
            }
            self.move_and_charge(watch, next, steps_left);
        }
        ControlFlow::Continue(())
    }

    /// Demotes all live watches, starting at a slot of their slab.
    pub(super) fn demote_all(&mut self, from_slot: usize, new_head: i64, mut steps_left: usize) {
        for slot in from_slot..self.watches.capacity() {
            if steps_left == 0 {
                self.head.set_demotion(Demotion::All {
                    from_slot: slot,
                    new_head,
                });
                return;
            }
            steps_left -= 1;
            let watch = WatchIndex::from_slot(slot);
            let entry = self.watches.get(watch);
            if entry.is_some_and(|entry| entry.position == Position::Live) {
                self.move_and_charge(watch, self.head.revision() + 1, &mut steps_left);
            }
        }
        self.head.advance_to(new_head);
    }
}
