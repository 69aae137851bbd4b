//! The checkpoint thread: writes the tree file, and yields to the log at the disk.
//!
//! It writes in small pieces. Newer kernels cache the data of one write, or of one automatic read-ahead, as
//! one folio of up to several megabytes, and every later write of a single page then walks over all blocks of
//! that folio. The storage's ignored tests `page_cache` and `log_syncs` measure this, and the delay of the
//! log's syncs.
//!
//! It uses `pwrite`, because io_uring passes each write into the page cache to a kernel thread, which takes
//! more CPU time. The cost is that a process cannot exit during such a call. If a server is killed while its
//! disk hangs, its connections may stay open, and others notice the failure only by their timeouts.

use crate::logger;
use crate::runtime::audit::queue::AuditQueue;
use crate::runtime::channels::messages::{CheckpointJob, WorkerInput};
use crate::runtime::channels::queue::{Receiver, Sender};
use crate::runtime::machine::background_io::{BackgroundIo, TimeAvailable};
use crate::runtime::machine::{memory, os};
use crate::runtime::observability::metrics::Metrics;
use quoin_replica::CheckpointConfig;
use quoin_replica::messages::ReplicaInput;
use quoin_state::limits;
use quoin_storage::tree::TreeHandle;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The longest that a checkpoint yields to the log. A restart replays the entries of that time.
const DURATION_MAX: Duration = Duration::from_secs(180);

/// The log may grow by this many bytes during any checkpoint, however small.
const LOG_GROWTH_IGNORED: u64 = 4 << 20;
/// It may also grow by this multiple of the checkpoint's size. On a slow volume, a steady load reaches a few times that
/// size while the checkpoint yields.
const LOG_GROWTH_FACTOR: u64 = 8;

/// With fewer bytes of changed pages, the prepared memory is checked only after [`IDLE_PAUSE`].
const IDLE_BYTES: u64 = 1 << 20;
const IDLE_PAUSE: Duration = Duration::from_millis(250);

/// The thread and its queues.
pub struct CheckpointThread {
    pub jobs: Receiver<Box<CheckpointJob>>,
    pub tree: TreeHandle,
    /// The replica, to which finished checkpoints are reported.
    pub replica: Sender<WorkerInput>,
    pub metrics: Arc<Metrics>,
    pub io: BackgroundIo,
    pub audit: Option<Arc<AuditQueue>>,
}

impl CheckpointThread {
    /// Runs for the life of the process.
    pub fn run(self) {
        // On busy cores, a low priority would make writers wait for a checkpoint that hardly runs.
        os::lower_io_priority();
        let mut jobs = Vec::new();
        let mut last_began = Instant::now();
        let mut last_log_bytes = 0;
        loop {
            let was_short = self.tree.prepare_memory();
            let wait = if self.metrics.replica().dirty_bytes < IDLE_BYTES && !was_short {
                IDLE_PAUSE
            } else {
                Duration::from_millis(limits::TICK_MS)
            };
            self.jobs.wait_take(&mut jobs, Some(wait));
            for job in jobs.drain(..) {
                let log_bytes = self.metrics.log.bytes.get();
                let load = Load {
                    elapsed: std::mem::replace(&mut last_began, Instant::now()).elapsed(),
                    log_bytes: log_bytes - std::mem::replace(&mut last_log_bytes, log_bytes),
                };
                // What a checkpoint contains is not replayed, so its records could not be made again.
                if let Some(audit) = &self.audit {
                    audit.flush();
                }
                self.write(*job, &load);
            }
        }
    }

