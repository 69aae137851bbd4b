//! When a leader slows its writers for a voter that lags, and what that costs them.
//!
//! All times are simulated. With `--nocapture`, the tests print their figures.

use super::timed::{Call, FOLLOWER, GroupId, Hardware, LEADER, Span, THIRD, TimedCluster};
use crate::{MS, SECOND};
use quoin_node_base::messages::FrontMessage;

/// Machines that could apply 100 000 puts a second.
const FAST: Hardware = Hardware {
    put_ns: 10_000,
    sync_ns: MS,
    latency_ns: 100_000,
};

/// Machines that apply 5000 puts a second, so that few puts saturate them.
const SLOW: Hardware = Hardware {
    put_ns: 200_000,
    ..FAST
};

const KILOBYTE: Call = Call::Put(1_000);
const SMALL: Call = Call::Put(40);

/// The writers that saturate a cluster. Their writes fill several entries.
const WRITERS: usize = 1_000;

/// A cluster far below its limit: a steady load, and one more client that waits for each response.
struct Ordinary {
    cluster: TimedCluster,
    groups: [GroupId; 2],
    healthy: Span,
}

impl Ordinary {
    fn start(hardware: Hardware, per_second: u64) -> Ordinary {
        let mut cluster = TimedCluster::start(hardware, |_| {});
        let groups = [
            cluster.clients.add_steady(LEADER, KILOBYTE, per_second),
            cluster.clients.add_waiting(LEADER, KILOBYTE, 1),
        ];
        Ordinary {
            healthy: cluster.run(2 * SECOND),
            cluster,
            groups,
        }
    }

    /// Checks that no client notices anything for this long.
    fn assert_undisturbed(&mut self, what: &str, ns: u64) {
        let span = self.cluster.run(ns);
        for group in self.groups {
            let healthy = self.cluster.latencies(group, &self.healthy);
            let seen = self.cluster.latencies(group, &span);
            println!("{what}, {group:?}: {healthy:?} become {seen:?}");
            assert!(seen.p50_us <= 2 * healthy.p50_us, "{seen:?}");
            assert!(seen.p99_us <= 2 * healthy.p99_us, "{seen:?}");
        }
        assert_eq!(span.slowed_ms, 0);
    }
}

#[test]
fn a_follower_on_a_slow_link_costs_an_ordinary_load_nothing() {
    let mut ordinary = Ordinary::start(FAST, 1_500);
    ordinary.cluster.limit(LEADER, THIRD, 900_000);
    ordinary.assert_undisturbed("0.9 MB/s", 15 * SECOND);
}

#[test]
fn a_follower_that_returns_costs_an_ordinary_load_nothing() {
    let mut ordinary = Ordinary::start(FAST, 1_500);
    ordinary.cluster.run_without(THIRD, 15 * SECOND);
    ordinary.cluster.limit(LEADER, THIRD, 3_000_000);
    ordinary.assert_undisturbed("back over 3 MB/s", 15 * SECOND);
}

#[test]
fn many_writes_in_flight_to_distant_members_are_no_saturation() {
    let distant = Hardware {
        sync_ns: 10 * MS,
        latency_ns: 25 * MS,
        ..FAST
    };
    let mut ordinary = Ordinary::start(distant, 3_000);
    ordinary.cluster.limit(LEADER, THIRD, 2_000_000);
    ordinary.assert_undisturbed("distant members", 10 * SECOND);
}

/// A cluster with writers that take all that it gives.
struct Saturated {
    cluster: TimedCluster,
    writers: GroupId,
    /// Their rate while nothing slows them.
    full_rate: u64,
}

impl Saturated {
    fn new(mut cluster: TimedCluster, through: usize, writers: usize) -> Saturated {
        let writers = cluster.clients.add_waiting(through, SMALL, writers);
        cluster.run(SECOND);
        let healthy = cluster.run(3 * SECOND);
        assert_eq!(healthy.slowed_ms, 0);
        Saturated {
            full_rate: cluster.latencies(writers, &healthy).per_second,
            cluster,
            writers,
        }
    }

    fn start() -> Saturated {
        Saturated::new(TimedCluster::start(SLOW, |_| {}), LEADER, WRITERS)
    }

    /// Returns the writers' rate in a span, in percent of the full one.
    fn percent(&self, what: &str, span: &Span) -> u64 {
        let seen = self.cluster.latencies(self.writers, span);
        let percent = 100 * seen.per_second / self.full_rate;
        let (ms, slowed_ms) = (span.ms(), span.slowed_ms);
        println!("{what}: {ms} ms, slowed for {slowed_ms} ms, {percent} % of the rate, {seen:?}");
        percent
    }

    /// Checks that a member soon reads within a second, and that the writers keep half their rate
    /// until then, and all of it afterwards.
    fn assert_catches_up(&mut self, what: &str, at: usize) {
        let reader = self.cluster.clients.add_steady(at, Call::Read, 2);
        let span = self.cluster.run_until(what, |cluster| {
            let took_ns = cluster.clients.last_latency_ns(reader);
            took_ns.is_some_and(|ns| ns < SECOND)
        });
        self.cluster.clients.stop(reader);
        assert!(self.percent(what, &span) >= 45 && span.slowed_ms > 0);
        self.cluster.run(4 * SECOND);
        assert_eq!(self.cluster.run(5 * SECOND).slowed_ms, 0);
    }
}

#[test]
fn a_member_as_fast_as_the_others_catches_up_beside_unlimited_writers() {
    for (through, writers) in [
        (LEADER, WRITERS),
        (FOLLOWER, WRITERS),
        (LEADER, 2 * WRITERS),
    ] {
        let mut it = Saturated::new(TimedCluster::start(SLOW, |_| {}), through, writers);
        it.cluster.run_without(THIRD, 15 * SECOND);
        it.assert_catches_up(&format!("{writers} writers on member {through}"), THIRD);
    }
}

