//! Checks that each snapshot agrees with the files before it.
//!
//! A snapshot copies whatever the server has, even a value that has changed in its memory. From then on, the
//! newest state has the server's hash, and only the older files have the right value. So the *way* from each
//! snapshot to the next is checked, at the latest before its files are deleted.

use super::histories::History;
use super::listing::Marker;
use super::problems::FileError;
use super::replay::Replay;
use super::span::{Base, Span};
use crate::data::scratch::{Scratch, scratch_error};
use crate::error::CommandError;
use quoin_storage::mvcc::{self, Event};

/// A snapshot, and the interval that it belongs to.
#[derive(Clone, Copy)]
pub struct Stop<'h> {
    pub span: &'h Span,
    pub base: Base,
}

/// What leads from one snapshot of a history to the next. It may end in a gap.
pub struct Way<'h> {
    pub from: Stop<'h>,
    pub to: Stop<'h>,
}

/// Returns the snapshots of a history that can be restored, the oldest first.
pub fn stops(history: &History) -> impl Iterator<Item = Stop<'_>> {
    let spans = history.spans();
    spans.flat_map(|span| span.bases.iter().map(move |&base| Stop { span, base }))
}

/// Returns the ways between consecutive stops, without those that are marked as agreeing.
pub fn unchecked<'h>(stops: impl Iterator<Item = Stop<'h>>) -> Vec<Way<'h>> {
    let stops = Vec::from_iter(stops);
    let ways = (stops.iter().zip(stops.iter().skip(1))).map(|(&from, &to)| Way { from, to });
    let is_checked = |way: &Way<'_>| way.agreement().is_some_and(|marker| way.has(marker));
    ways.filter(|way| !is_checked(way)).collect()
}

impl Stop<'_> {
    /// Returns whether both are the same snapshot.
    pub fn is(self, other: Stop<'_>) -> bool {
        self.span.chain.name == other.span.chain.name && self.base.number == other.base.number
    }

    fn replay_to(self, revision: i64) -> Replay {
        Replay {
            revision,
            ..Replay::to_end(self.span, self.base)
        }
    }
}

impl Way<'_> {
    /// Returns the marker, in the chain of [`Way::to`], which says that both ends agree. A way with a gap
    /// has none, because its check is partial, and the gap may close when a file is copied back.
    pub fn agreement(&self) -> Option<Marker> {
        let marker = Marker::Agreed(self.from.base.number, self.to.base.number);
        (!self.has_gap()).then_some(marker)
    }

    /// Returns the marker which says that they differ.
    pub fn dispute(&self) -> Marker {
        Marker::Disputed(self.to.base.number)
    }

    /// Returns whether a difference has been found, and perhaps settled by an operator.
    pub fn was_disputed(&self) -> bool {
        self.has(self.dispute())
    }

    fn has(&self, marker: Marker) -> bool {
        self.to.span.chain.files().markers.contains(&marker)
    }

    fn has_gap(&self) -> bool {
        !std::ptr::eq(self.from.span, self.to.span)
    }

    /// Replays the way below `TMPDIR`; returns a sentence if the later snapshot differs from the result.
    pub fn find_difference(&self) -> Result<Option<String>, CommandError> {
        let compared = if self.has_gap() {
            self.compare_shared_changes()
        } else {
            self.compare_hashes()
        };
        let how = match compared {
            // The archiver that has deleted the files has checked them.
            Err(_) if self.is_deleted() => None,
            // Files whose checksums are right contradict each other.
            Err(CommandError::Damaged(how)) if self.read_files().is_ok() => Some(how),
            compared => compared?,
        };
        let (chain, revision) = (&self.to.span.chain.name, self.to.base.revision);
        Ok(how.map(|how| {
            format!("the snapshot of revision {revision} in {chain} differs from the files before it: {how}")
        }))
    }

    fn is_deleted(&self) -> bool {
        self.from.span.chain.list().is_ok_and(|files| {
            self.from.base.number < *files.expected().start() || files.segments.is_empty()
        })
    }

    fn compare_hashes(&self) -> Result<Option<String>, CommandError> {
        let (from, to) = (self.from.base, self.to.base);
        let revision = to.revision.max(from.revision);
        let compacted = to.compacted.max(from.compacted);
        let replayed = self.from.replay_to(revision).hash(compacted)?;
        let copied = self.to.replay_to(revision).hash(compacted)?;
        Ok((replayed != copied).then(|| format!("its hash is {copied}, and theirs {replayed}")))
    }

    /// The changes in a gap are unknown, but the later snapshot has older ones, too.
    fn compare_shared_changes(&self) -> Result<Option<String>, CommandError> {
        let Stop { span, base } = self.from;
        let mut earlier = Scratch::new(base.compacted)?;
        Replay::to_end(span, base).fill(&mut earlier.store)?;
        let mut differing = None;
        let (chain, number) = (&self.to.span.chain, self.to.base.number);
        chain.read_snapshot(number, "comparing", &mut |event| {
            if differing.is_none() && event.revision.main <= span.end.revision {
                let differs = earlier.store.read(|view| {
                    let known = view.event(event.revision)?;
                    known.map_or(Ok(false), |known| differ(&known, event))
                });
                differing = differs.map_err(scratch_error)?.then_some(event.revision);
            }
            Ok(())
        })?;
        Ok(differing.map(|at| format!("it has another change at revision {}", at.main)))
    }

    /// Reads the files that the way needs, and fails with the first one that is not sound.
    pub fn read_files(&self) -> Result<(), FileError> {
        for Stop { span, base } in [self.from, self.to] {
            (span.chain).read_snapshot(base.number, "checking", &mut |_| Ok(()))?;
        }
        let Stop { span, base } = self.from;
        let last = if self.has_gap() {
            span.end.number
        } else {
            self.to.base.timed_by
        };
        (span.chain).each_segment(base.number..=last, "checking", |segment| {
            segment.verify().map(|()| true)
        })
    }
}

/// Either value may be compressed.
fn differ(one: &Event<'_>, other: &Event<'_>) -> Result<bool, mvcc::Error> {
    let numbers = |it: &Event<'_>| [it.create_revision, it.version, it.lease];
    Ok(one.key != other.key
        || one.tombstone != other.tombstone
        || numbers(one) != numbers(other)
        || one.value.expand(one.key)? != other.value.expand(other.key)?)
}
