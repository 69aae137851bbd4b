//! Records latencies, counts per interval, and errors by type.
//!
//! Each worker has its own [`Recorder`] and passes only complete intervals to the shared
//! [`StatsCollector`], so a successful request touches no shared data.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use hdrhistogram::Histogram;
use hdrhistogram::serialization::{Serializer as _, V2DeflateSerializer};

use crate::os::thread_cpu_time;

/// A short description of why a request failed.
pub type Failure = Cow<'static, str>;

/// Creates an empty histogram for nanoseconds, from 100 ns to an hour, with three significant
/// digits.
pub fn histogram() -> Histogram<u64> {
    let mut histogram =
        Histogram::new_with_bounds(100, 3_600_000_000_000, 3).expect("the bounds are in order");
    histogram.auto(true);
    histogram
}

/// Returns a histogram in HdrHistogram's compressed encoding, in base64.
pub fn encode(histogram: &Histogram<u64>) -> String {
    let mut bytes = Vec::new();
    V2DeflateSerializer::new()
        .serialize(histogram, &mut bytes)
        .expect("every count is below 2^63");
    BASE64_STANDARD.encode(bytes)
}

/// Returns the latencies of the requests in a trace ([`Recorder::trace`]) that were answered before
/// `from`, and of those that were in flight between then and `until`. Both times are in nanoseconds
/// since the start of the run.
pub fn before_and_during(
    trace: &[(u64, u64)],
    from: u64,
    until: u64,
) -> (Histogram<u64>, Histogram<u64>) {
    let mut before = histogram();
    let mut during = histogram();
    for &(answered, latency) in trace {
        if answered < from {
            before.saturating_record(latency);
        } else if answered - latency < until {
            during.saturating_record(latency);
        }
    }
    (before, during)
}

/// A completed interval of the run.
#[derive(Debug, Clone, Copy, PartialEq, Default)]
pub struct Interval {
    /// Seconds from the start of the measured time to the interval's start.
    pub at: f64,
    /// Successful responses per second.
    pub rate: f64,
    /// Median latency in nanoseconds.
    pub p50: u64,
    /// 99th percentile in nanoseconds.
    pub p99: u64,
    /// Largest latency in nanoseconds.
    pub max: u64,
    /// Requests that failed.
    pub errors: u64,
}

/// The data of one worker in one interval.
#[derive(Debug)]
struct Bucket {
    good: u64,
    errors: u64,
    latencies: Histogram<u64>,
}

impl Bucket {
    fn new() -> Bucket {
        Bucket {
            good: 0,
            errors: 0,
            latencies: histogram(),
        }
    }
}

/// The totals of all workers so far.
#[derive(Debug)]
pub struct Totals {
    /// The latencies of the successful measured requests, in nanoseconds.
    pub latencies: Histogram<u64>,
    /// The successful responses that arrived in the measured time.
    pub good: u64,
    /// The successful responses that arrived before or after it.
    pub unmeasured: u64,
    /// The failed requests of the measured time, by type.
    pub errors: BTreeMap<Failure, u64>,
    /// In an open loop, the requests that were due but could not be sent because the server was too
    /// slow, each with the time that it had waited at the end of the run. `latencies` includes them.
    pub unsent: Histogram<u64>,
    /// When the last response arrived, in nanoseconds of the run.
    pub last: u64,
    /// When each measured response arrived and how long it took, if requested.
    pub trace: Vec<(u64, u64)>,
    /// The CPU utilization of the load tool's busiest thread, from 0 to 1.
    pub utilization: f64,
    open: BTreeMap<u64, Bucket>,
    done: BTreeMap<u64, Interval>,
    interval_ns: u64,
}

/// Collects the intervals of all workers.
#[derive(Debug)]
pub struct StatsCollector {
    totals: Mutex<Totals>,
}

impl StatsCollector {
    /// Creates a collector for intervals of `interval_ns`.
    pub fn new(interval_ns: u64) -> Arc<StatsCollector> {
        assert!(interval_ns > 0);
        Arc::new(StatsCollector {
            totals: Mutex::new(Totals {
                latencies: histogram(),
                good: 0,
                unmeasured: 0,
                errors: BTreeMap::new(),
                unsent: histogram(),
                last: 0,
                trace: Vec::new(),
                utilization: 0.0,
                open: BTreeMap::new(),
                done: BTreeMap::new(),
                interval_ns,
            }),
        })
    }

    /// Runs `work`, and records the CPU utilization of the calling thread meanwhile.
    pub fn time_thread<T>(&self, work: impl FnOnce() -> T) -> T {
        let began = Instant::now();
        let cpu_before = thread_cpu_time();
        let result = work();
        let utilization = (thread_cpu_time() - cpu_before).div_duration_f64(began.elapsed());
        let mut totals = self.totals();
        totals.utilization = totals.utilization.max(utilization).min(1.0);
        result
    }

