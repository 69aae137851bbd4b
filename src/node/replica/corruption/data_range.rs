//! The ranges of data that members compare part by part.

use crate::applier::Applier;
use crate::fatal::Fatal;
use crate::state_hash::hash_state;
use quoin_state::apply::HistoryHash;
use quoin_storage::mvcc::{Revision, View};

/// The hash of a part, and when it was computed, as in
/// [`HashResponse::hashed_at`](crate::peer::message::HashResponse::hashed_at).
pub type PartHash = (i64, u32);

/// A range of the replicated data.
#[derive(Debug, Clone)]
pub enum DataRange {
    /// The changes of the history from `first` up to `end`, which is not included.
    History { first: Revision, end: Revision },
    /// The other state, from this key of the state tree on.
    State { first: Vec<u8> },
}

impl DataRange {
    /// Hashes the first part of the range: up to `events` changes, or entries of the state tree.
    /// Returns that part, its hash, and the rest of the range.
    pub fn hash_part(
        &self,
        applier: &mut Applier,
        events: usize,
    ) -> Result<(DataRange, PartHash, Option<DataRange>), Fatal> {
        match self {
            &DataRange::History { first, end } => {
                let mut hash = HistoryHash::new(first, end);
                hash_changes(&mut hash, applier, events)?;
                let is_complete = hash.is_complete();
                hash.end_here();
                let next = hash.end;
                let rest = (!is_complete).then_some(DataRange::History { first: next, end });
                let part = DataRange::History { first, end: next };
                Ok((part, (hash.compacted, hash.crc), rest))
            }
            DataRange::State { first } => {
                let (hash, next) = hash_entries(applier, first, events as u64)?;
                let rest = next.map(|first| DataRange::State { first });
                Ok((self.clone(), hash, rest))
            }
        }
    }
}

/// Hashes up to `events` more changes.
pub fn hash_changes(
    hash: &mut HistoryHash,
    applier: &mut Applier,
    events: usize,
) -> Result<(), Fatal> {
    let horizon = applier.meta().horizon();
    let tree = applier.machine.store_mut().begin();
    let hashed = hash.step(&View::new(&tree, horizon), events);
    hashed.map_err(|error| Fatal::Store(error.into()))
}

/// Hashes up to `entries` entries of the state tree; see [`hash_state`].
pub fn hash_entries(
    applier: &mut Applier,
    first: &[u8],
    entries: u64,
) -> Result<(PartHash, Option<Vec<u8>>), Fatal> {
    let meta = applier.meta().clone();
    let tree = applier.machine.store_mut().begin();
    let hashed = hash_state(&tree, &meta, first, entries);
    let (crc, next) = hashed.map_err(|error| Fatal::Store(error.into()))?;
    Ok(((meta.applied_index.cast_signed(), crc), next))
}
