//! The stop record: what a store needs of a log that is in another directory. With it, a copy of a
//! stopped server's `member` directory starts without the log's directory. `docs/reference/formats.md`
//! describes its format.

use crate::data_dir::directory::STOP_RECORD;
use crate::data_dir::{Identity, TREE};
use crate::start_error::StartError;
use quoin_state::apply::Failure;
use quoin_state::limits::MIB;
use quoin_storage::disk::Disk;
use quoin_storage::log::{
    self, Entry, EntryId, Eviction, HardState, LogError, LogOptions, LogWriter,
};
use quoin_storage::mvcc::Meta;
use quoin_storage::tree::{self, TreeHandle};

const MAGIC: [u8; 8] = *b"quoinend";
const VERSION: u32 = 1;
/// The longest file. After a checkpoint, a record has few entries or none.
const BYTES_MAX: usize = 1024 * MIB;

/// The end of a log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StopRecord {
    /// That of the store's identity.
    log_id: u64,
    hard_state: HardState,
    /// The last entry that the tree file contains.
    pub applied: EntryId,
    /// The entries after that one.
    pub entries: Vec<Entry>,
}

/// Records the end of the log in `log` for the store in `store`. Nothing may write to the log from
/// now on, before the record is removed. Returns false if there is no log of this store that continues
/// its tree file.
pub fn record(store: &dyn Disk, log: &dyn Disk, identity: &Identity) -> Result<bool, StartError> {
    record_within(store, None, log, identity, BYTES_MAX)
}

/// Like [`record`], but fails if the record would have more than `bytes_max` bytes. It takes twice its size in memory,
/// both now and at the next start. If the tree file is open, pass it as `open_tree`: the process may lack the
/// address space for a second map.
pub fn record_within(
    store: &dyn Disk,
    open_tree: Option<&TreeHandle>,
    log: &dyn Disk,
    identity: &Identity,
    bytes_max: usize,
) -> Result<bool, StartError> {
    let bytes_max = bytes_max.min(BYTES_MAX);
    let mut is_complete = true;
    let eviction = Eviction {
        bytes_max,
        visit: &mut |_| is_complete = false,
    };
    let Some(record) = StopRecord::of_log_with(
        log,
        identity,
        applied_index(store, open_tree)?,
        Some(eviction),
    )?
    else {
        return Ok(false);
    };
    let bytes = is_complete.then(|| record.encode());
    let bytes = bytes
        .filter(|bytes| bytes.len() <= bytes_max)
        .ok_or_else(|| {
            StartError::Storage(format!(
                "the log has more than {} MiB of entries that the tree file lacks",
                bytes_max / MIB
            ))
        })?;
    store.write_small(STOP_RECORD, &bytes)?;
    Ok(true)
}

/// Returns the index of the last entry that the tree file contains.
fn applied_index(store: &dyn Disk, open_tree: Option<&TreeHandle>) -> Result<u64, StartError> {
    let user_data = match open_tree {
        Some(tree) => tree.durable_user_data()?,
        None => tree::read_user_data(store, TREE)?,
    };
    let meta = Meta::decode(&user_data).map_err(Failure::from)?;
    Ok(meta.applied_index)
}

impl StopRecord {
    /// Reads the record of a store, if it has one. A record that does not continue the tree file is left
    /// over from an older copy of the directory, and does not count.
    pub fn read(store: &dyn Disk, identity: &Identity) -> Result<Option<StopRecord>, StartError> {
        let Some(bytes) = store.read_small(STOP_RECORD, BYTES_MAX)? else {
            return Ok(None);
        };
        let record = StopRecord::decode(&bytes).ok_or_else(|| {
            StartError::Storage(format!(
                "the file '{STOP_RECORD}' in the directory 'member' is damaged, or a newer release \
                 has written it; if --wal-dir has the log with which the server stopped, delete the \
                 file"
            ))
        })?;
        let indexes = record.applied.index..=record.last_index();
        // Opening the store reports a tree file that cannot be read.
        let fits = applied_index(store, None).map_or(true, |applied| indexes.contains(&applied));
        Ok((fits && record.log_id == identity.log_id).then_some(record))
    }

    /// Returns the end of a log after the entry `applied`; `None` if it is empty, belongs to another
    /// store, or lacks that entry.
    pub fn of_log(
        log: &dyn Disk,
        identity: &Identity,
        applied: u64,
    ) -> Result<Option<StopRecord>, LogError> {
        StopRecord::of_log_with(log, identity, applied, None)
    }

