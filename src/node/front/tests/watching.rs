//! Watches of a front: their frames, their limits, and the reports to the replica.

use super::{Bench, Client, MS};
use crate::SocketAction;
use crate::services::watches::WatchState;
use quoin_etcd::client_library::ClientLibrary;
use quoin_etcd::{Method, pb};
use quoin_node_base::messages::FrontInput;
use quoin_protocol::api::{WatchCreate, WatchRequest, WatchResponse};
use quoin_protocol::wire;
use quoin_state::limits;

impl Bench {
    pub(super) fn deliver_events(&mut self) {
        self.front.at(self.now_ns).step(FrontInput::Published);
        for _ in 0..100 {
            self.front.deliver_events(self.now_ns);
        }
    }
}

impl Client {
    pub(super) fn ask(&mut self, request: &WatchRequest<'_>, stream: u64) {
        self.raw.watch(request, stream).unwrap();
    }

    pub(super) fn watch(&mut self, bench: &mut Bench, key: &[u8], stream: u64) {
        let create = WatchCreate {
            key,
            ..WatchCreate::default()
        };
        self.ask(&WatchRequest::Create(create), stream);
        self.send(bench);
    }

    /// Reads all messages from the server; returns their streams, header revisions and contents.
    pub(super) fn receive(&mut self, bench: &mut Bench) -> Vec<(u64, i64, WatchResponse)> {
        self.receive_some(bench, usize::MAX)
    }

    /// Like [`Client::receive`], but reads at most `bytes_max` bytes.
    fn receive_some(
        &mut self,
        bench: &mut Bench,
        bytes_max: usize,
    ) -> Vec<(u64, i64, WatchResponse)> {
        let mut received = Vec::new();
        let read = self.read(bench, bytes_max, |reply| {
            let response = reply.body.to_watch().expect("watches only");
            received.push((reply.id, reply.header.revision, response));
        });
        read.unwrap();
        received
    }
}

fn created(stream: u64, revision: i64, watch_id: i64) -> (u64, i64, WatchResponse) {
    (stream, revision, WatchResponse::Created { watch_id })
}

#[test]
fn a_watch_is_created_told_and_cancelled() {
    let mut bench = Bench::new();
    let mut client = bench.connect();
    client.watch(&mut bench, b"key", 5);
    client.watch(&mut bench, b"key", 5);
    client.watch(&mut bench, b"key", 6);
    let received = client.receive(&mut bench);
    assert_eq!(
        received,
        [created(5, 1, 0), created(5, 1, 1), created(6, 1, 0)]
    );

    bench.publish(b"key", b"value");
    bench.publish(b"other", b"value");
    bench.deliver_events();
    let received = client.receive(&mut bench);
    assert_eq!(received.len(), 2, "one frame for each stream: {received:?}");
    for (stream, revision, response) in received {
        let WatchResponse::Events {
            watch_ids,
            events,
            fragment,
        } = response
        else {
            panic!("{response:?}")
        };
        assert_eq!((revision, events.len(), fragment), (2, 1, false));
        assert_eq!(events[0].kv.value, b"value");
        assert_eq!(watch_ids, if stream == 5 { vec![0, 1] } else { vec![0] });
    }

    client.ask(&WatchRequest::Cancel { watch_id: 1 }, 5);
    client.ask(&WatchRequest::Cancel { watch_id: 7 }, 5);
    client.ask(&WatchRequest::Progress, 5);
    client.ask(&WatchRequest::Close, 6);
    client.send(&mut bench);
    bench.deliver_events();
    let cancelled = WatchResponse::Cancelled {
        watch_id: 1,
        compact_revision: 0,
        reason: String::new(),
    };
    let progress = WatchResponse::Progress { watch_ids: vec![] };
    let expected = [
        (5, 3, cancelled),
        (6, 3, WatchResponse::Closed),
        (5, 3, progress),
    ];
    assert_eq!(client.receive(&mut bench), expected);
    assert_eq!(bench.front.counts().watches, 1, "one stream is closed");
    bench.publish(b"key", b"value");
    bench.deliver_events();
    let received = client.receive(&mut bench);
    assert!(matches!(received[..], [(5, 4, _)]), "{received:?}");
}

