//! The figures of a part of a sustained load.

use hdrhistogram::Histogram;
use serde_json::{Value, json};

use crate::record::encode;
use crate::report::{format_count, latency_micros, latency_text};
use crate::threads::ThreadTimes;

/// The names of the columns of [`Period::line`].
pub const HEADING: &str = "  until   writes/s       p99       max  device B/write   file MB  in use MB  retained MB  RssAnon MB";

/// A part of a run. Its sizes are in bytes; for merged periods they are the largest.
#[derive(Debug, Clone)]
pub struct Period {
    /// The seconds from the start of the run to the end of the period.
    pub until: f64,
    /// The length of the period.
    pub seconds: f64,
    /// The latencies of the successful writes in nanoseconds.
    pub latencies: Histogram<u64>,
    /// The bytes that all programs wrote to the server's device.
    pub device_bytes: Option<u64>,
    /// The allocated blocks of the store's file.
    pub file: Option<u64>,
    /// The size in use as the server reports it, which may include revisions that wait for the purge.
    pub in_use: Option<u64>,
    /// The most data that clients could read: the keys, and the revisions after the last compaction.
    pub retained: u64,
    /// The server's anonymous memory.
    pub memory: Option<u64>,
    /// The CPU time of each thread in the whole period.
    pub threads: ThreadTimes,
}

impl Period {
    /// Returns the figures of consecutive periods, of which there must be at least one.
    pub fn merge(periods: &[Period]) -> Period {
        let mut all = periods[0].clone();
        for next in &periods[1..] {
            all.until = next.until;
            all.seconds += next.seconds;
            all.latencies += &next.latencies;
            all.device_bytes = all.device_bytes.zip(next.device_bytes).map(|(a, b)| a + b);
            all.file = all.file.max(next.file);
            all.in_use = all.in_use.max(next.in_use);
            all.retained = all.retained.max(next.retained);
            all.memory = all.memory.max(next.memory);
            for (name, time) in &next.threads {
                *all.threads.entry(name.clone()).or_default() += time;
            }
        }
        all
    }

    /// Returns the figures of the second half of a run.
    pub fn second_half(periods: &[Period]) -> Period {
        Period::merge(&periods[periods.len() / 2..])
    }

    /// Returns the rate of the slowest period.
    pub fn slowest(periods: &[Period]) -> f64 {
        periods.iter().map(Period::rate).fold(f64::MAX, f64::min)
    }

    /// Returns the largest size of the file in the last quarter of a run, divided by that before.
    pub fn growth(periods: &[Period]) -> Option<f64> {
        let largest = |periods: &[Period]| periods.iter().filter_map(|it| it.file).max();
        let (before, last) = periods.split_at(periods.len() * 3 / 4);
        Some(largest(last)? as f64 / largest(before)? as f64)
    }

    /// Returns the writes per second.
    pub fn rate(&self) -> f64 {
        self.latencies.len() as f64 / self.seconds
    }

    /// Returns the 99th percentile of the latency in nanoseconds.
    pub fn p99(&self) -> u64 {
        self.latencies.value_at_quantile(0.99)
    }

    /// Unlike [`Histogram::max`], this is 0 after all values have been subtracted.
    fn max(&self) -> u64 {
        self.latencies.value_at_quantile(1.0)
    }

    fn per_write(&self, amount: f64) -> f64 {
        amount / self.latencies.len().max(1) as f64
    }

    /// Returns the bytes written to the device for each write.
    pub fn bytes_per_write(&self) -> Option<f64> {
        self.device_bytes.map(|bytes| self.per_write(bytes as f64))
    }

    /// Returns the CPU time of each thread for each write.
    pub fn threads_per_write(&self) -> ThreadTimes {
        let threads = self.threads.iter();
        threads
            .map(|(name, time)| (name.clone(), self.per_write(*time)))
            .collect()
    }

    /// Lists the threads that took a noticeable time for each write.
    pub fn describe_threads(&self) -> String {
        let threads = self
            .threads_per_write()
            .into_iter()
            .filter(|it| it.1 >= 0.005);
        let threads = threads.map(|(name, time)| format!("{name} {time:.2} us"));
        threads.collect::<Vec<_>>().join(", ")
    }

    /// Formats the figures as a line below `HEADING`.
    pub fn line(&self) -> String {
        let count = |value: Option<f64>| value.map_or("-".into(), format_count);
        let megabytes = |bytes: Option<u64>| count(bytes.map(|bytes| bytes as f64 / 1e6));
        format!(
            "{:>5.0} s {:>10} {:>9} {:>9} {:>15} {:>9} {:>10} {:>12} {:>11}",
            self.until,
            format_count(self.rate()),
            latency_text(self.p99()),
            latency_text(self.max()),
            count(self.bytes_per_write()),
            megabytes(self.file),
            megabytes(self.in_use),
            megabytes(Some(self.retained)),
            megabytes(self.memory),
        )
    }

    /// Returns the figures as a JSON object.
    pub fn to_json(&self) -> Value {
        json!({
            "until": self.until,
            "rate": self.rate(),
            "p99_us": latency_micros(self.p99()),
            "max_us": latency_micros(self.max()),
            "histogram_ns": encode(&self.latencies),
            "device_bytes_per_write": self.bytes_per_write(),
            "file_bytes": self.file,
            "in_use_bytes": self.in_use,
            "retained_bytes": self.retained,
            "rss_anon_bytes": self.memory,
            "thread_us_per_request": self.threads_per_write(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_second_half_counts_and_its_periods_weigh_by_their_writes() {
        let periods = [(900, 1), (50, 4), (100, 2), (300, 5)].map(|(writes, file)| {
            let mut latencies = crate::record::histogram();
            latencies.saturating_record_n(1000, writes);
            Period {
                until: 0.0,
                seconds: 10.0,
                latencies,
                device_bytes: Some(600),
                file: Some(file),
                in_use: None,
                retained: 1,
                memory: None,
                threads: [("replica".into(), 400.0)].into(),
            }
        });
        let half = Period::second_half(&periods);
        assert_eq!((half.rate(), half.bytes_per_write()), (20.0, Some(3.0)));
        assert_eq!(half.describe_threads(), "replica 2.00 us");
        assert_eq!(half.line().len(), HEADING.len());
        assert_eq!(half.to_json()["max_us"], half.to_json()["p99_us"]);
        assert_eq!(Period::slowest(&periods), 5.0);
        assert_eq!(Period::growth(&periods), Some(1.25));
        assert_eq!(Period::growth(&periods[..1]), None);
    }
}