    /// The result lacks the entries that `eviction` has received.
    fn of_log_with(
        log: &dyn Disk,
        identity: &Identity,
        applied: u64,
        eviction: Option<Eviction<'_>>,
    ) -> Result<Option<StopRecord>, LogError> {
        let options = LogOptions {
            applied_index: applied,
            // The second argument is a seed that only new segments use.
            ..LogOptions::new(identity.segment_id(), 0)
        };
        let found = match log::read_with(log, &options, eviction) {
            Err(LogError::Foreign { .. }) => None,
            found => found?,
        };
        let found = found.filter(|found| found.last_index >= applied.max(1));
        Ok(found.and_then(|found| {
            Some(StopRecord {
                log_id: identity.log_id,
                hard_state: found.hard_state,
                applied: EntryId {
                    index: applied,
                    term: found.terms.term(applied)?,
                },
                entries: found.entries,
            })
        }))
    }

    /// Returns whether `log` holds the log with which the server stopped, undamaged.
    pub fn is_end_of(&self, log: &dyn Disk, identity: &Identity) -> Result<bool, StartError> {
        // The log may be much longer than the record, so its entries are compared while they are read.
        let (mut expected, mut is_equal) = (self.entries.iter(), true);
        let eviction = Eviction {
            bytes_max: 0,
            visit: &mut |entry| is_equal &= expected.next() == Some(&entry),
        };
        match StopRecord::of_log_with(log, identity, self.applied.index, Some(eviction)) {
            Ok(found) => Ok(found.is_some_and(|rest| {
                (rest.log_id, rest.hard_state, rest.applied)
                    == (self.log_id, self.hard_state, self.applied)
                    && is_equal
                    && expected.eq(&rest.entries)
            })),
            Err(LogError::Disk(error)) => Err(error.into()),
            Err(_) => Ok(false),
        }
    }

    /// Returns whether `log` is this store's own, and has gone on since the record was written.
    pub fn is_behind(&self, log: &dyn Disk, identity: &Identity) -> bool {
        let options = LogOptions {
            applied_index: u64::MAX,
            ..LogOptions::new(identity.segment_id(), 0)
        };
        let recorded = (self.hard_state.term, self.hard_state.vote != 0);
        log::read(log, &options)
            .ok()
            .flatten()
            .is_some_and(|found| {
                let state = (found.hard_state.term, found.hard_state.vote != 0);
                (state, found.last_index) > (recorded, self.last_index())
            })
    }

    /// Makes an empty log end as recorded.
    pub fn write_to(&self, log: &mut LogWriter) -> Result<(), LogError> {
        if self.applied.index > 0 {
            let hard_state = HardState {
                commit: self.hard_state.commit.min(self.applied.index),
                ..self.hard_state
            };
            log.reset(&hard_state, self.applied)?;
        }
        let entries = self.entries.iter().map(Entry::as_ref);
        log.append(Some(&self.hard_state), entries)
    }

    /// Returns the index of the last entry.
    pub fn last_index(&self) -> u64 {
        self.applied.index + self.entries.len() as u64
    }

    fn encode(&self) -> Vec<u8> {
        let mut bytes = [&MAGIC[..], &VERSION.to_le_bytes()].concat();
        let state = self.hard_state;
        let applied = self.applied;
        let numbers = [self.log_id, state.term, state.vote, state.commit];
        for number in numbers.into_iter().chain([applied.index, applied.term]) {
            bytes.extend_from_slice(&number.to_le_bytes());
        }
        for entry in &self.entries {
            bytes.extend_from_slice(&entry.term.to_le_bytes());
            bytes.push(entry.kind);
            for part in [&entry.data, &entry.context] {
                bytes.extend_from_slice(&(part.len() as u32).to_le_bytes());
                bytes.extend_from_slice(part);
            }
        }
        let crc = crc32fast::hash(&bytes);
        bytes.extend_from_slice(&crc.to_le_bytes());
        bytes
    }

    /// Returns `None` unless the bytes are a record that a log accepts.
    fn decode(bytes: &[u8]) -> Option<StopRecord> {
        let (mut rest, crc) = bytes.split_last_chunk()?;
        let is_whole = crc32fast::hash(rest).to_le_bytes() == *crc;
        let rest = &mut rest;
        if !is_whole || take(rest)? != MAGIC || take(rest)? != VERSION.to_le_bytes() {
            return None;
        }
        let mut number = || take(rest).map(u64::from_le_bytes);
        let mut record = StopRecord {
            log_id: number()?,
            hard_state: HardState {
                term: number()?,
                vote: number()?,
                commit: number()?,
            },
            applied: EntryId {
                index: number().filter(|index| *index <= u64::MAX / 2)?,
                term: number()?,
            },
            entries: Vec::new(),
        };
        let mut term = record.applied.term;
        while !rest.is_empty() {
            term = Some(u64::from_le_bytes(take(rest)?)).filter(|next| *next >= term)?;
            record.entries.push(Entry {
                index: record.last_index() + 1,
                term,
                kind: u8::from_le_bytes(take(rest)?),
                data: take_with_length(rest)?,
                context: take_with_length(rest)?,
            });
        }
        (record.hard_state.commit <= record.last_index()).then_some(record)
    }
}

