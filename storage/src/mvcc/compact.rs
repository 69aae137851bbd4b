//! Compaction: removing old history.
//!
//! A compaction takes effect at once: reads below its revision fail. Later a [`Purger`] removes the
//! events that have become unreadable, batch by batch. For each batch it first reads events up to
//! the compacted revision, and collects the events that are no longer needed:
//! - the previous event of the key of each event
//! - each delete before the compacted revision, and with it the key's entry if no event followed
//!
//! A delete exactly at the compacted revision stays until the next compaction, so that watchers and
//! readers at that revision find it. The next compaction therefore reads the events of the previous
//! compacted revision once more.
//!
//! Then it removes these events in revision order. Keys are overwritten in no particular order, so
//! consecutive changes supersede events in pages throughout the tree. In revision order each page
//! is changed only once per batch, and a page that loses all its events is freed without being
//! written. The larger a batch, the more of each page is dead, so a caller may let it grow over many
//! compactions, until it [pays](Purger::pays). The next batch is gathered while one is removed.
//!
//! Every step can be repeated safely. The dead events are known only in memory, but the tree records the
//! bounds of the batch and its last removed event. After a restart the purge finds the rest of that
//! batch again, and continues where it has stopped.

use super::dead::DeadEvents;
use super::find::{entry_for_update, scan_events};
use super::purge_progress::{BatchBounds, PurgeProgress};
use super::record::EventView;
use super::write::event_bytes;
use super::{Error, Event, Meta, Revision};
use crate::tree::{EditPlan, LOOKUP_BATCH_KEYS, Probe, TreeId, TreeRead, TreeWrite};
use std::ops::Range;

/// A call of [`Purger::gather`] returns once it has read this many bytes of keys and values, of which
/// the reader makes checked copies.
const GATHERED_BYTES_MAX: usize = 4 << 20;
/// At most one in this many events that a caller asks to remove is a delete, because each may also change
/// a page of the key tree.
const EVENTS_PER_DELETE: usize = 4;
/// The most events of one removal.
const REMOVED_MAX: usize = 2048;

/// Makes `revision` the oldest readable one.
pub fn compact(meta: &mut Meta, revision: i64) -> Result<(), Error> {
    if revision <= meta.compacted {
        return Err(Error::Compacted {
            compacted: meta.compacted,
        });
    }
    if revision > meta.revision {
        return Err(Error::FutureRevision {
            current: meta.revision,
        });
    }
    // The purge of the previous compaction keeps the deletes at its compacted revision. They can be
    // removed now, so the purge reads that revision again.
    meta.purge = meta.purge.min(Revision::first(meta.compacted.max(0)));
    meta.compacted = revision;
    Ok(())
}

/// A batch that is being removed.
#[derive(Debug)]
struct Batch {
    bounds: BatchBounds,
    dead: DeadEvents,
    /// After a restart, until `dead` is complete: the next event to read again.
    unread: Option<Revision>,
    next: Option<Removal>,
}

impl Batch {
    /// Returns the batch of an earlier process, whose dead events have to be found again.
    fn interrupted(bounds: BatchBounds) -> Batch {
        Batch {
            bounds,
            dead: DeadEvents::default(),
            // What earlier events have superseded is older still, and so is removed.
            unread: Some(bounds.start.max(bounds.last_removed)),
            next: None,
        }
    }

    /// Returns the next events to remove.
    fn upcoming(&self, count: usize) -> Vec<Revision> {
        self.dead.after(self.bounds.last_removed, count)
    }
}

/// Adds what an event makes unnecessary once the store is compacted at `compacted`, as far as that lies
/// after `removed`.
fn collect_dead(
    dead: &mut DeadEvents,
    at: Revision,
    event: &EventView<'_>,
    compacted: i64,
    removed: Revision,
) {
    let bytes = |value_len| event_bytes(event.key.len(), value_len);
    let fields = event.fields;
    if fields.prev > removed {
        dead.add_superseded(fields.prev, bytes(fields.prev_value_len as usize));
    }
    if fields.tombstone && at.main < compacted && at > removed {
        dead.add(at, bytes(0));
    }
}

/// The removal of the next events of a batch.
#[derive(Debug, Default)]
struct Removal {
    plan: EditPlan,
    last: Revision,
    /// How many of the events exist, and what they add to [`Meta::live_bytes`].
    events: u64,
    bytes: u64,
    /// The deletes among them, with their keys.
    deletes: Vec<(Revision, Vec<u8>)>,
}

