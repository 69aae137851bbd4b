//! Tests when a busy node defers its purge and its flush, and that both keep up with the writes.

use super::leases::Harness;
use super::node::Settings;
use super::{MS, SECOND, rules};
use quoin_node_base::messages::{FrontId, FrontMessage};
use quoin_protocol::api::{CompactRequest, PutRequest, Request};
use quoin_replica::messages::ReplicaInput;
use quoin_storage::disk::sim::SimDisk;
use quoin_storage::mvcc::{self, EVENT_COST, Meta};
use quoin_storage::tree::{Interval, TreeId, TreeRead};

const KEYS: u64 = 1_000;
const EVENT_BYTES: u64 = 8 + 100 + EVENT_COST;

/// A node with all keys, and the number of puts so far.
struct Busy(Harness, u64);

impl Busy {
    fn new(settings: fn(u64) -> Settings) -> Busy {
        let mut busy = Busy(Harness::on(SimDisk::new(1), settings), 0);
        // A few writes make the node busy in its second incarnation.
        busy.0.restart(false, 0);
        (0..KEYS).for_each(|key| busy.put(key));
        busy
    }

    fn meta(&self) -> &Meta {
        self.0.node.replica().state_machine().meta()
    }

    fn put(&mut self, key: u64) {
        self.0
            .propose(&[Request::Put(PutRequest::new(&key.to_be_bytes(), &[7; 100]))]);
        self.0.advance_clock(MS);
    }

    /// Overwrites scattered keys.
    fn write(&mut self, puts: u64) {
        for _ in 0..puts {
            self.1 += 1;
            self.put(self.1 * 389 % KEYS);
        }
    }

    fn compact(&mut self, physical: bool) {
        let revision = self.meta().revision;
        self.0
            .propose(&[Request::Compact(CompactRequest { revision, physical })]);
    }

    /// Compacts a tenth of the keys' old revisions, and writes until a purge could have removed them.
    fn with_dead_events(mut self) -> Busy {
        self.write(100);
        self.compact(false);
        self.write(700);
        self
    }

    fn defragment(&mut self, call: u64) {
        let front = FrontId(0);
        self.0.node.send(FrontMessage::Defragment { front, call });
    }

    /// Reports the compaction beyond which the hashes of the front need the history.
    fn hash_after(&mut self, oldest: Option<i64>) {
        let front = FrontId(0);
        self.0.node.send(FrontMessage::Hashing { front, oldest });
    }

    /// Kills the node, and starts it beside writers, so that it is never idle.
    fn restart_under_load(&mut self) {
        // Only every other incarnation becomes busy after a few writes.
        for _ in 0..2 {
            self.0.replace_node(false, 0);
            self.0.node.are_jobs_stalled = true;
            self.0.settle();
        }
        self.write(6);
        self.0.node.are_jobs_stalled = false;
    }

    fn removed(&self) -> u64 {
        self.0.node.replica().counts().purge.removed
    }
}

#[test]
fn a_purge_waits_until_somebody_needs_the_space() {
    let needs: [fn(&mut Busy); 5] = [
        |busy| busy.0.advance_clock(3 * SECOND),
        |busy| busy.defragment(1),
        |busy| busy.0.node.send(ReplicaInput::FreeSpace(100_000)),
        |busy| {
            busy.0.node.send(FrontMessage::HoldPurge {
                front: FrontId(0),
                on: true,
            })
        },
        |busy| {
            let (revision, physical) = (busy.meta().compacted + 1, true);
            busy.0
                .propose(&[Request::Compact(CompactRequest { revision, physical })]);
        },
    ];
    for (at, need) in needs.into_iter().enumerate() {
        let mut busy = Busy::new(rules::settings).with_dead_events();
        let counts = busy.0.node.replica().counts().purge;
        assert_eq!((counts.removed, counts.dead_bytes), (0, 100 * EVENT_BYTES));
        need(&mut busy);
        busy.write(100);
        assert!(busy.removed() >= 100, "{at}: {}", busy.removed());
    }
}

#[test]
fn no_purge_waits_near_the_quota() {
    let near = |boot| Settings {
        quota_bytes: Some(2 * KEYS * EVENT_BYTES),
        ..rules::settings(boot)
    };
    assert_eq!(Busy::new(near).with_dead_events().removed(), 100);
}