    /// Returns the totals so far.
    pub fn totals(&self) -> MutexGuard<'_, Totals> {
        self.totals.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Totals {
    fn merge(&mut self, index: u64, bucket: &mut Bucket) {
        self.good += bucket.good;
        // Both histograms resize automatically, so adding cannot fail.
        let added = self.latencies.add(&bucket.latencies);
        debug_assert!(added.is_ok());
        let open = self.open.entry(index).or_insert_with(Bucket::new);
        open.good += bucket.good;
        open.errors += bucket.errors;
        let added = open.latencies.add(&bucket.latencies);
        debug_assert!(added.is_ok());
        bucket.latencies.reset();
        (bucket.good, bucket.errors) = (0, 0);
        // A slow worker may still add to the last intervals. Older intervals are reduced to their
        // figures.
        while self.open.len() > 3 {
            self.close_oldest();
        }
    }

    fn close_oldest(&mut self) {
        let Some((index, bucket)) = self.open.pop_first() else {
            return;
        };
        let fresh = self.summarize(index, &bucket);
        self.done
            .entry(index)
            .and_modify(|kept| {
                kept.rate += fresh.rate;
                kept.max = kept.max.max(fresh.max);
                kept.errors += fresh.errors;
            })
            .or_insert(fresh);
    }

    /// Adds the failures of other totals.
    pub fn add_errors(&mut self, other: &Totals) {
        for (failure, count) in &other.errors {
            *self.errors.entry(failure.clone()).or_insert(0) += count;
        }
    }

    /// Adds the unsent requests of `requests` to the totals of the events that requests cause. Each
    /// counts as `events` events that have waited as long as the request.
    pub fn add_unsent(&mut self, requests: &Totals, events: u64) {
        for step in requests.unsent.iter_recorded() {
            let waited = step.value_iterated_to();
            let count = step.count_at_value();
            self.unsent.saturating_record_n(waited, count);
            self.latencies.saturating_record_n(waited, count * events);
        }
    }

    /// Returns the number of failed requests of all types.
    pub fn failed(&self) -> u64 {
        self.errors.values().sum()
    }

    fn summarize(&self, index: u64, bucket: &Bucket) -> Interval {
        let seconds = self.interval_ns as f64 / 1e9;
        Interval {
            at: index as f64 * seconds,
            rate: bucket.good as f64 / seconds,
            p50: bucket.latencies.value_at_quantile(0.5),
            p99: bucket.latencies.value_at_quantile(0.99),
            max: bucket.latencies.value_at_quantile(1.0),
            errors: bucket.errors,
        }
    }

    /// Returns all intervals, except a last one that the end of the run has cut short.
    pub fn intervals(&mut self, measured_ns: u64) -> Vec<Interval> {
        while !self.open.is_empty() {
            self.close_oldest();
        }
        let seconds = self.interval_ns as f64 / 1e9;
        let idle = |index: u64| Interval {
            at: index as f64 * seconds,
            ..Interval::default()
        };
        let whole = 0..measured_ns / self.interval_ns;
        whole
            .map(|index| self.done.get(&index).copied().unwrap_or(idle(index)))
            .collect()
    }
}

/// Divides the measured time into consecutive parts for progress lines, so that each response is in one of
/// them. It works on copies of the totals, which costs the workers nothing.
#[derive(Debug)]
pub struct Sampler {
    warmup_end: u64,
    /// The end of the last part, and the totals up to then.
    until: u64,
    good: u64,
    failed: u64,
    latencies: Histogram<u64>,
}

impl Sampler {
    /// Creates a sampler whose first part begins at `warmup_end`.
    pub fn new(warmup_end: u64) -> Sampler {
        Sampler {
            warmup_end,
            until: warmup_end,
            good: 0,
            failed: 0,
            latencies: histogram(),
        }
    }

