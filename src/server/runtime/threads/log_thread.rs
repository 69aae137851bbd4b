//! The log thread: makes all waiting appends durable in one write.
//!
//! While a write is in progress, the next batch accumulates in the queue. If requests arrive often,
//! the next write waits a little for more of them: see [`GroupCommit`].

use crate::logger;
use crate::runtime::channels::messages::{LogJob, LogTask, WorkerInput};
use crate::runtime::channels::queue::{Receiver, Sender};
use crate::runtime::machine::background_io::BackgroundIo;
use crate::runtime::machine::background_io::sync_delay::SyncDelay;
use crate::runtime::machine::clock::Clock;
use crate::runtime::observability::metrics::Metrics;
use crate::runtime::threads::commit_interval::CommitInterval;
use crate::runtime::threads::group_commit::GroupCommit;
use quoin_replica::log_driver::{LogDriver, LogHost};
use quoin_replica::messages::ReplicaInput;
use quoin_state::command::Batch;
use quoin_storage::log::{LogError, LogWriter};
use quoin_transport::sync::lock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, Once};
use std::thread;
use std::time::Duration;

/// Lets another thread end the writes to the log. The log thread holds the lock while it writes.
#[derive(Clone, Default)]
pub struct LogGate(Arc<Mutex<()>>);

impl LogGate {
    /// Waits for the current write. No other follows, so the member acknowledges nothing more.
    pub fn close(&self) {
        std::mem::forget(lock(&self.0));
    }
}

/// The log thread and its queues.
pub struct LogThread {
    driver: LogDriver,
    work: Receiver<LogTask>,
    jobs: Sender<LogJob>,
    /// How much of the current segment is in use, in bytes. The thread that does the jobs reads it.
    segment_bytes_used: Arc<AtomicU64>,
    group: GroupCommit,
    host: LogReporter,
}

/// Receives the results of the driver's work.
pub struct LogReporter {
    replica: Sender<WorkerInput>,
    metrics: Arc<Metrics>,
    clock: Clock,
    delay: SyncDelay,
    interval: CommitInterval,
    io: BackgroundIo,
}

impl LogReporter {
    /// Reports durable appends to `replica`, and their durations to `metrics` and `io`.
    pub fn new(
        replica: Sender<WorkerInput>,
        metrics: Arc<Metrics>,
        io: BackgroundIo,
        has_own_core: bool,
    ) -> LogReporter {
        LogReporter {
            replica,
            metrics,
            clock: Clock::start(),
            delay: SyncDelay::default(),
            interval: CommitInterval::new(has_own_core),
            io,
        }
    }
}

impl LogHost for LogReporter {
    fn notify(&mut self, input: ReplicaInput) {
        self.replica.send(WorkerInput::Replica(input));
    }

    fn now_ns(&mut self) -> u64 {
        self.clock.now_ns()
    }

    fn wrote(&mut self, bytes: u64, took_ns: u64) {
        self.metrics.log.bytes.add(bytes);
        self.metrics.log.durations.record(took_ns);
        let now_ns = self.clock.now_ns();
        let volume_ns = self.delay.of_volume_ns(took_ns, now_ns);
        self.interval.record(bytes, volume_ns, now_ns);
        if self.io.record_sync(volume_ns) {
            self.metrics.io_backoffs.add(1);
        }
    }
}

impl LogThread {
    /// Creates the log thread. It receives `work`, and leaves long `jobs` to another thread, for which it updates
    /// `segment_bytes_used`.
    pub fn new(
        writer: LogWriter,
        work: Receiver<LogTask>,
        jobs: Sender<LogJob>,
        segment_bytes_used: Arc<AtomicU64>,
        host: LogReporter,
    ) -> LogThread {
        LogThread {
            driver: LogDriver::new(writer),
            work,
            jobs,
            segment_bytes_used,
            group: GroupCommit::new(),
            host,
        }
    }

    /// Runs for the life of the process.
    pub fn run(mut self, gate: &LogGate) {
        let mut work = Vec::new();
        loop {
            let used = self.driver.segment_bytes_used();
            self.segment_bytes_used.store(used, Ordering::Relaxed);
            if let Some(job) = self.driver.spare() {
                self.jobs.send(LogJob::Spare(job));
            }
            if let Some(job) = self.driver.take_read() {
                self.jobs.send(LogJob::Read(job));
            }
            let limit = self.driver.wait_timeout_ms().map(Duration::from_millis);
            if self.work.wait_take(&mut work, limit) {
                self.wait_for_group(&mut work);
            }
            let open = lock(&gate.0);
            if let Err(error) = self.driver.turn(&mut work, &mut self.host) {
                failed(&error);
            }
            drop(open);
            if self.driver.is_full() {
                log_disk_full();
            }
        }
    }

    /// Waits until the work contains enough requests for a write, or until it has to begin.
    fn wait_for_group(&mut self, work: &mut Vec<LogTask>) {
        let requests = loop {
            let Some(requests) = count_requests(work) else {
                return;
            };
            let now_ns = self.host.now_ns();
            let interval_ns = self.host.interval.get_ns(now_ns);
            let wait_ns = self.group.wait_ns(requests, interval_ns, now_ns);
            if requests == 0 || wait_ns == 0 {
                break requests;
            }
            let wait = Duration::from_nanos(wait_ns);
            if self.group.is_settled() || self.work.polls() {
                self.work.wait_take(work, Some(wait));
            } else {
                // Sleep for the whole time: waking for each request would cost as much as the wait
                // saves.
                thread::sleep(wait);
                self.work.take(work);
            }
        };
        if requests > 0 {
            self.group.write_begins(requests, self.host.now_ns());
        }
    }
}

/// Returns the number of clients' requests in these tasks; `None` if one of them must not wait.
fn count_requests(work: &[LogTask]) -> Option<u64> {
    let count = |task: &LogTask| match task {
        // This is a vote or a new term, which must not wait.
        LogTask::Append(request) if request.entries.is_empty() => None,
        LogTask::Append(request) => {
            let heads = request.entries.iter().map(|entry| Batch::head(&entry.data));
            Some(
                heads
                    .map(|head| head.map_or(1, |(_, count)| u64::from(count)))
                    .sum(),
            )
        }
        _ => Some(0),
    };
    work.iter().map(count).sum()
}

fn log_disk_full() {
    static LOGGED: Once = Once::new();
    LOGGED.call_once(|| {
        crate::log_error!(
            "the disk is full: there is no space for another log segment \
             (quoin explain 'The disk is full')"
        );
    });
}

/// Ends the process: nothing more can be acknowledged, and only a restart can determine what is on
/// the disk.
fn failed(error: &LogError) -> ! {
    logger::fatal(format_args!(
        "the log could not be written: {error}; the server stops, so that it acknowledges nothing more \
         (quoin explain 'The disk fails')"
    ))
}
