//! Collects the samples of a comparison, and the reasons why sides could not be measured.

use std::collections::BTreeMap;

use super::figure::Sample;
use super::load::Side;
use quoin_bench::report::format_count;
use quoin_bench::spread::spread;

/// The samples of each side under each measurement, by the measurement's name.
#[derive(Default)]
pub struct Samples {
    /// The samples in the order of the rounds.
    taken: BTreeMap<(Side, String), Vec<Sample>>,
    /// Why a side cannot be measured.
    failures: BTreeMap<(Side, String), String>,
    /// The largest anonymous memory of a quoin server during each measurement, in bytes.
    memory: BTreeMap<String, u64>,
}

impl Samples {
    /// Prints and keeps the result of a round.
    pub fn record(
        &mut self,
        round: usize,
        side: Side,
        measurement: &str,
        result: Result<Sample, String>,
    ) {
        let text = result.as_ref().map_or_else(Clone::clone, Sample::describe);
        eprintln!(
            "round {}  {:<14} {measurement:<16}  {text}",
            round + 1,
            side.name()
        );
        let key = (side, measurement.to_string());
        match result {
            Ok(sample) => self.taken.entry(key).or_default().push(sample),
            Err(why) => drop(self.failures.insert(key, why)),
        }
    }

    /// Adds the samples of other measurements.
    pub fn extend(&mut self, other: Samples) {
        self.taken.extend(other.taken);
        self.failures.extend(other.failures);
        self.memory.extend(other.memory);
    }

    /// Records the anonymous memory that a quoin server had during a measurement.
    pub fn record_memory(&mut self, measurement: &str, bytes: u64) {
        let largest = self.memory.entry(measurement.to_string()).or_default();
        *largest = bytes.max(*largest);
    }

    /// Returns the largest anonymous memory of a quoin server during a measurement, in bytes; 0 if
    /// none ran.
    pub fn memory(&self, measurement: &str) -> u64 {
        self.memory.get(measurement).copied().unwrap_or_default()
    }

    /// Returns the samples of a side.
    pub fn of(&self, side: Side, measurement: &str) -> &[Sample] {
        let taken = self.taken.get(&(side, measurement.to_string()));
        taken.map_or(&[], Vec::as_slice)
    }

    /// Returns why a side could not be measured, or `None` if it could.
    pub fn failure(&self, side: Side, measurement: &str) -> Option<&String> {
        self.failures.get(&(side, measurement.to_string()))
    }

    /// Prints the disk writes of each load that writes. `syncs` is the word for what was
    /// counted, such as "flushes".
    pub fn print_disk_writes(&self, syncs: &str) {
        for ((side, measurement), samples) in &self.taken {
            let writes = || samples.iter().filter_map(|sample| sample.disk_writes);
            let medians = (
                spread(writes().map(|it| it.0)),
                spread(writes().map(|it| it.1)),
            );
            if let (Some(count), Some(bytes)) = medians {
                println!(
                    "{:<14} {measurement:<16} {:>8.4} {syncs} per put  {:>8} bytes written per put",
                    side.name(),
                    count.median,
                    format_count(bytes.median)
                );
            }
        }
    }
}
