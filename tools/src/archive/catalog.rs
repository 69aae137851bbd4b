//! Finds what an archive can restore, from the names of its files and a few of their ends.

use super::chain::{Chain, SEGMENT, SNAPSHOT};
use super::segment::Trailer;
use super::time::Time;
use crate::data::backup_file::read_revisions;
use crate::error::{CommandError, refusal};
use std::collections::BTreeMap;
use std::fmt::{self, Display};
use std::path::{Path, PathBuf};

/// A snapshot at which a replay can begin.
#[derive(Debug, Clone, Copy)]
pub struct Base {
    pub number: u64,
    pub compacted: i64,
    pub revision: i64,
    /// The first time that can be restored from it.
    pub time: Time,
}

/// An interval in which every revision can be restored.
#[derive(Debug)]
pub struct Span {
    pub chain: Chain,
    /// At least one; the oldest first.
    pub bases: Vec<Base>,
    pub end: Trailer,
    /// Whether the chain goes on after it, beyond a file that is damaged or missing.
    pub is_cut: bool,
}

impl Span {
    /// Returns the snapshot that leaves the least to replay.
    pub fn newest_base(&self) -> Base {
        self.bases[self.bases.len() - 1]
    }
}

/// The files that are damaged or missing, each with a sentence that names it.
pub type Problems = BTreeMap<PathBuf, String>;

/// The contents of an archive.
#[derive(Debug, Default)]
pub struct Catalog {
    /// The oldest first.
    pub spans: Vec<Span>,
    pub problems: Problems,
    /// The highest revision that any chain has seen.
    pub highest: i64,
    /// Whether the newest files that were once restorable are not.
    pub lacks_newest: bool,
    /// Says so if the newest chain cannot be restored yet.
    pub unfinished: Option<String>,
}

impl Catalog {
    /// Reads the catalog of an archive.
    pub fn read(dir: &Path) -> Result<Catalog, CommandError> {
        Catalog::without(dir, &Problems::new())
    }

    /// Like [`Catalog::read`], if some files are known to be damaged.
    pub fn without(dir: &Path, damaged: &Problems) -> Result<Catalog, CommandError> {
        let read = || Catalog::of(&Chain::all(dir)?, damaged.clone());
        match read() {
            Ok(catalog) if catalog.problems == *damaged => Ok(catalog),
            // An archiver may have added or deleted files while they were listed.
            _ => read(),
        }
    }

    /// Reads the catalog of some chains.
    pub fn of(chains: &[Chain], problems: Problems) -> Result<Catalog, CommandError> {
        let mut catalog = Catalog {
            problems,
            ..Catalog::default()
        };
        for (at, chain) in chains.iter().enumerate() {
            if !catalog.spans.is_empty()
                && let Some(path) = chains[at - 1].missing_before(chain)
            {
                catalog.report_missing(path, 0);
            }
            catalog.add(chain)?;
        }
        Ok(catalog)
    }

