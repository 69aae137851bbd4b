//! Reads a snapshot and the segments after it as one history.
//!
//! The changes since a snapshot can be many times larger than the store, and an archive does not record the
//! server's compactions. But each replay needs only the history from one revision on: the restored one, or
//! the compacted revision of the hash that it is compared with. So the new store compacts up to that
//! revision, and purges, whenever it has grown by a quarter and by 8 MiB. Temporary stores compress their
//! values.

use super::chain::Chain;
use super::segment::{Kind, damaged};
use super::span::{Base, Span};
use crate::data::scratch::Scratch;
use crate::data::store_hash::hash_history;
use crate::error::{CommandError, failed};
use crate::remote::watch::{Visit, each_event};
use quoin_data::data_dir::convert::NewStore;
use quoin_data::data_dir::restore::RestoreError;
use quoin_state::apply;
use quoin_storage::mvcc::{self, Revision};

/// The history from a snapshot up to a revision.
pub struct Replay {
    pub chain: Chain,
    pub base: Base,
    pub revision: i64,
    /// The last segment that it may need.
    pub last: u64,
}

impl Replay {
    /// Returns the replay from a snapshot to the end of its interval.
    pub fn to_end(span: &Span, base: Base) -> Replay {
        Replay {
            chain: span.chain.clone(),
            base,
            revision: span.end.revision,
            last: span.end.number,
        }
    }

    /// Visits the changes in order, and checks that none is missing.
    pub fn changes(&self, visit: &mut Visit<'_>) -> Result<(), CommandError> {
        self.chain
            .read_snapshot(self.base.number, "replaying", visit)?;
        let mut reached = self.base.revision;
        let mut last = Revision::NONE;
        self.chain
            .each_segment(self.base.number..=self.last, "replaying", |segment| {
                segment.verify_checksum()?;
                segment.read(Kind::Changes, |response| {
                    each_event(response, &mut last, |event| {
                        let Revision { main, sub } = event.revision;
                        if main <= self.base.revision || main > self.revision {
                            return Ok(());
                        }
                        if main != reached + i64::from(sub == 0) || event.key.is_empty() {
                            return Err(damaged(
                                &segment.location,
                                format_args!("a change cannot follow revision {reached}"),
                            ));
                        }
                        reached = main;
                        visit(event)
                    })
                })?;
                Ok(reached < self.revision)
            })?;
        if reached < self.revision {
            Err(damaged(
                &self.chain.dir,
                format_args!("its changes end at revision {reached}"),
            ))
        } else {
            Ok(())
        }
    }

    /// Writes the changes to an empty store.
    pub fn fill(&self, store: &mut NewStore) -> Result<(), CommandError> {
        let unwritten = |error| {
            let text = format!("the replay of {} has failed: {error}", self.chain.dir);
            match error {
                RestoreError::Contents(apply::RestoreError::Store(mvcc::Error::Corrupt {
                    ..
                })) => CommandError::Damaged(text),
                _ => failed(text),
            }
        };
        self.changes(&mut |event| store.add(event).map_err(unwritten))?;
        store.advance(self.revision);
        Ok(())
    }

    /// Replays into temporary files, which may lack the history before `compacted`.
    pub fn to_scratch(&self, compacted: i64) -> Result<Scratch, CommandError> {
        let mut copy = Scratch::new(self.base.compacted)?;
        copy.store.allow_compaction(compacted);
        self.fill(&mut copy.store)?;
        Ok(copy)
    }

    /// Replays into temporary files, to check that each change can follow those before it.
    pub fn verify(&self) -> Result<(), CommandError> {
        self.to_scratch(self.revision).map(drop)
    }

    /// Replays into temporary files; returns the hash of a server that is compacted at `compacted`.
    pub fn hash(&self, compacted: i64) -> Result<u32, CommandError> {
        let mut copy = self.to_scratch(compacted)?;
        hash_history(
            &mut copy.store,
            compacted.max(self.base.compacted),
            self.revision,
            || self.chain.dir.progress("hashing the replayed store"),
        )
    }
}
