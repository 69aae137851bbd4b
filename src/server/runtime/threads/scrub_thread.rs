//! The scrub thread. It reads the whole tree once after the start, so that later reads do not wait
//! for the disk, and then repeatedly from the disk, so that damage is found before the data is needed.

use crate::runtime::machine::background_io::read_delay::ReadDelay;
use crate::runtime::machine::background_io::{BackgroundIo, TimeAvailable};
use crate::runtime::machine::{os, process};
use crate::runtime::observability::metrics::Metrics;
use quoin_state::limits;
use quoin_storage::disk::IoWork;
use quoin_storage::tree::{Reader, Scrub, ScrubReport};
use quoin_transport::sync::lock;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

/// Read rate, in bytes per second, at which the tree is loaded into memory after the start. Without
/// this limit, the reads would delay the syncs of the log by up to a tenth of a second.
const WARM_UP_BYTES_PER_SECOND: u64 = 256 * limits::MIB as u64;
/// Duration of one pass of the scrub thread, which reads the whole tree to find damage.
const SCRUB_PASS_MS: u64 = 24 * 3_600_000;

/// The number of pages in a step.
const STEP_PAGES: u64 = 256;
const PAGE_BYTES: u64 = 4096;
/// The longest pause between two steps. Because of it, small trees are read more often than
/// [`SCRUB_PASS_MS`] requires.
const PAUSE_MAX: Duration = Duration::from_secs(60);

/// The same for a member that can repair itself, and so gains more from finding damage soon.
const PAUSE_MAX_IN_CLUSTER: Duration = Duration::from_secs(1);

/// Such a member pauses longer after a step with many reads. Each wakes the thread, so they would keep
/// an idle machine from sleeping.
const PAUSE_PER_READ: Duration = Duration::from_millis(50);

/// A step reads this many pages at a time, so that it never uses up the budget of a slow volume.
const PART_PAGES: u64 = 32;
/// The time for a step of the first pass.
const WARM_UP_STEP: Duration =
    Duration::from_micros(STEP_PAGES * PAGE_BYTES * 1_000_000 / WARM_UP_BYTES_PER_SECOND);
/// On a slow volume, it may take this many times as long if the log needs the disk.
const WARM_UP_SLOWDOWN: u32 = 64;

/// The thread and its data.
pub struct ScrubThread {
    pub reader: Reader,
    pub metrics: Arc<Metrics>,
    pub io: BackgroundIo,
}

impl ScrubThread {
    /// Runs for the life of the process.
    pub fn run(self) {
        os::lower_priority();
        // The number of steps is known only after a whole pass.
        let mut steps = if self.warm_up(&mut Scrub::warming()) {
            self.pages() / STEP_PAGES
        } else {
            0
        };
        let mut scrub = Scrub::default();
        let mut so_far = 0;
        let mut took = Duration::ZERO;
        let mut reads = 0;
        loop {
            let longest = if lock(&self.metrics.peers).is_empty() {
                PAUSE_MAX
            } else {
                PAUSE_MAX_IN_CLUSTER.max(PAUSE_PER_READ * reads)
            };
            thread::sleep(pause(steps).min(longest).saturating_sub(took));
            so_far += 1;
            let began = Instant::now();
            let time = TimeAvailable {
                wanted: PAUSE_MAX_IN_CLUSTER,
                longest: pause(steps),
            };
            let mut job = self.io.begin(work(STEP_PAGES, STEP_PAGES), time);
            reads = 0;
            for _ in 0..STEP_PAGES / PART_PAGES {
                let report = self.read(&mut scrub, PART_PAGES);
                reads += report.reads;
                job.record_and_wait(work(report.reads.into(), report.pages));
                if report.pass_complete {
                    (steps, so_far) = (so_far, 0);
                    break;
                }
            }
            took = began.elapsed();
        }
    }

    /// Runs the first pass at a higher rate. Stops early once it has read half as much as there is
    /// available memory, because further pages would only evict those already read. Returns whether
    /// the pass is complete.
    fn warm_up(&self, scrub: &mut Scrub) -> bool {
        let started = Instant::now();
        let most = process::available_bytes().unwrap_or(0) / 2;
        let wanted = Duration::from_secs(1);
        let time = TimeAvailable {
            wanted,
            longest: wanted * WARM_UP_SLOWDOWN,
        };
        // The kernel reads ahead, so the number of operations is not known.
        let mut job = self
            .io
            .begin(work(0, WARM_UP_BYTES_PER_SECOND / PAGE_BYTES), time);
        let mut delay = ReadDelay::default();
        let mut due = started;
        loop {
            let ended = delay.measure(WARM_UP_STEP, || self.read(scrub, STEP_PAGES).pass_complete);
            let read = self.pages() * PAGE_BYTES;
            if ended || read >= most {
                crate::log_debug!(
                    "{read} bytes of the tree read in {} ms",
                    started.elapsed().as_millis()
                );
                return ended;
            }
            if delay.is_volume_slow() {
                job.record_and_wait(work(0, STEP_PAGES));
            } else {
                due += WARM_UP_STEP;
                thread::sleep(due.saturating_duration_since(Instant::now()));
            }
        }
    }

    fn pages(&self) -> u64 {
        self.metrics.scrub.pages.get()
    }

    /// Reads the next pages, and counts and logs what it finds. A root is pinned only meanwhile.
    fn read(&self, scrub: &mut Scrub, pages: u64) -> ScrubReport {
        let read = scrub.step(&self.reader.pin(), pages);
        let counters = &self.metrics.scrub;
        counters.pages.add(read.pages);
        counters.damaged.add(read.damage.len() as u64);
        counters.passes.add(u64::from(read.pass_complete));
        for damage in &read.damage {
            crate::log_error!("{damage} (quoin explain 'The data is damaged')");
        }
        read
    }
}

fn work(operations: u64, pages: u64) -> IoWork {
    IoWork {
        operations,
        bytes: pages * PAGE_BYTES,
    }
}

/// Returns the time for each step of a pass of `steps` steps.
fn pause(steps: u64) -> Duration {
    Duration::from_millis(SCRUB_PASS_MS / steps.max(1)).min(PAUSE_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pass_takes_a_day_however_large_the_tree_is() {
        let day = Duration::from_millis(SCRUB_PASS_MS);
        for steps in [2_000, 100_000, 4_000_000] {
            let pass = pause(steps) * u32::try_from(steps).unwrap();
            assert!(pass <= day && pass > day * 9 / 10, "{steps}: {pass:?}");
        }
        assert_eq!(pause(0), PAUSE_MAX);
    }
}