fn take<const N: usize>(rest: &mut &[u8]) -> Option<[u8; N]> {
    rest.split_off(..N)?.try_into().ok()
}

fn take_with_length(rest: &mut &[u8]) -> Option<Vec<u8>> {
    let length = u32::from_le_bytes(take(rest)?);
    rest.split_off(..length as usize).map(<[u8]>::to_vec)
}

#[cfg(test)]
mod tests {
    use super::*;
    use quoin_storage::disk::sim::SimDisk;
    use std::sync::Arc;

    fn example(applied: EntryId) -> StopRecord {
        StopRecord {
            log_id: 4,
            hard_state: HardState {
                term: 3,
                vote: 2,
                commit: applied.index + 1,
            },
            applied,
            entries: vec![Entry {
                index: applied.index + 1,
                term: 3,
                kind: 2,
                data: b"data".to_vec(),
                context: b"c".to_vec(),
            }],
        }
    }

    fn identity() -> Identity {
        Identity {
            cluster_id: 1,
            member_id: 2,
            log_id: 4,
            renewed_log_id: 5,
            restored_state: 0,
            initialized: true,
        }
    }

    fn new_log(disk: &SimDisk) -> LogWriter {
        let options = LogOptions {
            segment_bytes: 64 << 10,
            ..LogOptions::new(identity().segment_id(), 6)
        };
        LogWriter::open(Arc::new(disk.clone()), options).unwrap().0
    }

    #[test]
    fn a_record_is_written_whole_or_not_at_all() {
        let disk = SimDisk::new(1);
        let options = tree::TreeOptions {
            reserve_file_bytes: 0,
            ..tree::TreeOptions::default()
        };
        drop(tree::open(Arc::new(disk.clone()), TREE, options).unwrap());
        let mut record = example(EntryId::default());
        let entry = |index| Entry {
            index,
            term: 3,
            kind: 0,
            data: vec![1; 4_000],
            context: Vec::new(),
        };
        record.entries = (1..=10).map(entry).collect();
        record.hard_state.commit = 10;
        record.write_to(&mut new_log(&disk)).unwrap();

        let bytes = record.encode().len();
        for too_few in [0, bytes / 2, bytes - 1] {
            let error = record_within(&disk, None, &disk, &identity(), too_few).unwrap_err();
            assert!(
                error.to_string().contains("the log has more than"),
                "{error}"
            );
            assert_eq!(StopRecord::read(&disk, &identity()).unwrap(), None);
        }
        assert!(record_within(&disk, None, &disk, &identity(), 2 * bytes).unwrap());
        assert_eq!(StopRecord::read(&disk, &identity()).unwrap(), Some(record));
    }

    #[test]
    fn the_format_of_a_stop_record_is_what_it_was() {
        let record = example(EntryId { index: 7, term: 1 });
        let mut expected = b"quoinend\x01\0\0\0".to_vec();
        for number in [4u64, 3, 2, 8, 7, 1, 3] {
            expected.extend_from_slice(&number.to_le_bytes());
        }
        expected.extend_from_slice(b"\x02\x04\0\0\0data\x01\0\0\0c");
        expected.extend_from_slice(&crc32fast::hash(&expected).to_le_bytes());
        assert_eq!(record.encode(), expected);
        assert_eq!(StopRecord::decode(&expected), Some(record));
        for bit in 0..expected.len() * 8 {
            let mut flipped = expected.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(StopRecord::decode(&flipped), None, "bit {bit}");
            assert_eq!(StopRecord::decode(&expected[..bit / 8]), None);
        }
    }

    #[test]
    fn a_new_log_has_the_vote_and_the_entries_that_the_tree_lacks() {
        let identity = identity();
        for applied in [EntryId::default(), EntryId { index: 7, term: 1 }] {
            let (record, disk) = (example(applied), SimDisk::new(1));
            let mut log = new_log(&disk);
            assert!(!record.is_end_of(&disk, &identity).unwrap());
            record.write_to(&mut log).unwrap();
            assert!(record.is_end_of(&disk, &identity).unwrap());
            assert!(!record.is_behind(&disk, &identity));
            let later_term = HardState {
                term: 4,
                ..record.hard_state
            };
            log.append(Some(&later_term), std::iter::empty()).unwrap();
            assert!(record.is_behind(&disk, &identity));
            assert!(!record.is_end_of(&disk, &identity).unwrap());
        }
    }
}
