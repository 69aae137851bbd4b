//! Budgets that connections share: each connection gets its part, whatever the others use.

use super::members::lease_list_waiters;
use super::*;
use quoin_etcd::Method;
use quoin_node_base::messages::LeaseResponses;
use quoin_state::limits::{CALLS, CONNECTIONS_PER_FRONT, INPUT_BYTES, MIB, OUTPUT_BYTES_PER_FRONT};
use std::net::IpAddr;

const LONG_NAME: usize = MIB;

impl Bench {
    /// Runs turns until there is no work left; returns their number.
    fn settle(&mut self) -> usize {
        let mut turns = 0;
        while self.front.has_work() {
            self.front.run_quantum(self.now_ns);
            self.front.deliver_events(self.now_ns);
            self.front.take_changed();
            self.front.take_watch_state();
            turns += 1;
            assert!(turns < 10_000, "it never ends");
        }
        turns
    }

    /// Publishes keys, each in its own revision.
    fn publish_all(&mut self, keys: impl Iterator<Item = Vec<u8>>) {
        let mut meta = Meta::decode(self.writer.user_data()).unwrap();
        let mut txn = self.writer.begin();
        for key in keys {
            let mut write = WriteTxn::begin(&mut txn, &mut meta);
            write.put(&key, b"value", 0).unwrap();
            write.finish();
        }
        txn.commit(&meta.encode());
    }
}

#[test]
fn calls_that_are_begun_and_parts_of_messages_leave_capacity_for_others() {
    let mut bench = Bench::new();
    let greedy: Vec<_> = (0..200).map(|_| bench.connect_http()).collect();
    let mut opened = 0;
    for id in &greedy {
        while bench.front.open_calls(*id, 1) {
            opened += 1;
        }
        while bench.front.charge_input(*id, MIB, 0) {}
    }
    assert!(opened <= CALLS.total + greedy.len() * CALLS.reserved);
    let other = bench.connect_http();
    for _ in 0..CALLS.reserved {
        assert!(bench.front.open_calls(other, 1));
    }
    assert!(bench.front.charge_input(other, INPUT_BYTES.reserved, 0));
    for id in greedy {
        bench.front.disconnect(id);
    }
    assert!(bench.front.charge_input(other, 100 * MIB, 0));
    bench.front.close_calls(other, CALLS.reserved);
    bench
        .front
        .charge_input(other, 0, INPUT_BYTES.reserved + 100 * MIB);
    let budgets = &bench.front.clients.shared.budgets;
    assert_eq!((budgets.used().calls, budgets.used().input_bytes), (0, 0));
}

#[test]
fn a_connection_in_the_middle_of_a_large_frame_is_closed_if_there_is_no_memory_for_the_rest() {
    let mut bench = Bench::new();
    for _ in 0..200 {
        let greedy = bench.connect_http();
        while bench.front.charge_input(greedy, MIB, 0) {}
    }
    let used = bench.front.clients.shared.budgets.used().input_bytes;
    let mut client = bench.connect();
    let value = vec![b'v'; MIB + MIB / 4];
    let put = PutRequest::new(b"key", &value);
    client.raw.request(&Request::Put(put), 1).unwrap();
    let bytes = client.raw.to_send().to_vec();
    for piece in bytes.chunks(INPUT_BYTES.reserved) {
        bench.front.at(bench.now_ns).received(client.id, piece);
    }
    assert!(bench.batches().is_empty());
    let responses = client.take(&mut bench);
    assert_eq!(responses.len(), 1, "{responses:?}");
    assert!(responses[0].1.contains("too many requests"));
    assert_eq!(bench.front.clients.shared.budgets.used().input_bytes, used);
}

#[test]
fn calls_that_last_do_not_take_what_requests_need() {
    let mut bench = Bench::new();
    let mut name = vec![0x0a, 0x80, 0x80, 0x40];
    name.resize(4 + LONG_NAME, b'n');
    for _ in 0..20 {
        let id = bench.connect_http();
        for stream in 1..=20 {
            bench.front.call(id, stream, Method::Observe, &name, 0);
        }
        bench.settle();
    }
    let mut other = bench.connect();
    let value = vec![b'v'; MIB];
    let put = PutRequest::new(b"key", &value);
    other.raw.request(&Request::Put(put), 1).unwrap();
    other.send(&mut bench);
    let batches = bench.batches();
    bench.answer(&batches);
    assert_eq!(other.take(&mut bench), [(1, "put".to_owned())]);
}

/// There is only one list of leases at a time, and the next requests wait until it is free.
#[test]
fn a_client_that_reads_nothing_does_not_keep_the_list_of_leases() {
    let mut bench = Bench::new();
    let (lazy, other) = (bench.connect_http(), bench.connect_http());
    let list = |bench: &mut Bench, id| {
        bench.call(id, 2, Method::LeaseLeases, b"");
        let lists = lease_list_waiters(bench);
        assert_eq!(lists.len(), 1);
        let responses = LeaseResponses {
            lists,
            deadlines: Some(vec![quoin_node_base::messages::LeaseDeadline {
                at_ns: 1,
                lease: 7,
            }]),
            ..LeaseResponses::default()
        };
        bench.front.at(0).step(FrontInput::Leases(responses));
        bench.front.run_quantum(0);
        bench.responses(id)
    };
    // While memory is short, the long responses of a client wait until it has read its other
    // responses.
    bench.call(lazy, 1, Method::Range, &[0x0a, 1, b'k']);
    bench.front.take_responses(lazy);
    let used = OUTPUT_BYTES_PER_FRONT - 64 * MIB;
    bench.front.clients.shared.budgets.used_mut().output_bytes += used;
    assert!(list(&mut bench, lazy).is_empty());
    bench.front.clients.shared.budgets.used_mut().output_bytes -= used;
    let listed = list(&mut bench, other);
    assert!(matches!(listed[..], [(2, Ok(_))]), "{listed:?}");
}

