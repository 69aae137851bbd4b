//! Generates the rows of a light client beside bulk work.

use std::sync::LazyLock;

use super::row::{Measurement, PARITY, Peer, Row, row};
use crate::experiments::Experiment;
use crate::experiments::latency::Case;
use crate::experiments::latency::bulk::Bulk;
use crate::experiments::latency::probe::CALLS;
use crate::figure::Figure;
use crate::load::Side;

/// The rows of the group `latency`, named `latency-SERVER-CASE-FIGURE`.
pub static LATENCY_ROWS: LazyLock<Vec<Row>> = LazyLock::new(|| {
    let cases = [
        ("alone", None),
        ("pages", Some(Bulk::Pages)),
        ("gets", Some(Bulk::Gets)),
        ("replay", Some(Bulk::Replay)),
        ("hashkv", Some(Bulk::HashKv)),
        ("snapshot", Some(Bulk::Snapshot)),
        ("puts", Some(Bulk::Puts)),
        ("delete", Some(Bulk::Delete)),
    ];
    let (mut rows, mut against_etcd) = (Vec::new(), Vec::new());
    for (server, fronts) in [("worker", 0), ("front", 1)] {
        for (case, bulk) in cases {
            let name: &str = format!("latency-{server}-{case}").leak();
            let run = Measurement::Experiment(Experiment::latency(name, Case { fronts, bulk }));
            for (suffix, figure, (peer, bar)) in latency_figures(bulk) {
                rows.push(row(
                    format!("{name}-{suffix}").leak(),
                    run,
                    figure,
                    peer,
                    bar,
                ));
                // The delete exceeds the time that etcd allows a request.
                if fronts == 0 && bulk != Some(Bulk::Delete) {
                    let name = format!("latency-etcd-{case}-{suffix}").leak();
                    against_etcd.push(row(name, run, figure, Peer::Side(Side::Etcd), None));
                }
            }
        }
    }
    [rows, against_etcd].concat()
});

/// A row's peer, and its bar.
type Goal = (Peer, Option<f64>);

/// Returns the figures of a case of `latency`, each with the end of its row's name.
fn latency_figures(bulk: Option<Bulk>) -> Vec<(String, Figure, Goal)> {
    let baseline = |bar| (Peer::Side(Side::Release), bar);
    let times_alone = |factor: f64| (Peer::Undisturbed("p50 alone"), Some(1.0 / factor));
    let (p50, p90) = match bulk {
        None | Some(Bulk::Puts) => (baseline(Some(PARITY)), baseline(None)),
        Some(Bulk::Delete) => (baseline(None), baseline(None)),
        Some(_) => (times_alone(3.0), times_alone(6.0)),
    };
    let mut figures = Vec::new();
    for call in CALLS {
        figures.push((format!("{call}-p50"), Figure::P50Of(call), p50));
        figures.push((format!("{call}-p90"), Figure::P90Of(call), p90));
        if bulk == Some(Bulk::Delete) {
            figures.push((format!("{call}-p99"), Figure::P99Of(call), baseline(None)));
        }
    }
    if bulk.is_some() {
        figures.push((
            "rate-alone".into(),
            Figure::RateAlone,
            baseline(Some(PARITY)),
        ));
        figures.push(("rate-beside".into(), Figure::Rate, baseline(Some(0.8))));
    }
    figures
}
