//! The rows of the performance page, in parts that are measured one after the other.

use crate::experiments::api_servers::READ_P99;
use crate::experiments::{Experiment, deployed, pods, replica_cpu, sustained, volume};
use crate::figure::Figure::{self, BytesPerWrite, CpuTime, FileRatio, P50, P99, Rate};
use crate::load::{Call, Side};
use crate::rows::loads::{cluster, load, put_values};
use crate::rows::row::row;
use crate::rows::{self, Measurement, Peer, Row};
use crate::sustained::scenario::EVENT_P99;

/// Rows that are measured together.
pub struct Part {
    /// The name that selects it in `--rows`.
    pub name: &'static str,
    /// The default of `--rounds`.
    pub rounds: usize,
    /// The default of `--seconds`.
    pub seconds: u64,
    /// The estimated seconds on two cores: to fill the stores, and for each round.
    pub cost: (u64, u64),
    /// Its rows, none of which needs a release.
    pub rows: Vec<Row>,
}

const ETCD: Peer = Peer::Side(Side::Etcd);
const RUST: Peer = Peer::Side(Side::RustClient);

/// Returns all parts, the most important ones first.
#[rustfmt::skip]
pub fn all() -> Vec<Part> {
    let part = |name, rounds, seconds, cost, rows| Part { name, rounds, seconds, cost, rows };
    vec![
        // name, rounds, seconds, cost, rows
        part("page-deployed",      3, 10, (50, 60),  deployed()),
        part("page-cluster",       3, 2,  (25, 50),  cluster_throughput()),
        part("page-sweep",         3, 1,  (10, 68),  named(&["sweep-get", "sweep-put"])),
        part("page-sustained",     1, 2,  (90, 180), sustained()),
        part("page-throughput",    3, 2,  (15, 42),  throughput()),
        part("page-shared",        3, 5,  (0, 90),   named(&["shared"])),
        part("page-pods",          3, 30, (60, 120), pods()),
        part("page-sweep-cluster", 1, 2,  (20, 80),  named(&["sweep-cluster-get", "sweep-cluster-put"])),
        part("page-clients",       3, 1,  (45, 27),  named(&["go-put-1000", "python-get-1", "c"])),
        part("page-failover",      1, 2,  (0, 30),   named(&["failover-errors"])),
        part("page-bulk",          1, 2,  (0, 90),   bulk()),
        part("page-threads",       1, 3,  (0, 12),   threads()),
        part("page-lone-writer",   3, 1,  (5, 10),   named(&["lone-writer", "lone-cluster-writer"])),
        part("page-busy",          3, 2,  (0, 75),   named(&["busy-two-single", "busy-eight-single", "busy-quota-single"])),
        part("page-volume",        1, 30, (0, 130),  against_etcd(volume::SINGLE, &[("-p50", P50), ("-p99", P99)])),
        part("page-large-values",  1, 3,  (15, 20),  vec![row("put-64k", put_values(64 << 10, 1), Rate, ETCD, None)]),
        part("page-list",          1, 2,  (30, 15),  against_etcd(pods::LIST, &[("", CpuTime), ("-rate", Rate)])),
        part("page-backup",        1, 2,  (30, 20),  named(&["commands-pods-save-quoinctl", "commands-pods-restore-own"])),
    ]
}

/// Returns the rows with these names that need no release.
fn named(names: &[&str]) -> Vec<Row> {
    let mut rows = rows::select(Some(names)).expect("the page names existing rows");
    rows.retain(|row| {
        row.sides()
            .all(|it| !matches!(it, Side::Release | Side::OldRecipes))
    });
    rows
}

/// Returns a row for each figure, whose name is that of the experiment with a suffix.
fn against_etcd(experiment: Experiment, figures: &[(&str, Figure)]) -> Vec<Row> {
    let rows = figures.iter().map(|(suffix, figure)| {
        let name = format!("{}{suffix}", experiment.name).leak();
        row(
            name,
            Measurement::Experiment(experiment),
            *figure,
            ETCD,
            None,
        )
    });
    rows.collect()
}

fn deployed() -> Vec<Row> {
    let saturated = against_etcd(
        deployed::SATURATED,
        &[("", Rate), ("-p99", P99), ("-cpu", CpuTime)],
    );
    [named(&["deployed-200"]), saturated].concat()
}

fn pods() -> Vec<Row> {
    let figures = [
        ("", Rate),
        ("-p99", P99),
        ("-events", EVENT_P99),
        ("-reads", READ_P99),
        ("-cpu", CpuTime),
        ("-bytes", BytesPerWrite),
    ];
    against_etcd(pods::SATURATED, &figures)
}

fn sustained() -> Vec<Row> {
    let figures = [
        ("", Rate),
        ("-p99", P99),
        ("-bytes", BytesPerWrite),
        ("-file", FileRatio),
    ];
    let mut rows = against_etcd(sustained::MEDIUM, &figures);
    for peer in [Peer::Side(Side::Redis), RUST] {
        rows.extend([rows[0], rows[1]].map(|row| Row { peer, ..row }));
    }
    rows
}

/// What most users of the native protocol run: three members, and a client library.
fn cluster_throughput() -> Vec<Row> {
    let calls = [
        ("cluster-put-50x32", Call::Put),
        ("cluster-get-50x32", Call::Get),
    ];
    let rows = calls.map(|(name, call)| {
        [ETCD, RUST].map(|peer| row(name, cluster(load(call, 50, 32), false), Rate, peer, None))
    });
    rows.concat()
}

fn throughput() -> Vec<Row> {
    let mut rows = named(&["get-50x32", "put-50x32", "put-1x1"]);
    for (name, call) in [("put-50x32", Call::Put), ("get-50x32", Call::Get)] {
        rows.push(row(name, load(call, 50, 32), Rate, RUST, None));
    }
    rows
}

fn bulk() -> Vec<Row> {
    named(&[
        "latency-etcd-alone",
        "latency-etcd-pages",
        "latency-etcd-snapshot",
        "latency-etcd-gets",
        "latency-etcd-puts",
    ])
}

/// The throughput with the threads of 16 cores, against what a million Kubernetes nodes need.
fn threads() -> Vec<Row> {
    let goal = Peer::Limit("goal 100 000/s", 1e5);
    let rate = |it: Experiment| row(it.name, Measurement::Experiment(it), Rate, goal, None);
    vec![rate(replica_cpu::PUT), rate(replica_cpu::GET)]
}
