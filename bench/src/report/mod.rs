//! The result of a run, and its output as a table, as JSON or as a page.

pub mod chart;
pub mod html;
pub mod json;
pub mod table;

use std::time::SystemTime;

use hdrhistogram::Histogram;

use crate::keys::Distribution;
use crate::options::{Options, Stop, Workload};
use crate::record::{Interval, Totals};

/// The percentiles that every report shows.
pub const PERCENTILES: [f64; 6] = [50.0, 90.0, 99.0, 99.9, 99.99, 100.0];

/// From this CPU utilization on, a thread of the load tool hardly ever waits for the server.
const SATURATED: f64 = 0.9;

/// In a shorter run, the start of a thread distorts its CPU utilization.
const SATURATED_SECONDS_MIN: f64 = 0.5;

/// The result of one run.
#[derive(Debug, Clone)]
pub struct Outcome {
    /// The settings of the run: names and values, in the order in which they are shown.
    pub settings: Vec<(&'static str, String)>,
    /// The counted items, such as requests or deliveries.
    pub item_name: &'static str,
    /// Additional figures of the run: names and values.
    pub extra_figures: Vec<(&'static str, String)>,
    /// When the run began; the times of `trace` count from here.
    pub began: SystemTime,
    /// When each response arrived and how long it took, in nanoseconds, if requested.
    pub trace: Vec<(u64, u64)>,
    /// The measured time in seconds.
    pub seconds: f64,
    /// Successful responses in the measured time.
    pub good: u64,
    /// Successful responses before or after it.
    pub unmeasured: u64,
    /// Successful responses per second.
    pub throughput: f64,
    /// The requested rate of an open loop.
    pub rate: Option<f64>,
    /// The number of requests in the latency figures.
    pub requests: u64,
    /// Percentiles and latencies in nanoseconds, for [`PERCENTILES`].
    pub percentiles: Vec<(f64, u64)>,
    /// The mean latency in nanoseconds.
    pub mean: f64,
    /// All latencies in nanoseconds.
    pub histogram: Histogram<u64>,
    /// Failed requests by type.
    pub errors: Vec<(String, u64)>,
    /// In an open loop, the requests that were due but never sent.
    pub unsent: u64,
    /// The intervals of the run.
    pub intervals: Vec<Interval>,
    /// The same figures for each kind of call, if the load has several.
    pub kinds: Vec<KindOutcome>,
    /// The figures of each period of a sustained load.
    pub periods: Vec<serde_json::Value>,
    /// The CPU utilization of the load tool's busiest thread, from 0 to 1.
    pub utilization: f64,
    /// Whether the load's command accepts `--threads`.
    pub has_threads_flag: bool,
    /// The product and the version of the servers, if known.
    pub server_version: Option<String>,
}

/// The result of one kind of call.
#[derive(Debug, Clone)]
pub struct KindOutcome {
    /// The name of the kind in reports.
    pub name: &'static str,
    /// Successful calls per second.
    pub throughput: f64,
    /// Latencies in nanoseconds, for [`KIND_PERCENTILES`].
    pub latencies: [u64; 4],
    /// All latencies in nanoseconds.
    pub histogram: Histogram<u64>,
    /// The number of calls that have failed.
    pub failed: u64,
    /// Calls that were due but never sent.
    pub unsent: u64,
    /// The intervals of the run.
    pub intervals: Vec<Interval>,
}

/// The percentiles shown for each kind of call.
pub const KIND_PERCENTILES: [f64; 4] = [50.0, 99.0, 99.9, 100.0];

impl KindOutcome {
    /// Creates the outcome of a kind from its records of the measured time.
    pub fn new(name: &'static str, totals: &mut Totals, measured_ns: u64) -> KindOutcome {
        KindOutcome {
            name,
            throughput: totals.good as f64 / (measured_ns as f64 / 1e9),
            latencies: KIND_PERCENTILES.map(|it| totals.latencies.value_at_percentile(it)),
            histogram: totals.latencies.clone(),
            failed: totals.failed(),
            unsent: totals.unsent.len(),
            intervals: totals.intervals(measured_ns),
        }
    }
}

impl Outcome {
    /// Creates the outcome of a run of `options` whose measured time is given in nanoseconds.
    pub fn new(
        options: &Options,
        totals: &mut Totals,
        measured_ns: u64,
        began: SystemTime,
    ) -> Outcome {
        let seconds = measured_ns as f64 / 1e9;
        let latencies = &totals.latencies;
        Outcome {
            settings: settings(options),
            item_name: "requests",
            extra_figures: Vec::new(),
            began,
            trace: std::mem::take(&mut totals.trace),
            seconds,
            good: totals.good,
            unmeasured: totals.unmeasured,
            throughput: if seconds > 0.0 {
                totals.good as f64 / seconds
            } else {
                0.0
            },
            rate: options.rate,
            requests: latencies.len(),
            percentiles: PERCENTILES
                .map(|percentile| (percentile, latencies.value_at_percentile(percentile)))
                .to_vec(),
            mean: latencies.mean(),
            histogram: latencies.clone(),
            errors: totals
                .errors
                .iter()
                .map(|(failure, count)| (failure.to_string(), *count))
                .collect(),
            unsent: totals.unsent.len(),
            intervals: totals.intervals(measured_ns),
            kinds: Vec::new(),
            periods: Vec::new(),
            utilization: totals.utilization,
            has_threads_flag: false,
            server_version: None,
        }
    }

    /// Returns the value of a setting; an empty text if the run has no such setting.
    pub fn setting(&self, name: &str) -> &str {
        let found = self.settings.iter().find(|(key, _)| *key == name);
        found.map_or("", |(_, value)| value)
    }

    /// Returns when the run began, in seconds since 1970.
    pub fn started(&self) -> u64 {
        let since = self.began.duration_since(SystemTime::UNIX_EPOCH);
        since.map_or(0, |since| since.as_secs())
    }

    /// Returns the number of failed requests of all types.
    pub fn failed(&self) -> u64 {
        self.errors.iter().map(|(_, count)| count).sum()
    }

    /// Whether the load tool limited the throughput. Nothing limits an open loop that sends all of
    /// its requests.
    pub fn tool_was_limit(&self) -> bool {
        let kept_rate = self.rate.is_some() && self.unsent == 0;
        self.utilization >= SATURATED && self.seconds >= SATURATED_SECONDS_MIN && !kept_rate
    }

    /// Returns a warning with the remedy, if the load tool limited the throughput.
    pub fn tool_warning(&self) -> Option<String> {
        let remedy = if self.has_threads_flag {
            "Raise --threads"
        } else {
            "Run several instances of the tool"
        };
        self.tool_was_limit().then(|| {
            format!(
                "The load tool was the limit: one of its threads was busy {:.0} % of the time.\n\
                 {remedy}, on cores that the server does not use or on another machine.",
                self.utilization * 100.0
            )
        })
    }

    /// Returns the latency at one of [`PERCENTILES`], in nanoseconds.
    pub fn percentile(&self, percentile: f64) -> u64 {
        let found = self
            .percentiles
            .iter()
            .find(|(kept, _)| *kept == percentile);
        found.map_or(0, |(_, latency)| *latency)
    }
}

/// Writes the files of `--json` and `--html`; `page` receives the command line.
pub fn write_files(
    options: &Options,
    json: &serde_json::Value,
    page: impl FnOnce(&str) -> String,
) -> Result<(), String> {
    let write = |file: &Option<std::path::PathBuf>, text: String| match file {
        None => Ok(()),
        Some(file) => std::fs::write(file, text)
            .map_err(|error| format!("cannot write {}: {error}", file.display())),
    };
    write(&options.json, format!("{json:#}\n"))?;
    let arguments = crate::login::without_user(std::env::args().skip(1));
    let command = format!("quoin-bench {}", arguments.join(" "));
    write(&options.html, page(&command))
}

/// Returns the names and values of the settings of a load.
pub fn settings(options: &Options) -> Vec<(&'static str, String)> {
    let mut list = vec![
        ("workload", options.workload.name().to_string()),
        ("target", options.target.name().to_string()),
        ("endpoints", options.describe_endpoints()),
        ("connections", options.connections.to_string()),
        ("in flight", options.in_flight.to_string()),
        (
            "loop",
            match options.rate {
                Some(rate) => format!("open, {rate} requests/s"),
                None => "closed".to_string(),
            },
        ),
        ("keys", options.keys.to_string()),
        (
            "distribution",
            match options.distribution {
                Distribution::Uniform => "uniform",
                Distribution::Zipfian => "zipfian",
                Distribution::Sequential => "sequential",
            }
            .to_string(),
        ),
        ("key size", options.key_size.to_string()),
        ("value size", options.value_size.to_string()),
        ("values", options.content.name().to_string()),
        ("threads", options.threads.to_string()),
        ("warm-up", format!("{} s", options.warmup.as_secs_f64())),
        (
            "stop",
            match options.stop {
                Stop::After(duration) => format!("after {} s", duration.as_secs_f64()),
                Stop::Total(total) => format!("after {total} requests"),
            },
        ),
    ];
    if options.uses_library {
        list.push(("client", "the Rust client, with sessions".to_string()));
    }
    if !options.prefix.is_empty() {
        list.push(("prefix", options.prefix.clone()));
    }
    match options.workload {
        Workload::Put => {}
        Workload::Range => {
            list.push(("keys per range", options.range_keys.to_string()));
        }
        Workload::Mixed { reads } => {
            list.push(("share of reads", format!("{:.1} %", reads * 100.0)));
        }
        workload if workload.leases() => {
            list.push(("leases", options.leases.count.to_string()));
            list.push(("seconds to live", options.leases.ttl.to_string()));
        }
        _ => {}
    }
    if !matches!(options.workload, Workload::Put | Workload::KeepAlive) {
        let consistency = if options.serializable {
            "serializable"
        } else {
            "linearizable"
        };
        list.push(("consistency", consistency.to_string()));
    }
    list
}

/// Returns the name of a percentile.
fn percentile_name(percentile: f64) -> String {
    match percentile {
        100.0 => "max".to_string(),
        other => format!("p{other}"),
    }
}

/// Converts nanoseconds to microseconds.
pub fn micros(nanoseconds: u64) -> f64 {
    nanoseconds as f64 / 1000.0
}

/// Formats a figure of a histogram. Only an empty histogram returns 0, which becomes a dash.
pub fn latency_text(nanoseconds: u64) -> String {
    match nanoseconds {
        0 => "-".to_string(),
        _ => time(nanoseconds),
    }
}

/// Converts a figure of a histogram to microseconds; `None` for that of an empty histogram.
pub fn latency_micros(nanoseconds: u64) -> Option<f64> {
    (nanoseconds > 0).then(|| micros(nanoseconds))
}

/// Formats a time with three digits and a unit.
pub fn time(nanoseconds: u64) -> String {
    let ns = nanoseconds as f64;
    let (value, unit) = match nanoseconds {
        0..1_000 => (ns, "ns"),
        1_000..1_000_000 => (ns / 1e3, "us"),
        1_000_000..1_000_000_000 => (ns / 1e6, "ms"),
        _ => (ns / 1e9, "s"),
    };
    format!("{} {unit}", digits(value))
}

/// Formats a number with three significant digits, or more if its integer part has more.
pub fn digits(value: f64) -> String {
    match value.abs() {
        100.0.. => format!("{value:.0}"),
        10.0.. => format!("{value:.1}"),
        _ => format!("{value:.2}"),
    }
}

/// Formats a ratio. One that two decimal places cannot show becomes a fraction.
pub fn ratio_text(ratio: f64) -> String {
    if ratio > 0.0 && ratio < 0.1 {
        format!("1/{:.0}", 1.0 / ratio)
    } else {
        digits(ratio)
    }
}

/// Formats a count with separators between the thousands.
pub fn format_count(value: f64) -> String {
    let text = format!("{value:.0}");
    let mut out = String::new();
    for (at, digit) in text.chars().enumerate() {
        if at > 0 && (text.len() - at) % 3 == 0 {
            out.push(' ');
        }
        out.push(digit);
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::options::Target;
    use crate::record::StatsCollector;

    /// Returns an outcome with all fields filled, for the tests of the reports.
    pub fn sample() -> Outcome {
        let mut histogram = crate::record::histogram();
        (1..=10_000u64).for_each(|i| histogram.saturating_record(i * 1000));
        Outcome {
            settings: vec![
                ("workload", "put".into()),
                ("target", "<b>&\"quoin\"".into()),
            ],
            item_name: "requests",
            extra_figures: vec![("writes", "17 <of> them".into())],
            began: SystemTime::UNIX_EPOCH,
            trace: Vec::new(),
            seconds: 5.0,
            good: 10_000,
            unmeasured: 0,
            throughput: 2000.0,
            rate: Some(2500.0),
            requests: 10_000,
            percentiles: PERCENTILES
                .map(|p| (p, histogram.value_at_percentile(p)))
                .to_vec(),
            mean: histogram.mean(),
            histogram: histogram.clone(),
            errors: vec![("timed out".into(), 3), ("key \"a\" <not> found".into(), 1)],
            unsent: 12,
            utilization: 0.97,
            has_threads_flag: true,
            server_version: Some("quoin 1.2.3".into()),
            periods: Vec::new(),
            intervals: (0..50)
                .map(|i| Interval {
                    at: f64::from(i) / 10.0,
                    rate: 2000.0 + f64::from(i % 7) * 10.0,
                    p50: 5_000_000,
                    p99: 9_900_000,
                    max: 10_000_000,
                    errors: 0,
                })
                .collect(),
            kinds: vec![KindOutcome {
                name: "update",
                throughput: 100.0,
                latencies: [1_000_000, 2_000_000, 3_000_000, 4_000_000],
                histogram,
                failed: 0,
                unsent: 0,
                intervals: vec![Interval {
                    at: 0.0,
                    rate: 100.0,
                    p50: 1_000_000,
                    p99: 2_000_000,
                    max: 4_000_000,
                    errors: 0,
                }],
            }],
        }
    }

    #[test]
    fn every_report_says_whether_the_tool_was_the_limit() {
        for (utilization, rate, unsent, was_limit) in [
            (0.97, None, 0, true),
            (0.6, None, 0, false),
            (0.97, Some(2500.0), 12, true),
            (0.97, Some(2000.0), 0, false),
        ] {
            let outcome = Outcome {
                utilization,
                rate,
                unsent,
                ..sample()
            };
            let json = json::render(&outcome);
            assert_eq!(json["load_tool"]["was_limit"], was_limit);
            for text in [
                table::render(&outcome),
                html::render(&outcome, ""),
                json.to_string(),
            ] {
                assert_eq!(text.contains("Raise --threads"), was_limit, "{text}");
            }
        }
    }

    #[test]
    fn a_run_without_a_success_has_no_latencies() {
        let options = Options::plain(Target::Quoin, ([127, 0, 0, 1], 1).into());
        let collector = StatsCollector::new(1000);
        let mut totals = collector.totals();
        let outcome = Outcome {
            kinds: vec![KindOutcome::new("update", &mut totals, 1000)],
            ..Outcome::new(&options, &mut totals, 1000, SystemTime::UNIX_EPOCH)
        };
        for text in [table::render(&outcome), html::render(&outcome, "")] {
            assert!(!text.contains("0.00 ns"), "{text}");
        }
        let json = json::render(&outcome);
        for figure in [
            "/latency_us/p99",
            "/latency_us/mean",
            "/intervals/0/max",
            "/kinds/update/latency_us/p50",
        ] {
            assert!(json.pointer(figure).unwrap().is_null(), "{figure}");
        }
    }

    #[test]
    fn numbers_are_readable() {
        assert_eq!(time(950), "950 ns");
        assert_eq!(time(1_500), "1.50 us");
        assert_eq!(time(12_345_678), "12.3 ms");
        assert_eq!(time(3_000_000_000), "3.00 s");
        assert_eq!(format_count(1_234_567.0), "1 234 567");
        assert_eq!(format_count(12.4), "12");
        assert_eq!(digits(123.4), "123");
    }
}
