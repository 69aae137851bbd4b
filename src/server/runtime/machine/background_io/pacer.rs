//! Decides when background I/O may continue, and how much of it may wait in the device's queue.
//!
//! Each job spreads its work over the time that it has. All jobs together stay below a limit, which falls when the
//! log's syncs slow down, and rises while it holds a job back. No calibration could replace that: a cloud volume is
//! fast until its budget is used up.

use quoin_storage::disk::IoWork;

const MS: u64 = 1_000_000;

/// This many bytes cost as much as one more operation. Rates are in operations per second.
const BYTES_PER_OPERATION: f64 = 65_536.0;
/// The first limit, and the lowest. The first fits the smallest volumes.
const LIMIT_AT_START: f64 = 60.0;
const LIMIT_MIN: f64 = 15.0;
/// No job spreads its work more thinly than this.
const SPREAD_RATE_MIN: f64 = 200.0;
/// After this long without a sync, the log needs nothing, and jobs run at least at [`IDLE_RATE`].
const IDLE_NS: u64 = 1_000 * MS;
const IDLE_RATE: f64 = 8_000.0;
/// A job that is late makes up for this much time at most.
const CATCH_UP_NS: u64 = 10 * MS;
/// The most that work beyond the limit delays other jobs.
const DEBT_MAX_NS: u64 = 1_000 * MS;

/// The time between two changes of the limit.
const PERIOD_NS: u64 = 500 * MS;
/// A sync is slow if it takes this much longer than twice its usual time.
const SLOW_MARGIN_NS: u64 = 4 * MS;
/// A volume at its limit delays one sync after another. So a slow sync counts only if it follows another one within
/// this time.
const SLOW_REPEAT_NS: u64 = 1_000 * MS;
/// The limit falls if slow syncs take this much of a period.
const SLOW_MAX_NS: u64 = 20 * MS;
const DECREASE: f64 = 0.7;
/// If they take this much, the limit may be far too high, as when burst credits end. It falls below the rate that the
/// jobs have reached.
const SATURATED_NS: u64 = 100 * MS;
/// After that, it rises by a part that grows with each period. So it approaches the volume's limit gently, and
/// still recovers from a chance delay.
const GROWTH_MIN: f64 = 0.01;
const ACCELERATION: f64 = 1.1;
const GROWTH_MAX: f64 = 0.5;

/// The queue holds what the device has lately completed in this time.
const QUEUE_NS: f64 = 20e6;
const QUEUE_DEPTH_MIN: u64 = 2;
/// When its burst credits end, the smallest volume empties twice this depth within an election timeout.
const QUEUE_DEPTH_MAX: u64 = 48;
/// The time over which that throughput is averaged.
const THROUGHPUT_NS: f64 = 200e6;

fn cost(work: IoWork) -> f64 {
    work.operations as f64 + work.bytes as f64 / BYTES_PER_OPERATION
}

fn time_ns(cost: f64, rate: f64) -> u64 {
    (1e9 * cost / rate) as u64
}

/// The rates of one job, and when its next step is due.
#[derive(Debug)]
pub struct Schedule {
    wanted_rate: f64,
    least_rate: f64,
    /// When the least rate requires the next step.
    latest_ns: u64,
    pub due_ns: u64,
}

impl Schedule {
    /// Plans work that should take `wanted_ns`, and that may take `longest_ns` if the log needs the device.
    pub fn new(work: IoWork, wanted_ns: u64, longest_ns: u64, now_ns: u64) -> Schedule {
        let rate = |ns: u64| 1e9 * cost(work).max(1.0) / ns.max(1) as f64;
        Schedule {
            wanted_rate: rate(wanted_ns).max(SPREAD_RATE_MIN),
            least_rate: rate(longest_ns),
            latest_ns: now_ns,
            due_ns: now_ns,
        }
    }
}

/// What has happened since the limit was last reviewed.
#[derive(Debug, Default)]
struct Period {
    began_ns: u64,
    /// The time in slow syncs.
    slow_ns: u64,
    /// The highest rate that a job has wanted; 0 if none has run.
    wanted_rate: f64,
    cost: f64,
    has_delayed_job: bool,
}

#[derive(Debug)]
pub struct Pacer {
    limit: f64,
    growth: f64,
    /// When the limit allows the next step of any job.
    next_ns: u64,
    period: Period,
    /// The usual duration of a sync, and when the last one has ended.
    sync_ns: u64,
    synced_ns: Option<u64>,
    /// When the last slow sync has ended.
    slow_synced_ns: Option<u64>,
    /// The operations of about the last [`THROUGHPUT_NS`] before `stepped_ns`.
    operations: f64,
    stepped_ns: u64,
}