impl Removal {
    fn count(
        &mut self,
        tree: &impl TreeRead,
        dead: &DeadEvents,
        at: Revision,
        record: Option<&[u8]>,
    ) -> Result<(), Error> {
        self.events += 1;
        if let Some(bytes) = dead.size(at) {
            self.bytes += bytes;
            return Ok(());
        }
        let record = match record {
            Some(record) => record,
            None => tree
                .get(TreeId::Revision, &at.to_key())?
                .unwrap_or_default(),
        };
        let event = EventView::decode(at, record)?;
        self.bytes += event_bytes(event.key.len(), event.value.len());
        if event.fields.tombstone {
            self.deletes.push((at, event.key.to_vec()));
        }
        Ok(())
    }
}

/// Removes the events that compactions have made unreadable.
///
/// [`Purger::gather`] and [`Purger::plan_removal`] only read, and can run on any thread.
/// [`Purger::begin_batch`] and [`Purger::remove`] change `meta`, which must be committed with the tree. If
/// any call or that commit fails, restore both to their previous state, and resume with [`Purger::open`],
/// as after a restart.
#[derive(Debug, Default)]
pub struct Purger {
    /// The next batch.
    dead: DeadEvents,
    /// Once that has begun: the next event to read, and the compacted revision at the last call.
    gathered: Option<(Revision, i64)>,
    /// See [`Purger::close_batch`].
    is_closed: bool,
    removing: Option<Batch>,
    progress: PurgeProgress,
}

impl Purger {
    /// Resumes the purge of a store.
    pub fn open(tree: &impl TreeRead) -> Result<Purger, Error> {
        PurgeProgress::load(tree).map(Purger::resume)
    }

    fn resume(progress: PurgeProgress) -> Purger {
        Purger {
            removing: progress.batch.map(Batch::interrupted),
            progress,
            ..Purger::default()
        }
    }

    /// Returns what [`Purger::open`] would return now, without reading a tree that may be damaged.
    #[must_use]
    pub fn restarted(&self) -> Purger {
        Purger::resume(self.progress)
    }

    /// Returns whether anything is left to purge.
    pub fn is_pending(&self, meta: &Meta) -> bool {
        self.progress.resume.is_some() || meta.purge_pending()
    }

    /// Returns the revision before which all is removed that was superseded.
    pub fn purged_before(&self, meta: &Meta) -> i64 {
        let resume = self.progress.resume;
        resume.map_or(meta.purge, |at| at.min(meta.purge)).main
    }

    /// Returns whether a batch is being removed.
    pub fn is_removing(&self) -> bool {
        self.removing.is_some()
    }

    /// Returns about how much of [`Meta::live_bytes`] is known to be dead.
    pub fn dead_bytes(&self) -> u64 {
        self.dead.bytes + self.removing.as_ref().map_or(0, |batch| batch.dead.bytes)
    }

    /// Returns the first event that is read for the next batch.
    fn start(&self, meta: &Meta) -> Revision {
        let start = self
            .removing
            .as_ref()
            .map(|batch| batch.bounds.end)
            .or(self.progress.resume);
        start
            .map_or(meta.purge, |at| at.min(meta.purge))
            .max(Revision::first(1))
    }

    /// Returns the event with which [`Purger::gather`] continues.
    pub fn next_gathered(&self, meta: &Meta) -> Revision {
        match self.gathered {
            Some((next, compacted)) if compacted == meta.compacted => next,
            // There was another compaction since the last call, so deletes at the previous
            // compacted revision can be removed now.
            Some((next, compacted)) => next.min(Revision::first(compacted.max(0))),
            None => self.start(meta),
        }
    }

    /// Returns the compacted events that are not gathered yet.
    fn ungathered(&self, meta: &Meta) -> Range<Revision> {
        self.next_gathered(meta)..Revision::first(meta.compacted + 1)
    }

    /// Returns whether [`Purger::gather`] has anything to do.
    pub fn can_gather(&self, meta: &Meta) -> bool {
        if self.gathered.is_none() && self.removing.is_none() {
            self.is_pending(meta)
        } else {
            self.next_gathered(meta).main <= meta.compacted && self.can_grow()
        }
    }

    /// Returns whether the next batch may get further events.
    fn can_grow(&self) -> bool {
        !self.is_closed && !self.dead.is_full()
    }

    /// Keeps the next batch, which is complete, from growing with later compactions. Readers that begin
    /// from now on need none of its events, so it has to wait only for those that have begun.
    pub fn close_batch(&mut self) {
        assert!(self.gathered_for().is_some(), "the batch is complete");
        self.is_closed = true;
    }

    /// Returns the compacted revision for which the next batch was closed, if it was.
    pub fn closed_for(&self) -> Option<i64> {
        self.gathered_for().filter(|_| self.is_closed)
    }

    /// Returns the compacted revision for which the next batch is complete, if it is.
    pub fn gathered_for(&self) -> Option<i64> {
        let (next, compacted) = self.gathered?;
        (next.main > compacted || !self.can_grow()).then_some(compacted)
    }

