//! Tests when a member becomes ready whose reads are never quick.

use super::history::LEASED;
use super::scenarios::healthy;
use super::{Cluster, MS, SECOND};
use quoin_replica::peer::member_frame::Lane;
use quoin_replica::peer::message::PeerMessage;
use std::collections::BTreeMap;

/// How long messages to and from the slow member take on each lane.
#[derive(Debug, Clone, Copy)]
struct Delays {
    urgent_ns: u64,
    data_ns: u64,
}

/// A cluster in which a follower has just been killed, and starts again behind a slow link.
struct SlowStart {
    cluster: Cluster,
    slow: usize,
    /// The messages on that link, by the time of their arrival.
    on_link: BTreeMap<u64, Vec<PeerMessage>>,
    has_writes: bool,
}

impl SlowStart {
    fn new(seed: u64, has_writes: bool) -> SlowStart {
        let (mut cluster, leader) = healthy(seed);
        let slow = (leader + 1) % cluster.members.len();
        cluster.members[slow].end_process(false, 0);
        SlowStart {
            cluster,
            slow,
            on_link: BTreeMap::new(),
            has_writes,
        }
    }

    fn step(&mut self, delays: Delays) {
        let cluster = &mut self.cluster;
        if let Some(leader) = cluster.leader()
            && self.has_writes
            && cluster.rng.one_in(20)
        {
            cluster.members[leader].put(LEASED, 1);
        }
        cluster.step();
        let now_ns = cluster.now_ns;
        let slow_id = cluster.members[self.slow].id;
        for message in cluster.network.take_due(now_ns) {
            let delay_ns = match Lane::of(&message.body) {
                _ if message.from != slow_id && message.to != slow_id => 0,
                Lane::Urgent => delays.urgent_ns,
                Lane::Data => delays.data_ns,
            };
            let arrivals = self.on_link.entry(now_ns + delay_ns).or_default();
            arrivals.push(message);
        }
        let later = self.on_link.split_off(&(now_ns + 1));
        let due = std::mem::replace(&mut self.on_link, later);
        for message in due.into_values().flatten() {
            let to = cluster.members.iter_mut().find(|to| to.id == message.to);
            to.expect("the members never change").receive(message);
        }
    }

    /// Returns whether the slow member becomes ready within two minutes.
    fn becomes_ready(&mut self, delays: Delays) -> bool {
        let until_ns = self.cluster.now_ns + 120 * SECOND;
        while self.cluster.now_ns < until_ns {
            self.step(delays);
            let member = &self.cluster.members[self.slow];
            if member.is_up() && member.is_ready {
                return true;
            }
        }
        false
    }
}

#[test]
fn a_member_that_has_caught_up_becomes_ready_however_slow_its_link_is() {
    for (seed, delay_ms) in (0..).zip([700, 2_000, 5_000]) {
        for has_writes in [false, true] {
            let delays = Delays {
                urgent_ns: delay_ms * MS,
                data_ns: delay_ms * MS,
            };
            let mut start = SlowStart::new(seed, has_writes);
            assert!(start.becomes_ready(delays), "{delays:?}, {has_writes}");
            let front = start.cluster.members[start.slow].front();
            assert!(!start.cluster.clients.behind.contains(&front));
        }
    }
}

#[test]
fn a_member_that_applies_every_entry_a_little_late_becomes_ready() {
    let delays = Delays {
        urgent_ns: 0,
        data_ns: 2 * SECOND,
    };
    assert!(SlowStart::new(1, true).becomes_ready(delays));
}

#[test]
fn a_member_that_stays_far_behind_becomes_ready_only_when_that_ends() {
    let mut start = SlowStart::new(1, true);
    let mut delays = Delays {
        urgent_ns: 700 * MS,
        data_ns: 12 * SECOND,
    };
    let revision = start.cluster.members[start.cluster.leader().unwrap()].revision();
    assert!(!start.becomes_ready(delays));
    assert!(start.cluster.members[start.slow].revision() > revision + 100);
    delays.data_ns = delays.urgent_ns;
    assert!(start.becomes_ready(delays));
}
