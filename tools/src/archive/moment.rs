//! Chooses the revision, the leases and the users that a restore gets.

use super::catalog::{Base, Catalog, Problems, Span};
use super::chain::{SEGMENT, SNAPSHOT};
use super::mark::Mark;
use super::replay::Replay;
use super::segment::{Kind, damaged};
use super::time::Time;
use crate::data::backup_file::read_changes;
use crate::error::CommandError;
use clap::Args;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The longest time between two segments while the store is idle.
pub const HEARTBEAT: Duration = Duration::from_secs(30);

/// The moment that a user asks for.
#[derive(Debug, Args)]
pub struct Target {
    /// The time: 2026-12-28T14:05:00Z, a local one such as '2026-12-28 14:05' or 14:05:30, or '10m ago'
    #[arg(long, value_name = "TIME", value_parser = Time::parse, conflicts_with = "revision")]
    pub time: Option<Time>,
    /// The last revision to restore; without it and --time, the newest
    #[arg(long, value_name = "N")]
    revision: Option<i64>,
    /// The chain, as 'archive status' names it; for a revision that several histories have
    #[arg(long, value_name = "NAME")]
    chain: Option<String>,
}

/// A state of the store, whose files have been checked.
pub struct Moment {
    pub replay: Replay,
    /// The sum of the marks up to it.
    pub state: Mark,
    /// The first mark after it.
    pub next: Option<Mark>,
    /// If the users have changed at the revision that was asked for: the last time before that.
    pub other_users: Option<Time>,
}

/// A file that cannot be used.
struct Damage(PathBuf, CommandError);

/// Reads all files that a restore of a snapshot's first time needs.
pub fn verify(span: &Span, base: Base) -> Result<(), CommandError> {
    let target = Target {
        time: Some(base.time),
        revision: None,
        chain: None,
    };
    target
        .read(span, base)
        .map(drop)
        .map_err(|Damage(_, error)| error)
}

impl Target {
    /// Finds the moment in an archive. If a file is damaged, it looks for a way without that file.
    pub fn find(&self, dir: &Path) -> Result<(Moment, Catalog), CommandError> {
        let mut damaged = Problems::new();
        loop {
            let catalog = Catalog::without(dir, &damaged)?;
            let (span, base) = self.choose(&catalog)?;
            match self.read(span, base) {
                Ok(moment) => return Ok((moment, catalog)),
                Err(Damage(path, error)) => {
                    let known = damaged.insert(path, error.to_string());
                    assert!(
                        known.is_none(),
                        "a catalog has no file that is known to be damaged"
                    );
                }
            }
        }
    }

    /// Returns whether a state of this time and revision is not after the target.
    fn includes(&self, time: Time, revision: i64) -> bool {
        self.time.is_none_or(|last| time <= last)
            && self.revision.is_none_or(|last| revision <= last)
    }

    fn choose<'c>(&self, catalog: &'c Catalog) -> Result<(&'c Span, Base), CommandError> {
        let is_named = |span: &&Span| {
            self.chain
                .as_ref()
                .is_none_or(|name| *name == span.chain.name)
        };
        let spans: Vec<&Span> = catalog.spans.iter().filter(is_named).collect();
        let mut found = Vec::new();
        for (age, span) in spans.into_iter().rev().enumerate() {
            let is_end =
                age == 0 && !span.is_cut && (self.chain.is_some() || !catalog.lacks_newest);
            let reaches = match (self.time, self.revision) {
                (Some(time), _) => {
                    time <= span.end.time || is_end && time.since(span.end.time) <= HEARTBEAT
                }
                (_, Some(revision)) => revision <= span.end.revision,
                (None, None) => is_end,
            };
            let base = span
                .bases
                .iter()
                .rfind(|base| reaches && self.includes(base.time, base.revision));
            found.extend(base.map(|base| (span, *base)));
        }
        found.dedup_by_key(|(span, _)| &span.chain);
        let wanted = match (self.time, self.revision) {
            (Some(time), _) => format!("the time {time}"),
            (_, Some(revision)) => format!("revision {revision}"),
            (None, None) => "the newest state".to_owned(),
        };
        let place = self.chain.as_deref().unwrap_or("the archive");
        match found[..] {
            [one] => Ok(one),
            [] => Err(catalog.refusal(format_args!("{place} lacks {wanted}; choose another with --time or --revision"))),
            _ => Err(catalog.refusal(format_args!("several chains have {wanted}, and their histories may differ; name one with --chain"))),
        }
    }

    fn read(&self, span: &Span, base: Base) -> Result<Moment, Damage> {
        let (chain, snapshot) = (&span.chain, span.chain.path(base.number, SNAPSHOT));
        read_changes(&snapshot, &mut |_| Ok(()))
            .map_err(|error| Damage(snapshot.clone(), error))?;
        let (mut state, mut next, mut before) = (Mark::default(), None, None);
        let mut other_users = None;
        for number in base.number..=span.end.number {
            let read = chain.segment(number).and_then(|segment| {
                segment.verify(before.replace(segment.trailer).as_ref())?;
                segment.read(Kind::Mark, |bytes| {
                    let mark = Mark::decode(bytes).map_err(|why| damaged(&segment.path, why))?;
                    match next {
                        Some(_) => {}
                        None if self.includes(mark.time, mark.revision) => {
                            let has_others =
                                state.is_whole && mark.users.is_some() && mark.users != state.users;
                            if has_others && self.revision == Some(mark.revision) {
                                other_users.get_or_insert(state.time);
                            }
                            state.advance(mark);
                        }
                        None => next = Some(mark),
                    }
                    Ok(())
                })
            });
            read.map_err(|error| Damage(chain.path(number, SEGMENT), error))?;
            if next.is_some() {
                break;
            }
        }
        let revision = self
            .time
            .map_or(self.revision.unwrap_or(span.end.revision), |_| {
                state.revision
            });
        if !state.is_whole || revision < base.revision {
            let error = damaged(&snapshot, "it does not fit the marks of its segment");
            return Err(Damage(snapshot, error));
        }
        Ok(Moment {
            replay: Replay {
                revision,
                ..Replay::to_end(span, base)
            },
            state,
            next,
            other_users,
        })
    }
}
