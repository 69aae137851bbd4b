//! The work of the log thread: it writes all waiting appends with one durable write.
//!
//! The caller provides the thread, the queue and the clock, and the disk is behind the log's own
//! interface, so the simulator runs the same code.

use crate::consensus::{AppendRequest, LogEntry};
use crate::messages::{LogRetention, ReplicaInput};
use quoin_state::command::{BATCH_HEADER, COMMAND_HEADER};
use quoin_state::limits;
use quoin_storage::log::{ENTRY_BYTES_MAX, LogError, LogSize, LogWriter, ReadJob, Spare, SpareJob};
use std::collections::VecDeque;

/// Bytes of older entries that are read from the log at a time, for slow members and for the replay.
const CATCH_UP_BYTES: usize = 4 * limits::MIB;
/// Like `LOG_FILES_FACTOR`, while a member receives a snapshot, and then catches up: it needs every entry since the
/// snapshot began, or yet another snapshot.
const LOG_FILES_FACTOR_SNAPSHOT: u64 = 64;
/// After this long without work, the log records on disk that its newest write was durable, so that
/// later damage to it is recognized. The record takes as much space as a small write, so it is
/// written only after a pause.
const LOG_QUIET_MS: u64 = 100;
/// How often the log retries while the disk is full.
const LOG_RETRY_MS: u64 = 100;

// An entry that does not fit in the log would end the process.
const _: () = assert!(BATCH_HEADER + COMMAND_HEADER + limits::COMMAND_BYTES_MAX <= ENTRY_BYTES_MAX);
const _: () = assert!(limits::BATCH_BYTES_MAX <= ENTRY_BYTES_MAX);

/// A task for the log thread.
pub enum LogTask {
    /// Make these entries durable, and report the number to the replica.
    Append(AppendRequest),
    /// Drop old entries.
    Truncate {
        /// This member no longer needs the entries up to this index.
        index: u64,
        /// What to keep for other members.
        retention: LogRetention,
    },
    /// Read entries from this index on.
    Read(u64),
    /// A spare segment has been prepared, or could not be.
    Spare(Result<Spare, LogError>),
}

/// The functions that [`LogDriver`] needs from its caller.
pub trait LogHost {
    /// Sends a message to the replica.
    fn notify(&mut self, input: ReplicaInput);
    /// Returns the monotonic time.
    fn now_ns(&mut self) -> u64;
    /// Records that one write made entries with `bytes` of data durable, and how long it took.
    fn wrote(&mut self, bytes: u64, took_ns: u64);
}

/// Appends that are staged and not yet durable.
struct Staged {
    /// The number of the newest append.
    number: u64,
    /// Bytes of data of all staged appends.
    bytes: u64,
}

/// The log and its pending work.
pub struct LogDriver {
    writer: LogWriter,
    /// Appends that are not yet staged.
    waiting: VecDeque<AppendRequest>,
    staged: Option<Staged>,
    /// Entries to be read.
    read: Option<ReadJob>,
    /// This member no longer needs the entries up to this index, but others may.
    unneeded: u64,
    /// Whether the disk records that the newest write was complete; see
    /// [`LogWriter::confirm_last_write`].
    confirmed: bool,
    /// Whether there was no space for a write or for a spare segment. If so, no spare segment is
    /// prepared until the log is truncated, or has had nothing to do for a while.
    full: bool,
    /// The value of the last [`ReplicaInput::LogFull`].
    last_sent_full: bool,
}

impl LogDriver {
    /// Creates a driver for an open log.
    pub fn new(writer: LogWriter) -> LogDriver {
        LogDriver {
            writer,
            waiting: VecDeque::new(),
            staged: None,
            read: None,
            unneeded: 0,
            confirmed: true,
            full: false,
            last_sent_full: false,
        }
    }

    /// Returns the next spare segment to prepare, if one is needed. The caller prepares it while
    /// writes go on, and returns it as [`LogTask::Spare`].
    pub fn spare(&mut self) -> Option<SpareJob> {
        if self.full { None } else { self.writer.spare() }
    }

    /// Returns how much of the current segment is in use, in bytes.
    pub fn segment_bytes_used(&self) -> u64 {
        self.writer.segment_bytes_used()
    }

    /// Returns the job of reading entries, if there is one. The caller runs it while writes go on,
    /// and sends the result to the replica.
    pub fn take_read(&mut self) -> Option<ReadJob> {
        self.read.take()
    }

    /// Returns how long to wait for work before calling [`LogDriver::turn`] without any; `None`
    /// means for ever.
    pub fn wait_timeout_ms(&self) -> Option<u64> {
        if self.full {
            Some(LOG_RETRY_MS)
        } else if self.confirmed {
            None
        } else {
            Some(LOG_QUIET_MS)
        }
    }