#[test]
fn lock_calls_that_are_given_up_count_until_their_keys_are_gone() {
    let mut bench = Bench::new();
    let id = bench.connect_http();
    let most = (limits::LOCK_CALLS.total - limits::LOCK_CALLS.kept) as u64;
    let name = [0x0a, 1, b'l'];
    for stream in 1..=most {
        bench.call(id, stream, Method::Lock, &name);
        bench.front.end_call(id, stream);
    }
    assert_eq!(bench.responses(id), []);
    bench.call(id, most + 1, Method::Lock, &name);
    let responses = bench.responses(id);
    assert!(matches!(responses[..], [(_, Err(_))]), "{responses:?}");
}

#[test]
fn a_newcomer_takes_the_place_of_one_that_has_been_idle() {
    let address = |host: u8| Some(IpAddr::from([10, 0, 0, host]));
    let mut bench = Bench::new();
    let one = bench.front.at(0).connect(address(1)).unwrap();
    let many: Vec<_> = (1..CONNECTIONS_PER_FRONT)
        .map(|_| bench.front.at(1).connect(address(2)).unwrap())
        .collect();
    bench.now_ns = 5;
    let over = |bench: &mut Bench| {
        let all = many.iter();
        all.filter(|id| bench.front.socket_action(**id) == SocketAction::Close)
            .count()
    };
    assert_eq!(over(&mut bench), 0);
    for host in [3, 3, 2] {
        assert!(bench.front.at(5).connect(address(host)).is_some());
    }
    assert_eq!(over(&mut bench), 3);
    assert_eq!(bench.front.socket_action(one), SocketAction::Open);
    // Make all remaining connections busy.
    for id in &many {
        if let Some(client) = bench.front.clients.get(*id) {
            client.connection.in_flight.add(1, 0, 0);
        }
    }
    let ended = many
        .iter()
        .filter(|id| bench.front.socket_action(**id) == SocketAction::Close);
    let ended: Vec<_> = ended.copied().collect();
    for id in ended {
        bench.front.disconnect(id);
    }
    let mut refused = 0;
    for _ in 0..500 {
        refused += usize::from(bench.front.at(5).connect(address(2)).is_none());
    }
    assert!(refused > 0, "of its own it closes none that is in use");
    assert!(bench.front.at(5).connect(address(4)).is_some());
}

/// Returns the key in the response to a `Leader` call.
fn leader(message: &[u8]) -> String {
    let at = message.windows(2).position(|part| part == b"/k");
    let at = at.expect("a key is told");
    String::from_utf8_lossy(&message[at..at + 8]).into_owned()
}

#[test]
fn the_oldest_of_many_keys_is_found_in_turns_and_once_for_all() {
    let mut bench = Bench::new();
    let id = bench.connect_http();
    let key = |at: usize| format!("/k{:06}", at * 7_919 % 20_000).into_bytes();
    bench.publish_all((0..20_000).map(key));
    let ask = |bench: &mut Bench, count: u64| {
        for stream in 1..=count {
            bench.call(id, stream, Method::Leader, b"");
        }
        let turns = bench.settle();
        let responses = bench.responses(id);
        assert_eq!(responses.len() as u64, count);
        let told = responses
            .into_iter()
            .map(|(_, answer)| leader(&answer.unwrap()));
        let mut told: Vec<_> = told.collect();
        told.dedup();
        assert_eq!(told.len(), 1, "{told:?}");
        (turns, told.remove(0))
    };
    let text = |at| String::from_utf8(key(at)).unwrap();
    let (turns, told) = ask(&mut bench, 1_000);
    assert_eq!(told, text(0));
    let slices = 20_000 / limits::SLICE_ENTRIES;
    assert!((slices..4 * slices).contains(&turns), "{turns}");
    // The next key is already known, and a key that is created again is the newest.
    for at in 0..3 {
        bench.write(|write| write(&key(at), None));
    }
    bench.publish_all([key(0)].into_iter());
    let (turns, told) = ask(&mut bench, 1);
    assert_eq!(told, text(3));
    assert!(turns < 5, "{turns}");
    // After a while the keys are no longer cached.
    bench.later(limits::KEYS_BY_AGE_MS + 1_000);
    let (turns, told) = ask(&mut bench, 1);
    assert_eq!(told, text(3));
    assert!(turns >= slices, "{turns}");
}

#[test]
fn other_calls_continue_when_a_connection_may_have_no_more_watch_streams() {
    let mut bench = Bench::new();
    bench
        .front
        .limit_memory(limits::MemoryPlan::new(2 << 30, 2).front);
    for expected in [100_000..120_000, 500..2_000] {
        let id = bench.connect_http();
        let mut connection = bench.front.connection(id).unwrap();
        let mut streams = 0;
        while connection.http().open_grpc_call(Method::Watch, 1) {
            streams += 1;
        }
        assert!(expected.contains(&streams), "{streams}");
        for method in [Method::LeaseKeepAlive, Method::Put, Method::Range] {
            assert!(connection.http().open_grpc_call(method, 1));
        }
    }
}
