//! The figures that a measurement returns, with their units.

use std::collections::BTreeMap;

use super::scaling_curve::ScalingPoint;
use quoin_bench::report::{digits, format_count, time};
use quoin_bench::sweep::step::Step;
use quoin_bench::threads::ThreadTimes;

/// A measured quantity.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Figure {
    /// Requests, or deliveries of events to watches, per second.
    Rate,
    /// The requests per second of one of several loads.
    RateOf(&'static str),
    /// The throughput of bulk work without the client beside which it has its [`Figure::Rate`].
    RateAlone,
    /// Gets per second of a storage engine; [`Figure::Rate`] counts its puts.
    GetRate,
    /// The median latency in microseconds.
    P50,
    /// The 99th percentile of the latency in microseconds.
    P99,
    /// The 99.9th percentile of the latency in microseconds.
    P999,
    /// The number of calls that have failed.
    Failures,
    /// The largest latency in microseconds.
    Max,
    /// The 99th percentile of synced writes to the same disk, in microseconds.
    SyncP99,
    /// The median latency of one kind of call, in microseconds.
    P50Of(&'static str),
    /// The 90th percentile of the latency of one kind of call, in microseconds.
    P90Of(&'static str),
    /// The 99th percentile of the latency of one kind of call, in microseconds.
    P99Of(&'static str),
    /// The time from the last write of a run to its event, in microseconds.
    FinalLag,
    /// The bytes of values written per second.
    ByteRate,
    /// The bytes written to the device for each byte of a value, including those of checkpoints.
    DeviceBytes,
    /// The duration of the whole operation in seconds.
    Seconds,
    /// The largest anonymous memory of the server (RssAnon), or its growth, in bytes.
    Memory,
    /// The growth of the anonymous memory for each watch or lease, in bytes.
    MemoryEach,
    /// The space on the disk in bytes.
    DiskSpace,
    /// The size of the log's files in bytes.
    LogSpace,
    /// The CPU time per request of all threads of the server, in microseconds.
    CpuTime,
    /// The same for one of several loads, or for a whole operation.
    CpuTimeOf(&'static str),
    /// The CPU time per request of the server's busiest thread, in microseconds.
    BusiestThread,
    /// The CPU time per request of the replica's thread, in microseconds.
    ReplicaThread,
    /// The share of the time in which the server's busiest thread ran, from 0 to 1.
    Utilization,
    /// How often a thread of the servers was put on a core, for each request.
    Switches,
    /// The puts for each sync of the leader's log.
    PutsPerSync,
    /// The write operations for each put, on the device of the member that has the most.
    WritesPerPut,
    /// The number of leader changes.
    LeaderChanges,
    /// The requests per second in the slowest period of a sustained load.
    SlowestRate,
    /// The bytes written to the device for each write.
    BytesPerWrite,
    /// The allocated size of the store's file, divided by the retained data.
    FileRatio,
    /// The largest size of that file in the last quarter of a run, divided by that before.
    FileGrowth,
}

/// The figures of one measurement.
pub type Figures = BTreeMap<Figure, f64>;

impl Figure {
    /// Returns a figure with that [unit](Figure::unit), which can format its values.
    pub fn with_unit(unit: &str) -> Option<Figure> {
        use Figure::{
            ByteRate, DeviceBytes, Failures, Memory, P99, PutsPerSync, Rate, Seconds, Switches,
        };
        let figures = [
            Rate,
            ByteRate,
            DeviceBytes,
            Seconds,
            Memory,
            P99,
            Failures,
            Switches,
            PutsPerSync,
            Figure::WritesPerPut,
            Figure::LeaderChanges,
        ];
        figures.into_iter().find(|figure| figure.unit() == unit)
    }

    /// Returns the name in lists and in the JSON output, such as `P99Of(read)`.
    pub fn name(self) -> String {
        format!("{self:?}").replace('"', "")
    }

    /// Whether a smaller value is the better one.
    pub fn less_is_better(self) -> bool {
        !matches!(
            self,
            Figure::Rate
                | Figure::RateOf(_)
                | Figure::RateAlone
                | Figure::GetRate
                | Figure::SlowestRate
                | Figure::ByteRate
                | Figure::PutsPerSync
        )
    }

    /// Returns the name of the unit in the JSON output.
    pub fn unit(self) -> &'static str {
        match self {
            Figure::Rate
            | Figure::RateOf(_)
            | Figure::RateAlone
            | Figure::GetRate
            | Figure::SlowestRate => "per_second",
            Figure::ByteRate => "bytes_per_second",
            Figure::DeviceBytes | Figure::FileRatio | Figure::FileGrowth => "bytes_per_byte",
            Figure::Seconds => "s",
            Figure::Failures => "calls",
            Figure::Utilization => "share",
            Figure::Switches => "switches",
            Figure::PutsPerSync => "puts_per_sync",
            Figure::WritesPerPut => "writes_per_put",
            Figure::LeaderChanges => "leader_changes",
            Figure::Memory
            | Figure::MemoryEach
            | Figure::DiskSpace
            | Figure::LogSpace
            | Figure::BytesPerWrite => "bytes",
            _ => "us",
        }
    }

    /// Formats a value with its unit.
    pub fn text(self, value: f64) -> String {
        match self {
            Figure::Rate
            | Figure::RateOf(_)
            | Figure::RateAlone
            | Figure::GetRate
            | Figure::SlowestRate => {
                format!("{}/s", format_count(value))
            }
            Figure::ByteRate => format!("{} MB/s", digits(value / 1e6)),
            Figure::DeviceBytes | Figure::FileRatio | Figure::FileGrowth => {
                format!("{} B/B", digits(value))
            }
            Figure::Failures | Figure::LeaderChanges => format_count(value),
            Figure::Switches | Figure::PutsPerSync | Figure::WritesPerPut | Figure::Utilization => {
                digits(value)
            }
            Figure::Seconds => format!("{} s", digits(value)),
            Figure::Memory | Figure::DiskSpace | Figure::LogSpace => {
                format!("{} MiB", digits(value / f64::from(1 << 20)))
            }
            Figure::MemoryEach | Figure::BytesPerWrite => format!("{} B", digits(value)),
            _ => time((value * 1000.0) as u64),
        }
    }
}

/// One measurement of one side.
#[derive(Debug, Clone, Default)]
pub struct Sample {
    pub figures: Figures,
    /// The same figures without the disturbance whose effect is measured.
    pub undisturbed: Figures,
    /// The name of the load tool, or a description of the experiment.
    pub load: String,
    /// The durable writes and the bytes written for each request that writes.
    pub disk_writes: Option<(f64, f64)>,
    /// The CPU time of the threads of all members.
    pub threads: ThreadTimes,
    /// The figures of each period of a sustained load.
    pub periods: Vec<serde_json::Value>,
    /// The figures by the server's number of cores.
    pub scaling: Vec<ScalingPoint>,
    /// The steps of a sweep.
    pub sweep: Vec<Step>,
    /// Why the figures cannot reach a bar, such as writes that may not have been durable.
    pub doubt: Option<&'static str>,
}

impl Sample {
    /// Returns a sample without figures; `load` describes what was measured.
    pub fn of(load: impl Into<String>) -> Sample {
        Sample {
            load: load.into(),
            ..Sample::default()
        }
    }

    /// Adds a figure.
    pub fn with(mut self, figure: Figure, value: f64) -> Sample {
        self.figures.insert(figure, value);
        self
    }

    /// Adds several figures.
    pub fn with_all(mut self, figures: impl IntoIterator<Item = (Figure, f64)>) -> Sample {
        self.figures.extend(figures);
        self
    }

    /// Adds a figure, and its value without the disturbance.
    pub fn compared(mut self, figure: Figure, value: f64, undisturbed: f64) -> Sample {
        self.undisturbed.insert(figure, undisturbed);
        self.with(figure, value)
    }

    /// Returns the faster of two samples, which two load tools have measured on the same server.
    pub fn best(self, other: Sample) -> Sample {
        let rate = |sample: &Sample| sample.figures.get(&Figure::Rate).copied();
        if rate(&self) >= rate(&other) {
            self
        } else {
            other
        }
    }

    /// Describes the sample in one line.
    pub fn describe(&self) -> String {
        let mut text = String::new();
        for (figure, value) in &self.figures {
            text += &format!("{figure:?} {}", figure.text(*value));
            if let Some(value) = self.undisturbed.get(figure) {
                text += &format!(" (undisturbed {})", figure.text(*value));
            }
            text += "  ";
        }
        if let Some((syncs, bytes)) = self.disk_writes {
            let syncs = digits(syncs);
            let bytes = format_count(bytes);
            text += &format!("{syncs} syncs and {bytes} bytes per write  ");
        }
        text + &format!("[{}]", self.load)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_figures_are_those_of_the_faster_sample() {
        let sample = |rate, p99| Sample {
            figures: Figures::from([(Figure::Rate, rate), (Figure::P99, p99)]),
            ..Sample::default()
        };
        let best = sample(10.0, 1.0).best(sample(20.0, 2.0));
        assert_eq!(best.figures, sample(20.0, 2.0).figures);
    }
}
