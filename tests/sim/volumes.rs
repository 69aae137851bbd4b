//! Three servers that manage themselves, whose volumes are things of their own: at any moment one is copied,
//! restored, cloned, swapped, hidden or mounted again. Clocks are skewed, lists are stale, and the network splits.
//! The replicas, logs, trees and decisions are the real ones, and several clusters may exist at once.
//!
//! No store may be deleted or replaced unless its keys are in another one. After each such period the servers can
//! reach each other. They must then serve at most one history, and each that does not serve must have a reason.
//! An operator who acts on these reasons must get one cluster of three voters. Without a tampered volume, no
//! store may be fenced or set aside. An untouched majority is never fenced, and sets its written stores aside only if
//! their history was ended. `static_members` repeats the rollbacks without `--initial-cluster-state=auto`.
//!
//! `QUOIN_SIM_SEED` runs one seed, and `QUOIN_SIM_FIRST_SEED` says where the search begins.

mod network;
mod operator;
mod rounds;
mod server;
mod static_members;
mod volume;

use crate::{MS, SECOND};
use network::Network;
use operator::Tampering;
use quoin_state::rng::Rng;
use server::Server;
use std::collections::BTreeMap;
use volume::Volume;

/// The number of servers.
const SERVERS: usize = 3;

/// How long servers that reach each other may take to settle what needs no operator.
const SETTLING: u64 = 20 * SECOND;

/// The kinds of events that the search must reach.
const EVENTS: [&str; 13] = [
    "copy",
    "deleted",
    "fenced by a leader",
    "fenced by a status",
    "force refused",
    "forced",
    "history kept",
    "kept aside",
    "repaired",
    "restored from the backup",
    "set aside",
    "snapshot during a change",
    "two-clusters",
];

struct Site {
    rng: Rng,
    now_ns: u64,
    servers: Vec<Server>,
    network: Network,
    /// Snapshots, and volumes that are not mounted, each with the server that they come from.
    unmounted: Vec<(usize, Volume)>,
    /// The number of the next key; each is written once.
    next_key: u32,
    /// How often each kind of event has happened.
    events: BTreeMap<&'static str, u64>,
}

impl Site {
    fn new(seed: u64) -> Site {
        let mut rng = Rng::new(seed);
        let listed = if rng.one_in(2) { 1 } else { SERVERS };
        let server = |at| Server::new(at, listed.max(at + 1), &mut rng);
        Site {
            servers: (0..SERVERS).map(server).collect(),
            rng,
            now_ns: SECOND,
            network: Network::default(),
            unmounted: Vec::new(),
            next_key: 0,
            events: BTreeMap::new(),
        }
    }

    fn note(&mut self, event: &'static str, at: usize) {
        // The output appears only if the test fails.
        println!("{} ms: m{at}: {event}", self.now_ns / MS);
        *self.events.entry(event).or_default() += 1;
    }

    /// Returns whether a server is one of a majority with which nobody has tampered.
    fn is_in_untouched_majority(&self, at: usize) -> bool {
        let untouched = self.servers.iter().filter(|server| server.is_untouched);
        self.servers[at].is_untouched && untouched.count() > SERVERS / 2
    }

    fn fence(&mut self, event: &'static str, at: usize) {
        self.note(event, at);
        assert!(
            !self.is_in_untouched_majority(at),
            "the healthy m{at} is fenced\n{}",
            self.describe()
        );
        self.servers[at].fence();
    }

    /// Lets a few milliseconds pass, in which every server may run.
    fn step(&mut self) {
        self.now_ns += (5 + self.rng.below(20)) * MS;
        self.deliver();
        for at in 0..SERVERS {
            if !self.servers[at].is_due(self.now_ns, &mut self.rng) {
                continue;
            }
            match self.servers[at].run(self.now_ns) {
                Ok(messages) => self.send(at, messages),
                Err(why) => {
                    let is_fence = why.contains("'A member has lost its data'");
                    assert!(is_fence, "m{at} has stopped: {why}");
                    self.fence("fenced by a leader", at);
                    continue;
                }
            }
            if self.rng.one_in(15) {
                self.round(at);
            }
        }
    }

    fn run_for(&mut self, duration_ns: u64, mut act: impl FnMut(&mut Site)) {
        let end_ns = self.now_ns + duration_ns;
        while self.now_ns < end_ns {
            act(self);
            self.step();
        }
    }