    fn add(&mut self, chain: &Chain) -> Result<(), CommandError> {
        let mut files = chain.list()?;
        let first = files.firsts.last().copied().unwrap_or(1);
        // A copy of the archive may have kept older files.
        let first = files
            .snapshots
            .first()
            .map_or(first, |oldest| first.min(*oldest));
        let last = files
            .segments
            .last()
            .max(files.snapshots.last())
            .copied()
            .unwrap_or(0);
        self.find_holes(chain, &files.segments, first, last);
        if !self.problems.is_empty() {
            files
                .segments
                .retain(|number| !self.problems.contains_key(&chain.path(*number, SEGMENT)));
        }
        self.lacks_newest |= !files.snapshots.is_empty();
        for run in files.segments.chunk_by(|one, next| one + 1 == *next) {
            let Some(end) = run
                .iter()
                .rev()
                .find_map(|number| self.trailer(chain, *number))
            else {
                continue;
            };
            self.highest = self.highest.max(end.revision);
            self.lacks_newest |= end.snapshot > 0;
            // The segment of each snapshot names the snapshot before.
            let mut snapshot = end.snapshot;
            while snapshot >= first.max(run[0]).max(1) {
                if !files.snapshots.contains(&snapshot) {
                    self.report_missing(chain.path(snapshot, SNAPSHOT), 0);
                }
                snapshot = self.trailer(chain, snapshot).map_or(0, |it| it.snapshot);
            }
            let numbers = files
                .snapshots
                .iter()
                .filter(|number| (run[0]..=end.number).contains(number));
            let bases: Vec<Base> = numbers
                .filter_map(|number| self.base(chain, *number, end.number))
                .collect();
            self.unfinished = (bases.is_empty() && end.snapshot == 0).then(|| {
                format!(
                    "{} has reached revision {}, but has no snapshot yet",
                    chain.name, end.revision
                )
            });
            if !bases.is_empty() {
                let is_cut = end.number < last;
                self.lacks_newest = is_cut;
                self.spans.push(Span {
                    chain: chain.clone(),
                    bases,
                    end,
                    is_cut,
                });
            }
        }
        Ok(())
    }

    fn find_holes(&mut self, chain: &Chain, segments: &[u64], first: u64, last: u64) {
        let mut expected = first;
        for number in segments.iter().copied().chain([last + 1]) {
            if number > expected {
                self.report_missing(chain.path(expected, SEGMENT), number - expected - 1);
            }
            expected = expected.max(number + 1);
        }
    }

    fn report_missing(&mut self, path: PathBuf, following: u64) {
        let text = match following {
            0 => format!("{} is missing", path.display()),
            _ => format!("{} and the next {following} are missing", path.display()),
        };
        self.problems.entry(path).or_insert(text);
    }

    /// Returns what was read from a file, unless that is damaged.
    fn sound<T>(&mut self, path: PathBuf, read: Result<T, CommandError>) -> Option<T> {
        if self.problems.contains_key(&path) {
            return None;
        }
        read.map_err(|error| self.problems.insert(path, error.to_string()))
            .ok()
    }

    fn trailer(&mut self, chain: &Chain, number: u64) -> Option<Trailer> {
        Some(
            self.sound(chain.path(number, SEGMENT), chain.segment(number))?
                .trailer,
        )
    }

    /// Returns a snapshot, if a segment up to `last` has a mark of its revision or a later one.
    fn base(&mut self, chain: &Chain, number: u64, last: u64) -> Option<Base> {
        let path = chain.path(number, SNAPSHOT);
        let (compacted, revision) = self
            .sound(path.clone(), read_revisions(&path))?
            .into_inner();
        self.highest = self.highest.max(revision);
        for segment in number..=last {
            let Trailer { marked, time, .. } = self.trailer(chain, segment)?;
            if marked >= revision {
                return Some(Base {
                    number,
                    compacted,
                    revision,
                    time,
                });
            }
        }
        self.report_missing(chain.path(last + 1, SEGMENT), 0);
        None
    }

    /// Returns an error that goes on with what can be restored.
    pub fn refusal(&self, why: impl Display) -> CommandError {
        refusal(format_args!("{why}\n{self}"))
    }
}

impl Display for Catalog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self.spans.is_empty() {
            true => "nothing can be restored",
            false => "these intervals can be restored:",
        })?;
        for (
            at,
            Span {
                chain, bases, end, ..
            },
        ) in self.spans.iter().enumerate()
        {
            if at > 0 {
                f.write_str("\n  (a gap, or another history)")?;
            }
            let (name, Base { revision, time, .. }) = (&chain.name, bases[0]);
            write!(
                f,
                "\n  {name}  {time} to {}  revisions {revision} to {}",
                end.time, end.revision
            )?;
        }
        self.unfinished
            .iter()
            .try_for_each(|text| write!(f, "\n{text}"))?;
        self.problems
            .values()
            .try_for_each(|problem| write!(f, "\ndamaged: {problem}"))
    }
}
