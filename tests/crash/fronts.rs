//! Tests servers with many fronts, and the cores of their threads.

use crate::link::OpenLink as _;
use crate::machines::allowed_cores;
use crate::server::{self, CORES_VARIABLE, Server, command};
use crate::skip::skip;
use crate::startup::directory;
use crate::values::incompressible;
use quoin::api::{PutRequest, Request};
use quoin_testkit::limits::{join_all, within_fixed_limit};
use quoin_testkit::{Cluster, wait_until};
use rustix::thread::{CpuSet, Pid, sched_getaffinity, sched_setaffinity};
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;
use std::{fs, thread};

fn tasks(server: &Server) -> Vec<PathBuf> {
    let tasks = fs::read_dir(format!("/proc/{}/task", server.id())).expect("it runs");
    tasks.flatten().map(|task| task.path()).collect()
}

/// Returns the cores of the server's own threads whose names begin like this.
fn cores_of(server: &Server, name: &str) -> Vec<String> {
    let has_name =
        |task: &PathBuf| fs::read_to_string(task.join("comm")).is_ok_and(|it| it.starts_with(name));
    let named = tasks(server).into_iter().filter(has_name);
    named.filter_map(|task| allowed_cores(&task)).collect()
}

fn two_cores() -> Option<[usize; 2]> {
    let allowed = sched_getaffinity(None).expect("it is allowed");
    let cores = Vec::from_iter((0..CpuSet::MAX_CPU).filter(|core| allowed.is_set(*core)));
    if cores.len() < 2 {
        skip("it needs two cores");
    }
    cores.first_chunk().copied()
}

fn cpu_set(cores: impl IntoIterator<Item = usize>) -> CpuSet {
    let mut set = CpuSet::new();
    cores.into_iter().for_each(|core| set.set(core));
    set
}

#[test]
fn large_puts_on_many_fronts_wait_and_are_not_refused() {
    let value = incompressible(1_400_000);
    within_fixed_limit(Duration::from_secs(1), || {
        let cluster = Cluster::direct(3).with_flags(&["--fronts=58"]).started();
        let leader = cluster.member(cluster.leader());
        thread::scope(|scope| {
            let links = Vec::from_iter((0..116).map(|_| leader.link()));
            join_all(Vec::from_iter(links.into_iter().map(|mut link| {
                let put = Request::Put(PutRequest::new(b"key", &value));
                scope.spawn(move || {
                    link.ask(&put).expect("it is not refused");
                })
            })));
        });
    });
}

#[test]
fn a_front_adds_no_helpers_and_no_repeated_metrics() {
    let threads = |flag| {
        let (_parent, dir) = directory();
        let server = Server::start_as(command(&dir).env(CORES_VARIABLE, "2").arg(flag));
        server.assert_start_logged("CPU layout: ");
        let metrics = server::metrics(server.address).expect("it serves");
        let samples = metrics.lines().filter(|line| !line.starts_with('#'));
        let mut series = BTreeSet::new();
        for (name, _) in samples.filter_map(|line| line.rsplit_once(' ')) {
            assert!(series.insert(name), "{name}");
        }
        cores_of(&server, "quoin").len() - cores_of(&server, "quoin-front").len()
    };
    // A few threads come and go.
    assert!(threads("--fronts=58") < threads("--fronts=8") + 10);
}

/// With `isolcpus`, too, a process begins without the cores that it is to use.
#[test]
fn the_chosen_cores_need_not_be_among_the_inherited_ones() {
    let Some([inherited, chosen]) = two_cores() else {
        return;
    };
    let test = thread::spawn(move || {
        sched_setaffinity(None, &cpu_set([inherited])).expect("it is allowed");
        let server = server::start_with(&[&format!("--cores={chosen}")]);
        wait_until("all threads use the chosen core", || {
            BTreeSet::from_iter(cores_of(&server, "quoin")) == [chosen.to_string()].into()
        });
    });
    test.join().expect("it passes");
}

#[test]
fn without_pinning_every_thread_may_use_all_chosen_cores() {
    let Some([first, second]) = two_cores() else {
        return;
    };
    let server = server::start_with(&["--pin-threads=false", &format!("--cores={first},{second}")]);
    server.assert_start_logged("and all other threads on ");
    let separator = if first + 1 == second { '-' } else { ',' };
    wait_until("all threads may use both cores", || {
        BTreeSet::from_iter(cores_of(&server, "quoin"))
            == [format!("{first}{separator}{second}")].into()
    });
}

/// Linux 6.1 does this when the cpuset is written. tests/machines changes a real cpuset.
#[test]
fn threads_that_the_kernel_has_unpinned_are_placed_again() {
    let Some([first, second]) = two_cores() else {
        return;
    };
    let server = server::start_with(&[&format!("--cores={first},{second}")]);
    wait_until("the cpuset is followed", || {
        cores_of(&server, "quoin-chores") == [second.to_string()]
    });
    for task in tasks(&server) {
        let id = task
            .file_name()
            .and_then(|name| name.to_str()?.parse().ok());
        // The thread may have ended.
        let _ = sched_setaffinity(
            Pid::from_raw(id.expect("an id")),
            &cpu_set(0..CpuSet::MAX_CPU),
        );
    }
    server.wait_for_log("the threads are placed again");
    wait_until("the threads are pinned", || {
        cores_of(&server, "quoin-log\n") == [first.to_string()]
            && cores_of(&server, "quoin-jobs")[0] == second.to_string()
    });
}
