//! Reads a snapshot and the segments after it as one history.

use super::catalog::{Base, Catalog, Span};
use super::chain::{Chain, SEGMENT, SNAPSHOT};
use super::segment::{Kind, damaged};
use crate::data::backup_file::read_changes;
use crate::error::{CommandError, failed};
use crate::remote::watch::{Visit, each_event};
use quoin_data::data_dir::convert::NewStore;
use quoin_storage::mvcc::Revision;

/// The history from a snapshot up to a revision.
pub struct Replay {
    pub chain: Chain,
    pub base: Base,
    pub revision: i64,
}

impl Replay {
    /// Returns the replay from a snapshot to the end of its interval.
    pub fn to_end(span: &Span, base: Base) -> Replay {
        Replay {
            chain: span.chain.clone(),
            base,
            revision: span.end.revision,
        }
    }

    /// Returns the newest replay that passes through a revision; without one, the longest of the newest
    /// interval.
    pub fn with_history(catalog: &Catalog, revision: Option<i64>) -> Result<Replay, CommandError> {
        for (age, span) in catalog.spans.iter().rev().enumerate() {
            let base = match revision {
                None => span.bases.first(),
                // Like a backup, the newest interval may end too early.
                Some(revision) if age > 0 && revision > span.end.revision => None,
                Some(revision) => span.bases.iter().rfind(|base| base.compacted <= revision),
            };
            if let Some(base) = base {
                if age > 0 {
                    let name = &span.chain.name;
                    eprintln!(
                        "Warning: this reads {name}, which a gap or another history has followed."
                    );
                }
                return Ok(Replay::to_end(span, *base));
            }
        }
        Err(catalog.refusal("the archive lacks the keys as they were before the change"))
    }

    /// Visits the changes in order, and checks that none is missing.
    pub fn changes(&self, visit: &mut Visit<'_>) -> Result<(), CommandError> {
        read_changes(&self.chain.path(self.base.number, SNAPSHOT), visit)?;
        let (mut reached, mut number, mut before) = (self.base.revision, self.base.number, None);
        let mut last = Revision::NONE;
        while reached < self.revision {
            let segment = self.chain.segment(number)?;
            segment.verify(before.as_ref())?;
            segment.read(Kind::Changes, |response| {
                each_event(response, &mut last, |event| {
                    let Revision { main, sub } = event.revision;
                    if main <= self.base.revision || main > self.revision {
                        return Ok(());
                    }
                    if main != reached + i64::from(sub == 0) || event.key.is_empty() {
                        let path = self.chain.path(number, SEGMENT);
                        return Err(damaged(
                            &path,
                            format_args!("a change cannot follow revision {reached}"),
                        ));
                    }
                    reached = main;
                    visit(event)
                })
            })?;
            (number, before) = (number + 1, Some(segment.trailer));
        }
        Ok(())
    }

    /// Writes the changes to an empty store.
    pub fn fill(&self, store: &mut NewStore) -> Result<(), CommandError> {
        let unwritten = |error| {
            failed(format_args!(
                "the replay of {} has failed: {error}",
                self.chain.dir.display()
            ))
        };
        self.changes(&mut |event| store.add(event).map_err(unwritten))?;
        store.advance(self.revision);
        Ok(())
    }
}
