//! What the state tree records about the purge, so that a restart loses none of its removals.

use super::error::Error;
use super::meta::Horizon;
use super::revision::{KEY_LEN, Revision};
use super::state::{self, StateKind};
use crate::tree::{TreeId, TreeRead, TreeWrite};

/// The names of the two records.
const RESUME: &[u8] = b"";
const BATCH: &[u8] = b"b";

/// A batch that is being removed. Its dead events follow from these fields and the history.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct BatchBounds {
    /// The first event that was read for the batch, and the position after the last one.
    pub start: Revision,
    pub end: Revision,
    /// The batch includes the deletes before this revision.
    pub compacted: i64,
    /// The last event that is removed.
    pub last_removed: Revision,
}

impl BatchBounds {
    fn encode(&self) -> Vec<u8> {
        let positions = [self.start, self.end, self.last_removed].map(Revision::to_key);
        [positions.as_flattened(), &self.compacted.to_be_bytes()].concat()
    }

    fn decode(record: &[u8]) -> Result<BatchBounds, Error> {
        let (&[start, end, last_removed], rest) = record.as_chunks::<KEY_LEN>() else {
            return Err(wrong_length());
        };
        Ok(BatchBounds {
            start: Revision::from_key(&start)?,
            end: decode_position(end)?,
            last_removed: decode_position(last_removed)?,
            compacted: i64::from_be_bytes(rest.try_into().map_err(|_| wrong_length())?),
        })
    }
}

/// Decodes a position that may lie before all events.
fn decode_position(key: [u8; KEY_LEN]) -> Result<Revision, Error> {
    if key == Revision::NONE.to_key() {
        return Ok(Revision::NONE);
    }
    Revision::from_key(&key)
}

fn wrong_length() -> Error {
    let what = "the record of a batch of the purge has another length";
    Error::corrupt(TreeId::State, &StateKind::PURGE.key(BATCH), what)
}

/// The progress of the purge, as the state tree has it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct PurgeProgress {
    /// Events from here on may have superseded others that still exist, even if `Meta::purge` is further.
    pub resume: Option<Revision>,
    /// The batch that begins there.
    pub batch: Option<BatchBounds>,
}

impl PurgeProgress {
    /// Returns the progress while this batch is being removed.
    pub fn within(batch: BatchBounds) -> PurgeProgress {
        PurgeProgress {
            resume: Some(batch.start),
            batch: Some(batch),
        }
    }

    pub fn load(tree: &impl TreeRead) -> Result<PurgeProgress, Error> {
        let resume = state::get(tree, StateKind::PURGE, RESUME)?;
        let resume = resume.map(Revision::from_key).transpose()?;
        let batch = state::get(tree, StateKind::PURGE, BATCH)?;
        let batch = batch.map(BatchBounds::decode).transpose()?;
        Ok(PurgeProgress {
            resume,
            // Releases up to 0.4.0 leave this record behind when they complete the batch.
            batch: batch.filter(|batch| Some(batch.start) == resume),
        })
    }

    /// Replaces the progress, also in the tree.
    pub fn update(&mut self, tree: &mut impl TreeWrite, new: PurgeProgress) -> Result<(), Error> {
        if new.resume != self.resume {
            set(tree, RESUME, new.resume.map(|at| at.to_key().to_vec()))?;
        }
        if new.batch != self.batch {
            set(tree, BATCH, new.batch.map(|batch| batch.encode()))?;
        }
        *self = new;
        Ok(())
    }

    /// Returns a position before which no event has superseded one that still exists.
    pub fn first_unpurged(&self, horizon: Horizon) -> Revision {
        // The purge may have stopped inside the revision before the first one that is kept whole.
        let unread = Revision::first((horizon.kept - 1).max(0));
        self.resume.map_or(unread, |resume| resume.min(unread))
    }
}

fn set(tree: &mut impl TreeWrite, name: &[u8], value: Option<Vec<u8>>) -> Result<(), Error> {
    match value {
        Some(value) => state::put(tree, StateKind::PURGE, name, &value),
        None => state::remove(tree, StateKind::PURGE, name).map(drop),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tree::model::ModelTree;

    const BOUNDS: BatchBounds = BatchBounds {
        start: Revision { main: 2, sub: 1 },
        end: Revision { main: 9, sub: 0 },
        last_removed: Revision { main: 4, sub: 3 },
        compacted: 8,
    };

    #[test]
    fn golden_bytes() {
        let expected = [
            &b"\0\0\0\0\0\0\0\x02\0\0\0\x01"[..],
            b"\0\0\0\0\0\0\0\x09\0\0\0\0",
            b"\0\0\0\0\0\0\0\x04\0\0\0\x03",
            b"\0\0\0\0\0\0\0\x08",
        ]
        .concat();
        assert_eq!(BOUNDS.encode(), expected);
        assert_eq!(BatchBounds::decode(&expected).unwrap(), BOUNDS);
        assert!(BatchBounds::decode(&expected[1..]).is_err());
    }

    #[test]
    fn a_batch_that_an_older_release_has_completed_is_ignored() {
        let (mut tree, within) = (ModelTree::new(), PurgeProgress::within(BOUNDS));
        PurgeProgress::default().update(&mut tree, within).unwrap();
        assert_eq!(PurgeProgress::load(&tree).unwrap(), within);
        for resume in [None, Some(BOUNDS.end.to_key().to_vec())] {
            set(&mut tree, RESUME, resume).unwrap();
            assert_eq!(PurgeProgress::load(&tree).unwrap().batch, None);
        }
    }
}