#[test]
fn a_member_catches_up_if_the_network_limits_the_writers() {
    let mut cluster = TimedCluster::start(FAST, |_| {});
    cluster.limit(LEADER, FOLLOWER, 500_000);
    cluster.limit(LEADER, THIRD, 500_000);
    let mut it = Saturated::new(cluster, LEADER, WRITERS / 4);
    it.cluster.run_without(THIRD, 15 * SECOND);
    it.assert_catches_up("equal links", THIRD);
}

#[test]
fn a_new_leader_lets_its_predecessor_catch_up() {
    let mut it = Saturated::new(TimedCluster::start(SLOW, |_| {}), FOLLOWER, WRITERS);
    it.cluster.machines[LEADER].send(FrontMessage::TransferLeader { to: 3 });
    it.cluster
        .run_until("a handover", |cluster| cluster.machines[THIRD].leads());
    it.cluster.run_without(LEADER, 10 * SECOND);
    it.assert_catches_up("the former leader", LEADER);
}

#[test]
fn a_member_that_is_restarted_again_and_again_catches_up_each_time() {
    let mut it = Saturated::start();
    for restart in 1..=5 {
        it.cluster.run_without(THIRD, 8 * SECOND);
        it.assert_catches_up(&format!("restart {restart}"), THIRD);
    }
}

#[test]
fn a_member_that_stalls_soon_after_it_has_caught_up_catches_up_again() {
    let mut it = Saturated::start();
    it.cluster.run_without(THIRD, 8 * SECOND);
    it.assert_catches_up("the restart", THIRD);
    it.cluster.machines[THIRD].hardware.put_ns = 10 * SLOW.put_ns;
    it.cluster.run(6 * SECOND);
    it.cluster.machines[THIRD].hardware.put_ns = SLOW.put_ns;
    it.assert_catches_up("the stall", THIRD);
}

#[test]
fn the_bytes_of_a_snapshot_count_as_progress() {
    let cluster = TimedCluster::start(SLOW, |config| {
        config.log_bytes_kept = 1 << 20;
        config.core.tail_entries = 30;
        config.checkpoint.interval_ns = SECOND;
    });
    let mut it = Saturated::new(cluster, LEADER, WRITERS);
    it.cluster.run_without(THIRD, 12 * SECOND);
    it.cluster.allow_snapshot(400_000);
    let transfer = it.cluster.run_until("a snapshot", |cluster| {
        cluster.snapshot.as_ref().is_some_and(|it| it.is_installed)
    });
    it.percent("the snapshot", &transfer);
    assert!(transfer.slowed_ms > transfer.ms() / 2);
    it.assert_catches_up("after the snapshot", THIRD);
}

/// Returns a saturated cluster in which one voter has this part of the others' speed.
fn with_slow_voter(percent: u64) -> Saturated {
    let mut it = Saturated::start();
    it.cluster.machines[THIRD].hardware.put_ns = SLOW.put_ns * 100 / percent;
    it
}

#[test]
fn a_hopeless_voter_gets_no_try() {
    assert_eq!(with_slow_voter(15).cluster.run(15 * SECOND).slowed_ms, 0);
}

#[test]
fn the_leader_backs_off_from_a_voter_that_falls_behind_again() {
    let mut it = with_slow_voter(80);
    let first = it.cluster.run(45 * SECOND);
    assert!(it.percent("80 % of the speed", &first) >= 80 && first.slowed_ms > 0);
    let later = it.cluster.run(70 * SECOND);
    assert!(it.percent("later", &later) >= 99 && later.slowed_ms == 0);
}

#[test]
fn a_voter_that_cannot_gain_gets_only_brief_tries() {
    let mut it = Saturated::start();
    it.cluster.limit(LEADER, THIRD, 160_000);
    let span = it.cluster.run(60 * SECOND);
    assert!(it.percent("a link for 40 % of the load", &span) >= 90 && span.slowed_ms > 0);
}

#[test]
fn a_try_ends_at_once_if_the_load_does_not_fall() {
    // The disks have become so slow that writes queue up, but these clients do not wait.
    let mut cluster = TimedCluster::start(FAST, |_| {});
    for machine in &mut cluster.machines {
        machine.hardware.sync_ns = 30 * MS;
    }
    cluster.clients.add_steady(LEADER, SMALL, 3_000);
    cluster.run_without(THIRD, 10 * SECOND);
    cluster.limit(LEADER, THIRD, 300_000);
    let span = cluster.run(30 * SECOND);
    println!("a load that does not fall: {span:?}");
    assert!((1..2_000).contains(&span.slowed_ms), "{span:?}");
}

#[test]
fn the_slowing_ends_with_the_saturation() {
    let mut it = Saturated::start();
    it.cluster.clients.add_steady(LEADER, SMALL, 50);
    it.cluster.run_without(THIRD, 15 * SECOND);
    assert!(it.cluster.run(5 * SECOND).slowed_ms > 0);
    it.cluster.clients.stop(it.writers);
    it.cluster.run(4 * SECOND);
    assert_eq!(it.cluster.run(5 * SECOND).slowed_ms, 0);
}

#[test]
fn the_flag_turns_the_slowing_off() {
    let cluster = TimedCluster::start(SLOW, |config| config.catch_up_slows_writers = false);
    let mut it = Saturated::new(cluster, LEADER, WRITERS);
    it.cluster.run_without(THIRD, 8 * SECOND);
    let span = it.cluster.run(10 * SECOND);
    assert!(it.percent("turned off", &span) >= 99 && span.slowed_ms == 0);
}
