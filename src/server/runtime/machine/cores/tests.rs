//! Placements on the topologies of common servers.

use super::locks::LOCKS_PER_CORE;
use super::*;
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use tempfile::NamedTempFile;

const DEFAULT: PlacementOptions = PlacementOptions {
    fronts: None,
    fronts_max: usize::MAX,
    polls: false,
};

fn with_fronts(fronts: usize) -> PlacementOptions {
    PlacementOptions {
        fronts: Some(fronts),
        ..DEFAULT
    }
}

/// Returns a machine with a function from the id of a CPU to its core, and one from a core to its node.
fn machine(cpus: usize, core: impl Fn(usize) -> usize, node: fn(usize) -> usize) -> Vec<Cpu> {
    let cpu = |id| Cpu {
        core: core(id),
        node: node(core(id)),
        ..Cpu::plain(id)
    };
    (0..cpus).map(cpu).collect()
}

fn without_smt(cpus: usize) -> Vec<Cpu> {
    (0..cpus).map(Cpu::plain).collect()
}

/// Returns machines with SMT, as Linux numbers their CPUs.
fn servers() -> [Vec<Cpu>; 6] {
    [
        // Cloud instances, whose siblings are in the second half, or adjacent.
        machine(8, |id| id % 4, |_| 0),
        machine(16, |id| id & !1, |_| 0),
        // Two sockets: as in QEMU, one after the other, and alternating.
        machine(16, |id| id & !1, |core| core / 8),
        machine(64, |id| id % 32, |core| core / 16),
        machine(48, |id| id % 24, |core| core % 2),
        // An EPYC with four nodes.
        machine(128, |id| id % 64, |core| core / 16),
    ]
}

fn replica_helpers() -> impl Iterator<Item = ThreadRole> {
    (0..4).map(ThreadRole::Jobs).chain([ThreadRole::Log])
}

fn roles(placement: &Placement) -> impl Iterator<Item = ThreadRole> {
    let workers = (0..placement.workers.len()).map(ThreadRole::Worker);
    workers.chain(replica_helpers()).chain([
        ThreadRole::Helper,
        ThreadRole::Background,
        ThreadRole::Other,
    ])
}

fn roles_on(placement: &Placement, cpu: usize) -> Vec<ThreadRole> {
    roles(placement)
        .filter(|role| placement.cpus_of(*role).contains(&cpu))
        .collect()
}

#[test]
fn the_manual_shows_the_default_layouts() {
    let manual = include_str!("../../../../../docs/operating/server.md");
    for cpus in [1, 2, 3, 4, 8, 16, 64] {
        let row = format!(
            "| {cpus} | {} |",
            Placement::alone(&without_smt(cpus), DEFAULT)
        );
        assert!(manual.contains(&row), "{row}");
    }
}

#[test]
fn the_replica_has_a_whole_core_and_its_helpers_share_its_node() {
    for cpus in servers() {
        let placement = Placement::alone(&cpus, DEFAULT);
        let of_core = cpus.iter().filter(|cpu| cpu.core == cpus[0].core);
        let on_core = Vec::from_iter(of_core.flat_map(|cpu| roles_on(&placement, cpu.id)));
        assert_eq!(on_core, [ThreadRole::Worker(0)], "{placement}");
        let mut helpers = replica_helpers().flat_map(|role| placement.cpus_of(role));
        assert!(helpers.all(|id| cpus[id].is_near(&cpus[0])), "{placement}");
    }
}

#[test]
fn every_thread_has_a_cpu_and_from_eight_on_the_log_has_its_own() {
    for cpus in (1..=64).map(without_smt).chain(servers()) {
        for options in [0, 1, 3, 58].map(with_fronts).into_iter().chain([DEFAULT]) {
            let placement = Placement::alone(&cpus, options);
            assert!(roles(&placement).all(|role| !placement.cpus_of(role).is_empty()));
            match options.fronts {
                Some(fronts) => assert_eq!(placement.thread_counts().fronts, fronts),
                None => assert_eq!(
                    BTreeSet::from_iter(&placement.workers).len(),
                    placement.workers.len()
                ),
            }
            if cpus.len() >= 8 {
                let log = placement.cpus_of(ThreadRole::Log)[0];
                assert_eq!(roles_on(&placement, log), [ThreadRole::Log], "{placement}");
            }
        }
    }
}

