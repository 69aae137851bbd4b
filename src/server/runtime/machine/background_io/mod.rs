//! Lets the threads that use the disk in the background share one `pacer`, and gives it a clock.

mod pacer;
pub mod read_delay;
mod schedstat;
pub mod sync_delay;
#[cfg(test)]
mod tests;

use super::clock::Clock;
use pacer::{Pacer, Schedule};
use quoin_state::limits;
use quoin_storage::disk::IoWork;
use quoin_storage::tree::{CheckpointDone, CheckpointJob, CheckpointStep, TreeError};
use quoin_transport::sync::lock;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// The pacer of a server.
#[derive(Clone)]
pub struct BackgroundIo {
    pacer: Arc<Mutex<Pacer>>,
    clock: Clock,
}

/// How long a job should take, and how long it may take while the log needs the disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TimeAvailable {
    pub wanted: Duration,
    pub longest: Duration,
}

impl BackgroundIo {
    pub fn new(clock: Clock) -> BackgroundIo {
        BackgroundIo {
            pacer: Arc::default(),
            clock,
        }
    }

    /// Records a sync of the log; returns whether background I/O backs off.
    pub fn record_sync(&self, took_ns: u64) -> bool {
        // A thread with a low priority may hold the lock, and the log must not wait for it.
        let pacer = self.pacer.try_lock();
        pacer.is_ok_and(|mut pacer| pacer.record_sync(took_ns, self.clock.now_ns()))
    }

    /// Begins a job with about this much work.
    pub fn begin(&self, work: IoWork, time: TimeAvailable) -> PacedJob<'_> {
        let [wanted_ns, longest_ns] = [time.wanted, time.longest].map(|it| it.as_nanos() as u64);
        PacedJob {
            io: self,
            schedule: Schedule::new(work, wanted_ns, longest_ns, self.clock.now_ns()),
        }
    }

    /// Writes a checkpoint. `is_urgent` is asked after each step, with the part of the bytes that is written.
    pub fn write_checkpoint(
        &self,
        mut checkpoint: CheckpointJob,
        time: TimeAvailable,
        mut is_urgent: impl FnMut(f64) -> bool,
    ) -> Result<CheckpointDone, TreeError> {
        let whole = checkpoint.work();
        let mut job = self.begin(whole, time);
        let mut written = 0;
        loop {
            checkpoint.limit_queue(lock(&self.pacer).queue_depth(self.clock.now_ns()));
            let work = match checkpoint.step()? {
                CheckpointStep::Wrote(work) => work,
                CheckpointStep::Done(done) => return Ok(done),
            };
            job.record(work);
            written += work.bytes;
            let progress = (written as f64 / whole.bytes.max(1) as f64).min(1.0);
            while !is_urgent(progress)
                && let Some(pause) = job.pause()
            {
                std::thread::sleep(pause);
            }
        }
    }
}

/// A job that pauses between its steps.
pub struct PacedJob<'i> {
    io: &'i BackgroundIo,
    schedule: Schedule,
}

impl PacedJob<'_> {
    /// Records a step that has just ended.
    pub fn record(&mut self, work: IoWork) {
        lock(&self.io.pacer).record_step(&mut self.schedule, work, self.io.clock.now_ns());
    }

    /// Returns how long to pause before asking again; `None` if the next step is due. A pause is short, so that the job
    /// notices when it becomes urgent.
    pub fn pause(&self) -> Option<Duration> {
        let left_ns = self.schedule.due_ns.checked_sub(self.io.clock.now_ns())?;
        Some(Duration::from_nanos(left_ns).min(Duration::from_millis(limits::TICK_MS)))
    }

    /// Records a step of a job that is never urgent, and sleeps until the next one is due.
    pub fn record_and_wait(&mut self, work: IoWork) {
        self.record(work);
        let left_ns = self.schedule.due_ns.saturating_sub(self.io.clock.now_ns());
        std::thread::sleep(Duration::from_nanos(left_ns));
    }
}
