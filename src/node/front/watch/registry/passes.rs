//! Passes over the history, which laggards share: which watch is in which, and which pass reads next.
//!
//! A pass only moves forward. It takes up each of its watches when it reaches the watch's next revision, so a watch
//! that is behind it needs another pass. For each order of magnitude of lag, one pass reads, and one collects
//! such watches until the first has ended. So a burst of watches costs two passes, and no watch waits for a pass
//! that is far longer than its own lag.

use super::ahead::WatchesAhead;
use crate::watch::collections::ids::{GroupId, WatchIndex};
use crate::watch::collections::lists::{Links, List};
use crate::watch::groups::{GroupIntervals, Groups};
use quoin_state::limits;
use quoin_storage::mvcc::{Event, Revision};
use slab::Slab;
use std::collections::BTreeMap;
use std::ops::{Index, IndexMut};

/// Lags that differ by this factor are of different orders of magnitude.
const LAG_FACTOR: i64 = 16;

/// Identifies a pass. It is small because each watch has one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PassId(u8);

impl PassId {
    fn of_slot(slot: usize) -> PassId {
        PassId(u8::try_from(slot).expect("there are two passes for each order of magnitude"))
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// The pass has read nothing, so any watch can join it.
    Collecting,
    Reading,
    /// It waits for pages.
    Cold,
    /// Its next events are damaged, so the watches that need them leave it.
    Failed,
}

/// A cursor over the history, with its watches.
///
/// Invariant: no event before `position` is due to one of the watches.
#[derive(Debug)]
pub struct Pass {
    magnitude: u32,
    stage: Stage,
    position: Revision,
    /// How often it has waited for pages since it advanced.
    waits: u8,
    /// The watches that it has not reached.
    pub(super) ahead: WatchesAhead,
    /// The other watches. Invariant: no list is empty.
    reached: BTreeMap<GroupId, List>,
    /// An index of the intervals among these groups.
    intervals: GroupIntervals,
}

impl Pass {
    /// Returns the next event to examine.
    pub fn position(&self) -> Revision {
        self.position
    }

    pub fn advance_to(&mut self, position: Revision) {
        assert!(position >= self.position, "a pass only advances");
        self.position = position;
        self.waits = 0;
    }

    pub fn may_wait_for_pages(&self) -> bool {
        self.waits < limits::LOADS_PER_LAGGARD
    }

    pub fn wait_for_pages(&mut self) {
        self.stage = Stage::Cold;
        self.waits += 1;
    }

    pub fn has_failed(&self) -> bool {
        self.stage == Stage::Failed
    }

    pub fn fail(&mut self) {
        self.stage = Stage::Failed;
    }

    /// Returns a watch whose next revision is the pass's.
    pub fn first_reached(&self) -> Option<WatchIndex> {
        let indexed = self.reached.values().next().and_then(List::first);
        indexed.or_else(|| self.ahead.first_reached(self.position.main))
    }

    /// Returns a watch that begins at this revision or before, and is not in the index yet.
    pub fn first_unindexed(&self, revision: i64) -> Option<WatchIndex> {
        self.ahead.first_reached(revision)
    }

    /// Returns an indexed watch that matches an event.
    pub fn first_interested(&self, event: &Event<'_>, groups: &Groups) -> Option<WatchIndex> {
        let is_member = |group| self.reached.contains_key(&group);
        let group = groups.find_interested(event, &self.intervals, is_member)?;
        self.reached[&group].first()
    }

    /// Adds a watch, which must not be in any list, to the index.
    pub(super) fn insert(
        &mut self,
        watch: WatchIndex,
        group: GroupId,
        groups: &Groups,
        links: &mut impl Links,
    ) {
        let list = self.reached.entry(group).or_default();
        if list.is_empty() {
            groups.add_to(&mut self.intervals, group);
        }
        list.push(watch, links);
    }

    /// Removes a watch from the index.
    pub(super) fn remove(
        &mut self,
        watch: WatchIndex,
        group: GroupId,
        groups: &Groups,
        links: &mut impl Links,
    ) {
        let list = self
            .reached
            .get_mut(&group)
            .expect("the watch was inserted");
        list.remove(watch, links);
        if list.is_empty() {
            self.reached.remove(&group);
            groups.remove_from(&mut self.intervals, group);
        }
    }