    /// Returns the figures since the last part; `None` if no worker has completed an interval since.
    pub fn sample(&mut self, totals: &Totals) -> Option<Interval> {
        if totals.last <= self.until {
            return None;
        }
        let latencies = totals.latencies.clone() - &self.latencies;
        let part = Interval {
            at: (self.until - self.warmup_end) as f64 / 1e9,
            rate: (totals.good - self.good) as f64 * 1e9 / (totals.last - self.until) as f64,
            p50: latencies.value_at_quantile(0.5),
            p99: latencies.value_at_quantile(0.99),
            max: latencies.value_at_quantile(1.0),
            errors: totals.failed() - self.failed,
        };
        (self.until, self.good, self.failed) = (totals.last, totals.good, totals.failed());
        self.latencies = totals.latencies.clone();
        Some(part)
    }
}

/// The records of one worker.
#[derive(Debug)]
pub struct Recorder {
    collector: Arc<StatsCollector>,
    /// The measured time: from the end of the warm-up to the end of the run.
    warmup_end: u64,
    end: u64,
    interval_ns: u64,
    index: u64,
    bucket: Bucket,
    /// See [`Totals::unmeasured`].
    unmeasured: u64,
    /// When each measured response arrived and how long it took, if requested.
    pub trace: Option<Vec<(u64, u64)>>,
}

impl Recorder {
    /// Creates a recorder for requests that start, and responses that arrive, from `warmup_end` until
    /// `end`.
    pub fn new(collector: Arc<StatsCollector>, warmup_end: u64, end: u64) -> Recorder {
        let interval_ns = collector.totals().interval_ns;
        Recorder {
            collector,
            warmup_end,
            end,
            interval_ns,
            index: 0,
            bucket: Bucket::new(),
            unmeasured: 0,
            trace: None,
        }
    }

    /// Returns the collector that receives the records.
    pub fn collector(&self) -> Arc<StatsCollector> {
        self.collector.clone()
    }

    /// Records how the request with the start time `start` has ended at `now`.
    pub fn record(&mut self, start: u64, now: u64, outcome: Result<(), Failure>) {
        match outcome {
            Ok(()) => self.record_success(start, now),
            Err(failure) => self.record_failure(now, failure),
        }
    }

    /// Records a successful response at `now` to the request with the start time `start`.
    pub fn record_success(&mut self, start: u64, now: u64) {
        self.record_successes(start, now, 1);
        if start >= self.warmup_end
            && let Some(trace) = &mut self.trace
        {
            trace.push((now, now.saturating_sub(start)));
        }
    }

    /// Records `count` successful responses at once, all with the start time `start`.
    pub fn record_successes(&mut self, start: u64, now: u64, count: u64) {
        self.record_untimed(now, count);
        if start >= self.warmup_end && count > 0 {
            let latency = now.saturating_sub(start);
            self.bucket.latencies.saturating_record_n(latency, count);
        }
    }

    /// Records `count` successful responses at `now` whose start times are unknown.
    pub fn record_untimed(&mut self, now: u64, count: u64) {
        self.advance(now);
        if now >= self.warmup_end && now < self.end {
            self.bucket.good += count;
        } else {
            self.unmeasured += count;
        }
    }

    /// Records that a request failed at `now`.
    pub fn record_failure(&mut self, now: u64, failure: Failure) {
        self.advance(now);
        // Failures during the warm-up count as well, so that they are noticed.
        self.bucket.errors += 1;
        *self.collector.totals().errors.entry(failure).or_insert(0) += 1;
    }

    /// Records that the request due at `start` had not been sent when the run ended at `now`.
    pub fn unsent(&mut self, start: u64, now: u64) {
        let waited = now.saturating_sub(start);
        self.bucket.latencies.saturating_record(waited);
        self.collector.totals().unsent.saturating_record(waited);
    }

    /// Passes the current interval on to the collector once its time has passed; must be called at
    /// least once per interval.
    pub fn advance(&mut self, now: u64) {
        let index = now.clamp(self.warmup_end, self.end.max(self.warmup_end)) - self.warmup_end;
        let index = index / self.interval_ns;
        if index != self.index {
            self.flush(now);
            self.index = index;
        }
    }

