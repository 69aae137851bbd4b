//! Turns live watches into laggards, a limited number in each turn, when the events after the head
//! cannot be delivered to them together.

use crate::watch::collections::ids::{GroupId, SlabId as _, WatchIndex};
use crate::watch::registry::Registry;
use crate::watch::registry::head::Demotion;
use crate::watch::registry::watch::Position;
use quoin_storage::mvcc::{Error, Event, Horizon, Revision, View};
use quoin_storage::tree::TreeRead;
use std::ops::ControlFlow;

/// The groups that one search collects. An event may match far more than a turn can demote.
const GROUPS_PER_SEARCH: usize = 64;

/// The steps that it takes to read an event and to search for its groups.
const STEPS_PER_EVENT: usize = 2;

/// Starts to demote the watches that match this revision, because its events cannot all be
/// delivered in one turn.
pub fn begin_of_interested<O: Copy>(registry: &mut Registry<O>, revision: i64) {
    debug_assert!(
        revision > registry.head().revision(),
        "the head only advances"
    );
    registry.head_mut().advance_to(revision - 1);
    registry.head_mut().set_demotion(Demotion::Interested {
        from: Revision::first(revision),
    });
}

/// Starts to demote all live watches. Afterwards the head advances to `new_head`.
pub fn begin_of_all<O: Copy>(registry: &mut Registry<O>, new_head: i64) {
    registry.head_mut().set_demotion(Demotion::All {
        from_slot: 0,
        new_head,
    });
}

/// Demotes the live watches that match an event of one revision, starting at the event `from`.
pub fn demote_interested<O: Copy, T: TreeRead>(
    registry: &mut Registry<O>,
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
        let flow = demote_for_event(registry, event, &mut groups, &mut steps_left);
        if flow.is_break() {
            unfinished_event = Some(event.revision);
        }
        Ok(flow.is_continue())
    })
    .inspect_err(|_| begin_of_all(registry, view.horizon().revision))?;
    match unfinished_event {
        Some(from) => registry
            .head_mut()
            .set_demotion(Demotion::Interested { from }),
        None => registry.head_mut().advance_to(from.main),
    }
    Ok(())
}

/// Demotes the live watches that match an event; breaks if the steps run out first. `groups` is
/// a buffer.
fn demote_for_event<O: Copy>(
    registry: &mut Registry<O>,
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
        let search = registry.groups().visit_interested(event, &mut |group| {
            groups.push(group);
            if groups.len() < GROUPS_PER_SEARCH {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(())
            }
        });
        for group in groups.iter() {
            demote_group(registry, *group, event.revision.main, steps_left)?;
        }
        if search.is_continue() {
            *steps_left = steps_left.saturating_sub(STEPS_PER_EVENT);
            return ControlFlow::Continue(());
        }
    }
}

/// Demotes the live watches of a group; breaks if the steps run out first.
fn demote_group<O: Copy>(
    registry: &mut Registry<O>,
    group: GroupId,
    next: i64,
    steps_left: &mut usize,
) -> ControlFlow<()> {
    while let Some(watch) = registry.groups().first_live(group) {
        if *steps_left == 0 {
            return ControlFlow::Break(());
        }
        registry.move_and_charge(watch, next, steps_left);
    }
    ControlFlow::Continue(())
}

/// Demotes all live watches, starting at a slot of their slab.
pub fn demote_all<O: Copy>(
    registry: &mut Registry<O>,
    from_slot: usize,
    new_head: i64,
    mut steps_left: usize,
) {
    for slot in from_slot..registry.watch_slots() {
        if steps_left == 0 {
            registry.head_mut().set_demotion(Demotion::All {
                from_slot: slot,
                new_head,
            });
            return;
        }
        steps_left -= 1;
        let watch = WatchIndex::from_slot(slot);
        let entry = registry.get_watch(watch);
        if entry.is_some_and(|entry| entry.position() == Position::Live) {
            registry.move_and_charge(watch, registry.head().revision() + 1, &mut steps_left);
        }
    }
    registry.head_mut().advance_to(new_head);
}

/// If the events after the head were purged, all live watches have missed them. The watches
/// become laggards, which are ended for that reason.
pub fn begin_if_purged<O: Copy>(registry: &mut Registry<O>, horizon: Horizon) {
    let is_purged = registry.head().revision() + 1 < horizon.kept;
    if is_purged && !matches!(registry.head().demotion(), Some(Demotion::All { .. })) {
        begin_of_all(registry, horizon.compacted - 1);
    }
}
