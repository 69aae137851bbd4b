//! The thread that does the long jobs of the log: it creates segments, and reads old entries.

use crate::runtime::channels::messages::{LogJob, LogTask, ReadJob, WorkerInput};
use crate::runtime::channels::queue::{Receiver, Sender};
use quoin_node::messages::{LogEntry, ReplicaInput};
use quoin_storage::log::{LogError, Spare, SpareJob};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// How many bytes the log may write to a segment before the creation of the next one has to keep
/// ahead of it. This is enough for the writes between a change of the segment and the first zeros.
const HEAD_START: u64 = 512 << 10;
/// The pause after each 64 KiB of zeros, if the log fills the current segment half as fast as this
/// thread creates the next one.
const SHORT_PAUSE: Duration = Duration::from_millis(2);
/// The same if the log fills the current segment more slowly. A segment is complete after some eight
/// seconds at the latest.
const LONG_PAUSE: Duration = Duration::from_millis(16);

/// The thread and its queues.
pub struct LogJobsThread {
    pub jobs: Receiver<LogJob>,
    /// Receives the new segments.
    pub log: Sender<LogTask>,
    /// Receives the old entries.
    pub replica: Sender<WorkerInput>,
    /// How much of the log's current segment is in use, in bytes.
    pub segment_bytes_used: Arc<AtomicU64>,
}

impl LogJobsThread {
    /// Runs for the life of the process.
    pub fn run(self) {
        let mut waiting = Vec::new();
        loop {
            if waiting.is_empty() {
                self.jobs.wait_take(&mut waiting, None);
            }
            match waiting.remove(0) {
                LogJob::Spare(job) => {
                    let made = self.create_segment(job, &mut waiting);
                    self.log.send(LogTask::Spare(made));
                }
                LogJob::Read(job) => {
                    let input = ReplicaInput::EntriesRead(read_entries(job));
                    self.replica.send(WorkerInput::Replica(input));
                }
            }
        }
    }

    /// Creates a segment with pauses, because each sync of the log waits for the zeros that are
    /// being written. There are no pauses while another job waits, or while the log may soon need the
    /// segment.
    fn create_segment(&self, job: SpareJob, waiting: &mut Vec<LogJob>) -> Result<Spare, LogError> {
        job.run_paced(&mut |zeroed| {
            let used = self.segment_bytes_used.load(Ordering::Relaxed);
            match pause(used, zeroed) {
                Some(pause) if waiting.is_empty() => {
                    self.jobs.wait_take(waiting, Some(pause));
                    false
                }
                _ => true,
            }
        })
    }
}

/// Returns the pause before the next write to a new segment, of which `zeroed` bytes are written, if
/// the log has used `used` bytes of the current one. Returns `None` if the new segment has to be
/// completed without pauses: if the current one were full first, all writes would have to wait.
fn pause(used: u64, zeroed: u64) -> Option<Duration> {
    match used.saturating_sub(zeroed / 2) {
        0 => Some(LONG_PAUSE),
        1..=HEAD_START => Some(SHORT_PAUSE),
        _ => None,
    }
}

fn read_entries(job: ReadJob) -> Option<Vec<LogEntry>> {
    match job.run() {
        Ok(entries) => Some(entries.into_iter().map(LogEntry::from).collect()),
        Err(error) => {
            crate::log_error!(
                "old entries that another member needs cannot be read: {error}; this server hands \
                 over its leadership (quoin explain 'The data is damaged')"
            );
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use super::pause;

    const SEGMENT_BYTES: u64 = 32 << 20;

    /// Creates a segment while the log makes this number of small writes in each millisecond. Returns
    /// how much of its current segment the log has used by then, and whether the creation had to
    /// hurry.
    fn create_beside(writes: u64) -> (u64, bool) {
        let (mut used, mut zeroed, mut hurried) = (0, 0, false);
        while zeroed < SEGMENT_BYTES {
            // The disk writes a MiB in two milliseconds.
            let (bytes, ms) = match pause(used, zeroed) {
                Some(pause) => (64 << 10, pause.as_millis() as u64),
                None => (1 << 20, 2),
            };
            zeroed += bytes;
            used += ms * writes * 4096;
            hurried |= bytes > 64 << 10;
        }
        (used, hurried)
    }

    #[test]
    fn the_next_segment_is_complete_before_the_current_one_is_full() {
        assert!(!create_beside(3).1, "few writes leave enough time");
        for writes in [5, 10, 20, 50] {
            let (used, hurried) = create_beside(writes);
            assert!(hurried && used < SEGMENT_BYTES, "{writes}: {used}");
        }
    }
}