#[test]
fn the_store_stays_small_through_power_cuts_and_an_idle_node_finishes_everything() {
    let mut busy = Busy::new(rules::settings);
    for round in 1..=60 {
        busy.write(100);
        busy.compact(false);
        assert!(busy.meta().live_bytes < 3 * KEYS * EVENT_BYTES, "{round}");
        if round % 27 == 0 {
            busy.0.restart(true, 0);
            busy.0.restart(false, 0);
        }
    }
    assert!(busy.0.node.replica().counts().write_buffer_bytes > 0);
    busy.0.advance_clock(5 * SECOND);
    assert_eq!(busy.meta().live_bytes, KEYS * EVENT_BYTES);
    assert!(
        !busy
            .0
            .node
            .replica()
            .state_machine()
            .store()
            .has_flush_work()
    );
    mvcc::check(&busy.0.node.published().0, busy.meta()).expect("a sound store");
}

#[test]
fn the_store_stays_as_small_if_the_node_never_lives_long() {
    let mut busy = Busy::new(|boot| {
        let mut settings = rules::settings(boot);
        settings.checkpoint.entries = 10;
        settings
    });
    for life in 0..50 {
        busy.restart_under_load();
        for _ in 0..4 {
            busy.write(10);
            busy.compact(false);
        }
        assert!(busy.meta().live_bytes < 2 * KEYS * EVENT_BYTES, "{life}");
    }
}

#[test]
fn a_defragmentation_ends_when_the_space_is_returned_and_not_before() {
    let mut busy = Busy::new(rules::settings);
    busy.write(500);
    busy.compact(false);
    busy.0.node.are_jobs_stalled = true;
    busy.defragment(1);
    busy.write(5);
    busy.defragment(2);
    busy.write(5);
    assert_eq!((busy.0.defragmented, busy.removed()), (0, 0));

    busy.0.node.are_jobs_stalled = false;
    busy.0.advance_clock(SECOND);
    assert_eq!((busy.0.defragmented, busy.removed()), (2, 500));
    let store = busy.0.node.replica().state_machine().store();
    assert!(!store.has_flush_work() && !store.has_trim_work() && !store.changed());
}

/// Hashes that overlap never leave a moment in which none is running.
#[test]
fn a_batch_waits_for_the_hashes_that_need_it_and_not_for_later_ones() {
    let mut busy = Busy::new(rules::settings);
    busy.hash_after(Some(0));
    busy.write(800);
    busy.compact(false);
    let first = busy.meta().compacted;
    busy.0.advance_clock(5 * SECOND);
    busy.write(500);
    busy.compact(false);
    busy.0.advance_clock(60 * SECOND);
    assert_eq!(busy.removed(), 0);

    busy.hash_after(Some(first));
    busy.0.advance_clock(60 * SECOND);
    assert_eq!(busy.removed(), 800);
    assert_eq!(busy.meta().horizon().kept, first);

    busy.hash_after(None);
    busy.0.advance_clock(SECOND);
    assert_eq!(busy.removed(), 1_300);
}

#[test]
fn the_journal_of_a_few_hot_keys_stays_short() {
    let mut busy = Busy::new(|boot| {
        let mut settings = rules::settings(boot);
        settings.tree.write_buffer_bytes = 3 << 20;
        settings
    });
    let puts = vec![Request::Put(PutRequest::new(&[b'k'; 130], b"")); 50];
    for _ in 0..1_200 {
        busy.0.propose(&puts);
        busy.0.advance_clock(MS);
    }
    // Each entry has six records, and a pass ends after about a thousand entries.
    let entries = busy
        .0
        .node
        .published()
        .0
        .count(TreeId::Journal, Interval::ALL)
        .expect("a sound tree");
    assert!(entries < 3_000, "{entries}");
}

#[test]
fn writes_wait_for_jobs_that_fall_behind() {
    let mut busy = Busy::new(rules::settings);
    busy.compact(false);
    let before = busy.meta().revision;
    busy.0.node.are_jobs_stalled = true;
    busy.write(200);
    assert!((10..150).contains(&(busy.meta().revision - before)));
    assert!(!busy.0.node.next.now, "the replica sleeps meanwhile");
    busy.0.node.are_jobs_stalled = false;
    busy.0.advance_clock(SECOND);
    assert_eq!((busy.meta().revision - before, busy.0.failed), (200, 0));
}
