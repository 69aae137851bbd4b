//! The pacer between a log, background jobs, and a model of a volume.

use super::pacer::{Pacer, Schedule};
use quoin_storage::disk::IoWork;

const MS: u64 = 1_000_000;
const SECOND: u64 = 1_000 * MS;
const PAGE: u64 = 4_096;
/// A volume renews its budgets after this time.
const SLOT_NS: u64 = 100 * MS;

/// Serves operations in order: at once while it has a budget for their number and their bytes.
#[derive(Debug, Clone, Copy)]
struct Volume {
    per_slot: [u64; 2],
    /// The slots whose budgets can be saved up: more than one means burst credits.
    slots_saved: u64,
    budgets: [u64; 2],
    slot: u64,
    free_ns: u64,
    /// After each such time, something else than the volume delays a sync.
    stall_gap_ns: u64,
}

impl Volume {
    fn new(iops: u64, megabytes: u64, slots_saved: u64) -> Volume {
        let per_slot = [iops / 10, megabytes * 100_000];
        Volume {
            per_slot,
            slots_saved,
            budgets: per_slot.map(|it| it * slots_saved),
            slot: 0,
            free_ns: 0,
            stall_gap_ns: u64::MAX,
        }
    }

    /// Returns when a write ends.
    fn write(&mut self, bytes: u64, now_ns: u64) -> u64 {
        self.free_ns = self.free_ns.max(now_ns);
        while self.slot < self.free_ns / SLOT_NS || self.budgets[0] == 0 || self.budgets[1] < bytes
        {
            self.slot += 1;
            self.free_ns = self.free_ns.max(self.slot * SLOT_NS);
            for (budget, more) in self.budgets.iter_mut().zip(self.per_slot) {
                *budget = (*budget + more).min(more * self.slots_saved);
            }
        }
        self.budgets = [self.budgets[0] - 1, self.budgets[1] - bytes];
        self.free_ns + MS / 2
    }
}

/// Writes of one size, which want to end within four seconds.
#[derive(Debug, Clone, Copy)]
struct Job {
    writes: u64,
    write_bytes: u64,
    longest_seconds: u64,
    is_urgent: bool,
}

const SCATTERED: Job = Job {
    writes: 20_000,
    write_bytes: PAGE,
    longest_seconds: 3_600,
    is_urgent: false,
};
const SEQUENTIAL: Job = Job {
    write_bytes: 16 * PAGE,
    ..SCATTERED
};

impl Job {
    fn work(&self, operations: u64) -> IoWork {
        IoWork {
            operations,
            bytes: operations * self.write_bytes,
        }
    }
}

#[derive(Debug)]
struct Figures {
    seconds: u64,
    /// Of the latencies of puts.
    p99_ms: u64,
    max_ms: u64,
}

/// Runs jobs to their end, beside a put after each `gap_ms`.
fn run(mut volume: Volume, gap_ms: u64, jobs: &[Job]) -> Figures {
    let mut pacer = Pacer::default();
    let plan = |job: &Job| {
        Schedule::new(
            job.work(job.writes),
            4 * SECOND,
            job.longest_seconds * SECOND,
            2 * SECOND,
        )
    };
    let mut jobs = Vec::from_iter(jobs.iter().map(|job| (*job, plan(job), None)));
    let (mut latencies, mut put_ns, mut sync) = (Vec::new(), 0, None);
    let (mut now_ns, mut stalls) = (0, 0);
    while jobs.iter().any(|(job, ..)| job.writes > 0) {
        if let Some((began_ns, ended_ns)) = sync.take_if(|(_, ended_ns)| *ended_ns <= now_ns) {
            pacer.record_sync(ended_ns - began_ns, now_ns);
            while put_ns <= began_ns {
                latencies.push((ended_ns - put_ns) / MS);
                put_ns += gap_ms * MS;
            }
        }
        if sync.is_none() && put_ns <= now_ns {
            let new_stalls = now_ns / volume.stall_gap_ns - stalls;
            stalls += new_stalls;
            sync = Some((now_ns, volume.write(PAGE, now_ns) + new_stalls * 150 * MS));
        }
        for (job, schedule, step) in &mut jobs {
            if let Some((count, _)) = step.take_if(|(_, ended_ns)| *ended_ns <= now_ns) {
                pacer.record_step(schedule, job.work(count), now_ns);
                job.writes -= count;
            }
            if step.is_none() && (job.is_urgent || schedule.due_ns <= now_ns) {
                let count = pacer.queue_depth(now_ns).min(job.writes);
                let ends = (0..count).map(|_| volume.write(job.write_bytes, now_ns));
                *step = ends.max().map(|ended_ns| (count, ended_ns));
            }
        }
        now_ns += MS / 2;
    }
    latencies.sort_unstable();
    Figures {
        seconds: now_ns / SECOND,
        p99_ms: latencies[latencies.len() * 99 / 100],
        max_ms: latencies[latencies.len() - 1],
    }
}

