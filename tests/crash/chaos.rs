//! Clusters under load whose members are killed, paused, restarted and cut off from each other, or
//! have a full disk. The calls of all clients must be linearizable, and after each fault all of them
//! must be served again.
//!
//! A sixth of `QUOIN_CRASH_ROUNDS` is the number of kills in each cluster. Clusters in network
//! namespaces, where a partition loses packets, have as many faults, and at least half of these are
//! partitions.

use crate::full_disk::SmallDisk;
use crate::history::{Changes, Operation, Outcome, change, check_clients};
use crate::load::Load;
use crate::server::from_env;
use crate::values::incompressible;
use quoin::api::{EventKind, WatchCreate};
use quoin::client::WatchMessage;
use quoin_state::rng::Rng;
use quoin_testkit::namespaces::Namespaces;
use quoin_testkit::{Cluster, PATIENCE, retry, wait_until};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

/// A follower begins an election after one to two times this duration.
const ELECTION_TIMEOUT: Duration = Duration::from_millis(500);

/// The flags for that timeout. Tests of faults wait for elections, and tolerate needless ones.
pub const QUICK_ELECTIONS: &[&str] = &["--election-timeout=500"];

struct Chaos {
    cluster: Cluster,
    load: Load,
    rng: Rng,
    kills: u64,
    pauses: u64,
    partitions: u64,
    /// How many of the killed members were leaders.
    killed_leaders: u64,
}

impl Chaos {
    fn start(cluster: Cluster) -> Chaos {
        let size = cluster.members.len() as u64;
        let mut rng = Rng::new(from_env("QUOIN_CRASH_SEED", 1) + size);
        Chaos {
            load: Load::start(&cluster, &mut rng).with_pipelines(&cluster, &mut rng),
            cluster,
            rng,
            kills: 0,
            pauses: 0,
            partitions: 0,
            killed_leaders: 0,
        }
    }

    fn member(&mut self) -> usize {
        self.rng.below(self.cluster.members.len() as u64) as usize
    }

    /// Waits for the duration of a fault, a random time below `most`. Every duration is a valid input.
    fn wait(&mut self, most: Duration) {
        let ms = self.rng.below(most.as_millis() as u64);
        thread::sleep(Duration::from_millis(ms));
    }

    /// Kills a member, and starts it again after a while.
    fn kill(&mut self) {
        let random = self.member();
        let leader = self.cluster.known_leader();
        let killed = leader.filter(|_| self.rng.below(2) == 0).unwrap_or(random);
        self.kill_process(killed);
        if leader == Some(killed) {
            // The others must elect a leader; `tools/compare --rows failover` measures how soon.
            self.load.wait_for_write();
            self.killed_leaders += 1;
        }
        self.wait(ELECTION_TIMEOUT);
        self.cluster.restart(killed);
    }

    fn kill_process(&mut self, at: usize) {
        self.kills += 1;
        self.cluster.kill(at);
    }

    /// Pauses a member; while it is paused, another one may be killed.
    fn pause(&mut self) {
        let paused = self.member();
        self.cluster.member(paused).freeze();
        self.pauses += 1;
        self.wait(3 * ELECTION_TIMEOUT);
        let killed = self.member();
        if killed != paused {
            self.kill_process(killed);
            self.wait(ELECTION_TIMEOUT);
        }
        self.cluster.member(paused).resume();
        if killed != paused {
            self.cluster.restart(killed);
        }
    }

    /// Cuts the network between one member and all others, in one direction or both, or between
    /// random pairs.
    fn partition(&mut self) {
        let alone = self.member();
        let shape = self.rng.below(4);
        let mut cut = Vec::new();
        let members = 0..self.cluster.members.len();
        for from in members.clone() {
            for to in members.clone() {
                let is_cut = match shape {
                    0 => from == alone || to == alone,
                    1 => from == alone,
                    2 => to == alone,
                    _ => self.rng.below(3) == 0,
                };
                if is_cut {
                    cut.push((from, to));
                }
            }
        }
        self.cluster.cut(&cut);
        self.partitions += 1;
        self.wait(4 * ELECTION_TIMEOUT);
        self.cluster.heal();
    }

    fn round(&mut self) {
        match self.rng.below(4) {
            0 => self.pause(),
            1 => self.partition(),
            _ => self.kill(),
        }
        self.load.wait_for_all();
    }

    /// Ends the load, reports what has happened, and checks the history that every member has.
    fn finish(self) {
        let (operations, newest) = check_consistency(&self.cluster, self.load);
        let is_done = |operation: &&Operation| matches!(operation.outcome, Outcome::Done { .. });
        println!(
            "{} members, {} kills ({} of leaders), {} pauses, {} partitions: {} calls, {} of them \
             acknowledged, revision {newest}",
            self.cluster.members.len(),
            self.kills,
            self.killed_leaders,
            self.pauses,
            self.partitions,
            operations.len(),
            operations.iter().filter(is_done).count(),
        );
    }
}