    /// Returns whether the next batch has nothing to gain from further compactions: it frees two fifths of
    /// the store or half of its leaves, or these have at most `cheap_bytes`.
    pub fn pays(&self, meta: &Meta, cheap_bytes: u64) -> bool {
        let DeadEvents {
            bytes, leaf_bytes, ..
        } = self.dead;
        bytes >= meta.live_bytes / 5 * 2
            || leaf_bytes <= cheap_bytes.max(2 * bytes)
            || !self.can_grow()
    }

    /// Looks at the pages that are needed to gather and to remove these numbers of events.
    pub fn probe(&self, tree: &Probe<'_>, meta: &Meta, gathered: usize, removed: usize) {
        if let Some(batch) = &self.removing {
            if let Some(from) = batch.unread {
                let _ = read_events(tree, from..batch.bounds.end, gathered, |_, _| Ok(()));
                return;
            }
            let events = batch.upcoming(removed.min(REMOVED_MAX));
            with_keys(&events, |keys| tree.removal(TreeId::Revision, keys));
        }
        if self.can_gather(meta) {
            let _ = read_events(tree, self.ungathered(meta), gathered, |_, _| Ok(()));
        }
        let _ = Purger::open(tree);
    }

    /// Returns the keys whose entries the planned removal may remove.
    pub fn deleted_keys(&self) -> Vec<&[u8]> {
        let next = self.removing.iter().flat_map(|batch| &batch.next);
        next.flat_map(|next| &next.deletes)
            .map(|(_, key)| &key[..])
            .collect()
    }

