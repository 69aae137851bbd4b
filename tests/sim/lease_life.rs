//! Simulates hours of leases: granted, renewed for a while, moved and abandoned, through restarts,
//! power cuts and stalls. No lease may end early or live longer than its TTL plus what the restarts
//! may add. All keys of a lease must be deleted in one revision.

use super::leases::{Harness, grant, put};
use super::watching::history::History;
use super::{MS, SECOND, budget};
use quoin_protocol::api::{DeleteRangeRequest, EventKind, LeaseRevokeRequest, Request};
use quoin_replica::lessor::checkpoint_step_s;
use quoin_state::rng::Rng;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

const TICK: u64 = 100 * MS;
/// After a stall no lease expires for half a second, and expiry is checked once per tick.
const GRACE: u64 = 500 * MS + 2 * TICK;

/// A lease from its holder's point of view.
struct HeldLease {
    ttl: i64,
    /// When the last confirmed renewal was requested, on a clock that stops while there is no
    /// leader.
    renewed: u64,
    /// The longest time by which the restarts since then may have extended the lease.
    added: u64,
    /// When the holder renews next; `None` once it has abandoned the lease.
    next: Option<u64>,
}

#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
struct Counts {
    granted: u64,
    renewed: u64,
    ended: u64,
    revoked: u64,
    together: u64,
    restarts: u64,
}

struct LeaseSimulation {
    rng: Rng,
    harness: Harness,
    history: History,
    held: BTreeMap<i64, HeldLease>,
    /// The lease of each key.
    keys: BTreeMap<String, i64>,
    last_id: i64,
    /// The time during which there was a leader.
    lived: u64,
    /// When the last stall ended.
    stalled: u64,
    /// What has happened in this run and in earlier ones.
    counts: Counts,
}

impl LeaseSimulation {
    fn new(seed: u64, counts: Counts) -> LeaseSimulation {
        LeaseSimulation {
            rng: Rng::new(seed),
            harness: Harness::new(),
            history: History::default(),
            held: BTreeMap::new(),
            keys: BTreeMap::new(),
            last_id: 0,
            lived: 0,
            stalled: 0,
            counts,
        }
    }

    fn seconds(ttl: i64) -> u64 {
        ttl as u64 * SECOND
    }

    fn grant(&mut self) {
        self.last_id += 1;
        let id = self.last_id;
        let ttl = match self.rng.below(5) {
            0..=1 => 2 + self.rng.below(20),
            2..=3 => 30 + self.rng.below(600),
            _ => 600 + self.rng.below(3_000),
        } as i64;
        let keys: Vec<String> = (0..1 + self.rng.below(5))
            .map(|_| format!("{:03}", self.rng.below(200)))
            .collect();
        let mut requests = vec![grant(id, ttl)];
        requests.extend(keys.iter().map(|key| put(key, id)));
        let failed = self.harness.failed;
        let asked = self.lived;
        self.harness.propose(&requests);
        assert_eq!(self.harness.failed, failed, "nothing is refused");
        self.held.insert(
            id,
            HeldLease {
                ttl,
                renewed: asked,
                added: 0,
                next: Some(asked + LeaseSimulation::seconds(ttl) / 3),
            },
        );
        self.counts.granted += 1;
        for key in keys {
            self.keys.insert(key, id);
        }
        // The puts are observed only now, because `keys` must contain their leases.
        self.observe();
    }

    /// Simulates another client's write: a key is detached or deleted, or a lease is revoked.
    fn write_as_other_client(&mut self) {
        let key = format!("{:03}", self.rng.below(200));
        match self.rng.below(3) {
            0 => {
                self.harness.propose(&[put(&key, 0)]);
                self.keys.insert(key, 0);
            }
            1 => {
                let delete = DeleteRangeRequest::new(key.as_bytes(), b"");
                self.keys.remove(&key);
                self.harness.propose(&[Request::DeleteRange(delete)]);
            }
            _ => {
                let at = self.rng.below(self.held.len().max(1) as u64) as usize;
                let Some(&id) = self.held.keys().nth(at) else {
                    return;
                };
                let failed = self.harness.failed;
                self.harness
                    .propose(&[Request::LeaseRevoke(LeaseRevokeRequest { id })]);
                if self.harness.failed == failed {
                    self.held.remove(&id);
                    self.keys.retain(|_, lease| *lease != id);
                    self.counts.revoked += 1;
                }
                self.harness.failed = failed;
            }
        }
        self.observe();
    }

    fn renew(&mut self) {
        let due = |held: &HeldLease| held.next.is_some_and(|next| next <= self.lived);
        let held = self.held.iter().filter(|(_, held)| due(held));
        let ids: Vec<i64> = held.map(|(id, _)| *id).collect();
        for id in ids {
            let forgets = self.rng.one_in(6);
            let held = self.held.get_mut(&id).expect("it is held");
            let whole = LeaseSimulation::seconds(held.ttl);
            if forgets {
                held.next = None;
                continue;
            }
            let asked = self.lived;
            let kept = self.harness.keep_alive(id).expect("an answer");
            // The lease may have ended at this very moment, or a stall may have delayed the
            // renewal.
            if kept == 0 {
                self.observe();
                continue;
            }
            let held = self.held.get_mut(&id).expect("it is held");
            assert_eq!(kept, held.ttl);
            held.renewed = asked;
            held.added = 0;
            held.next = Some(asked + whole / 3 + self.rng.below(whole / 2));
            self.counts.renewed += 1;
        }
    }

