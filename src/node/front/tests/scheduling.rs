//! Light clients beside bulk work.

use super::response_stream::ALL;
use super::*;
use crate::WriteWindow;
use quoin_etcd::Method;
use quoin_node_base::messages::BatchTimes;
use quoin_protocol::api::{WatchCreate, WatchRequest};
use std::sync::atomic::Ordering::Relaxed;

const PIPELINE: u64 = 4_000;

impl Bench {
    /// Connects clients that each send many gets at once, and discards their first responses.
    fn pipelines(&mut self, count: usize) -> Vec<Client> {
        let connect = |_| {
            let mut client = self.connect();
            (1..=PIPELINE).for_each(|id| client.get(b"key", id));
            client.send(self);
            client.take(self);
            client
        };
        (0..count).map(connect).collect()
    }

    /// Runs a turn; returns the number of responses for each client.
    fn served(&mut self, clients: &mut [Client]) -> Vec<usize> {
        self.turn();
        clients.iter_mut().map(|it| it.take(self).len()).collect()
    }

    /// Sends puts with these ids, and returns the batches of the next turns.
    fn put_all(&mut self, client: &mut Client, ids: std::ops::Range<u64>) -> Vec<EncodedBatch> {
        ids.for_each(|id| client.put(b"key", id));
        client.send(self);
        (0..40).for_each(|_| self.turn());
        self.batches()
    }

    /// Answers writes as a replica does at which they have queued.
    fn answer_late(&mut self, batches: &[EncodedBatch]) {
        let times = BatchTimes {
            sequence: 1,
            proposed_ns: 0,
            appended_ns: 0,
            synced_ns: MS,
            committed_ns: MS,
        };
        let late = Replies {
            list: Bench::replies(batches),
            batches: vec![times],
            applied_ns: 5 * MS,
            response_bytes: 0,
        };
        self.front.at(self.now_ns).step(FrontInput::Replies(late));
    }
}

#[test]
fn a_light_client_is_served_at_once_and_pipelines_share_one_quantum_fairly() {
    let mut bench = Bench::new();
    let (mut bulk, mut light) = (bench.pipelines(4), bench.connect());
    let mut totals = [0; 4];
    for id in 1..=80 {
        light.get(b"key", id);
        light.send(&mut bench);
        assert_eq!(light.take(&mut bench).len(), 1);
        let served = bench.served(&mut bulk);
        assert!(
            served.iter().sum::<usize>() <= 2 * limits::QUANTUM,
            "{served:?}"
        );
        totals
            .iter_mut()
            .zip(served)
            .for_each(|(total, count)| *total += count);
    }
    totals.sort_unstable();
    assert!(
        totals[0] >= 10 * limits::QUANTUM && totals[3] - totals[0] <= limits::QUANTUM,
        "{totals:?}"
    );
}

#[test]
fn pipelines_alone_get_long_quanta() {
    let mut bench = Bench::new();
    let mut bulk = bench.pipelines(2);
    assert_eq!(bench.served(&mut bulk), [limits::LONG_QUANTUM, 0]);
}

#[test]
fn a_completed_write_leaves_before_the_next_quantum() {
    let mut bench = Bench::new();
    let mut writer = bench.connect();
    let batches = bench.put_all(&mut writer, 1..2);
    let mut bulk = bench.pipelines(1);
    (0..2).for_each(|_| drop(bench.served(&mut bulk)));
    bench.answer(&batches);
    assert_eq!(bench.served(&mut bulk), [0]);
    assert_eq!(bench.served(&mut bulk), [limits::QUANTUM]);
}

#[test]
fn a_call_passes_the_lists_of_its_own_connection() {
    let mut bench = Bench::new();
    bench.publish_many(b'7');
    let id = bench.connect_http();
    (1..=4).for_each(|stream| bench.call(id, stream, Method::Range, ALL));
    assert!(bench.front.clients.shared.scheduler.has_backlog());
    assert_eq!(
        bench
            .front
            .at(bench.now_ns)
            .connection(id)
            .unwrap()
            .allowance()
            .left(),
        limits::LIGHT_COST
    );
}

