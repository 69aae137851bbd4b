//! Finds what a chain can restore, from the names of its files and a few of their ends.

use super::chain::Chain;
use super::listing::{Label, Listing, Marker, SEGMENT, SNAPSHOT};
use super::mark::Mark;
use super::problems::{FileError, Problem, Problems};
use super::segment::{Kind, Trailer, damaged};
use super::time::Time;
use crate::error::CommandError;
use std::ops::RangeInclusive;

/// A snapshot at which a replay can begin.
#[derive(Debug, Clone, Copy)]
pub struct Base {
    pub number: u64,
    pub compacted: i64,
    pub revision: i64,
    /// The length of its records before compression.
    pub bytes: u64,
    /// The first time that can be restored from it, and the segment that ends with that time.
    pub time: Time,
    pub timed_by: u64,
}

/// An interval in which every revision can be restored.
#[derive(Debug, Clone)]
pub struct Span {
    pub chain: Chain,
    /// The number of its first segment.
    pub first: u64,
    /// At least one; the oldest first. Some [`Reach`] leaves out older ones.
    pub bases: Vec<Base>,
    pub end: Trailer,
}

impl Span {
    /// Returns the snapshot that leaves the least to replay.
    pub fn newest_base(&self) -> Base {
        self.bases[self.bases.len() - 1]
    }

    /// Returns the part that ends with a revision, unless the interval begins after it.
    pub fn up_to(&self, revision: i64) -> Option<Span> {
        let mut part = self.clone();
        part.bases.retain(|base| base.revision <= revision);
        part.end.revision = part.end.revision.min(revision);
        (!part.bases.is_empty()).then_some(part)
    }

    /// Visits the marks from a snapshot's segment on, while `visit` returns true.
    pub fn each_mark(
        &self,
        base: Base,
        mut visit: impl FnMut(Mark) -> bool,
    ) -> Result<(), FileError> {
        let mut goes_on = true;
        self.chain
            .each_segment(base.number..=self.end.number, "searching", |segment| {
                segment.read(Kind::Mark, |bytes| {
                    goes_on = goes_on
                        && visit(
                            Mark::decode(bytes).map_err(|why| damaged(&segment.location, why))?,
                        );
                    Ok(())
                })?;
                Ok(goes_on)
            })
    }
}

/// What a chain contains.
#[derive(Debug, Clone)]
pub struct ChainState {
    pub chain: Chain,
    pub label: Label,
    /// The oldest first.
    pub spans: Vec<Span>,
    /// The newest trailer that can be read; all zero without one.
    pub end: Trailer,
    /// The highest revision in any file.
    pub highest: i64,
    /// Whether its newest files were once restorable, and are not.
    pub lacks_newest: bool,
}

/// Whether a file counts as damaged because an archiver has marked it so.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Markers {
    Trusted,
    /// The caller reads the files itself, and they may have been replaced by sound ones.
    Ignored,
}

/// How far back the snapshots of an interval are read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reach {
    Whole,
    /// To the newest one that can be used.
    Newest,
    /// To the newest one from which this revision can be restored.
    Revision(i64),
    /// The same for a time.
    Time(Time),
}

impl Reach {
    /// Returns whether the snapshots before this one are not needed.
    fn ends_at(self, base: Base, files: &Listing) -> bool {
        match self {
            Reach::Whole => false,
            Reach::Newest => true,
            Reach::Revision(revision) => base.revision <= revision,
            // A time that the clock may have shown twice is searched everywhere.
            Reach::Time(time) => {
                base.time <= time
                    && files.is_timed_from(*files.expected().start())
                    && !files.has_jump_over(time)
            }
        }
    }
}

impl ChainState {
    /// Reads a chain without the files in `problems`, and adds those that it finds.
    pub fn read(
        chain: Chain,
        problems: &mut Problems,
        markers: Markers,
        reach: Reach,
    ) -> Result<ChainState, CommandError> {
        let files = chain.list()?;
        let expected = files.expected();
        for marker in &files.markers {
            if let (Marker::Damaged(number, extension), Markers::Trusted) = (*marker, markers) {
                let pack = files.find(number).filter(|_| extension == SEGMENT);
                let location = pack.map_or_else(
                    || chain.path(number, extension),
                    |it| chain.dir.join(&it.name()),
                );
                problems.0.insert(
                    chain.id(number, extension),
                    Problem::Damaged(format!("{location} has failed the archiver's check")),
                );
            }
        }
        // An archiver may have deleted a file while it was checked.
        problems
            .0
            .retain(|id, _| id.chain != chain.name || id.number >= *expected.start());
        let state = ChainState {
            label: files.label(),
            spans: Vec::new(),
            end: Trailer::default(),
            highest: 0,
            lacks_newest: files.snapshots.keys().any(|it| expected.contains(it)),
            chain,
        };
        let mut reader = Reader {
            state,
            files: &files,
            problems,
            reach,
        };
        reader
            .intact_ranges()
            .into_iter()
            .try_for_each(|range| reader.add(range))?;
        Ok(reader.state)
    }

