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
//! written.
//!
//! Every step can be repeated safely. While a batch is being removed, its beginning is recorded in
//! the tree, so after a restart the purge starts that batch again.

use super::find::{entry, scan_events};
use super::record::EventView;
use super::state::{self, StateKind};
use super::write::event_bytes;
use super::{Error, Meta, Revision};
use crate::tree::{Probe, TreeId, TreeRead, TreeWrite};
use std::cmp::Reverse;
use std::collections::BinaryHeap;

/// Number of events removed in one batch; each takes 16 bytes of memory.
const BATCH: usize = 1 << 20;
/// A call of [`Purger::gather`] returns once it has read this many bytes of keys and values, of which
/// the writer makes checked copies.
const GATHERED_BYTES_MAX: usize = 4 << 20;
/// A call of [`Purger::remove`] returns once it has changed this many pages. Changing a page takes
/// some 20 us; removing another event from the same page takes less than 1 us.
const CHANGED_PAGES_MAX: u64 = 32;
/// The maximum number of deletes that a call of [`Purger::remove`] removes: each may also change a
/// page of the key tree.
const DELETES_MAX: usize = CHANGED_PAGES_MAX as usize;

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

/// An event to remove, ordered by its position in history.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct SupersededEvent {
    main: i64,
    sub: u32,
    /// The bytes that the event adds to [`Meta::live_bytes`]. 0 means that the event is a delete:
    /// its size is computed when it is removed, together with the key's entry if no event followed.
    bytes: u32,
}

impl SupersededEvent {
    fn revision(self) -> Revision {
        Revision {
            main: self.main,
            sub: self.sub,
        }
    }
}

/// What a step of a [`Purger`] is about to read.
#[derive(Debug)]
pub struct PurgeReads {
    /// The first event that it gathers.
    gathered: Option<Revision>,
    compacted: i64,
    events: usize,
    removed: Vec<SupersededEvent>,
}

impl PurgeReads {
    /// Makes the look-ups of the step.
    pub fn probe(&self, tree: &Probe<'_>) {
        let _ = Purger::open(tree);
        if let Some(from) = self.gathered {
            let _ = Purger::default().gather_from(tree, from, self.compacted, self.events);
        }
        let positions = self.removed.iter().map(|dead| dead.revision().to_key());
        let positions: Vec<_> = positions.collect();
        let positions: Vec<&[u8]> = positions.iter().map(|key| &key[..]).collect();
        tree.removal(TreeId::Revision, &positions);
        let deletes = self.removed.iter().filter(|dead| dead.bytes == 0);
        let key_of = |dead: &SupersededEvent| {
            let event = tree.get(TreeId::Revision, &dead.revision().to_key());
            Some(EventView::decode(dead.revision(), event.ok()??).ok()?.key)
        };
        let mut keys: Vec<&[u8]> = deletes.take(DELETES_MAX).filter_map(key_of).collect();
        keys.sort_unstable();
        tree.removal(TreeId::Key, &keys);
    }
}

/// Removes the events that compactions have made unreadable.
///
/// [`Purger::gather`] and [`Purger::remove`] are called in turn, with a limit on the work of each
/// call. After an error, and after a restart, [`Purger::open`] resumes from the tree.
#[derive(Debug, Default)]
pub struct Purger {
    dead: BinaryHeap<Reverse<SupersededEvent>>,
    /// While a batch is gathered: the next event to read, and the compacted revision at the last
    /// call.
    gathered: Option<(Revision, i64)>,
    /// While a batch is removed: the position after the last event that was read for it.
    removing: Option<Revision>,
    /// The position recorded in the tree. After a restart the purge reads events again from here:
    /// events that they superseded may still exist, although `Meta::purge` is already further.
    resume: Option<Revision>,
}

impl Purger {
    /// Resumes the purge of a store.
    pub fn open(tree: &impl TreeRead) -> Result<Purger, Error> {
        let resume = state::get(tree, StateKind::PURGE, b"")?;
        Ok(Purger {
            resume: resume.map(Revision::from_key).transpose()?,
            ..Purger::default()
        })
    }