impl Default for Pacer {
    fn default() -> Pacer {
        Pacer {
            limit: LIMIT_AT_START,
            growth: GROWTH_MAX,
            next_ns: 0,
            period: Period::default(),
            sync_ns: 0,
            synced_ns: None,
            slow_synced_ns: None,
            operations: 0.0,
            stepped_ns: 0,
        }
    }
}

impl Pacer {
    /// Records a sync of the log that has just ended; returns whether background I/O backs off.
    pub fn record_sync(&mut self, took_ns: u64, now_ns: u64) -> bool {
        if self.synced_ns.replace(now_ns).is_none() {
            self.sync_ns = took_ns;
        }
        let slow_from_ns = 2 * self.sync_ns + SLOW_MARGIN_NS;
        if took_ns > slow_from_ns
            && let Some(earlier_ns) = self.slow_synced_ns.replace(now_ns)
            && now_ns < earlier_ns + took_ns + SLOW_REPEAT_NS
        {
            self.period.slow_ns += took_ns;
        }
        // A delay by background I/O must hardly count as usual.
        let may_be_delayed = took_ns > self.sync_ns && self.period.wanted_rate > 0.0;
        let weight = if may_be_delayed { 512 } else { 16 };
        self.sync_ns = (self.sync_ns * (weight - 1) + took_ns.min(slow_from_ns)) / weight;
        now_ns >= self.period.began_ns + PERIOD_NS && self.review(now_ns)
    }

    fn review(&mut self, now_ns: u64) -> bool {
        let period = std::mem::take(&mut self.period);
        self.period.began_ns = now_ns;
        let backs_off = period.wanted_rate > 0.0 && period.slow_ns >= SLOW_MAX_NS;
        if backs_off {
            let mut rate = self.limit.min(period.wanted_rate);
            if period.slow_ns >= SATURATED_NS {
                rate = rate.min(1e9 * period.cost / (now_ns - period.began_ns) as f64);
            }
            self.limit = (rate * DECREASE).max(LIMIT_MIN);
            self.growth = GROWTH_MIN;
        } else if period.has_delayed_job {
            self.growth = (self.growth * ACCELERATION).min(GROWTH_MAX);
            self.limit *= 1.0 + self.growth;
        }
        backs_off
    }

    /// Records a step of a job that has just ended, and schedules the next one. An urgent job need not wait for that.
    pub fn record_step(&mut self, schedule: &mut Schedule, work: IoWork, now_ns: u64) {
        self.operations = self.recent_operations(now_ns) + work.operations as f64;
        self.stepped_ns = now_ns;
        self.period.wanted_rate = self.period.wanted_rate.max(schedule.wanted_rate);
        let cost = cost(work);
        self.period.cost += cost;
        schedule.latest_ns = schedule.latest_ns.min(now_ns) + time_ns(cost, schedule.least_rate);
        let began_ns = schedule
            .due_ns
            .clamp(now_ns.saturating_sub(CATCH_UP_NS), now_ns);
        if self
            .synced_ns
            .is_none_or(|synced_ns| now_ns >= synced_ns + IDLE_NS)
        {
            schedule.due_ns = began_ns + time_ns(cost, schedule.wanted_rate.max(IDLE_RATE));
            return;
        }
        self.next_ns =
            self.next_ns.clamp(began_ns, now_ns + DEBT_MAX_NS) + time_ns(cost, self.limit);
        let wanted_ns = began_ns + time_ns(cost, schedule.wanted_rate);
        self.period.has_delayed_job |= self.next_ns > wanted_ns.max(now_ns);
        schedule.due_ns = self.next_ns.max(wanted_ns).min(schedule.latest_ns);
    }

    /// Returns how many operations a job may begin before it waits for earlier ones. This holds for urgent jobs, too,
    /// so no sync of the log waits for long, however slow the device is.
    pub fn queue_depth(&self, now_ns: u64) -> u64 {
        let depth = self.recent_operations(now_ns) * QUEUE_NS / THROUGHPUT_NS;
        (depth as u64).clamp(QUEUE_DEPTH_MIN, QUEUE_DEPTH_MAX)
    }

    fn recent_operations(&self, now_ns: u64) -> f64 {
        let age_ns = now_ns.saturating_sub(self.stepped_ns);
        self.operations * (-(age_ns as f64) / THROUGHPUT_NS).exp()
    }
}