    /// Returns whether the chain never had a snapshot, or is being deleted.
    pub fn is_empty(&self) -> bool {
        self.spans.is_empty() && !self.lacks_newest
    }

    /// Returns the interval that ends with the chain.
    pub fn open_span(&self) -> Option<&Span> {
        self.spans.last().filter(|_| !self.lacks_newest)
    }

    /// Returns the first revision and time that are known.
    pub fn start(&self) -> (i64, Time) {
        let base = self.spans.first().map(|span| span.bases[0]);
        base.map_or((self.end.revision, self.end.time), |it| {
            (it.revision, it.time)
        })
    }
}

struct Reader<'r> {
    state: ChainState,
    files: &'r Listing,
    problems: &'r mut Problems,
    reach: Reach,
}

impl Reader<'_> {
    /// Reports the missing segments, and returns the ranges that have no missing or damaged one.
    fn intact_ranges(&mut self) -> Vec<RangeInclusive<u64>> {
        let (mut next, last) = self.files.expected().into_inner();
        let mut ranges = Vec::new();
        for files in self
            .files
            .from(next)
            .chunk_by(|one, after| after.first <= one.last + 1)
        {
            self.report_missing(next, files[0].first.saturating_sub(next), SEGMENT);
            let mut first = next.max(files[0].first);
            let end = files[files.len() - 1].last + 1;
            let chain = &self.state.chain;
            let known = self
                .problems
                .0
                .range(chain.id(first, "")..chain.id(end, ""));
            for cut in known
                .filter(|(id, _)| id.extension == SEGMENT)
                .map(|(id, _)| id.number)
                .chain([end])
            {
                ranges.extend((first < cut).then(|| first..=cut - 1));
                first = cut + 1;
            }
            next = end;
        }
        self.report_missing(next, (last + 1).saturating_sub(next), SEGMENT);
        ranges
    }

    fn add(&mut self, range: RangeInclusive<u64>) -> Result<(), CommandError> {
        let Some(end) = range
            .clone()
            .rev()
            .find_map(|number| self.trailer(number).transpose())
            .transpose()?
        else {
            return Ok(());
        };
        (self.state.end, self.state.highest) = (end, self.state.highest.max(end.revision));
        self.state.lacks_newest |= end.snapshot > 0;
        let mut bases = Vec::new();
        let mut oldest = *range.start();
        for (&number, _) in self.files.snapshots.range(oldest..=end.number).rev() {
            let base = self.base(number, end.number)?;
            bases.extend(base);
            if base.is_some_and(|base| self.reach.ends_at(base, self.files)) {
                oldest = number + 1;
                break;
            }
        }
        bases.reverse();
        // The segment of each snapshot names the snapshot before.
        let mut snapshot = end.snapshot;
        while snapshot >= oldest.max(1) {
            self.report_missing(
                snapshot,
                (!self.files.snapshots.contains_key(&snapshot)).into(),
                SNAPSHOT,
            );
            snapshot = self.trailer(snapshot)?.map_or(0, |it| it.snapshot);
        }
        if !bases.is_empty() {
            self.state.lacks_newest = end.number < *self.files.expected().end();
            self.state.spans.push(Span {
                chain: self.state.chain.clone(),
                first: *range.start(),
                bases,
                end,
            });
        }
        Ok(())
    }

    fn report_missing(&mut self, first: u64, count: u64, extension: &'static str) {
        let location = self.state.chain.path(first, extension);
        let text = match count {
            0 => return,
            1 => format!("{location} is missing"),
            _ => format!("{location} and the next {} are missing", count - 1),
        };
        self.problems
            .0
            .entry(self.state.chain.id(first, extension))
            .or_insert(Problem::Damaged(text));
    }

    fn trailer(&mut self, number: u64) -> Result<Option<Trailer>, CommandError> {
        self.problems.sound(self.state.chain.trailer(number))
    }

    /// Returns a snapshot, if a segment up to `last` has a mark of its revision or a later one.
    fn base(&mut self, number: u64, last: u64) -> Result<Option<Base>, CommandError> {
        let chain = &self.state.chain;
        if self.problems.0.contains_key(&chain.id(number, SNAPSHOT)) {
            return Ok(None);
        }
        let Some(header) = self.problems.sound(chain.snapshot_header(number))? else {
            return Ok(None);
        };
        let revision = header.revision;
        self.state.highest = self.state.highest.max(revision);
        for timed_by in number..=last {
            match self.trailer(timed_by)? {
                Some(Trailer { marked, .. }) if marked < revision => {}
                found => {
                    return Ok(found.map(|Trailer { time, .. }| Base {
                        number,
                        compacted: header.compacted,
                        revision,
                        bytes: header.record_bytes,
                        time,
                        timed_by,
                    }));
                }
            }
        }
        self.report_missing(last + 1, 1, SEGMENT);
        Ok(None)
    }
}