    /// Returns whether anything is left to purge.
    pub fn is_pending(&self, meta: &Meta) -> bool {
        self.resume.is_some() || meta.purge_pending()
    }

    fn start(&self, meta: &Meta) -> Revision {
        let start = self.resume.map_or(meta.purge, |at| at.min(meta.purge));
        start.max(Revision::first(1))
    }

    /// Returns the event with which [`Purger::gather`] continues.
    fn next_gathered(&self, meta: &Meta) -> Revision {
        match self.gathered {
            Some((next, compacted)) if compacted == meta.compacted => next,
            // There was another compaction since the last call, so deletes at the previous
            // compacted revision can be removed now.
            Some((next, compacted)) => next.min(Revision::first(compacted.max(0))),
            None => self.start(meta),
        }
    }

    /// Returns whether the last call of [`Purger::gather`] has completed a batch that is not removed
    /// yet.
    pub fn has_batch(&self) -> bool {
        let is_at_end = |(next, compacted): (Revision, i64)| next.main > compacted;
        self.removing.is_some() || self.dead.len() >= BATCH || self.gathered.is_some_and(is_at_end)
    }

    /// Returns what the next step with this many events reads.
    pub fn next_reads(&mut self, meta: &Meta, events: usize) -> PurgeReads {
        let count = if self.has_batch() { events } else { 0 };
        // A heap shows its order only to those who take from it.
        let removed: Vec<_> = (0..count).map_while(|_| Some(self.dead.pop()?.0)).collect();
        self.dead.extend(removed.iter().copied().map(Reverse));
        PurgeReads {
            gathered: (self.removing.is_none()).then(|| self.next_gathered(meta)),
            compacted: meta.compacted,
            events,
            removed,
        }
    }

    /// Reads up to `events` events to find what they superseded. Returns whether the batch is
    /// complete: then call [`Purger::remove`] next, with the same `meta`.
    pub fn gather(
        &mut self,
        tree: &impl TreeRead,
        meta: &Meta,
        events: usize,
    ) -> Result<bool, Error> {
        if self.removing.is_some() {
            return Ok(true);
        }
        let from = self.next_gathered(meta);
        let next = self.gather_from(tree, from, meta.compacted, events)?;
        self.gathered = Some((next, meta.compacted));
        Ok(self.has_batch())
    }

    /// Reads the next events of the batch; returns where to continue.
    fn gather_from(
        &mut self,
        tree: &impl TreeRead,
        from: Revision,
        compacted: i64,
        events: usize,
    ) -> Result<Revision, Error> {
        let beyond = Revision::first(compacted + 1);
        let (mut seen, mut read, mut next) = (0, 0, beyond);
        scan_events(tree, from, beyond, |at, event| {
            if seen >= events.max(1) || read >= GATHERED_BYTES_MAX {
                next = at;
                return Ok(false);
            }
            seen += 1;
            read += event.key.len() + event.value.len();
            let prev = event.fields.prev;
            if !prev.is_none() {
                let value_len = event.fields.prev_value_len as usize;
                let bytes = event_bytes(event.key.len(), value_len);
                self.add(prev, bytes)?;
            }
            if event.fields.tombstone && at.main < compacted {
                self.add(at, 0)?;
            }
            Ok(true)
        })?;
        Ok(next)
    }

    fn add(&mut self, at: Revision, bytes: u64) -> Result<(), Error> {
        let bytes = bytes.try_into().map_err(|_| {
            Error::corrupt(TreeId::Revision, &at.to_key(), "an event of over 4 GiB")
        })?;
        self.dead.push(Reverse(SupersededEvent {
            main: at.main,
            sub: at.sub,
            bytes,
        }));
        Ok(())
    }

