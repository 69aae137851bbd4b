//! Generates the rows that look for regressions since the last release.

use std::sync::LazyLock;

use super::row::{Measurement, Peer, Row, row};
use crate::experiments::Experiment;
use crate::experiments::regressions::small_values::LOADS;
use crate::experiments::regressions::{
    BUSY, CATCH_UP, CLUSTER, CONDITIONS, LONG_LOG, PODS, RESTART, SINGLE,
};
use crate::figure::Figure::{self, *};
use crate::load::Side;
use crate::sustained::scenario::EVENT_P99;

/// The layout of their code alone makes two builds differ by a few percent, in every round alike.
const BAR: f64 = 0.95;

/// The rows whose cost since the last release is accepted, each with its lower bar. A new release empties this list.
const ACCEPTED: &[(&str, f64)] = &[];

/// The figures besides those of [`LOADS`], each with the end of its row's name.
const FIGURES: &[(Experiment, &str, Figure)] = &[
    (SINGLE, "memory", Memory),
    (SINGLE, "wal", LogSpace),
    (SINGLE, "file", DiskSpace),
    (CLUSTER, "memory", Memory),
    (CLUSTER, "wal", LogSpace),
    (BUSY, "put-rate", Rate),
    (BUSY, "put-p50", P50),
    (PODS, "cpu", CpuTime),
    (PODS, "rate", Rate),
    (PODS, "p99", P99),
    (PODS, "event-p99", EVENT_P99),
    (CONDITIONS, "cpu", CpuTime),
    (CATCH_UP, "cpu", CpuTime),
    (CATCH_UP, "time", Seconds),
    (CATCH_UP, "memory", Memory),
    (RESTART, "txn-cpu", CpuTimeOf("txn")),
    (RESTART, "cpu", CpuTime),
    (RESTART, "time", Seconds),
    (RESTART, "memory", Memory),
    (LONG_LOG, "delete-cpu", CpuTimeOf("delete")),
    (LONG_LOG, "wal", LogSpace),
    (LONG_LOG, "restart-time", Seconds),
    (LONG_LOG, "restart-memory", Memory),
];

/// The rows of the group `release`, named `release-WORKLOAD-FIGURE`.
pub static REGRESSION_ROWS: LazyLock<Vec<Row>> = LazyLock::new(|| {
    let mut rows = Vec::new();
    for experiment in [SINGLE, CLUSTER] {
        for load in &LOADS {
            let name = load.name;
            let speed = if load.is_light {
                ("p50", P50Of(name))
            } else {
                ("rate", RateOf(name))
            };
            for (suffix, figure) in [("cpu", CpuTimeOf(name)), speed, ("p99", P99Of(name))] {
                rows.push(against_release(
                    experiment,
                    &format!("{name}-{suffix}"),
                    figure,
                ));
            }
        }
    }
    for &(experiment, suffix, figure) in FIGURES {
        rows.push(against_release(experiment, suffix, figure));
    }
    for &(name, bar) in ACCEPTED {
        let row = rows.iter_mut().find(|row| row.name == name);
        row.expect("an accepted cost names its row").bar = Some(bar);
    }
    rows.sort_by_key(|row| row.measurement.name());
    rows
});

fn against_release(experiment: Experiment, suffix: &str, figure: Figure) -> Row {
    let name = format!("{}-{suffix}", experiment.name).leak();
    let measurement = Measurement::Experiment(experiment);
    row(
        name,
        measurement,
        figure,
        Peer::Side(Side::Release),
        Some(BAR),
    )
}