#[test]
fn an_event_passes_a_replay_which_shares_the_time_with_a_pipeline() {
    let mut bench = Bench::new();
    (0..8_000).for_each(|_| bench.publish(b"old", b"value"));
    let (mut live, mut replay) = (bench.connect(), bench.connect());
    live.watch(&mut bench, b"new", 1);
    live.take(&mut bench);
    let create = WatchCreate {
        key: b"old",
        start_revision: 1,
        ..WatchCreate::default()
    };
    replay.ask(&WatchRequest::Create(create), 1);
    replay.send(&mut bench);
    replay.take(&mut bench);
    let mut bulk = bench.pipelines(1);
    bulk.push(replay);
    let mut quanta = [0; 2];
    for _ in 0..40 {
        bench.publish(b"new", b"value");
        bench.front.at(0).step(FrontInput::Published);
        let served = bench.served(&mut bulk);
        assert_eq!(live.take(&mut bench).len(), 1);
        assert!(served[0] <= limits::QUANTUM, "{served:?}");
        quanta
            .iter_mut()
            .zip(served)
            .for_each(|(sum, count)| *sum += count.min(1));
    }
    assert!(quanta.iter().all(|count| *count >= 5), "{quanta:?}");
}

#[test]
fn a_light_writer_passes_a_pipeline_whose_writes_queue_at_the_replica() {
    for has_light_writer in [false, true] {
        let mut bench = Bench::new();
        let (mut bulk, mut light) = (bench.connect(), bench.connect());
        let batches = bench.put_all(&mut bulk, 1..401);
        bench.later(limits::LIGHT_CLIENT_MS);
        if has_light_writer {
            bench.put_all(&mut light, 1..2);
            bench.put_all(&mut light, 3..4);
        }
        bench.answer_late(&batches);

        let batches = bench.put_all(&mut bulk, 1_000..1_600);
        let proposed = Bench::waiters(&batches).len();
        assert_eq!(proposed < 400, has_light_writer, "{proposed}");
        assert_eq!(bench.put_all(&mut light, 2..3)[0].count, 1);
        bench.answer(&batches);
        assert_eq!(Bench::waiters(&bench.batches()).len(), 600 - proposed);
    }
}

#[test]
fn writes_wait_in_order_for_the_watches_of_another_front_unless_their_client_leaves() {
    let window = Arc::<WriteWindow>::default();
    let mut bench = Bench::configured(|config| config.window = window.clone());
    window.fronts_far_behind.store(1, Relaxed);
    bench.turn();
    let (mut client, mut gone) = (bench.connect(), bench.connect());
    for client in [&mut client, &mut gone] {
        // The first writes count as those of a light writer.
        assert_eq!(Bench::waiters(&bench.put_all(client, 1..19)).len(), 8);
    }
    bench.front.disconnect(gone.id);

    window.fronts_far_behind.store(0, Relaxed);
    bench.turn();
    let batches = bench.batches();
    assert_eq!(Bench::waiters(&batches).len(), 10);
    bench.answer(&batches);
    assert!(client.take(&mut bench).iter().map(|(id, _)| *id).eq(9..19));
}

#[test]
fn a_pipeline_that_writes_little_does_not_wait_for_watches() {
    let window = Arc::<WriteWindow>::default();
    let mut bench = Bench::configured(|config| config.window = window.clone());
    let (mut heavy, mut little, mut light) = (bench.connect(), bench.connect(), bench.connect());
    let batches = bench.put_all(&mut heavy, 1..1_001);
    bench.later(limits::LIGHT_CLIENT_MS);
    bench.put_all(&mut light, 1..2);
    bench.put_all(&mut light, 2..3);
    bench.answer_late(&batches);
    window.fronts_far_behind.store(1, Relaxed);
    bench.turn();
    assert!(bench.put_all(&mut heavy, 2_000..2_100).is_empty());
    assert_eq!(
        Bench::waiters(&bench.put_all(&mut little, 1..101)).len(),
        100
    );
}
