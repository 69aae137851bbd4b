//! The figures of one step of a sweep, as text and as JSON.

use serde_json::{Value, json};

use crate::record::encode;
use crate::report::{Outcome, format_count, latency_micros, latency_text};

/// The names of [`Step::latencies`].
pub const PERCENTILES: [&str; 3] = ["p50", "p99", "p99.9"];

/// The names of [`Step::cells`].
pub const COLUMNS: [&str; 7] = [
    "offered/s",
    "achieved/s",
    "p50",
    "p99",
    "p99.9",
    "steal",
    "",
];

/// A server keeps up if it answers this share of the offered requests within the step.
const KEEPS_UP: f64 = 0.95;

/// From this share on, steal time alone can determine a p99.
const STEAL_HIGH: f64 = 0.02;

/// The result of an open loop at one rate.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Step {
    /// The offered requests per second.
    pub rate: f64,
    /// Successful responses per second.
    pub throughput: f64,
    /// The latencies at [`PERCENTILES`], in nanoseconds.
    pub latencies: [u64; 3],
    /// All latencies as [`encode`] returns them; `None` for the median of several steps.
    pub histogram: Option<String>,
    /// The share of steal time on the load tool's machine, from 0 to 1.
    pub steal: f64,
    /// Whether the load tool was too busy to send all requests.
    pub tool_was_limit: bool,
}

impl Step {
    /// Returns the figures of a run.
    pub fn new(outcome: &Outcome, steal: f64) -> Step {
        Step {
            rate: outcome.rate.unwrap_or_default(),
            throughput: outcome.throughput,
            latencies: [50.0, 99.0, 99.9].map(|it| outcome.percentile(it)),
            histogram: Some(encode(&outcome.histogram)),
            steal,
            tool_was_limit: outcome.tool_was_limit(),
        }
    }

    /// Whether the responses kept up with the offered rate.
    pub fn kept_up(&self) -> bool {
        self.throughput >= KEEPS_UP * self.rate
    }

    /// Whether steal time may have determined the figures.
    pub fn has_high_steal(&self) -> bool {
        self.steal >= STEAL_HIGH
    }

    /// Returns the step as a row of a table with [`COLUMNS`].
    pub fn cells(&self) -> [String; 7] {
        let remarks = [
            (!self.kept_up()).then_some("fell behind"),
            self.tool_was_limit.then_some("the load tool was the limit"),
            self.has_high_steal().then_some("high steal time"),
        ];
        let remarks = Vec::from_iter(remarks.into_iter().flatten()).join("; ");
        let [rate, throughput] = [self.rate, self.throughput].map(format_count);
        let [p50, p99, p999] = self.latencies.map(latency_text);
        let steal = format!("{:.1} %", self.steal * 100.0);
        [rate, throughput, p50, p99, p999, steal, remarks]
    }

    /// Returns the step as a JSON object.
    pub fn to_json(&self) -> Value {
        let [p50, p99, p999] = self.latencies.map(latency_micros);
        json!({
            "rate": self.rate,
            "throughput": self.throughput,
            "latency_us": {"p50": p50, "p99": p99, "p99.9": p999},
            "histogram_ns": self.histogram,
            "kept_up": self.kept_up(),
            "steal": self.steal,
            "load_tool_was_limit": self.tool_was_limit,
        })
    }
}

/// Aligns [`COLUMNS`] or [`Step::cells`] for a terminal.
pub fn table_line(cells: [impl std::fmt::Display; 7]) -> String {
    let line = cells.map(|cell| format!("{cell:>10}")).join("  ");
    line.trim_end().to_owned()
}