#[test]
fn four_cpus_with_smt_are_all_used_and_the_replica_has_its_own() {
    for (cpus, layout) in [
        (
            machine(4, |id| id % 2, |_| 0),
            "replica on 0; log on 2; fronts (2) on 1,3; background on 1-3",
        ),
        (
            machine(4, |id| id & !1, |_| 0),
            "replica on 0; log on 1; fronts (2) on 2-3; background on 1-3",
        ),
    ] {
        assert_eq!(Placement::alone(&cpus, DEFAULT).to_string(), layout);
        for fronts in 0..=4 {
            let placement = Placement::alone(&cpus, with_fronts(fronts));
            assert!(
                !placement.cpus_of(ThreadRole::Background).contains(&0),
                "{placement}"
            );
            let on_first_core = placement.workers.iter().filter(|id| cpus[**id].core == 0);
            assert_eq!(on_first_core.count() == 1, fronts <= 2, "{placement}");
        }
    }
}

#[test]
fn background_work_shares_the_fronts_of_four_to_seven_cpus_with_one_thread_per_pool() {
    for count in 4..8 {
        let placement = Placement::alone(&without_smt(count), DEFAULT);
        for role in [
            ThreadRole::Jobs(0),
            ThreadRole::Helper,
            ThreadRole::Background,
        ] {
            assert_eq!(placement.cpus_of(role), Vec::from_iter(1..count));
        }
        let counts = ThreadCounts {
            fronts: count - 2,
            jobs: 3,
            helpers: 1,
            has_idle_cores: false,
            senders: 0,
        };
        assert_eq!(placement.thread_counts(), counts);
    }
}

#[test]
fn without_pinning_the_same_threads_may_run_on_all_cpus() {
    for cpus in (1..=16).map(without_smt).chain(servers()) {
        let placement = Placement::unpinned(&cpus, DEFAULT);
        assert!(roles(&placement).all(|role| placement.cpus_of(role).len() == cpus.len()));
        assert_eq!(
            placement.thread_counts(),
            Placement::alone(&cpus, DEFAULT).thread_counts()
        );
    }
}

#[test]
fn background_threads_are_spread_over_isolated_cpus_beside_the_replica() {
    let isolated = |id| Cpu {
        is_isolated: true,
        ..Cpu::plain(id)
    };
    let placement = Placement::alone(&[13, 14, 15].map(isolated), DEFAULT);
    let threads = [0, 1, 2].map(|number| placement.cpus_of_thread(ThreadRole::Background, number));
    assert_eq!(threads, [[14], [15], [14]]);
    assert_eq!(placement.cpus_of_thread(ThreadRole::Worker(0), 1), [13]);
}

#[test]
fn the_log_thread_polls_only_on_a_core_of_its_own() {
    let polling = |cpus, options| {
        Placement::alone(
            &without_smt(cpus),
            PlacementOptions {
                polls: true,
                ..options
            },
        )
    };
    assert!((1..8).all(|cpus| !polling(cpus, DEFAULT).has_own_log_core()));
    assert!(polling(3, with_fronts(0)).has_own_log_core());
    let harms = [1, 2, 3, 4].map(|cpus| polling(cpus, DEFAULT).polling_harm(None).is_some());
    assert_eq!(harms, [true, false, true, false]);
    let roomy = polling(5, with_fronts(2));
    assert!(roomy.has_own_log_core());
    assert!(roomy.polling_harm(Some(4_500)).is_some());
    assert!(roomy.polling_harm(Some(5_000)).is_none());
}

/// Places a server that locks these files.
fn start(cpus: &[Cpu], files: &[&NamedTempFile], sees_machine: bool) -> (Placement, CoreLocks) {
    let files = files.iter().map(|file| File::open(file).unwrap()).collect();
    let core_locks = CoreLocks {
        files,
        sees_machine,
    };
    let placement = Placement::new(cpus, DEFAULT, &mut |purpose, cpus| {
        core_locks.acquire(purpose, cpus)
    });
    (placement, core_locks)
}

#[test]
fn three_servers_on_one_machine_spread_their_replicas_and_their_logs() {
    for cpus in [3, 4, 8, 64].map(without_smt).into_iter().chain(servers()) {
        let [time, user] = [(); 2].map(|()| NamedTempFile::new().unwrap());
        let started =
            [&[&time, &user][..], &[&time], &[&time, &user]].map(|files| start(&cpus, files, true));
        assert_eq!(started[0].0, Placement::alone(&cpus, DEFAULT));
        for role in [ThreadRole::Worker(0), ThreadRole::Log] {
            let cores = started
                .iter()
                .map(|(placement, _)| cpus[placement.cpus_of(role)[0]].core);
            assert_eq!(
                BTreeSet::from_iter(cores).len(),
                3,
                "{role:?} of {}",
                cpus.len()
            );
        }
        // When a server ends, the next one takes its place.
        let [_first, _second, (third, core_locks)] = started;
        drop(core_locks);
        assert_eq!(start(&cpus, &[&time, &user], true).0, third);
    }
}