#[test]
fn one_revision_at_a_time_is_timed_until_all_who_keep_up_are_told() {
    let mut bench = Bench::new();
    let mut client = bench.connect();
    bench.deliver_events();
    assert_eq!(bench.front.take_delivered_since(), None, "nobody watches");
    client.watch(&mut bench, b"key", 5);
    bench.later(10);
    bench.publish(b"key", b"1");
    bench.front.at(bench.now_ns).step(FrontInput::Published);
    assert_eq!(
        bench.front.take_delivered_since(),
        None,
        "it is not told yet"
    );
    bench.later(10);
    bench.publish(b"key", b"2");
    bench.deliver_events();
    assert_eq!(bench.front.take_delivered_since(), Some(10 * MS));
    assert_eq!(bench.front.take_delivered_since(), None);
    bench.publish(b"other", b"3");
    bench.deliver_events();
    assert_eq!(bench.front.take_delivered_since(), Some(20 * MS));
}

#[test]
fn a_refused_watch_says_why_and_leaves_the_stream_usable() {
    let mut bench = Bench::new();
    let mut client = bench.connect();
    let create = WatchCreate {
        key: b"b",
        range_end: b"a",
        ..WatchCreate::default()
    };
    client.ask(&WatchRequest::Create(create), 5);
    client.watch(&mut bench, b"key", 5);
    let reason = "mvcc: watcher range is empty".to_owned();
    let refused = (5, 1, WatchResponse::Refused { reason });
    assert_eq!(client.receive(&mut bench), [refused, created(5, 1, 0)]);
}

/// All connections of a front share its limits.
#[test]
fn a_front_takes_on_so_many_watches_and_bytes_of_their_keys() {
    let budget = |total| crate::watch::Budget {
        clients: limits::CONNECTIONS_PER_FRONT,
        total,
        reserved: total,
        share: 1,
    };
    let few = |watches, key_bytes| crate::watch::WatchLimits {
        watches: budget(watches),
        key_bytes: budget(key_bytes),
        ..crate::watch::WatchLimits::default()
    };
    for bounds in [few(2, 100), few(100, 6)] {
        let mut bench = Bench::configured(|config| config.watch_limits = bounds);
        let (mut a, mut b) = (bench.connect(), bench.connect());
        a.watch(&mut bench, b"one", 5);
        b.watch(&mut bench, b"two", 5);
        assert_eq!(a.receive(&mut bench), [created(5, 1, 0)]);
        assert_eq!(b.receive(&mut bench), [created(5, 1, 0)]);
        let reason = quoin_protocol::api::Error::TooManyRequests
            .message()
            .to_owned();
        let refused = [(5, 1, WatchResponse::Refused { reason })];
        for client in [&mut a, &mut b] {
            client.watch(&mut bench, b"six", 5);
            assert_eq!(client.receive(&mut bench), refused);
        }
        bench.front.disconnect(a.id);
        b.watch(&mut bench, b"six", 5);
        assert_eq!(b.receive(&mut bench), [created(5, 1, 1)]);
    }
}

#[test]
fn a_client_that_does_not_read_stops_its_watches_and_is_kept() {
    let mut bench = Bench::new();
    let (mut slow, mut fast) = (bench.connect(), bench.connect());
    slow.watch(&mut bench, b"key", 5);
    fast.watch(&mut bench, b"key", 5);
    slow.receive(&mut bench);
    fast.receive(&mut bench);
    let value = vec![7; 100 << 10];
    for _ in 0..20 {
        bench.publish(b"key", &value);
        bench.deliver_events();
        assert_eq!(fast.receive(&mut bench).len(), 1);
    }
    let waiting = bench.front.output(slow.id).len();
    assert!(
        waiting < limits::WATCH_OUTPUT_PER_CONNECTION + (101 << 10),
        "{waiting}"
    );
    for _ in 0..10 {
        bench.later(limits::STALLED_READER_DEADLINE_MS);
    }
    assert_eq!(bench.front.socket_action(slow.id), SocketAction::Open);
    let mut revisions = Vec::new();
    for _ in 0..20 {
        for (_, _, response) in slow.receive(&mut bench) {
            let WatchResponse::Events { events, .. } = response else {
                panic!("{response:?}")
            };
            revisions.extend(events.iter().map(|event| event.kv.mod_revision));
        }
        bench.deliver_events();
    }
    assert_eq!(revisions, (2..22).collect::<Vec<_>>());
}

