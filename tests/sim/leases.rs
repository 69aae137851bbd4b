//! Tests leases on a whole node: they end on time and in one revision, also after restarts.

use super::node::{Node, Settings, incarnation};
use super::rules::settings;
use super::{MS, SECOND};
use quoin_node_base::messages::{
    DefragmentationFailure, FrontId, FrontInput, FrontMessage, LeaseRequests, LeaseTtlRequest,
    Renewal,
};
use quoin_node_base::waiters::WaiterId;
use quoin_protocol::api::{
    AlarmKind, Error, LeaseGrantRequest, LeaseRevokeRequest, PutRequest, Request,
};
use quoin_replica::messages::ReplicaOutput;
use quoin_state::apply::{OutcomeKind, is_raised};
use quoin_state::command::{BatchBuilder, EncodedBatch};
use quoin_state::limits;
use quoin_storage::disk::sim::SimDisk;
use quoin_storage::mvcc::View;
use quoin_storage::tree::Interval;

/// A node, one front, and a clock.
pub struct Harness {
    pub disk: SimDisk,
    settings: fn(u64) -> Settings,
    pub node: Node,
    boot: u64,
    builder: BatchBuilder,
    pub now_ns: u64,
    renewed: Vec<(i64, i64)>,
    times: Vec<(i64, i64)>,
    pub failed: usize,
    /// The last call of `Defragment` that has succeeded.
    pub defragmented: u64,
    /// Why calls of `Defragment` have failed.
    pub defragmentation_failures: Vec<DefragmentationFailure>,
    /// How often the replica has let backups begin.
    pub purge_holds: usize,
    /// Writes that were refused for lack of space while the alarm was not raised.
    pub refused_early: usize,
    /// Other processes take all free space on the disk, at all times.
    pub disk_full: bool,
}

impl Harness {
    pub fn new() -> Harness {
        Harness::on(SimDisk::new(1), settings)
    }

    /// Creates a harness on a disk, which may be small.
    pub fn on(disk: SimDisk, settings: fn(u64) -> Settings) -> Harness {
        let (node, now_ns) = (Harness::start(&disk, settings, 1, 0), 0);
        let mut harness = Harness {
            disk,
            settings,
            node,
            boot: 1,
            builder: BatchBuilder::new(incarnation(1), 0, usize::MAX, u32::MAX),
            now_ns,
            renewed: Vec::new(),
            times: Vec::new(),
            failed: 0,
            defragmented: 0,
            defragmentation_failures: Vec::new(),
            purge_holds: 0,
            refused_early: 0,
            disk_full: false,
        };
        harness.settle();
        harness
    }

    fn start(disk: &SimDisk, settings: fn(u64) -> Settings, boot: u64, now_ns: u64) -> Node {
        let mut settings = settings(boot);
        settings.bootstrap = boot == 1;
        settings.in_flight_bytes = 1 << 20;
        Node::start(disk, &settings, boot, now_ns).expect("the node starts")
    }

    /// Kills the process, or cuts the power, and restarts the node after a while.
    pub fn restart(&mut self, power: bool, away_ns: u64) {
        self.replace_node(power, away_ns);
        self.settle();
    }

    /// Like [`Harness::restart`], but the new node has not had a turn yet.
    pub fn replace_node(&mut self, power: bool, away_ns: u64) {
        if power {
            self.disk = self.disk.crash();
        }
        self.now_ns += away_ns;
        self.boot += 1;
        // Two nodes must never use the same disk, so the old node is dropped before the new one
        // starts. In between, a node on an unused disk takes its place.
        let disk = SimDisk::new(9);
        let idle = Harness::start(&disk, self.settings, 1, self.now_ns);
        drop(std::mem::replace(&mut self.node, idle));
        self.node = Harness::start(&self.disk, self.settings, self.boot, self.now_ns);
        self.builder = BatchBuilder::new(incarnation(self.boot), 0, usize::MAX, u32::MAX);
    }