#[test]
fn servers_that_want_a_core_at_the_same_moment_do_not_both_give_it_up() {
    let cpus = without_smt(3);
    let file = NamedTempFile::new().unwrap();
    for _ in 0..1_000 {
        let ready = AtomicUsize::new(0);
        let acquire = || {
            let core_locks = CoreLocks {
                files: vec![File::open(&file).unwrap()],
                sees_machine: true,
            };
            // A barrier would put one thread to sleep, and the other would be done before it wakes.
            ready.fetch_add(1, Ordering::Relaxed);
            while ready.load(Ordering::Relaxed) < 2 {
                thread::yield_now();
            }
            (core_locks.acquire(CoreUse::Replica, &cpus), core_locks)
        };
        let acquired = thread::scope(|scope| {
            let other = scope.spawn(acquire);
            [acquire(), other.join().unwrap()]
        });
        let replicas = acquired.iter().map(|(cpu, _)| cpu.id);
        assert_eq!(BTreeSet::from_iter(replicas), [0, 1].into());
    }
}

#[test]
fn a_second_server_pins_nothing_to_the_replica_or_the_log_of_the_first() {
    let file = NamedTempFile::new().unwrap();
    let [(first, _core_locks), (second, _)] =
        [(); 2].map(|()| start(&without_smt(16), &[&file], true));
    for role in [ThreadRole::Worker(0), ThreadRole::Log] {
        let sharing = roles_on(&second, first.cpus_of(role)[0]);
        assert_eq!(
            sharing,
            [
                ThreadRole::Helper,
                ThreadRole::Background,
                ThreadRole::Other
            ]
        );
    }
}

#[test]
fn the_core_of_another_replica_is_the_last_choice_on_eight_cpus_with_smt() {
    for cpus in [
        machine(8, |id| id % 4, |_| 0),
        machine(8, |id| id & !1, |_| 0),
    ] {
        let file = NamedTempFile::new().unwrap();
        let [(first, _core_locks), (second, _)] = [(); 2].map(|()| start(&cpus, &[&file], true));
        let replica = cpus[first.workers[0]];
        let shares_core = |id: &usize| cpus[*id].core == replica.core;
        let mut helpers = replica_helpers().flat_map(|role| second.cpus_of(role));
        assert!(!helpers.any(|id| shares_core(&id)), "{second}");
        // No other core is left for the third front.
        let sharing = Vec::from_iter(second.workers.iter().map(shares_core));
        assert_eq!(sharing, [false, false, false, true], "{second}");
        assert!(!second.workers.contains(&replica.id), "{second}");
    }
}

#[test]
fn replicas_spread_over_the_big_cores() {
    let mut cpus = without_smt(6);
    for (cpu, capacity) in cpus.iter_mut().zip([446, 446, 446, 446, 1002, 1024]) {
        cpu.capacity = capacity;
    }
    let file = NamedTempFile::new().unwrap();
    let started = [(); 2].map(|()| start(&cpus, &[&file], true));
    assert_eq!(started.map(|(placement, _)| placement.workers[0]), [4, 5]);
    let without_locks = (0..200).map(|_| start(&cpus, &[], false).0.workers[0]);
    assert_eq!(BTreeSet::from_iter(without_locks), [4, 5].into());
    // A cpuset may have only little cores.
    assert_eq!(Placement::alone(&cpus[..4], DEFAULT).workers[0], 0);
}

#[test]
fn servers_spread_where_locks_do_not_help() {
    let cpus = without_smt(3);
    let [hidden, full] = [(); 2].map(|()| NamedTempFile::new().unwrap());
    let _others = Vec::from_iter((0..3 * LOCKS_PER_CORE).map(|_| start(&cpus, &[&full], true)));
    for (files, sees_machine) in [(&[][..], true), (&[&hidden], false), (&[&full], true)] {
        let replicas = (0..200).map(|_| start(&cpus, files, sees_machine).0.workers[0]);
        assert_eq!(BTreeSet::from_iter(replicas), [0, 1, 2].into(), "{files:?}");
    }
}

#[test]
fn sysfs_describes_a_cpu_and_may_lack_it() {
    let system = tempfile::tempdir().unwrap();
    for (name, text) in [
        ("cpu/isolated", "2,12-13\n"),
        ("cpu/cpu13/topology/thread_siblings_list", "5,13\n"),
        ("cpu/cpu13/topology/core_siblings_list", "4-7,12-15\n"),
        ("cpu/cpu3/topology/thread_siblings_list", "garbage"),
        ("cpu/cpu13/cpu_capacity", "446\n"),
        ("node/online", "0-1\n"),
        ("node/node1/cpulist", "4-7,12-15\n"),
    ] {
        let path = system.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }
    let described = Cpu {
        id: 13,
        core: 5,
        socket: 4,
        node: 1,
        is_isolated: true,
        capacity: 446,
    };
    assert_eq!(
        Cpu::read_below(system.path(), &[13, 3]),
        [described, Cpu::plain(3)]
    );
}