#[test]
fn jobs_take_most_of_what_the_log_leaves_and_hardly_delay_it() {
    for slots_saved in [1, 30] {
        // The last numbers are the seconds with all that the log leaves, and the limit on the p99.
        for (iops, megabytes, gap_ms, jobs, seconds, p99_ms) in [
            (500, 100, 11, &[SCATTERED][..], 50, 50),
            (500, 100, 11, &[SCATTERED, SEQUENTIAL], 100, 50),
            (120, 25, 47, &[SCATTERED], 200, 70),
            (3_000, 25, 11, &[SEQUENTIAL], 53, 50),
        ] {
            let volume = Volume::new(iops, megabytes, slots_saved);
            let figures = run(volume, gap_ms, jobs);
            assert!(
                figures.p99_ms <= p99_ms && figures.seconds < 2 * seconds,
                "{volume:?}: {figures:?}"
            );
        }
    }
}

#[test]
fn an_urgent_job_takes_the_whole_volume_but_keeps_its_queue_short() {
    for iops in [120, 500, 20_000] {
        let figures = run(
            Volume::new(iops, 100, 1),
            47,
            &[Job {
                is_urgent: true,
                ..SCATTERED
            }],
        );
        assert!(
            figures.seconds <= SCATTERED.writes / (iops - 21) && figures.max_ms <= 200,
            "{iops}: {figures:?}"
        );
    }
}

#[test]
fn a_job_keeps_its_least_rate_although_the_log_could_use_the_whole_volume() {
    let job = Job {
        writes: 3_000,
        longest_seconds: 60,
        ..SCATTERED
    };
    let figures = run(Volume::new(500, 100, 1), 1, &[job]);
    assert!((50..=70).contains(&figures.seconds), "{figures:?}");
}

#[test]
fn a_fast_volume_needs_no_calibration_and_an_idle_log_no_consideration() {
    let fast = Volume::new(100_000, 1_000, 1);
    let beside_log = run(fast, 11, &[SCATTERED]);
    assert!(
        beside_log.seconds <= 12 && beside_log.max_ms == 0,
        "{beside_log:?}"
    );
    assert!(run(fast, 60_000, &[SCATTERED]).seconds < 5);
}

#[test]
fn the_end_of_burst_credits_causes_no_election() {
    let figures = run(
        Volume::new(120, 25, 1_000),
        47,
        &[Job {
            is_urgent: true,
            ..SCATTERED
        }],
    );
    // A put waits for two syncs here, which take as long as one behind the two queues of a checkpoint.
    assert!(figures.max_ms < 1_000, "{figures:?}");
}

#[test]
fn single_slow_syncs_do_not_hold_the_jobs_back() {
    let stalling = Volume {
        stall_gap_ns: 3 * SECOND,
        ..Volume::new(100_000, 1_000, 1)
    };
    let figures = run(stalling, 11, &[SCATTERED]);
    assert!(
        figures.seconds <= 12 && figures.max_ms >= 150,
        "{figures:?}"
    );
}