    /// Reads up to `events` events to find what they superseded, and passes each to `visit`.
    pub fn gather(
        &mut self,
        tree: &impl TreeRead,
        meta: &Meta,
        events: usize,
        mut visit: impl FnMut(&Event<'_>) -> Result<(), Error>,
    ) -> Result<(), Error> {
        if !self.can_gather(meta) {
            return Ok(());
        }
        let next = read_events(tree, self.ungathered(meta), events, |at, event| {
            collect_dead(&mut self.dead, at, event, meta.compacted, Revision::NONE);
            visit(&Event::of(at, event))
        })?;
        self.gathered = Some((next, meta.compacted));
        Ok(())
    }

    /// Returns whether a restart has interrupted a batch, and [`Purger::recover`] has not found all its
    /// events yet. Nothing is removed meanwhile.
    pub fn is_recovering(&self) -> bool {
        self.removing.iter().any(|batch| batch.unread.is_some())
    }

    /// Like [`Purger::gather`], for the batch that a restart has interrupted.
    pub fn recover(
        &mut self,
        tree: &impl TreeRead,
        events: usize,
        mut visit: impl FnMut(&Event<'_>),
    ) -> Result<(), Error> {
        let Some(batch) = &mut self.removing else {
            return Ok(());
        };
        let Some(from) = batch.unread else {
            return Ok(());
        };
        let (bounds, dead) = (batch.bounds, &mut batch.dead);
        let next = read_events(tree, from..bounds.end, events, |at, event| {
            collect_dead(dead, at, event, bounds.compacted, bounds.last_removed);
            visit(&Event::of(at, event));
            Ok(())
        })?;
        batch.unread = (next < bounds.end).then_some(next);
        Ok(())
    }

    /// Begins to remove what is gathered. Readers can no longer reach it afterwards.
    pub fn begin_batch(&mut self, tree: &mut impl TreeWrite, meta: &mut Meta) -> Result<(), Error> {
        assert!(self.removing.is_none(), "one batch is removed at a time");
        let (_, compacted) = self.gathered.expect("a batch is gathered first");
        let bounds = BatchBounds {
            start: self.start(meta),
            end: self.next_gathered(meta),
            compacted,
            last_removed: Revision::NONE,
        };
        meta.purge = meta.purge.max(bounds.end);
        self.gathered = None;
        self.is_closed = false;
        self.removing = Some(Batch {
            bounds,
            dead: std::mem::take(&mut self.dead),
            unread: None,
            next: None,
        });
        self.progress.update(tree, PurgeProgress::within(bounds))
    }

    /// Plans the removal of up to `events` events of the batch, if one has begun; fewer if that changes
    /// many pages. Returns their number.
    pub fn plan_removal(&mut self, tree: &impl TreeRead, events: usize) -> Result<usize, Error> {
        let is_known = |batch: &&mut Batch| batch.unread.is_none();
        let Some(batch) = self.removing.as_mut().filter(is_known) else {
            return Ok(0);
        };
        let count = events.clamp(1, REMOVED_MAX);
        let events = batch.upcoming(count);
        let mut next = Removal::default();
        let mut counted = Ok(());
        next.plan = with_keys(&events, |keys| {
            tree.plan_removal(TreeId::Revision, keys, &mut |index, record| {
                counted = next.count(tree, &batch.dead, events[index], record);
                counted.is_ok() && next.deletes.len() * EVENTS_PER_DELETE < count
            })
        })?;
        counted?;
        let planned = &events[..next.plan.planned()];
        next.last = *planned.last().unwrap_or(&batch.bounds.last_removed);
        Ok(batch.next.insert(next).plan.planned())
    }

    /// Carries out the planned removal, if there is one. Returns the number of removed events.
    pub fn remove(&mut self, tree: &mut impl TreeWrite, meta: &mut Meta) -> Result<u64, Error> {
        let Some((next, batch)) = self
            .removing
            .as_mut()
            .and_then(|batch| Some((batch.next.take()?, batch)))
        else {
            return Ok(0);
        };
        tree.remove_planned(TreeId::Revision, &next.plan)?;
        remove_deleted_keys(tree, &next.deletes)?;
        subtract_live_bytes(meta, next.bytes)?;
        batch.bounds.last_removed = next.last;
        batch.dead.bytes = batch.dead.bytes.saturating_sub(next.bytes);
        let bounds = batch.bounds;
        let progress = if batch.upcoming(1).is_empty() {
            self.removing = None;
            PurgeProgress {
                resume: (bounds.end < meta.purge).then_some(bounds.end),
                batch: None,
            }
        } else {
            PurgeProgress::within(bounds)
        };
        self.progress.update(tree, progress)?;
        Ok(next.events)
    }

    /// Gathers and removes up to `events` events on this thread, and lets no batch wait. Returns the number
    /// of removed events.
    pub fn step(
        &mut self,
        tree: &mut impl TreeWrite,
        meta: &mut Meta,
        events: usize,
    ) -> Result<u64, Error> {
        self.recover(tree, events, |_| {})?;
        self.gather(tree, meta, events, |_| Ok(()))?;
        if !self.is_removing() && self.gathered_for().is_some() {
            self.begin_batch(tree, meta)?;
        }
        self.plan_removal(tree, events)?;
        self.remove(tree, meta)
    }
}

/// Visits the first events of a part of the history, at most `events`; returns where to continue.
fn read_events(
    tree: &impl TreeRead,
    part: Range<Revision>,
    events: usize,
    mut visit: impl FnMut(Revision, &EventView<'_>) -> Result<(), Error>,
) -> Result<Revision, Error> {
    let mut seen = 0;
    let mut read = 0;
    let mut next = part.end;
    scan_events(tree, part.start, part.end, |at, event| {
        if seen >= events.max(1) || read >= GATHERED_BYTES_MAX {
            next = at;
            return Ok(false);
        }
        seen += 1;
        read += event.key.len() + event.value.len();
        visit(at, &event)?;
        Ok(true)
    })?;
    Ok(next)
}

/// Calls `read` with the keys that events have in the revision tree.
fn with_keys<R>(events: &[Revision], read: impl FnOnce(&[&[u8]]) -> R) -> R {
    let keys: Vec<_> = events.iter().map(|at| at.to_key()).collect();
    read(&keys.iter().map(|key| &key[..]).collect::<Vec<_>>())
}

/// Removes the entry of each key that was deleted at the given revision, if no event followed.
fn remove_deleted_keys(
    tree: &mut impl TreeWrite,
    deletes: &[(Revision, Vec<u8>)],
) -> Result<(), Error> {
    for deletes in deletes.chunks(LOOKUP_BATCH_KEYS) {
        tree.prepare(&deletes.iter().map(|(_, key)| &key[..]).collect::<Vec<_>>());
        for (at, key) in deletes {
            if entry_for_update(tree, key)?.is_some_and(|entry| entry.fields.latest == *at) {
                tree.remove(TreeId::Key, key)?;
            }
        }
    }
    Ok(())
}

/// Purges what the next `events` events (at least one) have superseded, in one transaction, from a store
/// in which no batch has begun. Returns whether nothing is left to purge.
pub fn compact_step<T: TreeWrite>(
    tree: &mut T,
    meta: &mut Meta,
    events: usize,
) -> Result<bool, Error> {
    let mut purger = Purger::default();
    if meta.purge_pending() {
        purger.gather(tree, meta, events, |_| Ok(()))?;
        purger.begin_batch(tree, meta)?;
        while purger.is_removing() {
            purger.plan_removal(tree, REMOVED_MAX)?;
            purger.remove(tree, meta)?;
        }
    }
    Ok(!meta.purge_pending())
}

fn subtract_live_bytes(meta: &mut Meta, bytes: u64) -> Result<(), Error> {
    meta.live_bytes = meta.live_bytes.checked_sub(bytes).ok_or_else(|| {
        Error::corrupt(
            TreeId::Revision,
            b"",
            "more bytes purged than were ever written",
        )
    })?;
    Ok(())
}
