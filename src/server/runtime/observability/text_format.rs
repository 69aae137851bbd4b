//! Prometheus' text format.

use super::metrics::{Metrics, WorkerMetrics};
use quoin_etcd::http as pages;
use quoin_node_base::counters::{BUCKETS, Counter, DurationHistogram, bucket_end_ns};
use std::fmt::Write as _;

/// Begins a metric family with its name, type and description. Its samples follow.
pub fn family(text: &mut String, name: &str, kind: &str, what: &str) {
    // Writing to a string cannot fail, here and below.
    let _ = write!(text, "# HELP {name} {what}\n# TYPE {name} {kind}\n");
}

/// Replaces the characters that would need an escape in the value of a label.
pub fn label_value(text: &str) -> String {
    text.replace(['"', '\\'], "'").replace('\n', " ")
}

/// Appends a counter.
pub fn counter(text: &mut String, name: &str, what: &str, value: u64) {
    pages::put_metric(text, name, "counter", what, "", value);
}

/// Appends a gauge.
pub fn gauge(text: &mut String, name: &str, what: &str, value: u64) {
    pages::put_metric(text, name, "gauge", what, "", value);
}

/// Appends one histogram of a family; `labels` ends with a comma unless it is empty.
pub fn histogram(text: &mut String, name: &str, labels: &str, all: &[&DurationHistogram]) {
    let mut counts = [0; BUCKETS + 1];
    let mut sum_ns = 0u64;
    for durations in all {
        let (of_one, sum_of_one) = durations.read();
        for (count, more) in counts.iter_mut().zip(of_one) {
            *count += more;
        }
        sum_ns += sum_of_one;
    }
    let bound = |bucket| seconds(bucket_end_ns(bucket));
    buckets(text, name, labels, &counts, bound, seconds(sum_ns));
}

/// Appends one histogram of a family, with `labels` as for [`histogram`]. `bound` returns the upper
/// bound of each bucket but the last, which has none.
pub fn buckets(
    text: &mut String,
    name: &str,
    labels: &str,
    counts: &[u64],
    bound: impl Fn(usize) -> f64,
    sum: f64,
) {
    let mut below = 0;
    for (bucket, count) in counts.iter().enumerate() {
        below += count;
        let _ = if bucket + 1 == counts.len() {
            writeln!(text, "{name}_bucket{{{labels}le=\"+Inf\"}} {below}")
        } else {
            let end = bound(bucket);
            writeln!(text, "{name}_bucket{{{labels}le=\"{end}\"}} {below}")
        };
    }
    let labels = match labels.trim_end_matches(',') {
        "" => String::new(),
        labels => format!("{{{labels}}}"),
    };
    let _ = writeln!(
        text,
        "{name}_sum{labels} {sum}\n{name}_count{labels} {below}"
    );
}

fn seconds(ns: u64) -> f64 {
    ns as f64 / 1e9
}

/// Adds up one counter over all workers.
pub fn total(metrics: &Metrics, of: impl Fn(&WorkerMetrics) -> &Counter) -> u64 {
    metrics.workers.iter().map(|worker| of(worker).get()).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn histograms_are_cumulative() {
        let durations = DurationHistogram::default();
        durations.record(1_000_000);
        durations.record(2_000_000);
        durations.record(u64::from(u32::MAX) * 10);
        let mut text = String::new();
        histogram(&mut text, "h", "a=\"b\",", &[&durations]);
        for line in [
            "h_bucket{a=\"b\",le=\"0.0005\"} 0",
            "h_bucket{a=\"b\",le=\"0.001\"} 1",
            "h_bucket{a=\"b\",le=\"8.192\"} 2",
            "h_bucket{a=\"b\",le=\"+Inf\"} 3",
            "h_count{a=\"b\"} 3",
        ] {
            assert!(text.lines().any(|found| found == line), "{line}: {text}");
        }
    }
}
