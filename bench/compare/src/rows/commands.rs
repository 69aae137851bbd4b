//! Generates the rows of the commands that read or write a whole store.

use std::sync::LazyLock;

use super::row::{Measurement, PARITY, Peer, Row, row};
use crate::experiments::Experiment;
use crate::experiments::commands::fixture::Measure;
use crate::experiments::commands::source::Store;
use crate::experiments::commands::{
    Case, GROUP, HUNDRED, Reference, STORES, TENFOLD_GROUP, archives, backups, directories, reads,
    restores, writes,
};
use crate::experiments::latency::probe::CALLS;
use crate::figure::Figure;
use crate::load::Side;

/// Each command: the end of its row's name, its measurement, and what it is compared with.
#[rustfmt::skip]
const COMMANDS: &[(&str, Measure, Reference)] = {
    use Reference::{Etcd, Floor};
    &[
        ("get-simple",       reads::get_simple,          Etcd(reads::get_simple)),
        ("get-json",         reads::get_json,            Etcd(reads::get_json)),
        ("hashkv",           reads::hashkv,              Etcd(reads::hashkv)),
        ("export",           reads::export,              Floor(reads::get_simple)),
        ("du",               reads::du,                  Floor(reads::get_simple)),
        ("save-quoinctl",    backups::save,              Etcd(backups::save)),
        ("save-etcdctl",     backups::save_with_etcdctl, Etcd(backups::save)),
        ("snapshot-export",  backups::export,            Etcd(backups::save)),
        ("snapshot-convert", backups::convert,           Etcd(backups::save)),
        ("snapshot-status",  backups::status,            Etcd(backups::status)),
        ("snapshot-check",   backups::check,             Etcd(restores::without_start)),
        ("restore-own",      restores::own,              Etcd(restores::own)),
        ("restore-etcd",     restores::from_etcd,        Etcd(restores::own)),
        ("restore-swap",     restores::swap,             Etcd(restores::own)),
        ("migrate",          restores::migrate,          Floor(backups::save_from_etcd)),
        ("archive-run",      archives::run,              Etcd(backups::save)),
        ("archive-restore",  archives::restore,          Etcd(restores::own)),
        ("archive-check",    archives::check,            Floor(backups::check)),
        ("data-check",       directories::check,         Floor(directories::copy_tree_file)),
        ("data-save",        directories::save,          Floor(directories::copy_tree_file)),
        ("data-rebuild",     directories::rebuild,       Floor(directories::copy_tree_file)),
        ("import",           writes::import,             Floor(writes::fill)),
        ("undo",             writes::undo,               Floor(writes::fill)),
        // etcdctl puts one key at a time, so it is the peer only for the smallest store.
        ("make-mirror",      writes::make_mirror,        Floor(writes::fill)),
    ]
};

/// The commands that must be three times as fast as etcd's on the large stores.
const THREE_TIMES: [&str; 2] = ["save-quoinctl", "restore-own"];

/// The commands that also run on ten times the data of the large stores.
const TENFOLD: [&str; 6] = [
    "save-quoinctl",
    "save-etcdctl",
    "restore-own",
    "restore-etcd",
    "restore-swap",
    "undo",
];

/// The rows of the groups `commands` and `tenfold`, named `GROUP-STORE-COMMAND`.
pub static COMMAND_ROWS: LazyLock<Vec<Row>> = LazyLock::new(|| {
    let (mut rows, mut tenfold) = (Vec::new(), Vec::new());
    for store in STORES {
        let is_large = store != HUNDRED;
        for &(command, measure, reference) in COMMANDS {
            let reference = match command {
                // The archive's status is read less often than this would take.
                "archive-run" if !is_large => continue,
                "make-mirror" if !is_large => Reference::Etcd(measure),
                _ => reference,
            };
            let mut time = time_row(store, command, measure, reference);
            if is_large && THREE_TIMES.contains(&command) {
                time.bar = Some(3.0);
            }
            rows.push(time);
            if is_large && command == "save-quoinctl" {
                rows.push(Row {
                    bar: None,
                    ..with_figure(time, "size", Figure::DiskSpace)
                });
                rows.extend(probe_rows(store));
            }
            if is_large && TENFOLD.contains(&command) {
                tenfold.push(time_row(store, command, measure, Reference::Tenfold));
            }
        }
    }
    [rows, tenfold].concat()
});

/// Returns the row of a command's duration, with the usual bar of its reference.
fn time_row(store: Store, command: &str, measure: Measure, reference: Reference) -> Row {
    let (group, peer, bar) = match reference {
        Reference::Etcd(_) => (GROUP, Peer::Side(Side::Etcd), 1.0),
        Reference::Floor(_) => (GROUP, Peer::Undisturbed("floor"), 1.0 / 5.0),
        Reference::Release => (GROUP, Peer::Side(Side::Release), PARITY),
        Reference::Tenfold => (
            TENFOLD_GROUP,
            Peer::Undisturbed("10 times usual"),
            1.0 / 1.1,
        ),
    };
    let name: &str = format!("{group}-{}-{command}", store.name).leak();
    let case = Case {
        store,
        measure,
        reference,
    };
    let run = Measurement::Experiment(Experiment::command(name, case).in_group(group));
    row(name, run, Figure::Seconds, peer, Some(bar))
}

/// Returns the rows of a light client's latency during backups.
fn probe_rows(store: Store) -> [Row; 2] {
    let measure = backups::save_beside_probe;
    let probe = time_row(store, "save-probe", measure, Reference::Release);
    CALLS.map(|call| with_figure(probe, &format!("{call}-p99"), Figure::P99Of(call)))
}

/// Returns the row of another figure of the same measurement.
fn with_figure(row: Row, suffix: &str, figure: Figure) -> Row {
    Row {
        name: format!("{}-{suffix}", row.name).leak(),
        figure,
        ..row
    }
}