    /// Returns the next batch of this front.
    pub fn batch(&mut self, requests: &[Request<'_>]) -> EncodedBatch {
        for request in requests {
            let pushed = self.builder.push_request(1, request, None);
            pushed.expect("no bound is set");
        }
        self.builder.take().expect("something was pushed")
    }

    pub fn propose(&mut self, requests: &[Request<'_>]) {
        let batch = self.batch(requests);
        self.node.send(FrontMessage::Propose(batch));
        self.settle();
    }

    fn ask(&mut self, keep: &[i64], times: &[i64]) {
        let time = |&id: &i64| LeaseTtlRequest {
            waiter: WaiterId(1),
            id,
        };
        self.node.send(FrontMessage::Leases(LeaseRequests {
            keep_alives: keep
                .iter()
                .map(|&id| Renewal {
                    waiter: WaiterId(1),
                    id,
                })
                .collect(),
            times: times.iter().map(time).collect(),
            ..LeaseRequests::new(FrontId(0))
        }));
    }

    /// Processes everything that can happen without time passing.
    pub fn settle(&mut self) {
        for _ in 0..100_000 {
            if self.disk_full {
                self.disk.set_capacity(self.disk.used_bytes());
            }
            let out = self.node.turn(self.now_ns).expect("nothing fails");
            for output in out {
                match output {
                    ReplicaOutput::Front(_, FrontInput::Leases(answers)) => {
                        assert!(answers.refused.is_empty());
                        let renewed = answers.renewed.into_iter();
                        self.renewed
                            .extend(renewed.map(|reply| (reply.id, reply.ttl)));
                        let times = answers.times.into_iter();
                        self.times
                            .extend(times.map(|reply| (reply.request.id, reply.ttl)));
                    }
                    ReplicaOutput::Front(FrontId(0), FrontInput::Defragmented { call, result }) => {
                        match result {
                            Ok(()) => self.defragmented = call,
                            Err(failure) => self.defragmentation_failures.push(failure),
                        }
                    }
                    ReplicaOutput::Front(_, FrontInput::PurgeHeld) => self.purge_holds += 1,
                    ReplicaOutput::Front(_, FrontInput::Replies(replies)) => {
                        let failed = replies
                            .list
                            .iter()
                            .filter(|reply| matches!(reply.outcome.kind, OutcomeKind::Failed(_)));
                        self.failed += failed.count();
                        let refused = replies.list.iter().filter(|reply| {
                            let error = Error::NoSpace;
                            matches!(reply.outcome.kind, OutcomeKind::Failed(e) if e == error)
                        });
                        let meta = self.node.replica().state_machine().meta();
                        if !is_raised(meta, AlarmKind::NoSpace) {
                            self.refused_early += refused.count();
                        }
                    }
                    _ => {}
                }
            }
            let mut busy = self.node.log_step(100).expect("nothing fails");
            busy |= self.node.checkpoint_step().expect("nothing fails");
            if !busy && !self.node.is_busy() {
                return;
            }
        }
        panic!("the node never comes to rest");
    }

    pub fn advance_clock(&mut self, ns: u64) {
        let until = self.now_ns + ns;
        while self.now_ns < until {
            self.now_ns = until.min(self.now_ns + 100 * MS);
            self.settle();
        }
    }

    /// Returns the live keys, and the revision.
    pub fn keys(&self) -> (Vec<String>, i64) {
        let (snapshot, horizon) = self.node.published();
        let mut keys = Vec::new();
        let view = View::new(&snapshot, horizon);
        view.scan_at(Interval::ALL, 0, &mut |item| {
            keys.push(String::from_utf8_lossy(item.key).into_owned());
            Ok(true)
        })
        .expect("a sound tree");
        (keys, horizon.revision)
    }

    fn left(&mut self, id: i64) -> i64 {
        self.ask(&[], &[id]);
        self.settle();
        let (of, left) = self.times.pop().expect("an answer");
        assert_eq!(of, id);
        left
    }

    pub fn keep_alive(&mut self, id: i64) -> Option<i64> {
        self.ask(&[id], &[]);
        self.settle();
        self.renewed.pop().map(|(of, ttl)| {
            assert_eq!(of, id);
            ttl
        })
    }
}

pub fn grant(id: i64, ttl: i64) -> Request<'static> {
    Request::LeaseGrant(LeaseGrantRequest { ttl, id })
}

pub fn put(key: &str, lease: i64) -> Request<'_> {
    Request::Put(PutRequest {
        key: key.as_bytes(),
        lease,
        ..PutRequest::default()
    })
}

