//! Appends to the log.

mod open;
mod read;
mod truncation;

pub use open::Recovered;
pub use read::ReadJob;

use super::api::{EntryId, EntryRef, HardState, LogError, LogOptions, SegmentNumber};
use super::batch::Batch;
use super::format::{
    BATCH_BYTES_MAX, BATCH_HEADER, FIRST_BATCH, HEADER_COPIES, Position, STATE_BODY, SegmentHeader,
    State, record_bytes, round_up,
};
use super::segments::{Segment, SegmentFile, Spare, SpareJob};
use super::terms::Terms;
use crate::disk::{AlignedBuf, BLOCK_SIZE, Disk};
use std::collections::VecDeque;
use std::sync::Arc;

/// The hard state and the last entry of the log after a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
struct LogEnd {
    hard_state: HardState,
    last: EntryId,
}

/// Writes the log: one durable write at a time, each in the blocks after the previous one.
///
/// After a failed write, the writer refuses all further calls. It continues after
/// [`LogError::NoSpace`], and after a failure to create or remove a spare segment.
pub struct LogWriter {
    disk: Arc<dyn Disk>,
    options: LogOptions,
    /// The segment that is being written.
    active: Segment,
    /// Full segments that are still needed, oldest first.
    sealed: VecDeque<Segment>,
    /// Whether the newest batch has records, and nothing on disk proves yet that it was durable.
    unconfirmed: bool,
    /// Files for future segments.
    free: Vec<SegmentFile>,
    /// Whether a spare segment is being created on another thread.
    spare_pending: bool,
    /// The number in the name of the next file. Invariant: greater than the numbers of all files,
    /// including a spare that is being created.
    next_slot: u32,
    /// The state that is durable.
    durable: LogEnd,
    /// The state that will be durable after the next flush.
    staged: LogEnd,
    /// The terms of all entries, including staged ones. Their base is the truncation point.
    terms: Terms,
    batch: Batch,
    /// The highest index in `batch`.
    batch_max_index: u64,
    failed: bool,
}

impl LogWriter {
    /// Removes free files whose size differs from that of new segments, and those beyond the limit.
    fn remove_surplus_segments(&mut self) -> Result<(), LogError> {
        let mut removed = false;
        let mut kept = Vec::new();
        for file in std::mem::take(&mut self.free) {
            if file.bytes == self.options.segment_bytes
                && kept.len() < self.options.free_segments_max
            {
                kept.push(file);
            } else {
                self.disk.remove(&file.name)?;
                removed = true;
            }
        }
        self.free = kept;
        if removed {
            self.disk.sync_dir()?;
        }
        Ok(())
    }

