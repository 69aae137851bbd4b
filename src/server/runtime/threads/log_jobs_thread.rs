//! The thread that does the long jobs of the log: it creates segments, and reads old entries.

use crate::runtime::channels::messages::{LogJob, LogTask, ReadJob, WorkerInput};
use crate::runtime::channels::queue::{Receiver, Sender};
use crate::runtime::machine::background_io::{BackgroundIo, TimeAvailable};
use quoin_replica::consensus::LogEntry;
use quoin_replica::messages::ReplicaInput;
use quoin_storage::disk::IoWork;
use quoin_storage::log::{LogError, Spare, SpareJob};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// How many bytes the log may write to a segment before the creation of the next one has to keep
/// ahead of it. This is enough for the writes between a change of the segment and the first zeros.
const HEAD_START: u64 = 512 << 10;
/// The time for a segment that is not needed soon.
const TIME: TimeAvailable = TimeAvailable {
    wanted: Duration::from_secs(4),
    longest: Duration::from_secs(120),
};

/// The thread and its queues.
pub struct LogJobsThread {
    pub jobs: Receiver<LogJob>,
    /// Receives the new segments.
    pub log: Sender<LogTask>,
    /// Receives the old entries.
    pub replica: Sender<WorkerInput>,
    /// How much of the log's current segment is in use, in bytes.
    pub segment_bytes_used: Arc<AtomicU64>,
    pub io: BackgroundIo,
}

impl LogJobsThread {
    /// Runs for the life of the process.
    pub fn run(self) {
        let mut waiting = Vec::new();
        loop {
            self.jobs.wait_take(&mut waiting, None);
            self.run_jobs(&mut waiting);
        }
    }

    fn run_jobs(&self, jobs: &mut Vec<LogJob>) {
        // A member waits for a read, so it comes first.
        jobs.sort_by_key(|job| matches!(job, LogJob::Spare(_)));
        for job in jobs.drain(..) {
            match job {
                LogJob::Spare(job) => self.log.send(LogTask::Spare(self.create_segment(job))),
                LogJob::Read(job) => {
                    let input = ReplicaInput::EntriesRead(read_entries(job));
                    self.replica.send(WorkerInput::Replica(input));
                }
            }
        }
    }

    /// Creates a segment, and serves reads in the pauses. The log asks for no other segment meanwhile.
    fn create_segment(&self, job: SpareJob) -> Result<Spare, LogError> {
        let work = |bytes| IoWork {
            operations: 1,
            bytes,
        };
        let mut paced = self.io.begin(work(job.bytes()), TIME);
        let mut recorded = 0;
        let mut reads = Vec::new();
        job.run_paced(&mut |zeroed| {
            paced.record(work(zeroed - std::mem::replace(&mut recorded, zeroed)));
            loop {
                let used = self.segment_bytes_used.load(Ordering::Relaxed);
                if is_urgent(used, zeroed) {
                    return true;
                }
                self.jobs.take(&mut reads);
                self.run_jobs(&mut reads);
                let Some(pause) = paced.pause() else {
                    return false;
                };
                self.jobs.wait_take(&mut reads, Some(pause));
                self.run_jobs(&mut reads);
            }
        })
    }
}

/// Returns whether a new segment, of which `zeroed` bytes are written, must not pause if the log has used `used` bytes
/// of the current one. If that were full first, all writes would have to wait.
fn is_urgent(used: u64, zeroed: u64) -> bool {
    used > zeroed / 2 + HEAD_START
}

fn read_entries(job: ReadJob) -> Option<Vec<LogEntry>> {
    match job.run() {
        Ok(entries) => Some(entries.into_iter().map(LogEntry::from).collect()),
        Err(error) => {
            crate::log_error!(
                "old entries cannot be read: {error}; if another member needs them, this server hands \
                 over its leadership (quoin explain 'The data is damaged')"
            );
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use super::is_urgent;

    const SEGMENT_BYTES: u64 = 32 << 20;

    #[test]
    fn the_next_segment_is_complete_in_time_even_if_the_pacer_allows_nothing() {
        for writes_per_ms in [1, 5, 20, 50] {
            let (mut used, mut zeroed) = (0, 0);
            while zeroed < SEGMENT_BYTES {
                // The disk writes a MiB in two milliseconds.
                let (bytes, ms) = if is_urgent(used, zeroed) {
                    (1 << 20, 2)
                } else {
                    (0, 25)
                };
                zeroed += bytes;
                used += ms * writes_per_ms * 4096;
            }
            assert!(used < SEGMENT_BYTES, "{writes_per_ms}: {used}");
        }
    }
}