    fn write(&self, job: CheckpointJob, load: &Load) {
        let bytes = job.bytes();
        let started = Instant::now();
        let free_bytes = memory::plan(1).dirty_bytes_pause.saturating_sub(bytes);
        let is_urgent = |progress| {
            self.tree.prepare_memory();
            let replica = self.metrics.replica();
            let new_bytes = replica.dirty_bytes.saturating_sub(bytes);
            replica.waits_for_checkpoint
                || replica.is_checkpoint_awaited
                || is_behind(progress, new_bytes, free_bytes)
                || holds_up_log(progress, bytes, replica.log_growth)
        };
        match self
            .io
            .write_checkpoint(job, load.time_available(free_bytes), is_urgent)
        {
            Ok(done) => {
                let took = started.elapsed();
                let millis = took.as_millis();
                let counters = &self.metrics.checkpoint;
                counters
                    .durations
                    .record(took.as_nanos().try_into().unwrap_or(u64::MAX));
                counters.bytes.add(bytes);
                if done.durable() {
                    crate::log_debug!("checkpoint of {bytes} bytes written in {millis} ms");
                } else {
                    crate::log_error!(
                        "the disk is full: a checkpoint of {bytes} bytes could not be written \
                         (quoin explain 'The disk is full')"
                    );
                }
                // If this is lost, the next checkpoint measures again.
                if let Ok(bytes) = self.tree.page_file().free_bytes() {
                    let _ = self
                        .replica
                        .try_send(WorkerInput::Replica(ReplicaInput::FreeSpace(bytes)));
                }
                let input = ReplicaInput::Checkpointed(Box::new(done));
                self.replica.send(WorkerInput::Replica(input));
            }
            Err(error) => logger::fatal(format_args!(
                "a checkpoint could not be written: {error}; the log contains all data, and a \
                 restart recovers it (quoin explain 'The disk fails')"
            )),
        }
    }
}

/// The writes between the beginnings of two checkpoints.
struct Load {
    elapsed: Duration,
    log_bytes: u64,
}

impl Load {
    /// Returns the time for the next checkpoint if this load continues, and has `free_bytes` for dirty pages.
    fn time_available(&self, free_bytes: u64) -> TimeAvailable {
        let interval = Duration::from_nanos(CheckpointConfig::default().interval_ns);
        let wanted = self.elapsed.min(interval) * 3 / 4;
        // New entries may take a sixth of that memory, because the pages are larger.
        let factor = free_bytes as f64 / 6.0 / self.log_bytes.max(1) as f64;
        TimeAvailable {
            wanted,
            longest: self.elapsed.mul_f64(factor).clamp(wanted, DURATION_MAX),
        }
    }
}

/// Returns whether a checkpoint must not pause, because dirty pages or the log grow too fast. It should end before
/// their `new_bytes` take half of those that were free. The first eighth is for bursts.
fn is_behind(progress: f64, new_bytes: u64, free_bytes: u64) -> bool {
    new_bytes as f64 > free_bytes as f64 * (1.0 + 3.0 * progress) / 8.0
}

/// Returns whether a checkpoint of `bytes` must not pause, because the log can be truncated only after it. One that is
/// far smaller than the log's growth would save the disk little by pausing.
fn holds_up_log(progress: f64, bytes: u64, log_growth: u64) -> bool {
    log_growth > (LOG_GROWTH_FACTOR * bytes).max(LOG_GROWTH_IGNORED)
        || is_behind(progress, log_growth, CheckpointConfig::default().log_bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    const FREE_BYTES: u64 = 48 << 20;

    #[test]
    fn a_checkpoint_hurries_when_writes_are_about_to_overtake_it() {
        for (progress, mib) in [(0.0, 6), (0.5, 15), (1.0, 24)] {
            assert!(!is_behind(progress, mib << 20, FREE_BYTES));
            assert!(is_behind(progress, (mib + 1) << 20, FREE_BYTES));
        }
    }

    #[test]
    fn a_small_checkpoint_tolerates_less_growth_of_the_log() {
        for (checkpoint_mib, log_mib) in [(0, 4), (2, 16), (100, 32)] {
            assert!(!holds_up_log(1.0, checkpoint_mib << 20, log_mib << 20));
            assert!(holds_up_log(1.0, checkpoint_mib << 20, (log_mib + 1) << 20));
        }
    }

    #[test]
    fn a_checkpoint_yields_for_as_long_as_the_memory_lasts() {
        for (elapsed_ms, log_mib, expected_ms) in [
            (5_000, 1, [3_750, 40_000]),
            (100, 32, [75, 75]),
            (86_400_000, 0, [3_750, 180_000]),
        ] {
            let load = Load {
                elapsed: Duration::from_millis(elapsed_ms),
                log_bytes: log_mib << 20,
            };
            let time = load.time_available(FREE_BYTES);
            assert_eq!(
                [time.wanted, time.longest],
                expected_ms.map(Duration::from_millis)
            );
        }
    }
}