    /// Returns whether there was no space, and probably still is none.
    pub fn is_full(&self) -> bool {
        self.full
    }

    /// Returns whether there are appends that could not be made durable.
    pub fn has_unsynced(&self) -> bool {
        self.staged.is_some() || !self.waiting.is_empty()
    }

    /// Does all the work in `work`, which is empty if none arrived in time. A full disk is not an
    /// error: writes that found no space are retried in each turn. After an error nothing more can
    /// be acknowledged, and only a restart can determine what is on the disk.
    pub fn turn(
        &mut self,
        work: &mut Vec<LogTask>,
        host: &mut dyn LogHost,
    ) -> Result<(), LogError> {
        match self.try_turn(work, host) {
            Err(LogError::NoSpace) => {
                self.full = true;
                self.report_full(true, host);
                Ok(())
            }
            other => other,
        }
    }

    fn try_turn(
        &mut self,
        work: &mut Vec<LogTask>,
        host: &mut dyn LogHost,
    ) -> Result<(), LogError> {
        let is_idle = work.is_empty();
        let truncates = |task: &LogTask| matches!(task, LogTask::Truncate { .. });
        // After a pause, or after a truncation, there may be space again.
        if is_idle || work.iter().any(truncates) {
            self.full = false;
        }
        self.accept_tasks(work, host)?;
        self.write_or_free(host)?;
        if is_idle {
            self.confirm()?;
        }
        Ok(())
    }

    /// Queues the appends and the read, and carries out the other tasks.
    fn accept_tasks(
        &mut self,
        work: &mut Vec<LogTask>,
        host: &mut dyn LogHost,
    ) -> Result<(), LogError> {
        let mut truncation = None;
        let mut spare = Ok(());
        for item in work.drain(..) {
            match item {
                LogTask::Append(request) => self.waiting.push_back(request),
                LogTask::Truncate { index, retention } => truncation = Some((index, retention)),
                LogTask::Read(first) => {
                    self.read = Some(self.writer.read(first, CATCH_UP_BYTES));
                }
                LogTask::Spare(made) => spare = self.writer.add_spare(made),
            }
        }
        // Truncate before any write, because that may free the space for it.
        if let Some((index, retention)) = truncation {
            self.unneeded = index;
            if retention.bytes == 0 {
                self.truncate(index, host)?;
            } else {
                self.free_segments(usize::MAX, retention, host)?;
            }
        }
        match spare {
            // The disk has no space for a spare segment, so reuse one that only other members need.
            // If there is none, the log continues until the current segment is full.
            Err(LogError::NoSpace) => {
                let has_freed = self.free_oldest_segment(host)?;
                self.full = !has_freed;
                Ok(())
            }
            other => other,
        }
    }

    /// Frees the oldest segments, at most `max`, of which this member needs no entry, with one
    /// write. The log keeps what `retention` says, or fewer entries if its files would become too
    /// large; see [`limits::LOG_FILES_FACTOR`]. Returns whether a segment was freed.
    fn free_segments(
        &mut self,
        max: usize,
        retention: LogRetention,
        host: &mut dyn LogHost,
    ) -> Result<bool, LogError> {
        let unneeded = self.unneeded;
        let files_kept = self.file_bytes_kept(retention)?;
        let may_free = |&(index, left): &(u64, LogSize)| {
            let is_surplus = left.records >= retention.bytes && index <= retention.stored_by_all;
            index <= unneeded && (is_surplus || left.files >= files_kept)
        };
        let truncations = self.writer.truncations().take(max);
        let Some((index, _)) = truncations.take_while(may_free).last() else {
            return Ok(false);
        };
        self.truncate(index, host)?;
        Ok(true)
    }

    /// Frees the oldest segment, even if other members need it. Returns `false` if this member needs it.
    fn free_oldest_segment(&mut self, host: &mut dyn LogHost) -> Result<bool, LogError> {
        self.free_segments(1, LogRetention::default(), host)
    }

    /// Returns the size of the log's files up to which entries are kept for other members.
    fn file_bytes_kept(&self, retention: LogRetention) -> Result<u64, LogError> {
        let free = self.writer.free_disk_bytes()?;
        let usual = retention.bytes.saturating_mul(limits::LOG_FILES_FACTOR);
        // If the disk is nearly full, the store needs the space more.
        let kept = if free < usual { retention.bytes } else { usual };
        if !retention.follows_snapshot {
            return Ok(kept);
        }
        // A member that installs a snapshot needs all entries that are written meanwhile.
        let wanted = retention.bytes.saturating_mul(LOG_FILES_FACTOR_SNAPSHOT);
        let first_truncation = self.writer.truncations().next();
        let used = first_truncation.map_or(0, |(_, left)| left.files);
        let half_of_space = free.saturating_add(used) / 2;
        Ok(kept.max(wanted.min(half_of_space)))
    }

