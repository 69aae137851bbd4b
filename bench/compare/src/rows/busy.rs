//! Generates the rows on a machine that does other work.

use std::sync::LazyLock;

use super::row::{Measurement, Peer, Row, row};
use crate::contention::Contention;
use crate::experiments::busy::{BusyRound, GROUP, LONE_CALLS};
use crate::experiments::{Experiment, OnSide};
use crate::figure::Figure::{self, *};
use crate::load::Side;
use crate::sustained::scenario::EVENT_P99;

const CONTENTIONS: [(&str, Contention); 3] = [
    ("two", Contention::Processes(2)),
    ("eight", Contention::Processes(8)),
    ("quota", Contention::Quota),
];

#[rustfmt::skip]
const WORKLOADS: [(&str, OnSide); 8] = [
    ("single",     |setup, side| BusyRound::new(setup, side)?.lone_client(1)),
    ("cluster",    |setup, side| BusyRound::new(setup, side)?.lone_client(3)),
    ("deployed",   |setup, side| BusyRound::new(setup, side)?.deployed()),
    ("connect",    |setup, side| BusyRound::new(setup, side)?.connect()),
    ("restart",    |setup, side| BusyRound::new(setup, side)?.restart()),
    ("catch-up",   |setup, side| BusyRound::new(setup, side)?.catch_up()),
    ("new-member", |setup, side| BusyRound::new(setup, side)?.new_member()),
    ("saturated",  |setup, side| BusyRound::new(setup, side)?.saturate()),
];

/// The rows of the group `busy`, named `busy-CONTENTION-WORKLOAD-FIGURE`.
pub static BUSY_ROWS: LazyLock<Vec<Row>> = LazyLock::new(|| {
    let mut rows = Vec::new();
    for (prefix, contention) in CONTENTIONS {
        for (workload, measure) in WORKLOADS {
            let name: &str = format!("busy-{prefix}-{workload}").leak();
            let experiment = Experiment::contended(name, contention, measure).in_group(GROUP);
            let run = Measurement::Experiment(experiment);
            for (suffix, figure) in figures(workload) {
                let (peer, bar) = match figure {
                    LeaderChanges => (Peer::SideOrLimit("etcd or none", Side::Etcd, 0.0), 1.0),
                    RateOf(_) if prefix == "two" => (Peer::Side(Side::Etcd), 1.5),
                    _ => (Peer::Side(Side::Etcd), 1.0),
                };
                rows.push(row(
                    format!("{name}-{suffix}").leak(),
                    run,
                    figure,
                    peer,
                    Some(bar),
                ));
            }
        }
    }
    rows
});

/// Returns the figures of a workload, each with the end of its row's name.
fn figures(workload: &str) -> Vec<(String, Figure)> {
    let latencies = |call: &'static str| {
        [
            (format!("{call}-p50"), P50Of(call)),
            (format!("{call}-p99"), P99Of(call)),
        ]
    };
    match workload {
        "single" | "cluster" => {
            let rates = ["put", "grpc-put"].map(|call| (format!("{call}-rate"), RateOf(call)));
            let calls = LONE_CALLS.iter().flat_map(|(call, ..)| latencies(call));
            calls.chain(rates).collect()
        }
        "deployed" => vec![
            ("p50".into(), P50),
            ("p99".into(), P99),
            ("event-p99".into(), EVENT_P99),
        ],
        "connect" => ["handshake", "login"]
            .into_iter()
            .flat_map(latencies)
            .collect(),
        "restart" | "catch-up" | "new-member" => vec![("time".into(), Seconds)],
        "saturated" => vec![("elections".into(), LeaderChanges)],
        _ => unreachable!("{workload} is not a workload"),
    }
}
