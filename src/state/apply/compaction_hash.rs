//! The hash of the changes that a compaction purges.
//!
//! `HashKV` at a revision covers every change since the previous compaction, and must stay the same
//! after a compaction at that revision. So all these changes are hashed, in order, before the purge
//! removes the first one. Each change is hashed only once over all compactions, and the rest of the
//! store is not read. The hash is stored until the next compaction. It depends only on the log, so
//! all members have the same.

use super::failure::Failure;
use super::progress::CommandStatus;
use quoin_protocol::api::{CompactRequest, Response};
use quoin_storage::mvcc::state::{self, StateKind};
use quoin_storage::mvcc::{self, Error, Event, Meta, Revision, View};
use quoin_storage::tree::{TreeId, TreeRead, TreeWrite};

/// Bytes of keys and values hashed in one step.
const STEP_BYTES: usize = 1 << 20;
/// The length of the stored record.
const RECORD_BYTES: usize = 32;

/// The hash of the changes between two compactions; it may be incomplete.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CompactionHash {
    /// The revision of the previous compaction, or -1 if there was none. The hash covers the
    /// changes after it.
    pub after: i64,
    /// The first change that is not hashed yet.
    pub next: Revision,
    /// The CRC-32C of the changes hashed so far.
    pub crc: u32,
    /// The number of bytes hashed so far.
    pub bytes: u64,
}

/// Executes a compaction: makes the history before a revision unreadable. The purge, which removes
/// that history, follows over many turns and begins with the hash.
pub(super) fn compact<T: TreeWrite>(
    tree: &mut T,
    meta: &mut Meta,
    compact: &CompactRequest,
) -> Result<CommandStatus, Failure> {
    let before = meta.compacted;
    mvcc::compact(meta, compact.revision)?;
    CompactionHash::begin(tree, before)?;
    Ok(CommandStatus::responded(Response::Compact))
}

impl CompactionHash {
    /// Begins the hash of the changes after a revision.
    pub fn begin<T: TreeWrite>(tree: &mut T, after: i64) -> Result<(), Error> {
        let empty = CompactionHash {
            after,
            next: Revision::first(after + 1),
            crc: 0,
            bytes: 0,
        };
        empty.store(tree)
    }

    /// Returns the hash of the last compaction; `None` if there was none since the store was
    /// created or restored.
    pub fn load<T: TreeRead>(tree: &T) -> Result<Option<CompactionHash>, Error> {
        let record = state::get(tree, StateKind::COMPACTION_HASH, b"")?;
        record.map(CompactionHash::decode).transpose()
    }

    pub(super) fn store<T: TreeWrite>(&self, tree: &mut T) -> Result<(), Error> {
        state::put(tree, StateKind::COMPACTION_HASH, b"", &self.encode())
    }

    /// Returns whether all changes up to the compacted revision are hashed.
    pub fn is_complete(&self, compacted: i64) -> bool {
        self.next.main > compacted
    }

    /// Passes the changes of the next step to `visit`, and moves past them.
    pub fn advance<T: TreeRead>(
        &mut self,
        view: &View<'_, T>,
        events_max: usize,
        mut visit: impl FnMut(&Event<'_>) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let horizon = view.horizon();
        let mut read = 0;
        let rest = view.history_part(self.next, horizon.compacted, events_max, &mut |event| {
            if read >= STEP_BYTES {
                return Ok(false);
            }
            read += event.key.len() + event.value.len();
            visit(event)?;
            Ok(true)
        })?;
        self.next = rest.unwrap_or(Revision::first(horizon.compacted + 1));
        Ok(())
    }

    fn encode(&self) -> [u8; RECORD_BYTES] {
        let mut record = [0; RECORD_BYTES];
        record[..8].copy_from_slice(&self.after.to_le_bytes());
        record[8..16].copy_from_slice(&self.next.main.to_le_bytes());
        record[16..20].copy_from_slice(&self.next.sub.to_le_bytes());
        record[20..24].copy_from_slice(&self.crc.to_le_bytes());
        record[24..32].copy_from_slice(&self.bytes.to_le_bytes());
        record
    }

    fn decode(record: &[u8]) -> Result<CompactionHash, Error> {
        let wrong = || {
            let key = [StateKind::COMPACTION_HASH.0];
            let what = "the hash of a compaction has another length";
            Error::corrupt(TreeId::State, &key, what)
        };
        let record: &[u8; RECORD_BYTES] = record.try_into().map_err(|_| wrong())?;
        let word = |at: usize| {
            let bytes: Result<[u8; 8], _> = record[at..at + 8].try_into();
            u64::from_le_bytes(bytes.expect("eight bytes"))
        };
        let half = |at: usize| (word(at) & u64::from(u32::MAX)) as u32;
        Ok(CompactionHash {
            after: word(0) as i64,
            next: Revision {
                main: word(8) as i64,
                sub: half(16),
            },
            crc: half(20),
            bytes: word(24),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_bytes() {
        let hash = CompactionHash {
            after: -1,
            next: Revision { main: 7, sub: 3 },
            crc: 0x0102_0304,
            bytes: 0x1000,
        };
        let expected = [
            &[0xff; 8][..],
            b"\x07\0\0\0\0\0\0\0\x03\0\0\0",
            b"\x04\x03\x02\x01",
            b"\0\x10\0\0\0\0\0\0",
        ];
        assert_eq!(hash.encode()[..], expected.concat());
        assert_eq!(CompactionHash::decode(&hash.encode()).unwrap(), hash);
        assert!(CompactionHash::decode(b"short").is_err());
    }
}