    fn truncate(&mut self, index: u64, host: &mut dyn LogHost) -> Result<(), LogError> {
        self.writer.truncate_front(index)?;
        host.notify(ReplicaInput::LogTruncated { index });
        Ok(())
    }

    /// Makes all waiting appends durable. If there is no space, frees old segments, one at a time:
    /// new entries are more important than old ones that only another member may need.
    fn write_or_free(&mut self, host: &mut dyn LogHost) -> Result<(), LogError> {
        loop {
            let written = self.write(host);
            let lacks_space = matches!(written, Err(LogError::NoSpace));
            if !lacks_space || !self.free_oldest_segment(host)? {
                return written;
            }
        }
    }

    /// Makes all waiting appends durable, and reports them.
    fn write(&mut self, host: &mut dyn LogHost) -> Result<(), LogError> {
        self.stage_waiting()?;
        let Some(Staged { number, bytes }) = self.staged else {
            return Ok(());
        };
        let began_ns = host.now_ns();
        self.writer.flush()?;
        let took_ns = host.now_ns().saturating_sub(began_ns);
        self.staged = None;
        self.confirmed = false;
        self.report_full(false, host);
        host.notify(ReplicaInput::Persisted { number });
        host.wrote(bytes, took_ns);
        Ok(())
    }

    /// Adds the waiting appends to the next write. An append that fails stays in the queue.
    fn stage_waiting(&mut self) -> Result<(), LogError> {
        while let Some(request) = self.waiting.front() {
            let entries = request.entries.iter().map(LogEntry::as_ref);
            self.writer.stage(request.hard_state.as_ref(), entries)?;
            let earlier_bytes = self.staged.as_ref().map_or(0, |staged| staged.bytes);
            let lengths = request.entries.iter().map(|entry| entry.data.len() as u64);
            self.staged = Some(Staged {
                number: request.number,
                bytes: earlier_bytes + lengths.sum::<u64>(),
            });
            self.waiting.pop_front();
        }
        Ok(())
    }

    /// Confirms the newest write while there is nothing else to do.
    fn confirm(&mut self) -> Result<(), LogError> {
        self.writer.confirm_last_write()?;
        self.confirmed = true;
        Ok(())
    }