/// Ends a load, and checks the history that every running member has. Returns the calls, and the
/// newest revision.
pub fn check_consistency(cluster: &Cluster, load: Load) -> (Vec<Operation>, i64) {
    let operations = load.end();
    let mut changes = Changes::default();
    let running: Vec<usize> = cluster.running().collect();
    let client = cluster.client(running[0]);
    let newest = retry(|| client.get("none")).header.revision;
    for at in running {
        let count = read_changes(cluster, at, newest, &mut changes);
        assert_eq!(count, changes.count(0, newest), "member {at} lacks changes");
    }
    if let Err(violation) = check_clients(&operations, &changes) {
        panic!("not linearizable: {violation}");
    }
    (operations, newest)
}

/// Reads the changes up to a revision from one member; returns their number.
fn read_changes(cluster: &Cluster, at: usize, newest: i64, changes: &mut Changes) -> usize {
    let mut stream = cluster.client(at).watch_stream();
    stream.watch(&WatchCreate {
        key: &[0],
        range_end: &[0],
        start_revision: 1,
        ..WatchCreate::default()
    });
    let (mut count, mut last) = (0, (0, 0));
    while last.0 < newest {
        let message = stream.next(PATIENCE).expect("the member runs");
        let message = message.unwrap_or_else(|| panic!("member {at} sends nothing after {last:?}"));
        let WatchMessage::Events { events, .. } = message else {
            continue;
        };
        for event in events {
            let revision = event.kv.mod_revision;
            assert!(revision >= last.0, "member {at} goes back in time");
            last = if revision == last.0 {
                (revision, last.1 + 1)
            } else {
                (revision, 0)
            };
            let value = (event.kind == EventKind::Put).then_some(&event.kv.value[..]);
            changes.record(last, change(&event.kv.key, value));
            count += 1;
        }
    }
    count
}

fn run(size: usize) {
    let kills = from_env("QUOIN_CRASH_ROUNDS", 24) / 6;
    let mut chaos = Chaos::start(Cluster::start_with(size, QUICK_ELECTIONS));
    while chaos.kills < kills {
        chaos.round();
    }
    chaos.finish();
}

fn run_in_namespaces(size: usize, secure: bool) {
    let Some(namespaces) = Namespaces::connect(size) else {
        return;
    };
    let mut cluster = Cluster::new_in(namespaces).with_flags(QUICK_ELECTIONS);
    if secure {
        cluster = cluster.with_peer_tls();
    }
    let mut chaos = Chaos::start(cluster.started());
    for _ in 0..from_env("QUOIN_CRASH_ROUNDS", 24) / 12 {
        chaos.partition();
        chaos.load.wait_for_all();
        chaos.round();
    }
    chaos.finish();
}

#[test]
fn three_members_survive_every_fault() {
    run(3);
}

#[test]
fn five_members_survive_every_fault() {
    run(5);
}

#[test]
fn three_members_in_namespaces_survive_every_fault() {
    run_in_namespaces(3, false);
}

#[test]
fn three_members_with_tls_survive_every_fault() {
    run_in_namespaces(3, true);
}

#[test]
fn five_members_in_namespaces_survive_every_fault() {
    run_in_namespaces(5, false);
}

#[test]
fn a_rolling_restart_loses_nothing() {
    let mut chaos = Chaos::start(Cluster::start_with(3, QUICK_ELECTIONS));
    for at in 0..3 {
        chaos.cluster.stop(at);
        chaos.cluster.restart(at);
        chaos.load.wait_for_all();
    }
    chaos.finish();
}

#[test]
fn clients_are_served_while_a_member_has_a_full_disk() {
    // Checkpoints are frequent, because they notice that the disk is full.
    let cluster = Cluster::new(3).with_flags(&["--snapshot-count=100"]);
    let Some(disk) = SmallDisk::mount(cluster.dir(), 400).map(Arc::new) else {
        return;
    };
    let first_disk = Arc::clone(&disk);
    let cluster = cluster.with_commands(move |at, command| {
        if at == 0 {
            *command = first_disk.enter(command);
        }
    });
    let chaos = Chaos::start(cluster.started());
    let Chaos { cluster, load, .. } = &chaos;

    let others = disk.crowd();
    let client = cluster.client(1);
    wait_until("the member is full, and does not lead", || {
        retry(|| client.put("x", incompressible(100_000)));
        cluster.shows(0, "quoin_disk_full 1") && cluster.known_leader() != Some(0)
    });
    load.wait_for_write();
    load.wait_for_all();
    drop(others);
    load.wait_for_all();
    chaos.finish();
}
