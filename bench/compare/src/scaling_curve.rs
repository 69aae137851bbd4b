//! A server's throughput and p99 by its number of cores, as text and as JSON.

use serde_json::{Value, json};

use quoin_bench::report::{format_count, time};
use quoin_bench::spread::spread;

/// The figures of a server with some number of cores.
#[derive(Debug, Clone, Copy, PartialEq, Default)]
pub struct ScalingPoint {
    /// The number of CPUs in `--cores`.
    pub cores: usize,
    /// Requests per second.
    pub throughput: f64,
    /// The 99th percentile of the latency in microseconds.
    pub p99_us: f64,
    /// Whether the load ran on the server's cores.
    pub shares_cores: bool,
    /// Whether the load tool limited the throughput.
    pub tool_was_limit: bool,
}

impl ScalingPoint {
    /// Returns why the server may be faster than this point shows.
    pub fn caveat(&self) -> Option<&'static str> {
        if self.tool_was_limit {
            Some("the load tool was the limit")
        } else {
            self.shares_cores.then_some("the load shares these cores")
        }
    }

    /// Returns the point as a line of a table.
    pub fn describe(&self) -> String {
        let unit = if self.cores == 1 { "core" } else { "cores" };
        format!(
            "{:>3} {unit:<5} {:>10}/s   p99 {:>8}{}",
            self.cores,
            format_count(self.throughput),
            time((self.p99_us * 1000.0) as u64),
            self.caveat()
                .map_or_else(String::new, |why| format!("   {why}")),
        )
    }

    /// Returns the point as a JSON object.
    pub fn to_json(self) -> Value {
        json!({
            "cores": self.cores,
            "throughput": self.throughput,
            "p99_us": self.p99_us,
            "shares_cores": self.shares_cores,
            "load_tool_was_limit": self.tool_was_limit,
        })
    }
}

/// Combines the points of several rounds into one median for each number of cores.
pub fn medians(mut points: Vec<ScalingPoint>) -> Vec<ScalingPoint> {
    points.sort_by_key(|point| point.cores);
    let median = |rounds: &[ScalingPoint]| {
        let limited = rounds.iter().filter(|it| it.tool_was_limit).count();
        Some(ScalingPoint {
            throughput: spread(rounds.iter().map(|it| it.throughput))?.median,
            p99_us: spread(rounds.iter().map(|it| it.p99_us))?.median,
            tool_was_limit: 2 * limited >= rounds.len(),
            ..rounds[0]
        })
    };
    points
        .chunk_by(|a, b| a.cores == b.cores)
        .filter_map(median)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_number_of_cores_has_the_median_of_its_rounds() {
        let point = |(cores, throughput)| ScalingPoint {
            cores,
            throughput,
            tool_was_limit: throughput > 6.0,
            ..ScalingPoint::default()
        };
        let rounds = [(1, 9.0), (2, 7.0), (1, 3.0), (2, 8.0), (1, 4.0), (2, 1.0)].map(point);
        assert_eq!(medians(rounds.to_vec()), [(1, 4.0), (2, 7.0)].map(point));
    }
}