    /// Reports to the replica whether an append waits for space, and no old segment can be freed
    /// for it. If so, the replica refuses writes that add data, and makes the checkpoint that a
    /// truncation needs.
    fn report_full(&mut self, full: bool, host: &mut dyn LogHost) {
        if self.last_sent_full != full {
            self.last_sent_full = full;
            host.notify(ReplicaInput::LogFull(full));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use quoin_storage::disk::Disk;
    use quoin_storage::disk::sim::SimDisk;
    use quoin_storage::log::LogOptions;
    use std::sync::Arc;

    const SEGMENT_BYTES: u64 = 64 * 4096;

    /// The number of writes of one block that fit in a segment. Two blocks contain its header, and
    /// the last one is reserved for a truncation.
    const WRITES_PER_SEGMENT: u64 = 61;

    /// Ignores the reports of the log.
    struct Host;

    impl LogHost for Host {
        fn notify(&mut self, _input: ReplicaInput) {}

        fn now_ns(&mut self) -> u64 {
            0
        }

        fn wrote(&mut self, _bytes: u64, _took_ns: u64) {}
    }

    struct Log {
        disk: SimDisk,
        driver: LogDriver,
        /// The index of the last entry.
        last: u64,
        /// The data of each entry.
        data: Bytes,
        /// The result of the last attempt to create a spare segment.
        spare: Option<LogTask>,
        /// The number of such attempts.
        spares: u64,
    }

    impl Log {
        fn new() -> Log {
            let disk = SimDisk::new(1);
            let options = LogOptions {
                segment_bytes: SEGMENT_BYTES,
                ..LogOptions::new(1, 1)
            };
            let opened = LogWriter::open(Arc::new(disk.clone()), options);
            let (writer, _) = opened.expect("there is space for a new log");
            Log {
                disk,
                driver: LogDriver::new(writer),
                last: 0,
                data: Bytes::new(),
                spare: None,
                spares: 0,
            }
        }

        fn turn(&mut self, mut work: Vec<LogTask>) {
            work.extend(self.spare.take());
            let done = self.driver.turn(&mut work, &mut Host);
            done.expect("the disk works");
            let job = self.driver.spare();
            if job.is_some() {
                self.spares += 1;
            }
            self.spare = job.map(|job| LogTask::Spare(job.run()));
        }

        /// Writes entries, one after the other.
        fn write(&mut self, count: u64) {
            for _ in 0..count {
                self.last += 1;
                let entry = LogEntry {
                    index: self.last,
                    term: 1,
                    kind: 0,
                    data: self.data.clone(),
                    context: Bytes::new(),
                };
                self.turn(vec![LogTask::Append(AppendRequest {
                    number: self.last,
                    hard_state: None,
                    entries: vec![entry],
                })]);
            }
        }

        /// Lets the log drop all but `bytes` of its entries, which all other members have.
        fn truncate(&mut self, bytes: u64) {
            self.truncate_to(LogRetention {
                bytes,
                stored_by_all: self.last,
                follows_snapshot: false,
            });
        }

        /// Lets the log drop the entries that it need not keep.
        fn truncate_to(&mut self, retention: LogRetention) {
            let index = self.last;
            self.turn(vec![LogTask::Truncate { index, retention }]);
        }

        /// Lets other applications take all free space.
        fn fill_disk(&mut self) {
            self.disk.set_capacity(self.disk.used_bytes());
            self.spares = 0;
        }

        fn files(&self) -> u64 {
            self.disk.list().expect("the disk works").len() as u64
        }
    }

    #[test]
    fn each_small_write_uses_a_block_of_the_segment() {
        let mut log = Log::new();
        let before = log.driver.segment_bytes_used();
        log.write(10);
        assert_eq!(log.driver.segment_bytes_used(), before + 10 * 4096);
    }

    #[test]
    fn one_write_frees_all_segments_that_are_no_longer_needed() {
        let mut log = Log::new();
        log.write(20 * WRITES_PER_SEGMENT);
        let (files, operations) = (log.files(), log.disk.operations());
        log.truncate(SEGMENT_BYTES);
        // The log also removes the files that it has no use for, and then syncs the directory once.
        let removed = files - log.files();
        assert!(removed > 10, "{removed} of {files} files were removed");
        assert_eq!(log.disk.operations() - operations, 1 + removed + 1);
    }

    #[test]
    fn the_entries_kept_for_others_and_their_files_have_limits() {
        // Each write takes a block of a file, however small it is.
        for (data, segments_kept) in [(0, 17), (3_900, 5)] {
            let mut log = Log::new();
            log.data = vec![0; data].into();
            log.write(40 * WRITES_PER_SEGMENT);
            log.truncate(4 * SEGMENT_BYTES);
            let spare = LogOptions::new(1, 1).free_segments_max as u64;
            assert_eq!(log.files(), segments_kept + spare, "{data} bytes");
        }
    }

    #[test]
    fn entries_that_another_member_lacks_are_kept_until_their_files_are_too_large() {
        for (segments_stored, segments_kept) in [(30, 10), (0, 17)] {
            let mut log = Log::new();
            log.data = vec![0; 3_900].into();
            log.write(40 * WRITES_PER_SEGMENT);
            log.truncate_to(LogRetention {
                bytes: 4 * SEGMENT_BYTES,
                stored_by_all: segments_stored * WRITES_PER_SEGMENT,
                follows_snapshot: false,
            });
            let spare = LogOptions::new(1, 1).free_segments_max as u64;
            assert_eq!(log.files(), segments_kept + spare);
        }
    }

    #[test]
    fn small_entries_kept_for_others_take_less_space_if_the_disk_is_nearly_full() {
        let mut log = Log::new();
        log.write(40 * WRITES_PER_SEGMENT);
        log.disk
            .set_capacity(log.disk.used_bytes() + 8 * SEGMENT_BYTES);
        log.truncate(4 * SEGMENT_BYTES);
        let spare = LogOptions::new(1, 1).free_segments_max as u64;
        assert_eq!(log.files(), 5 + spare);
    }

    #[test]
    fn on_a_full_disk_segments_that_others_need_are_reused_one_at_a_time() {
        let mut log = Log::new();
        log.write(20 * WRITES_PER_SEGMENT);
        log.truncate(u64::MAX);
        log.fill_disk();
        let files = log.files();
        log.write(10 * WRITES_PER_SEGMENT);
        // The truncations take some space in the segments, too.
        assert!((10..=11).contains(&log.spares), "{} attempts", log.spares);
        assert_eq!(log.files(), files);
    }

    #[test]
    fn on_a_full_disk_writes_do_not_each_try_to_create_a_segment() {
        let mut log = Log::new();
        log.fill_disk();
        log.write(WRITES_PER_SEGMENT + 50);
        assert_eq!(log.spares, 1);
        // After a pause, the log tries again, because there may be space.
        log.turn(Vec::new());
        assert_eq!(log.spares, 2);
    }
}
