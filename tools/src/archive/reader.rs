//! One history of an archive, across its gaps, as `history` and `undo` read it.

use super::catalog::Catalog;
use super::histories::History;
use super::moment::{MARKS_APART_MAX, Target};
use super::place::Place;
use super::proof;
use super::replay::Replay;
use super::time::{Period, Time};
use crate::error::{CommandError, bad_arguments, refusal};
use crate::remote::Connection;
use crate::remote::watch::Visit;
use std::collections::BTreeMap;
use std::fmt::{self, Display};
use std::ops::RangeInclusive;
use std::path::Path;

/// When the archiver has first seen a revision.
#[derive(Debug, Clone, Copy)]
pub struct Seen {
    /// Its look before that; `None` if the revision is older than its interval.
    pub after: Option<Time>,
    pub at: Time,
}

impl Seen {
    /// Adds the times to an object of JSON.
    pub fn add_to(&self, object: &mut serde_json::Value) {
        object["time"] = self.at.to_string().into();
        object["after"] = self.after.map(|it| it.to_string()).into();
    }
}

impl Display for Seen {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.after {
            None => write!(f, "before {}", self.at),
            Some(after) if self.at.since(after) > MARKS_APART_MAX => {
                write!(f, "between {after} and {}", self.at)
            }
            Some(_) => write!(f, "at {}", self.at),
        }
    }
}

/// What becomes of revisions that may lie on either side of a time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Doubt {
    Include,
    Refuse,
}

/// Reads one history.
pub struct ArchiveReader {
    catalog: Catalog,
    history: History,
}

impl ArchiveReader {
    /// Opens the history of a chain. Without one, it is that of a server, on which the user may read the
    /// given key, and without that the current one.
    pub fn open(
        address: &Path,
        chain: Option<&str>,
        server: Option<(&Connection, &[u8])>,
    ) -> Result<ArchiveReader, CommandError> {
        if address.is_file() {
            return Err(bad_arguments(format_args!(
                "{} is a file; only an archive has times and chains",
                address.display()
            )));
        }
        let catalog = Catalog::read(&Place::open(address)?)?;
        catalog.warn();
        let history = match server.filter(|_| chain.is_none()) {
            Some((server, key)) => catalog
                .histories
                .of_server(&proof::position_as_reader_of(server, key)?)?,
            None => catalog.histories.chosen(chain)?,
        };
        Ok(ArchiveReader {
            history: history.clone(),
            catalog,
        })
    }

    /// Returns the id of the archived cluster.
    pub fn cluster_id(&self) -> u64 {
        self.history.position().cluster_id
    }

    /// Returns the longest replay of each interval, the newest first.
    pub fn replays(&self) -> impl Iterator<Item = Replay> {
        self.history
            .spans()
            .rev()
            .map(|span| Replay::to_end(span, span.bases[0]))
    }

    /// Returns the shortest replay that passes through a revision, or else the last that ends before it.
    pub fn replay_through(&self, revision: i64) -> Result<Replay, CommandError> {
        let found = self.history.spans().rev().find_map(|span| {
            let base = span.bases.iter().rfind(|base| base.compacted <= revision)?;
            Some(Replay::to_end(span, *base))
        });
        found.ok_or_else(|| {
            self.catalog
                .refusal("the archive lacks the keys as they were before the change")
        })
    }

    /// Visits the changes of some revisions in order, and says which of them the archive lacks.
    pub fn changes(
        &self,
        revisions: RangeInclusive<i64>,
        visit: &mut Visit<'_>,
    ) -> Result<(), CommandError> {
        let (mut next, last) = revisions.into_inner();
        for span in self.history.spans() {
            let wanted = next..=last.min(span.end.revision);
            if wanted.is_empty() {
                continue;
            }
            let base = *span
                .bases
                .iter()
                .rfind(|base| base.compacted < next)
                .unwrap_or(&span.bases[0]);
            if base.compacted > next {
                eprintln!(
                    "The archive lacks changes of the revisions {next} to {}.",
                    base.compacted - 1
                );
            }
            let replay = Replay {
                revision: *wanted.end(),
                ..Replay::to_end(span, base)
            };
            replay.changes(&mut |event| {
                if wanted.contains(&event.revision.main) {
                    visit(event)
                } else {
                    Ok(())
                }
            })?;
            next = wanted.end() + 1;
        }
        Ok(())
    }

    /// Returns the times of revisions, which must ascend. The very newest ones may have none yet.
    pub fn times(
        &self,
        revisions: impl Iterator<Item = i64>,
    ) -> Result<BTreeMap<i64, Seen>, CommandError> {
        let (mut wanted, mut found) = (revisions.peekable(), BTreeMap::new());
        for span in self.history.spans() {
            let Some(first) = wanted
                .peek()
                .copied()
                .filter(|first| *first <= span.end.marked)
            else {
                continue;
            };
            let (base, mut after) = (span.bases.iter().rfind(|base| base.revision < first), None);
            span.each_mark(*base.unwrap_or(&span.bases[0]), |mark| {
                let seen = Seen {
                    after: after.replace(mark.time),
                    at: mark.time,
                };
                while let Some(revision) = wanted.next_if(|it| *it <= mark.revision) {
                    found.insert(revision, seen);
                }
                wanted.peek().is_some()
            })?;
        }
        Ok(found)
    }

    /// Returns the revisions that the archiver has first seen within a period.
    pub fn revisions_in(
        &self,
        period: Period,
        doubt: Doubt,
    ) -> Result<RangeInclusive<i64>, CommandError> {
        let end = self.history.newest().end;
        let first = self.revision_at(Time(period.first.0 - 1), doubt)?.start() + 1;
        if let Some(last) = period.last.filter(|last| *last <= end.time) {
            return Ok(first..=*self.revision_at(last, doubt)?.end());
        }
        eprintln!(
            "The archive is complete only up to {}, {}.",
            end.time,
            end.time.age()
        );
        Ok(first..=end.revision)
    }

    /// Returns the revisions that the store may have had at a time.
    fn revision_at(&self, time: Time, doubt: Doubt) -> Result<RangeInclusive<i64>, CommandError> {
        let target = Target {
            time: Some(time),
            ..Target::default()
        };
        let candidates = target.candidates(&self.history, true)?;
        if candidates.is_empty() && doubt == Doubt::Include {
            let before = self.history.spans().rfind(|span| span.end.time < time);
            let after = self.history.spans().find(|span| span.end.time >= time);
            return Ok(before.map_or(0, |it| it.end.revision)
                ..=after.map_or(i64::MAX, |it| it.bases[0].revision));
        }
        let moment = target.pick(&self.catalog, candidates)?;
        let (revision, since) = (moment.state.revision, moment.state.time);
        let unseen = moment
            .next
            .as_ref()
            .filter(|next| !moment.is_watched() && since < time && time.0 + 1 < next.time.0);
        match unseen {
            Some(next) if next.revision > revision && doubt == Doubt::Refuse => {
                Err(refusal(format_args!(
                    "the archiver knows only that the revisions {}..{} lie between {since} and {}; choose a time outside",
                    revision + 1,
                    next.revision,
                    next.time
                )))
            }
            _ => Ok(revision..=unseen.map_or(revision, |next| next.revision)),
        }
    }
}
