//! Selects and lists the rows of the comparison.
//!
//! A new row is one line in [`ROWS`] if a load suffices; its data set and its rate can differ from
//! the usual ones. Everything else is an experiment in `experiments/`, whose figures become rows
//! here.

mod busy;
mod commands;
mod latency;
pub mod loads;
mod regressions;
pub mod row;
mod shared;
mod table;

use busy::BUSY_ROWS;
use commands::COMMAND_ROWS;
use latency::LATENCY_ROWS;
use regressions::REGRESSION_ROWS;
use shared::SHARED_ROWS;
use table::ROWS;

pub use row::{Measurement, PARITY, Peer, Row};

/// Returns all rows.
pub fn all() -> impl Iterator<Item = &'static Row> {
    ROWS.iter()
        .chain(SHARED_ROWS.iter())
        .chain(LATENCY_ROWS.iter())
        .chain(BUSY_ROWS.iter())
        .chain(COMMAND_ROWS.iter())
        .chain(REGRESSION_ROWS.iter())
}

/// Returns a line for each row, below a heading. tools/compare reads the names and the peers.
pub fn list(rows: &[Row]) -> String {
    let line = |[name, group, figure, peer, bar, measurement]: [&str; 6]| {
        format!("{name:<35}  {group:<18}  {figure:<18}  {peer:<23}  {bar:>6}  {measurement}\n")
    };
    let mut text = line(["row", "group", "figure", "peer", "bar", "measurement"]);
    for row in rows {
        let group = match row.measurement {
            Measurement::Experiment(experiment) => experiment.group,
            Measurement::Load(_) => "-",
        };
        let bar = row.bar.map_or("-".into(), quoin_bench::report::ratio_text);
        text += &line([
            row.name,
            group,
            &row.figure.name(),
            row.peer.name(),
            &bar,
            &row.measurement.name(),
        ]);
    }
    text
}

/// Returns the rows with those names, or of the measurements with those names. Without names,
/// returns the rows of short loads that need no earlier release.
pub fn select(names: Option<&[&str]>) -> Result<Vec<Row>, String> {
    let Some(names) = names else {
        let is_short = |row: &&Row| match row.measurement {
            Measurement::Load(load) => load.is_short() && !row.is_named("baseline"),
            Measurement::Experiment(_) => false,
        };
        return Ok(ROWS.iter().filter(is_short).copied().collect());
    };
    for name in names {
        if !all().any(|row| row.is_named(name)) {
            let mut known: Vec<&str> = all().map(|row| row.name).collect();
            known.dedup();
            return Err(format!(
                "--rows {name}: there is no such row; choose from {}",
                known.join(", ")
            ));
        }
    }
    let is_named = |row: &&Row| names.iter().any(|name| row.is_named(name));
    Ok(all().filter(is_named).copied().collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_bar_depends_on_which_release_is_the_last() {
        for row in all().filter(|row| row.peer.name().starts_with("release")) {
            assert!(row.bar.is_none_or(|bar| bar < 1.0), "{}", row.name);
            assert!(list(&[*row]).contains("  release "));
        }
    }

    #[test]
    fn rows_are_selected_by_name() {
        let count = |names: &[&str]| select(Some(names)).unwrap().len();
        assert_eq!(count(&["put-50x32", "restart"]), 3 + 2);
        assert_eq!(count(&["listing"]), 4);
        assert_eq!(count(&["compaction"]), 3);
        assert_eq!((count(&["steady"]), count(&["users"])), (2, 4));
        assert_eq!(count(&["new-member"]), 2);
        assert_eq!((count(&["pods"]), count(&["pods-paced"])), (11, 7));
        assert_eq!((count(&["fronts"]), count(&["replica-cpu"])), (5, 3));
        assert_eq!(count(&["neighbour"]), 14);
        assert_eq!(count(&["hot-key"]), 5);
        assert_eq!((count(&["shared"]), count(&["shared-queue"])), (21, 8));
        assert_eq!(count(&["archive"]), 6);
        assert_eq!(count(&["commands"]), 23 + 2 * 27);
        assert_eq!(count(&["commands-pods-save", "commands-hundred-du"]), 5 + 1);
        assert_eq!(
            (count(&["tenfold"]), count(&["tenfold-pods-restore"])),
            (12, 3)
        );
        assert_eq!((count(&["cold"]), count(&["cpu"])), (5, 5));
        assert_eq!((count(&["sustained-3m"]), count(&["baseline"])), (8, 5));
        assert_eq!((count(&["replica-core"]), count(&["scattered"])), (5, 2));
        assert_eq!((count(&["go"]), count(&["python"])), (2 * 5 + 6, 2 * 2));
        assert_eq!((count(&["c"]), count(&["c-get-1"])), (5, 2));
        assert_eq!(count(&["neighbour-calls", "failover"]), 2 + 2);
        assert_eq!((count(&["latency"]), count(&["latency-front"])), (136, 48));
        assert_eq!(
            count(&["latency-worker-pages", "latency-etcd-puts-get"]),
            6 + 2
        );
        assert!(select(Some(&["latency-worker-get"])).is_err());
        assert_eq!((count(&["busy"]), count(&["busy-two-single"])), (93, 10));
        assert_eq!((count(&["watch-lag"]), count(&["watch-lag-pods"])), (10, 3));
        assert_eq!((count(&["volume"]), count(&["volume-small"])), (11, 3));
        assert_eq!((count(&["volume-etcd"]), count(&["volume-pods"])), (3, 1));
        let short = select(None).unwrap();
        let named = |name| short.iter().any(|row| row.name == name);
        assert!(named("put-50x32") && !named("put-1k") && !named("steady-p99"));
        assert!(!named("restart") && !named("baseline-put-1x1"));
        let unknown = select(Some(&["put-50x33"])).unwrap_err();
        assert!(unknown.contains("put-50x32, put-64x1"));
    }
}