    fn restart(&mut self) {
        let away = self.rng.below(7_200) * SECOND;
        let power = self.rng.one_in(2);
        self.harness.restart(power, away);
        self.counts.restarts += 1;
        for held in self.held.values_mut() {
            let step = checkpoint_step_s(held.ttl).min(held.ttl);
            held.added += LeaseSimulation::seconds(step) + SECOND;
        }
        self.observe();
    }

    /// Checks each revision in which leased keys were deleted: they must be all keys of one lease,
    /// and its time must have ended.
    fn observe(&mut self) {
        let before = self.history.revision;
        let (snapshot, horizon) = self.harness.node.published();
        if horizon.revision == before {
            return;
        }
        self.history.observe(&snapshot, horizon);
        drop(snapshot);
        for revision in before + 1..=self.history.revision {
            let changes = self.history.between(revision, revision);
            let gone: BTreeSet<String> = changes
                .filter(|change| change.kind == EventKind::Delete)
                .map(|change| String::from_utf8(change.kv.key.clone()).expect("text"))
                .collect();
            // A key that a client has detached or deleted no longer belongs to a lease here.
            let leases: BTreeSet<i64> = gone
                .iter()
                .filter_map(|key| self.keys.get(key))
                .copied()
                .collect();
            let Some(&id) = leases.first() else { continue };
            assert_eq!(leases.len(), 1, "one revision ends one lease");
            let held = self.held.remove(&id).expect("a lease that nobody has");
            let own: BTreeSet<String> = self
                .keys
                .iter()
                .filter(|(_, lease)| **lease == id)
                .map(|(key, _)| key.clone())
                .collect();
            assert_eq!(gone, own, "all its keys, and in one revision");
            self.keys.retain(|_, lease| *lease != id);
            let whole = held.renewed + LeaseSimulation::seconds(held.ttl);
            assert!(
                self.lived + TICK >= whole,
                "early: {} of {whole}",
                self.lived
            );
            self.counts.ended += 1;
            self.counts.together += u64::from(own.len() > 1);
        }
    }

    /// Checks that no lease lives longer than it may.
    fn check_late(&mut self) {
        for (id, held) in &self.held {
            let latest = held.renewed + LeaseSimulation::seconds(held.ttl) + held.added;
            let latest = latest.max(self.stalled) + GRACE;
            let has_keys = self.keys.values().any(|lease| lease == id);
            assert!(
                self.lived <= latest || !has_keys,
                "lease {id} lives: {} after {latest}",
                self.lived
            );
        }
        // The end of a lease that has lost its keys to other writes causes no event.
        let (keys, lived) = (&self.keys, self.lived);
        self.held.retain(|id, held| {
            let over = held.renewed + LeaseSimulation::seconds(held.ttl) + held.added + GRACE;
            lived <= over || keys.values().any(|lease| lease == id)
        });
    }

    /// Lets time pass, in ticks or, for a process that was stopped, all at once.
    fn advance_clock(&mut self, ns: u64, at_once: bool) {
        if at_once {
            self.harness.now_ns += ns;
            self.lived += ns;
            self.harness.settle();
            self.stalled = self.lived;
            self.observe();
            return;
        }
        for _ in 0..ns / TICK {
            self.harness.now_ns += TICK;
            self.lived += TICK;
            self.harness.settle();
            self.observe();
            self.check_late();
        }
    }

    fn simulate(&mut self, hours: u64) -> Counts {
        while self.lived < hours * 3600 * SECOND {
            if self.held.len() < 30 {
                self.grant();
            }
            self.renew();
            match self.rng.below(40) {
                0..=3 => self.write_as_other_client(),
                4 => {
                    let stall = self.rng.below(4_000) * MS;
                    self.advance_clock(stall, true);
                }
                5 if self.rng.one_in(10) => self.restart(),
                _ => {}
            }
            let ticks = 1 + self.rng.below(30);
            self.advance_clock(ticks * TICK, false);
        }
        // All remaining leases are abandoned, and end.
        let longest = 4_000 * SECOND;
        let until = self.lived + longest + self.held.values().map(|held| held.added).sum::<u64>();
        while self.lived < until && !self.held.is_empty() {
            self.advance_clock(SECOND, false);
        }
        assert!(self.held.is_empty());
        self.counts
    }
}

#[test]
fn no_lease_ends_early_or_lives_on_and_each_ends_in_one_revision() {
    let budget = budget() / 5;
    let begun = Instant::now();
    let mut seeds = 0;
    let mut all = Counts::default();
    while seeds < 2 || begun.elapsed() < budget {
        all = LeaseSimulation::new(seeds, all).simulate(2);
        seeds += 1;
    }
    println!("{seeds} seeds of two hours: {all:?}");
    assert!(
        all.ended > 100 && all.together > 50 && all.restarts > 5,
        "{all:?}"
    );
}