#[test]
fn a_lease_ends_on_time_and_its_keys_in_one_revision() {
    let mut harness = Harness::new();
    harness.propose(&[grant(1, 5), put("b", 1), put("a", 1), put("c", 0)]);
    assert_eq!((harness.failed, harness.keys().1), (0, 4));
    harness.advance_clock(3 * SECOND);
    assert_eq!(harness.left(1), 2);
    assert_eq!(harness.keep_alive(1), Some(5));
    harness.advance_clock(5 * SECOND - MS);
    assert_eq!(
        harness.keys(),
        (vec!["a".into(), "b".into(), "c".into()], 4)
    );
    harness.advance_clock(2 * MS);
    assert_eq!(harness.keys(), (vec!["c".into()], 5));
    assert_eq!(harness.left(1), -1);
    assert_eq!(harness.keep_alive(1), Some(0));
    harness.propose(&[
        grant(2, 5),
        Request::LeaseRevoke(LeaseRevokeRequest { id: 2 }),
    ]);
    harness.advance_clock(10 * SECOND);
    assert_eq!((harness.failed, harness.keys().1), (0, 5), "it had no keys");
}

#[test]
fn short_leases_begin_anew_with_a_restart_and_long_ones_where_they_stood() {
    for power in [false, true] {
        let mut harness = Harness::new();
        harness.propose(&[grant(1, 30), grant(2, 1000), put("a", 1), put("b", 2)]);
        harness.advance_clock(20 * SECOND);
        harness.restart(power, 3600 * SECOND);
        assert_eq!((harness.left(1), harness.left(2)), (30, 1000));
        assert_eq!(
            harness.keys().0,
            ["a", "b"],
            "time without a leader is no time"
        );
        harness.advance_clock(31 * SECOND);
        assert_eq!(harness.keys().0, ["b"]);
        harness.advance_clock(570 * SECOND);
        harness.restart(power, SECOND);
        // 601 seconds have passed; the remaining time was recorded after 300 and after 600.
        assert_eq!(harness.left(2), 400);
        // A renewal is acknowledged only after the log records that the lease has its full time
        // again.
        assert_eq!(harness.keep_alive(2), Some(1000));
        harness.restart(power, SECOND);
        assert_eq!(harness.left(2), 1000);
        harness.advance_clock(1000 * SECOND - MS);
        assert_eq!(harness.keys().0, ["b"]);
        harness.advance_clock(2 * MS);
        assert_eq!(harness.keys().0, Vec::<String>::new());
    }
}

#[test]
fn many_leases_end_in_groups() {
    let mut harness = Harness::new();
    let names: Vec<_> = (0..3000).map(|n| format!("{n:05}")).collect();
    for (chunk, keys) in names.chunks(1000).enumerate() {
        let mut requests = Vec::new();
        for (at, key) in keys.iter().enumerate() {
            let id = 1 + (chunk * 1000 + at) as i64;
            requests.push(grant(id, 2));
            requests.push(put(key, id));
        }
        harness.propose(&requests);
    }
    let (keys, before) = harness.keys();
    assert_eq!((harness.failed, keys.len()), (0, 3000));
    harness.advance_clock(3 * SECOND);
    assert_eq!(harness.keys(), (Vec::new(), before + 3000), "one each");
}

/// The keys of one lease are always deleted together. When several leases expire, the number of
/// keys in each group is limited.
#[test]
fn leases_with_many_keys_end_in_smaller_groups() {
    let mut harness = Harness::new();
    let limit = limits::LEASE_KEYS_PER_GROUP as usize;
    let each = limit / 2 - 12;
    let names: Vec<_> = (0..6 * each).map(|n| format!("{n:05}")).collect();
    for (lease, keys) in names.chunks(each).enumerate() {
        let id = 1 + lease as i64;
        let puts = keys.iter().map(|key| put(key, id));
        let requests: Vec<_> = std::iter::once(grant(id, 2)).chain(puts).collect();
        harness.propose(&requests);
    }
    let (keys, before) = harness.keys();
    assert_eq!((harness.failed, keys.len()), (0, names.len()));
    harness.now_ns += 2 * SECOND;
    let (mut left, mut turns) = (keys.len(), 0);
    for _ in 0..100 {
        harness.now_ns += 100 * MS;
        for _ in 0..10 {
            harness.node.turn(harness.now_ns).expect("nothing fails");
            let now = harness.keys().0.len();
            assert!(left - now <= limit, "{left} to {now} in one turn");
            turns += usize::from(now < left);
            left = now;
            harness.node.log_step(100).expect("nothing fails");
        }
    }
    assert_eq!((left, harness.keys().1), (0, before + 6));
    assert_eq!(turns, 3, "two of them in each group");
}