    /// Stages and flushes in one call. On return everything is durable.
    pub fn append<'a>(
        &mut self,
        hard_state: Option<&HardState>,
        entries: impl Iterator<Item = EntryRef<'a>> + Clone,
    ) -> Result<(), LogError> {
        self.stage(hard_state, entries)?;
        self.flush()
    }

    /// Adds a hard state and entries to the next durable write.
    ///
    /// The entries must be consecutive. If the first is not the next one of the log, the new
    /// entries replace the log's entries from that index on. Only entries that are not truncated
    /// can be replaced, and the committed index must lie inside the log; violating this is a bug in
    /// the caller, and panics.
    ///
    /// Everything staged in one call becomes durable together or not at all, unless it is larger
    /// than a batch. If records staged earlier leave too little space, they are flushed first.
    /// After [`LogError::NoSpace`] or [`LogError::TooLarge`] nothing of this call is staged, with
    /// one exception: the first part of a call larger than a batch may be staged or even durable.
    /// The call may be repeated.
    pub fn stage<'a>(
        &mut self,
        hard_state: Option<&HardState>,
        entries: impl Iterator<Item = EntryRef<'a>> + Clone,
    ) -> Result<(), LogError> {
        self.check_open()?;
        let batch_max = self.batch_bytes_max();
        let entry_max = self.entry_bytes_max();
        let mut needed = hard_state.map_or(0, |_| record_bytes(STATE_BODY));
        for entry in entries.clone() {
            let bytes = entry.data.len().saturating_add(entry.context.len());
            if bytes > entry_max {
                return Err(LogError::TooLarge {
                    bytes,
                    max: entry_max,
                });
            }
            needed = needed.saturating_add(record_bytes(bytes));
        }
        if needed == 0 {
            return Ok(());
        }
        if self.batch.used().saturating_add(needed) > batch_max {
            self.flush()?;
        }
        if BATCH_HEADER.saturating_add(needed) > batch_max {
            return self.stage_in_parts(hard_state, entries);
        }
        if let Some(hard_state) = hard_state {
            self.push_state(*hard_state);
        }
        for entry in entries {
            self.push_entry(&entry);
        }
        self.check_commit();
        Ok(())
    }

    /// Stages entries that need more than one batch. A crash between two batches keeps only the
    /// first ones, so the committed index must not refer to entries that are not written yet.
    fn stage_in_parts<'a>(
        &mut self,
        hard_state: Option<&HardState>,
        mut entries: impl Iterator<Item = EntryRef<'a>> + Clone,
    ) -> Result<(), LogError> {
        if let Some(first) = entries.clone().next()
            && let Some(hard_state) = hard_state
        {
            self.push_state(HardState {
                commit: hard_state.commit.min(first.index.saturating_sub(1)),
                ..*hard_state
            });
        }
        let reserve = record_bytes(STATE_BODY);
        entries.try_for_each(|entry| {
            let bytes = record_bytes(entry.data.len() + entry.context.len());
            if self.batch.used() + bytes + reserve > self.batch_bytes_max() {
                self.flush()?;
            }
            self.push_entry(&entry);
            Ok::<(), LogError>(())
        })?;
        if let Some(hard_state) = hard_state {
            self.push_state(*hard_state);
        }
        self.check_commit();
        Ok(())
    }

    fn push_state(&mut self, hard_state: HardState) {
        self.batch.push_state(&State {
            hard_state,
            truncation: self.terms.base(),
            oldest: self.oldest(),
            reset: false,
        });
        self.staged.hard_state = hard_state;
    }

    fn push_entry(&mut self, entry: &EntryRef<'_>) {
        assert!(
            entry.index <= self.staged.last.index + 1 && entry.index > self.terms.base().index,
            "entry {} neither follows {} nor replaces one after the truncation point {}",
            entry.index,
            self.staged.last.index,
            self.terms.base().index
        );
        self.batch.push_entry(entry);
        self.batch_max_index = self.batch_max_index.max(entry.index);
        self.staged.last = entry.id();
        self.terms.push(self.staged.last);
    }

    fn check_commit(&self) {
        let commit = self.staged.hard_state.commit;
        let last = self.staged.last.index;
        assert!(
            commit <= last,
            "commit index {commit} lies beyond the log's end {last}"
        );
    }

    /// Writes what is staged, in one durable write. Does nothing if nothing is staged.
    pub fn flush(&mut self) -> Result<(), LogError> {
        self.check_open()?;
        if self.batch.is_empty() {
            return Ok(());
        }
        if self.bytes_left() < round_up(self.batch.used()) as u64 {
            self.rotate()?;
        }
        self.write_batch(self.oldest())
    }

    /// Writes the staged batch to the active segment, which must have enough space.
    fn write_batch(&mut self, oldest: SegmentNumber) -> Result<(), LogError> {
        self.batch.set_truncation(self.terms.base(), oldest);
        let active = &mut self.active;
        let watermark = Position::new(active.header.sequence, active.end);
        let blocks = self
            .batch
            .seal(active.header.checksum(), active.end, watermark);
        let end = active.end + blocks.len() as u64;
        assert!(
            end <= active.file.bytes,
            "a batch ends at {end}, beyond its segment"
        );
        if let Err(error) = active.file.file.write_durable(active.end, blocks) {
            self.failed = true;
            return Err(LogError::Disk(error));
        }
        active.add_batch(self.batch.used(), self.batch_max_index);
        assert_eq!(active.end, end, "a batch is padded to whole blocks");
        self.unconfirmed = !self.batch.is_empty();
        self.durable = self.staged;
        self.batch.clear();
        self.batch_max_index = 0;
        Ok(())
    }

    /// Confirms on disk that the newest write was durable, unless that is recorded already; returns
    /// whether something was written. Call it when there is nothing else to write: until then,
    /// corruption of that write cannot be distinguished from a write torn by a crash.
    pub fn confirm_last_write(&mut self) -> Result<bool, LogError> {
        self.check_open()?;
        if !self.unconfirmed || !self.batch.is_empty() {
            return Ok(false);
        }
        if self.bytes_left() >= BLOCK_SIZE as u64 {
            // Writes a batch without records, only for its watermark.
            self.write_batch(self.oldest())?;
            return Ok(true);
        }
        // The segment is full, so the header of the next one confirms the write.
        if self.free.is_empty() {
            return Ok(false);
        }
        self.rotate()?;
        Ok(true)
    }

    /// Returns a job that creates a spare segment, if there is none and none is being created.
    pub fn spare(&mut self) -> Option<SpareJob> {
        if !self.free.is_empty() || self.spare_pending || self.failed {
            return None;
        }
        self.spare_pending = true;
        Some(self.new_segment())
    }

    /// Accepts the result of a [`SpareJob`]. [`LogError::NoSpace`] is returned unchanged: the log
    /// continues until its segment is full, and [`LogWriter::spare`] returns another job.
    pub fn add_spare(&mut self, made: Result<Spare, LogError>) -> Result<(), LogError> {
        self.spare_pending = false;
        let file = made?.file;
        assert!(
            file.slot < self.next_slot,
            "slot {} was not assigned",
            file.slot
        );
        self.free.push(file);
        Ok(())
    }

    /// Returns the number of bytes that a recovery would have to read now.
    pub fn live_bytes(&self) -> u64 {
        let sealed: u64 = self.sealed.iter().map(|sealed| sealed.file.bytes).sum();
        sealed + self.active.end
    }

    /// Returns how much of the segment that is being written is in use, in bytes. Each write uses
    /// whole blocks, however small it is.
    pub fn segment_bytes_used(&self) -> u64 {
        self.active.end
    }

    /// Returns the index of the last durable entry; if there is none, that of the truncation point.
    pub fn last_index(&self) -> u64 {
        self.durable.last.index
    }

    /// Returns the largest payload (data and context together) that an entry may have.
    pub fn entry_bytes_max(&self) -> usize {
        let overhead = BATCH_HEADER + 2 * record_bytes(STATE_BODY) + record_bytes(0);
        // Bodies are padded to 8 bytes.
        (self.batch_bytes_max() - overhead) & !7
    }

    /// Returns the file and byte offset of the next batch.
    #[cfg(test)]
    pub(super) fn active_place(&self) -> (String, u64) {
        (self.active.file.name.clone(), self.active.end)
    }

    fn batch_bytes_max(&self) -> usize {
        let bytes_left = self.options.segment_bytes - FIRST_BATCH - BLOCK_SIZE as u64;
        BATCH_BYTES_MAX.min(bytes_left as usize)
    }

    /// Returns the bytes left in the active segment, without the last block, which is reserved for
    /// a truncation.
    fn bytes_left(&self) -> u64 {
        let end = self.active.file.bytes - BLOCK_SIZE as u64;
        end.saturating_sub(self.active.end)
    }

    fn oldest(&self) -> SegmentNumber {
        let oldest = self.sealed.front().map(|sealed| sealed.header.sequence);
        oldest.unwrap_or(self.active.header.sequence)
    }

    /// Returns the free space of the log's file system, in bytes.
    pub fn free_disk_bytes(&self) -> Result<u64, LogError> {
        Ok(self.disk.free_bytes()?)
    }

    fn check_open(&self) -> Result<(), LogError> {
        if self.failed {
            Err(LogError::Poisoned)
        } else {
            Ok(())
        }
    }

    fn new_segment(&mut self) -> SpareJob {
        let job = SpareJob::new(&self.disk, &self.options, self.next_slot);
        self.next_slot += 1;
        job
    }

    /// Continues in the next segment.
    fn rotate(&mut self) -> Result<(), LogError> {
        let file = match self.free.pop() {
            Some(file) => file,
            None => match self.new_segment().run() {
                Ok(spare) => spare.file,
                Err(error) => {
                    self.failed = !matches!(error, LogError::NoSpace);
                    return Err(error);
                }
            },
        };
        let sequence = self.active.header.sequence.next();
        let header = SegmentHeader {
            log_id: self.options.log_id,
            bytes: file.bytes,
            sequence,
            oldest: self.oldest(),
            salt: salt(self.options.seed, sequence),
            slot: file.slot,
            previous_end: u32::try_from(self.active.end).expect("offsets fit 32 bits"),
            last: self.durable.last,
            hard_state: self.durable.hard_state,
            truncation: self.terms.base(),
        };
        match activate(file, header) {
            Ok(active) => {
                let full = std::mem::replace(&mut self.active, active);
                self.sealed.push_back(full);
                // The new header records where the full segment ends.
                self.unconfirmed = false;
                Ok(())
            }
            Err(error) => {
                self.failed = true;
                Err(error)
            }
        }
    }
}

/// Writes the header of a segment. Old contents of the file have another epoch and are ignored.
fn activate(mut file: SegmentFile, header: SegmentHeader) -> Result<Segment, LogError> {
    let mut head = AlignedBuf::new(HEADER_COPIES);
    for copy in head.as_chunks_mut::<BLOCK_SIZE>().0 {
        header.encode(copy);
    }
    file.file.write_durable(0, &head).map_err(LogError::Disk)?;
    Ok(Segment::new(file, header))
}

/// Returns the checksum salt for one use of a segment (splitmix64 of seed and sequence).
fn salt(seed: u64, sequence: SegmentNumber) -> u64 {
    let mut z = seed.wrapping_add(sequence.0.wrapping_mul(0x9e37_79b9_7f4a_7c15));
    z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ (z >> 31)
}