    /// Now and then sends a new key to some server.
    fn write(&mut self, one_in: u64) {
        if self.rng.one_in(one_in) {
            let at = self.rng.below(SERVERS as u64) as usize;
            self.next_key += 1;
            self.servers[at].put(self.next_key);
        }
    }

    fn serving(&self) -> Vec<&Server> {
        let servers = self.servers.iter();
        servers.filter(|it| it.leader().is_some()).collect()
    }

    /// Checks that the servers serve at most one history, and that each other one can say why it does not.
    fn check(&mut self) {
        let serving = self.serving();
        let leaders = serving.iter().filter(|server| server.leads()).count();
        assert!(leaders <= 1, "{leaders} leaders\n{}", self.describe());
        for pair in serving.windows(2) {
            let (one, other) = (pair[0].keys(), pair[1].keys());
            let agree = one.starts_with(&other) || other.starts_with(&one);
            assert!(agree, "two histories serve\n{}", self.describe());
        }
        let mut nodes = self.servers.iter().filter_map(Server::node);
        let has_diverged = nodes.any(|node| node.replica().counts().diverged_candidate.is_some());
        for at in 0..SERVERS {
            // A blank store says that it fetches a snapshot.
            let is_explained = self.servers[at].leader().is_some()
                || self.servers[at].wait().is_some()
                || self.servers[at].node().is_none()
                || has_diverged && self.serving().is_empty()
                || self.lacks_quorum(at);
            assert!(is_explained, "m{at} hangs\n{}", self.describe());
        }
    }

    /// Returns whether all servers are voters at their own URLs, with the same keys.
    fn is_healthy(&self) -> bool {
        let is_healthy = |server: &Server| {
            let roster = server.view().unwrap_or_default().roster;
            let place = roster.place_of(&server.description());
            server.leader().is_some()
                && roster.voters.len() == SERVERS
                && place.is_some_and(|place| Some(place.id) == server.member())
                && server.keys() == self.servers[0].keys()
        };
        self.servers.iter().all(is_healthy)
    }

    fn describe(&self) -> String {
        Vec::from_iter(self.servers.iter().map(Server::describe)).join("\n")
    }
}

/// Runs a seed; returns how often each kind of event has happened.
fn run(seed: u64) -> BTreeMap<&'static str, u64> {
    let mut site = Site::new(seed);
    let tampers = !seed.is_multiple_of(5);
    // Some clusters stay unwritten for long.
    let write_one_in = [10, 10, 1_500][site.rng.below(3) as usize];
    site.run_for(5 * SECOND, |site| site.write(write_one_in));
    for _ in 0..3 {
        let tampering = match site.rng.below(3) {
            _ if !tampers => Tampering::Nobody,
            0 => Tampering::One(site.pick()),
            _ => Tampering::Anybody,
        };
        if tampers && site.rng.one_in(4) {
            site.restore_backup_twice();
        }
        site.run_for(25 * SECOND, |site| {
            site.write(write_one_in);
            site.disturb(tampering);
        });
        site.calm_down();
        site.run_for(SETTLING, |site| site.write(write_one_in));
        site.check();
        site.recover();
    }
    let losses = ["fenced by a leader", "fenced by a status", "set aside"];
    assert!(tampers || !losses.iter().any(|it| site.events.contains_key(it)));
    site.events
}

#[test]
fn no_volume_costs_data() {
    if let Some(seed) = crate::number("QUOIN_SIM_SEED") {
        return println!("{:?}", run(seed));
    }
    let first = crate::number("QUOIN_SIM_FIRST_SEED").unwrap_or(0);
    let (begun, mut totals) = (std::time::Instant::now(), BTreeMap::new());
    for (count, seed) in (1..).zip(first..) {
        println!("QUOIN_SIM_SEED={seed}");
        for (event, times) in run(seed) {
            *totals.entry(event).or_insert(0) += times;
        }
        let has_all = EVENTS.iter().all(|event| totals.contains_key(event));
        assert!(has_all || count < 100, "an event is missing: {totals:?}");
        if has_all && begun.elapsed() >= crate::budget() / 3 {
            return println!("{count} sites: {totals:?}");
        }
    }
}