    /// Passes everything on to the collector.
    pub fn flush(&mut self, now: u64) {
        let mut totals = self.collector.totals();
        totals.last = totals.last.max(now);
        totals.unmeasured += std::mem::take(&mut self.unmeasured);
        totals
            .trace
            .extend(self.trace.iter_mut().flat_map(|trace| trace.drain(..)));
        totals.merge(self.index, &mut self.bucket);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: u64 = 1_000_000;

    #[test]
    fn a_thread_that_waits_is_not_busy() {
        let collector = StatsCollector::new(MS);
        collector.time_thread(|| std::thread::sleep(std::time::Duration::from_millis(50)));
        let utilization = collector.totals().utilization;
        assert!(utilization > 0.0 && utilization < 0.5, "{utilization}");
    }

    #[test]
    fn only_the_measured_time_counts() {
        let collector = StatsCollector::new(10 * MS);
        let mut recorder = Recorder::new(collector.clone(), 10 * MS, 40 * MS);
        recorder.record_success(0, 5 * MS); // all in the warm-up
        recorder.record_success(8 * MS, 12 * MS); // answered in the measured time, started before it
        recorder.record_success(12 * MS, 14 * MS);
        recorder.record_success(39 * MS, 45 * MS); // started in the measured time, answered after it
        recorder.flush(45 * MS);
        let mut totals = collector.totals();
        assert_eq!((totals.good, totals.unmeasured), (2, 2));
        assert_eq!(totals.latencies.len(), 2);
        assert!(totals.latencies.max() >= 6 * MS - 100_000);
        let rates: Vec<f64> = totals.intervals(30 * MS).iter().map(|i| i.rate).collect();
        assert_eq!(rates, [200.0, 0.0, 0.0]);
    }

    #[test]
    fn workers_add_up_even_when_one_is_late() {
        let collector = StatsCollector::new(MS);
        let mut fast = Recorder::new(collector.clone(), 0, 100 * MS);
        let mut slow = Recorder::new(collector.clone(), 0, 100 * MS);
        for i in 0..10 {
            fast.record_success(i * MS, i * MS + MS / 2);
        }
        fast.flush(10 * MS);
        slow.record_success(0, MS * 9 / 10);
        slow.record_failure(MS / 2, "broken".into());
        slow.flush(10 * MS);
        let mut totals = collector.totals();
        assert_eq!(totals.good, 11);
        assert_eq!(totals.failed(), 1);
        let intervals = totals.intervals(10 * MS);
        assert_eq!(intervals.len(), 10);
        assert_eq!(intervals[0].rate, 2000.0);
        assert_eq!(intervals[0].errors, 1);
        assert!(intervals[0].max >= MS * 9 / 10 && intervals[1].max < MS * 6 / 10);
        assert_eq!(intervals[9].rate, 1000.0);
    }

    #[test]
    fn a_sample_covers_all_intervals_since_the_last_one() {
        let collector = StatsCollector::new(100 * MS);
        let mut recorder = Recorder::new(collector.clone(), 0, u64::MAX);
        let mut sampler = Sampler::new(0);
        assert_eq!(sampler.sample(&collector.totals()), None);
        // One request at a time. Each takes 1 ms, but the server is frozen from 100 ms to 500 ms.
        recorder.record_success(100 * MS, 500 * MS);
        for now in 501..=2000 {
            recorder.record_success((now - 1) * MS, now * MS);
            if now == 1000 {
                let frozen = sampler.sample(&collector.totals()).unwrap();
                assert_eq!((frozen.rate, frozen.max / MS), (500.0, 400));
            }
        }
        let calm = sampler.sample(&collector.totals()).unwrap();
        assert_eq!((calm.at, calm.rate, calm.max / MS), (1.0, 1000.0, 1));
        assert_eq!(sampler.sample(&collector.totals()), None);
        recorder.advance(3000 * MS);
        sampler.sample(&collector.totals()).unwrap();
        recorder.advance(4000 * MS);
        let silent = sampler.sample(&collector.totals()).unwrap();
        assert_eq!((silent.rate, silent.p99, silent.max), (0.0, 0, 0));
    }

    #[test]
    fn the_events_of_requests_that_were_never_sent_count_as_waiting() {
        let (requests, events) = (StatsCollector::new(MS), StatsCollector::new(MS));
        let mut recorder = Recorder::new(requests.clone(), 0, 10 * MS);
        recorder.record_success(0, MS);
        recorder.unsent(3 * MS, 10 * MS);
        recorder.flush(10 * MS);
        let mut totals = events.totals();
        totals.add_unsent(&requests.totals(), 5);
        assert_eq!((totals.unsent.len(), totals.latencies.len()), (1, 5));
        assert!(totals.latencies.min() >= 7 * MS - 100_000);
    }

    #[test]
    fn a_stall_shows_in_the_percentiles_of_an_open_loop() {
        // 1000 requests per second for a second. The server answers in 1 ms, but stalls from 500 ms
        // to 700 ms. A request sent during the stall waits until it ends.
        let collector = StatsCollector::new(100 * MS);
        let mut recorder = Recorder::new(collector.clone(), 0, 1000 * MS);
        let mut pacer = crate::pacer::Pacer::new(Some(1000.0), 0, Some(1000 * MS), None);
        let mut now = 0;
        while !pacer.is_finished(now) {
            if let Some(start) = pacer.take(now) {
                now = if (500 * MS..700 * MS).contains(&now) {
                    700 * MS
                } else {
                    now
                };
                recorder.record_success(start, now + MS);
            } else {
                now = pacer.next_due(now).unwrap_or(u64::MAX);
            }
        }
        recorder.flush(now);
        let totals = collector.totals();
        assert_eq!(totals.latencies.len(), 1000);
        // A fifth of all requests fell into the stall, so their waits are spread over 0..200 ms.
        let p90 = totals.latencies.value_at_quantile(0.90) / MS;
        let p99 = totals.latencies.value_at_quantile(0.99) / MS;
        assert!((95..=107).contains(&p90), "{p90}");
        assert!((185..=197).contains(&p99), "{p99}");
        assert!(totals.latencies.value_at_quantile(0.5) <= 2 * MS);
    }
}