    /// Skips the revisions that none of the watches needs.
    fn skip_unwatched(&mut self) {
        if self.reached.is_empty()
            && let Some(start) = self.ahead.first_start()
            && start > self.position.main
        {
            self.stage = Stage::Reading;
            self.advance_to(Revision::first(start));
        }
    }
}

/// The passes of a front.
#[derive(Debug)]
pub struct Passes {
    passes: Slab<Pass>,
    /// The slot of the pass that has read last.
    last_slot: usize,
    /// See [`GroupIntervals::new`].
    seed: u64,
}

impl Passes {
    pub fn new(seed: u64) -> Passes {
        Passes {
            passes: Slab::new(),
            last_slot: 0,
            seed,
        }
    }

    pub fn is_empty(&self) -> bool {
        self.passes.is_empty()
    }

    /// Returns the pass for a watch that needs the revisions from `next` up to `head`.
    pub fn choose(&mut self, next: i64, head: i64) -> PassId {
        assert!((1..=head).contains(&next), "the watch lags");
        let lag = head - next + 1;
        let magnitude = lag.ilog(LAG_FACTOR);
        let arrives_soon = |pass: &Pass| {
            pass.stage != Stage::Collecting
                && pass.position <= Revision::first(next)
                && (next - pass.position.main) / LAG_FACTOR <= lag
        };
        let collects = |pass: &Pass| pass.stage == Stage::Collecting && pass.magnitude == magnitude;
        let nearest = self
            .passes
            .iter()
            .filter(|(_, pass)| arrives_soon(pass))
            .max_by_key(|(_, pass)| pass.position);
        let slot = match nearest.or_else(|| self.passes.iter().find(|(_, pass)| collects(pass))) {
            Some((slot, _)) => slot,
            None => self.passes.insert(Pass {
                magnitude,
                stage: Stage::Collecting,
                position: Revision::first(0),
                waits: 0,
                ahead: WatchesAhead::default(),
                reached: BTreeMap::new(),
                intervals: GroupIntervals::new(self.seed),
            }),
        };
        PassId::of_slot(slot)
    }

    /// Returns whether a pass can continue.
    pub fn has_ready(&self) -> bool {
        self.ready_slots().next().is_some()
    }

    /// Returns the pass whose turn it is.
    pub fn next_ready(&mut self) -> Option<PassId> {
        self.remove_ended();
        let after_last = self.ready_slots().find(|slot| *slot > self.last_slot);
        self.last_slot = after_last.or_else(|| self.ready_slots().next())?;
        self.passes[self.last_slot].skip_unwatched();
        Some(PassId::of_slot(self.last_slot))
    }

    /// Removes the passes without watches.
    pub fn remove_ended(&mut self) {
        self.passes
            .retain(|_, pass| !pass.reached.is_empty() || !pass.ahead.is_empty());
    }

    fn ready_slots(&self) -> impl Iterator<Item = usize> {
        let ready = self.passes.iter().filter(|(_, pass)| match pass.stage {
            Stage::Collecting => !self.has_begun(pass.magnitude),
            Stage::Reading | Stage::Failed => true,
            Stage::Cold => false,
        });
        ready.map(|(slot, _)| slot)
    }

    fn has_begun(&self, magnitude: u32) -> bool {
        let mut passes = self.passes.iter();
        passes.any(|(_, pass)| pass.magnitude == magnitude && pass.stage != Stage::Collecting)
    }

    pub fn pages_loaded(&mut self) {
        for (_, pass) in &mut self.passes {
            if pass.stage == Stage::Cold {
                pass.stage = Stage::Reading;
            }
        }
    }
}

impl Index<PassId> for Passes {
    type Output = Pass;

    fn index(&self, id: PassId) -> &Pass {
        &self.passes[usize::from(id.0)]
    }
}

impl IndexMut<PassId> for Passes {
    fn index_mut(&mut self, id: PassId) -> &mut Pass {
        &mut self.passes[usize::from(id.0)]
    }
}