#[test]
fn many_clients_that_do_not_read_share_what_one_may_leave() {
    const CLIENTS: usize = 200;
    const VALUE: usize = 10 << 10;
    let mut bench = Bench::new();
    let mut clients: Vec<Client> = (0..CLIENTS).map(|_| bench.connect()).collect();
    for client in &mut clients {
        client.watch(&mut bench, b"key", 5);
        client.receive(&mut bench);
    }
    let value = vec![7; VALUE];
    for _ in 0..100 {
        bench.publish(b"key", &value);
        bench.deliver_events();
    }
    let (_, bytes) = bench.front.waiting();
    // Each client may have received one revision more than its share.
    let most = limits::WATCH_OUTPUT_SHARED + CLIENTS * (VALUE + 1000);
    assert!(bytes > most / 4 && bytes < most, "{bytes} of {most}");
    // A client that reads gets the remaining events, too.
    for client in &mut clients {
        let mut revisions = Vec::new();
        while revisions.len() < 100 {
            let before = revisions.len();
            for (_, _, response) in client.receive(&mut bench) {
                let WatchResponse::Events { events, .. } = response else {
                    panic!("{response:?}")
                };
                revisions.extend(events.iter().map(|event| event.kv.mod_revision));
            }
            assert!(
                revisions.len() > before,
                "after {before} events nothing more"
            );
            bench.deliver_events();
        }
        assert_eq!(revisions, (2..102).collect::<Vec<_>>());
    }
    assert_eq!(bench.front.waiting(), (0, 0));
}

#[test]
fn watches_that_a_full_front_has_held_back_go_on_when_it_is_not_full() {
    const VALUE: usize = 16 << 20;
    let mut bench = Bench::new();
    let full = limits::WATCH_OUTPUT_PER_FRONT / VALUE;
    let mut clients: Vec<Client> = (0..full + 3).map(|_| bench.connect()).collect();
    for client in &mut clients {
        client.watch(&mut bench, b"key", 5);
        client.receive(&mut bench);
    }
    bench.publish(b"key", &vec![7; VALUE]);
    for _ in 0..2 * clients.len() {
        bench.deliver_events();
    }
    let (told, held): (Vec<_>, Vec<_>) = clients
        .into_iter()
        .partition(|client| !bench.front.output(client.id).is_empty());
    assert_eq!((told.len(), held.len()), (full, 3));
    for client in told {
        bench.front.disconnect(client.id);
    }
    bench.later(1);
    for mut client in held {
        bench.deliver_events();
        assert_eq!(client.receive(&mut bench).len(), 1);
    }
}

#[test]
fn a_client_that_stands_still_holds_what_it_is_owed_and_no_more() {
    let mut bench = Bench::new();
    let mut client = bench.connect();
    client.watch(&mut bench, b"key", 5);
    client.receive(&mut bench);
    let value = vec![7; 40 << 10];
    for _ in 0..3 {
        bench.publish(b"key", &value);
        bench.deliver_events();
    }
    // The socket accepts only a part of the output.
    assert_eq!(client.receive_some(&mut bench, 30 << 10), []);
    let rest = bench.front.output(client.id).to_vec();
    bench.later(2 * limits::DEADLINE_SCAN_MS);
    assert_eq!(bench.front.output(client.id), rest);
    assert_eq!(bench.front.waiting(), (0, rest.len()));
    let slow = bench.front.clients.get(client.id).unwrap();
    assert_eq!(slow.connection.output.buffer().capacity(), rest.len());
    // The client continues where it stopped.
    let events = client.receive(&mut bench);
    assert_eq!(events.len(), 3, "{events:?}");
}

#[test]
fn a_connection_that_ends_takes_its_watches_along() {
    let mut bench = Bench::new();
    let mut client = bench.connect();
    client.watch(&mut bench, b"key", 5);
    let on = WatchState { on: true, seen: 1 };
    assert_eq!(bench.front.take_watch_state(), Some(on));
    assert_eq!(bench.front.take_watch_state(), None);
    // When live watches have received the events up to a compaction, its purge may begin. The
    // replica is notified of that once.
    bench.publish(b"key", b"value");
    bench.publish(b"key", b"value");
    bench.compact_at(3);
    bench.deliver_events();
    let seen = WatchState { on: true, seen: 3 };
    assert_eq!(bench.front.take_watch_state(), Some(seen));
    assert_eq!(bench.front.take_watch_state(), None);
    bench.front.disconnect(client.id);
    let off = WatchState { on: false, seen: 3 };
    assert_eq!(bench.front.take_watch_state(), Some(off));
    assert_eq!(bench.front.waiting(), (0, 0));
}

#[test]
fn quiet_watches_are_told_their_progress_in_time() {
    let mut bench = Bench::new();
    let mut client = bench.connect();
    let create = WatchCreate {
        key: b"key",
        progress_notify: true,
        ..WatchCreate::default()
    };
    client.ask(&WatchRequest::Create(create), 5);
    client.send(&mut bench);
    client.receive(&mut bench);
    bench.publish(b"other", b"value");
    bench.deliver_events();
    bench.later(900);
    assert_eq!(client.receive(&mut bench), []);
    bench.later(250);
    let told = WatchResponse::Progress { watch_ids: vec![0] };
    assert_eq!(client.receive(&mut bench), [(5, 2, told)]);
    assert!(bench.now_ns < 2_000 * MS);
}