    /// Removes up to `events` events of the batch that [`Purger::gather`] has completed, or fewer
    /// if that changes many pages. Returns the number removed.
    ///
    /// Changes `meta`, which must be committed with `tree`. If this call or the commit fails,
    /// restore both to their previous state and replace this purger with a new one from
    /// [`Purger::open`].
    pub fn remove<T: TreeWrite>(
        &mut self,
        tree: &mut T,
        meta: &mut Meta,
        events: usize,
    ) -> Result<u64, Error> {
        let mut begins_at = None;
        if let Some((next, compacted)) = self.gathered.take() {
            assert_eq!(compacted, meta.compacted, "of another compaction");
            begins_at = Some(self.start(meta));
            meta.purge = meta.purge.max(next);
            self.removing = Some(next);
        }
        let next = self.removing.expect("a batch is complete");
        let removed = self.remove_next(tree, meta, events)?;
        if self.dead.is_empty() {
            // Frees the memory of a large batch.
            self.dead = BinaryHeap::new();
            self.removing = None;
            self.record(tree, (next < meta.purge).then_some(next))?;
        } else if begins_at.is_some() {
            self.record(tree, begins_at)?;
        }
        Ok(removed)
    }

    /// Removes the next `events` events of the batch, or fewer if that changes many pages; returns
    /// how many of them still existed.
    fn remove_next<T: TreeWrite>(
        &mut self,
        tree: &mut T,
        meta: &mut Meta,
        events: usize,
    ) -> Result<u64, Error> {
        let (mut next, mut sizes) = (Vec::new(), Vec::new());
        let mut deletes = 0;
        while next.len() < events
            && deletes < DELETES_MAX
            && let Some(Reverse(dead)) = self.dead.pop()
        {
            // A delete that was followed by a put is in the batch twice: as a delete, and as the
            // event before the put.
            if (next.last())
                .is_some_and(|last: &SupersededEvent| last.revision() == dead.revision())
            {
                continue;
            }
            next.push(dead);
            sizes.push(match dead.bytes {
                0 => {
                    deletes += 1;
                    remove_deleted_key(tree, dead.revision())?
                }
                bytes => u64::from(bytes),
            });
        }
        let keys: Vec<_> = next.iter().map(|dead| dead.revision().to_key()).collect();
        let keys: Vec<&[u8]> = keys.iter().map(|key| &key[..]).collect();
        let (mut removed, mut bytes) = (0, 0);
        let done = tree.remove_first(TreeId::Revision, &keys, CHANGED_PAGES_MAX, &mut |at| {
            removed += 1;
            bytes += sizes[at];
        })?;
        self.dead.extend(next.into_iter().skip(done).map(Reverse));
        subtract_live_bytes(meta, bytes)?;
        Ok(removed)
    }

    /// Records in the tree where to resume.
    fn record(&mut self, tree: &mut impl TreeWrite, resume: Option<Revision>) -> Result<(), Error> {
        if resume == self.resume {
            return Ok(());
        }
        match resume {
            Some(at) => state::put(tree, StateKind::PURGE, b"", &at.to_key())?,
            None => {
                state::remove(tree, StateKind::PURGE, b"")?;
            }
        }
        self.resume = resume;
        Ok(())
    }
}

/// Removes the entry of the key that was deleted at the revision `at`, if no event followed.
/// Returns the bytes that the delete adds to [`Meta::live_bytes`]; 0 if the delete no longer
/// exists.
fn remove_deleted_key<T: TreeWrite>(tree: &mut T, at: Revision) -> Result<u64, Error> {
    let Some(event) = tree.get(TreeId::Revision, &at.to_key())? else {
        return Ok(0);
    };
    let key = EventView::decode(at, event)?.key.to_vec();
    let entry = entry(tree, &key)?;
    if entry.is_some_and(|entry| entry.fields.latest == at) {
        tree.remove(TreeId::Key, &key)?;
    }
    Ok(event_bytes(key.len(), 0))
}

/// Purges what the next `events` events (at least one) have superseded, in one transaction. Returns
/// whether nothing is left to purge.
pub fn compact_step<T: TreeWrite>(
    tree: &mut T,
    meta: &mut Meta,
    events: usize,
) -> Result<bool, Error> {
    let mut purger = Purger::default();
    if meta.purge_pending() {
        purger.gather(tree, meta, events)?;
        purger.remove(tree, meta, usize::MAX)?;
        while purger.removing.is_some() {
            purger.remove(tree, meta, usize::MAX)?;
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