/// To estimate the space for the keys of one of these leases takes several turns, because the keys
/// are far apart. The leases must not delay each other for long.
#[test]
fn leases_with_many_keys_end_soon_after_each_other() {
    const LEASES: i64 = 16;
    let mut harness = Harness::new();
    harness.propose(&Vec::from_iter((1..=LEASES).map(|id| grant(id, 30))));
    let keys: Vec<_> = (0..1_100 * LEASES)
        .map(|n| (format!("{n:06}"), 1 + n % LEASES))
        .collect();
    for keys in keys.chunks(1_000) {
        let puts = keys.iter().map(|(key, id)| put(key, *id));
        harness.propose(&Vec::from_iter(puts));
    }
    assert_eq!((harness.failed, harness.keys().0.len()), (0, keys.len()));
    harness.advance_clock(45 * SECOND);
    assert_eq!(harness.keys().0, Vec::<String>::new());
}

/// While too much data waits for the log, the end of a lease cannot be proposed. It is proposed
/// later.
#[test]
fn a_lease_whose_end_was_refused_ends_later() {
    const MOST: usize = 1 << 20;
    let small = |boot| Settings {
        uncommitted_bytes: MOST as u64,
        segment_bytes: 4 << 20,
        ..settings(boot)
    };
    let mut harness = Harness::on(SimDisk::new(1), small);
    harness.propose(&[grant(1, 2)]);
    harness.propose(&[put("a", 1)]);
    assert_eq!((harness.failed, harness.keys().0), (0, vec!["a".into()]));
    // The log is blocked by a write that takes all available space, until long after the lease has
    // expired.
    let long = |harness: &mut Harness, bytes: usize| {
        let value = vec![b'v'; bytes];
        let put = PutRequest::new(b"b", &value);
        harness.batch(&[Request::Put(put)])
    };
    let around = long(&mut Harness::new(), MOST / 2).bytes.len() - MOST / 2;
    let proposed = long(&mut harness, MOST - around);
    assert_eq!(proposed.bytes.len(), MOST);
    harness.node.send(FrontMessage::Propose(proposed));
    for _ in 0..50 {
        harness.now_ns += 100 * MS;
        harness.node.turn(harness.now_ns).expect("nothing fails");
    }
    assert_eq!(harness.keys().0, ["a"]);
    harness.advance_clock(SECOND);
    assert_eq!(harness.keys().0, ["b"]);
    assert_eq!(harness.left(1), -1);
}

/// However many leases are renewed in every turn, the others end in time.
#[test]
fn a_mass_of_renewals_delays_no_other_leases_end() {
    const RENEWED: i64 = 20_000;
    let mut harness = Harness::new();
    let ids: Vec<i64> = (1..=RENEWED).collect();
    for ids in ids.chunks(1000) {
        let grants: Vec<_> = ids.iter().map(|&id| grant(id, 5)).collect();
        harness.propose(&grants);
    }
    let left_alone: Vec<i64> = (RENEWED + 1..=RENEWED + 50).collect();
    let names: Vec<_> = left_alone.iter().map(|id| id.to_string()).collect();
    for (id, name) in left_alone.iter().zip(&names) {
        harness.propose(&[grant(*id, 5), put(name, *id)]);
    }
    let (keys, before) = harness.keys();
    assert_eq!((harness.failed, keys.len()), (0, 50));
    // These leases are renewed every 10 ms, some of them in every turn.
    let until = harness.now_ns + 5 * SECOND;
    while harness.now_ns < until {
        harness.now_ns += 10 * MS;
        harness.ask(&ids, &[]);
        harness.settle();
        let renewed = std::mem::take(&mut harness.renewed);
        assert_eq!(renewed.len(), ids.len());
        assert!(renewed.iter().all(|(_, ttl)| *ttl == 5));
    }
    harness.ask(&ids, &[]);
    harness.advance_clock(20 * MS);
    assert_eq!(harness.keys(), (Vec::new(), before + 50), "one each");
    harness.advance_clock(5 * SECOND - 50 * MS);
    assert_eq!(harness.left(1), 0, "it was renewed to the last");
    harness.advance_clock(200 * MS);
    assert_eq!(harness.left(RENEWED), -1, "and ends as well");
}