#[test]
fn events_too_large_for_one_frame_come_in_parts_if_that_is_allowed() {
    let mut bench = Bench::new();
    let mut client = bench.connect();
    for (fragment, watch_id) in [(false, 1), (true, 2)] {
        let create = WatchCreate {
            key: b"k",
            range_end: b"\0",
            fragment,
            watch_id,
            ..WatchCreate::default()
        };
        client.ask(&WatchRequest::Create(create), 5);
    }
    client.send(&mut bench);
    client.receive(&mut bench);
    let value = vec![1; 1 << 20];
    bench.write(|write| {
        for key in [b"k1", b"k2", b"k3"] {
            write(key, Some(&value));
        }
    });
    bench.deliver_events();
    let mut parts = Vec::new();
    for _ in 0..3 {
        for (_, _, response) in client.receive(&mut bench) {
            let WatchResponse::Events {
                watch_ids,
                events,
                fragment,
            } = response
            else {
                panic!("{response:?}")
            };
            parts.push((watch_ids, events.len(), fragment));
        }
        bench.deliver_events();
    }
    parts.sort();
    let expected = [
        (vec![1], 3, false),
        (vec![2], 1, true),
        (vec![2], 1, true),
        (vec![2], 1, false),
    ];
    let mut expected = expected.to_vec();
    expected.sort();
    assert_eq!(parts, expected);
}

#[test]
fn a_broken_frame_ends_the_watches_of_its_connection() {
    let mut bench = Bench::new();
    let mut client = bench.connect();
    client.watch(&mut bench, b"key", 5);
    client.receive(&mut bench);
    let mut frame = Vec::new();
    wire::encode_watch(&WatchRequest::Progress, 5, &mut frame).unwrap();
    frame[0] ^= 1;
    bench.front.at(bench.now_ns).received(client.id, &frame);
    assert_eq!(bench.front.take_watch_state(), None, "no watch is left");
}

/// Returns the fields of a message that have this number.
pub(super) fn fields_of(message: &[u8], wanted: u32) -> Vec<pb::Value<'_>> {
    let mut fields = pb::Fields::of(message);
    let all = std::iter::from_fn(|| fields.field().unwrap());
    all.filter(|(number, _)| *number == wanted)
        .map(|(_, value)| value)
        .collect()
}

#[test]
fn a_watch_beyond_a_limit_is_created_and_then_compacted_for_a_library_that_reports_no_refusal() {
    let mut bench = Bench::new();
    let http = bench.connect_http();
    let connection = bench.front.connection(http).unwrap();
    connection
        .client
        .connection
        .watches
        .libraries
        .insert(1, ClientLibrary::Other);
    // Returns the id, `created`, `canceled` and `compact_revision` of each response.
    let mut create = |key: &[u8]| {
        let mut request = Vec::new();
        pb::put_message(&mut request, 1, |create| pb::put_bytes(create, 1, key));
        bench.call(http, 1, Method::Watch, &request);
        let responses = bench.responses(http).into_iter();
        Vec::from_iter(responses.map(|(_, it)| pb::numbers_of(&it.unwrap(), [2, 3, 4, 5]).unwrap()))
    };
    let mut results = (0..=u8::MAX).map(|n| (i64::from(n), create(&vec![n; 1_000_000])));
    let (id, refusal) = results.find(|(_, all)| all.len() > 1).unwrap();
    assert_eq!(refusal, [[id, 1, 0, 0], [id, 0, 1, 2]]);
    // The client may yet cancel that id.
    assert_eq!(create(b"short"), [[id + 1, 1, 0, 0]]);
}

#[test]
fn the_streams_of_a_slow_client_take_turns() {
    let mut bench = Bench::new();
    let mut client = bench.connect();
    (1..=4).for_each(|stream| client.watch(&mut bench, b"busy", stream));
    client.watch(&mut bench, b"quiet", 5);
    client.receive(&mut bench);
    (0..100).for_each(|_| bench.publish(b"busy", &[7; 50_000]));
    bench.deliver_events();
    bench.publish(b"quiet", b"");
    let has_quiet_event = (0..30).any(|_| {
        bench.deliver_events();
        let received = client.receive_some(&mut bench, 60_000);
        received.iter().any(|(stream, ..)| *stream == 5)
    });
    assert!(has_quiet_event);
}
