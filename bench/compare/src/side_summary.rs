//! Everything that was measured on one side of a row, as medians of the rounds.

use std::collections::BTreeSet;

use serde_json::{Map, Value, json};

use super::figure::{Figures, Sample};
use crate::thread_figures;
use quoin_bench::spread::spread;
use quoin_bench::sweep::step::Step;
use quoin_bench::threads::ThreadTimes;

/// The medians of a side.
#[derive(Debug, Clone)]
pub struct SideSummary {
    figures: Figures,
    /// The CPU time per request of each kind of thread.
    pub threads: ThreadTimes,
    /// The steps of a sweep that at least half of the rounds have.
    pub sweep: Vec<Step>,
}

impl SideSummary {
    /// Combines the samples of all rounds.
    pub fn new(samples: &[Sample]) -> SideSummary {
        let figures = samples
            .iter()
            .flat_map(|it| it.figures.keys())
            .map(|figure| {
                let values = samples.iter().filter_map(|it| it.figures.get(figure));
                (*figure, median(values.copied()))
            });
        let kinds = Vec::from_iter(
            samples
                .iter()
                .map(|it| thread_figures::by_kind(&it.threads)),
        );
        SideSummary {
            figures: figures.collect(),
            threads: median_times(kinds.iter()),
            sweep: median_steps(samples),
        }
    }

    /// Returns the summary as a JSON object.
    pub fn to_json(&self) -> Value {
        let figures = self
            .figures
            .iter()
            .map(|(figure, value)| (figure.name(), json!(value)));
        json!({
            "figures": Map::from_iter(figures),
            "thread_us_per_request": self.threads,
            "sweep": Value::from_iter(self.sweep.iter().map(Step::to_json)),
        })
    }
}

fn median(values: impl Iterator<Item = f64>) -> f64 {
    spread(values).map_or(0.0, |it| it.median)
}

/// Returns the median time of each thread. A thread that did not run in a round took no time in it.
pub fn median_times<'a>(rounds: impl Iterator<Item = &'a ThreadTimes> + Clone) -> ThreadTimes {
    let names: BTreeSet<&String> = rounds.clone().flat_map(ThreadTimes::keys).collect();
    let time = |name| {
        median(
            rounds
                .clone()
                .map(|it| it.get::<String>(name).copied().unwrap_or(0.0)),
        )
    };
    names
        .into_iter()
        .map(|name| (name.clone(), time(name)))
        .collect()
}

fn median_steps(samples: &[Sample]) -> Vec<Step> {
    let mut steps: Vec<&Step> = samples.iter().flat_map(|it| &it.sweep).collect();
    steps.sort_by(|a, b| a.rate.total_cmp(&b.rate));
    let combine = |rounds: &[&Step]| Step {
        rate: rounds[0].rate,
        throughput: median(rounds.iter().map(|it| it.throughput)),
        latencies: [0, 1, 2]
            .map(|at| median(rounds.iter().map(|it| it.latencies[at] as f64)) as u64),
        histogram: None,
        steal: median(rounds.iter().map(|it| it.steal)),
        tool_was_limit: 2 * rounds.iter().filter(|it| it.tool_was_limit).count() >= rounds.len(),
    };
    steps
        .chunk_by(|a, b| a.rate == b.rate)
        .filter(|rounds| 2 * rounds.len() >= samples.len())
        .map(combine)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rate_that_few_rounds_reached_is_left_out() {
        let step = |rate, latency| Step {
            rate,
            latencies: [latency; 3],
            ..Step::default()
        };
        let rounds = [
            vec![step(1.0, 9)],
            vec![step(1.0, 2), step(2.0, 5)],
            vec![step(1.0, 4)],
        ];
        let samples = rounds.map(|sweep| Sample {
            sweep,
            ..Sample::default()
        });
        assert_eq!(SideSummary::new(&samples).sweep, [step(1.0, 4)]);
    }
}
