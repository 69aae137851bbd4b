//! The rows of a comparison with another quoin, usually an earlier release: the same measurements
//! and figures, with that program as the peer of each.

use std::collections::BTreeSet;

use super::load::{Side, Tool};
use super::rows::{self, Measurement, Peer, Row};

/// The changes of objects per second in the Kubernetes rows, whose usual rate depends on etcd.
pub const KUBERNETES_RATE: f64 = 2000.0;

/// Returns the rows with those names, as [`rows::select`] does, but with a release as their peer.
/// Rows that differ only in their peer become one.
pub fn select(names: Option<&[&str]>) -> Result<Vec<Row>, String> {
    let mut rows = rows::select(names)?;
    if names.is_none() {
        rows.retain(|row| !needs_go(row));
    }
    let mut seen = BTreeSet::new();
    rows.retain(|row| seen.insert((row.measurement.name(), row.figure)));
    rows.into_iter().map(against_release).collect()
}

/// Whether the row's load comes from etcd's own tool.
fn needs_go(row: &Row) -> bool {
    matches!(row.measurement, Measurement::Load(load) if load.tool == Tool::Benchmark)
}

fn against_release(row: Row) -> Result<Row, String> {
    match row.measurement {
        Measurement::Experiment(experiment) if experiment.in_process => Err(format!(
            "the row {} measures the storage engine inside quoin-compare, which --release cannot \
             replace; remove it from --rows",
            row.name
        )),
        _ if row.finds_regressions() => Ok(row),
        _ => Ok(Row {
            peer: Peer::Side(Side::Release),
            bar: Some(rows::PARITY),
            ..row
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_figure_is_compared_once_and_only_with_the_release() {
        let rows = select(Some(&["put-1x1", "put-64x1", "put-50x32", "restart"])).unwrap();
        let names: Vec<&str> = rows.iter().map(|row| row.name).collect();
        let loads = ["put-50x32", "put-64x1", "put-64x1-p99", "put-1x1"];
        assert_eq!(names, [&loads[..], &["restart", "restart-rss"]].concat());
        for row in rows {
            assert!(row.sides().eq([Side::Quoin, Side::Release]));
            assert_eq!(row.bar, Some(0.9));
        }
    }

    #[test]
    fn rows_with_etcds_tool_run_only_if_they_are_named() {
        assert!(!select(None).unwrap().iter().any(needs_go));
        assert!(needs_go(&select(Some(&["benchmark-put-1"])).unwrap()[0]));
    }

    #[test]
    fn rows_without_a_server_are_refused() {
        for name in ["storage-put", "storage-large-get", "overwrite"] {
            assert!(select(Some(&[name])).unwrap_err().contains(name));
        }
    }
}
