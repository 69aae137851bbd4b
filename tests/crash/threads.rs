//! Compares the threads of running servers with their table in docs/internals/architecture.md.

use quoin_testkit::{Cluster, wait_until};
use std::collections::BTreeSet;

const ARCHITECTURE: &str = include_str!("../../docs/internals/architecture.md");

/// Returns the threads in the rows whose column *runs* is `wanted`.
fn documented(wanted: impl Fn(&str) -> bool) -> BTreeSet<String> {
    let rows = ARCHITECTURE
        .lines()
        .filter(|line| line.starts_with("| `quoin-"));
    let cells = rows.map(|row| Vec::from_iter(row.split('|').map(str::trim)));
    let names = cells
        .filter(|cells| wanted(cells[2]))
        .flat_map(|cells| cells[1].split('`').skip(1).step_by(2));
    names.map(str::to_owned).collect()
}

/// Returns the threads that the members have named. The others are their main threads, or belong to the kernel or to
/// libraries.
fn running(cluster: &Cluster) -> BTreeSet<String> {
    let members = cluster.running().map(|at| cluster.member(at));
    let names = members.flat_map(|member| member.thread_names());
    names.filter(|name| name.starts_with("quoin-")).collect()
}

#[test]
fn the_table_has_the_threads_of_a_small_and_of_a_large_member() {
    let expected = documented(|runs| ["always", "in a cluster"].contains(&runs));
    assert!(expected.len() > 10, "{expected:?}");
    let layouts = [
        ("--fronts=0", &["quoin-worker"][..]),
        ("--fronts=2", &["quoin-replica", "quoin-front"]),
    ];
    for (fronts, workers) in layouts {
        let dir = tempfile::tempdir().expect("a directory");
        let mut cluster = Cluster::new(2).with_flags(&[fronts]).started();
        let audit_log = format!("--audit-log={}", dir.path().join("audit").display());
        cluster.kill(0);
        cluster.restart_as(0, cluster.command(0).arg(audit_log));
        let by_flags = workers.iter().chain(&["quoin-audit", "quoin-search"]);
        let expected = &expected | &by_flags.map(ToString::to_string).collect();
        wait_until(&format!("these run: {expected:?}"), || {
            running(&cluster).is_superset(&expected)
        });
        let unknown = &running(&cluster) - &documented(|_| true);
        assert_eq!(unknown, BTreeSet::new(), "the table lacks these threads");
    }
}
