//! Clients that wait while the front is short of memory, or the replica is busy.

use super::*;
use quoin_state::limits::{KIB, MIB, MemoryPlan};

/// Returns the front of a server with 512 MiB.
fn small_bench() -> Bench {
    let mut bench = Bench::new();
    let memory = MemoryPlan::new(512 << 20, 1).front;
    bench.front.limit_memory(memory);
    bench
}

/// Returns clients that each have a large put to send.
fn large_puts(bench: &mut Bench, count: usize) -> Vec<Client> {
    let value = vec![b'v'; MIB];
    let mut clients: Vec<_> = (0..count).map(|_| bench.connect()).collect();
    for client in &mut clients {
        let put = Request::Put(PutRequest::new(b"key", &value));
        client.raw.request(&put, 1).unwrap();
    }
    clients
}

/// Passes in the client's next bytes as the runtime does, except the last `left` ones.
fn read_socket(bench: &mut Bench, client: &mut Client, left: usize) {
    let mut connection = bench.front.at(bench.now_ns).connection(client.id).unwrap();
    if connection.can_read() {
        let bytes = client.raw.to_send();
        let count = connection.input_capacity(1).min(64 * KIB);
        let count = count.min(bytes.len().saturating_sub(left));
        connection.received(&bytes[..count]);
        client.raw.sent(count);
    }
}

#[test]
fn large_requests_that_arrive_interleaved_are_all_served_in_bounded_memory() {
    let mut bench = small_bench();
    let mut clients = large_puts(&mut bench, 150);
    let mut served = 0;
    for round in 0..5_000 {
        for client in &mut clients {
            read_socket(&mut bench, client, 0);
            for (_, response) in client.take(&mut bench) {
                assert_eq!(response, "put");
                served += 1;
            }
        }
        bench.turn();
        let budgets = &bench.front.clients.shared.budgets;
        assert!(budgets.used().input_bytes < 40 * MIB, "{budgets:?}");
        assert!(budgets.used().request_bytes < 18 * MIB, "{budgets:?}");
        // The replica is slower than the clients.
        if round % 300 == 0 {
            let batches = bench.batches();
            bench.answer(&batches);
        }
    }
    assert_eq!(served, clients.len());
    let shared = &bench.front.clients.shared;
    let left = (shared.waiting().permits, shared.budgets.used().overdraft);
    assert_eq!((left, shared.budgets.used().input_bytes), ((0, 0), 0));
}

#[test]
fn nobody_waits_for_ever_behind_requests_that_are_never_completed() {
    let mut bench = small_bench();
    let mut clients = large_puts(&mut bench, 100);
    let mut refusals = |bench: &mut Bench| {
        for _ in 0..40 {
            clients
                .iter_mut()
                .for_each(|client| read_socket(bench, client, 1));
            bench.turn();
        }
        let responses = clients.iter_mut().flat_map(|client| client.take(bench));
        let responses: Vec<_> = responses.map(|(_, response)| response).collect();
        assert!(responses.iter().all(|text| text.contains("too many")));
        responses.len()
    };
    assert_eq!(refusals(&mut bench), 0);
    let mut other = bench.connect();
    other.get(b"key", 1);
    read_socket(&mut bench, &mut other, 0);
    assert_eq!(other.take(&mut bench).len(), 1, "small ones do not wait");
    bench.later(limits::OVERDRAFT_STALL_MS + 1);
    assert!(refusals(&mut bench) > 50);
    assert!(bench.front.clients.shared.waiting().for_memory.is_empty());
}

#[test]
fn small_requests_wait_if_too_many_are_unanswered() {
    let mut bench = small_bench();
    let mut clients: Vec<_> = (0..12).map(|_| bench.connect()).collect();
    for client in &mut clients {
        (1..=4_000).for_each(|id| client.put(b"key", id));
    }
    let mut served = 0;
    for _ in 0..20 {
        for _ in 0..40 {
            clients
                .iter_mut()
                .for_each(|client| read_socket(&mut bench, client, 0));
            bench.turn();
        }
        assert!(bench.front.waiting().0 < 9_000);
        let batches = bench.batches();
        bench.answer(&batches);
        for (_, response) in clients.iter_mut().flat_map(|c| c.take(&mut bench)) {
            assert_eq!(response, "put");
            served += 1;
        }
    }
    assert_eq!(served, 48_000);
}

#[test]
fn a_read_waits_for_memory_for_its_response_until_the_server_stops() {
    let mut bench = small_bench();
    bench.publish(b"key", &vec![b'v'; MIB]);
    let mut client = bench.connect();
    let mut get = |bench: &mut Bench, wait_ms, is_freed| {
        bench.front.clients.shared.budgets.used_mut().output_bytes += 96 * MIB;
        client.get(b"key", 1);
        client.send(bench);
        assert_eq!(client.take(bench), []);
        (0..3).for_each(|_| bench.turn());
        while bench.front.take_message().is_some() {}
        assert!(!bench.front.has_work(), "waiting takes no CPU time");
        bench.later(wait_ms);
        if is_freed {
            bench.front.clients.shared.budgets.used_mut().output_bytes -= 96 * MIB;
            assert!(bench.front.has_work());
        } else {
            bench.front.at(bench.now_ns).step(FrontInput::Stop);
            bench.later(1);
        }
        bench.turn();
        client.take(bench).remove(0).1
    };
    assert!(get(&mut bench, 60_000, true).starts_with("range [vvv"));
    let refused = get(&mut bench, 60_000, false);
    assert_eq!(refused, "Some(Stopped)");
}

#[test]
fn large_writes_of_others_delay_neither_ordinary_requests_nor_renewals() {
    let mut bench = small_bench();
    for mut client in large_puts(&mut bench, 20) {
        client.send(&mut bench);
    }
    let unanswered = bench.front.waiting().0;
    assert!(unanswered < 20, "some wait");
    let mut client = bench.connect();
    // The put uses up what the connection may have in flight.
    let value = vec![b'v'; limits::ORDINARY_REQUEST_BYTES - 30];
    let put = Request::Put(PutRequest::new(b"key", &value));
    let renewal = Request::LeaseKeepAlive(quoin_protocol::api::LeaseKeepAliveRequest { id: 7 });
    for (id, request) in [(1, &put), (2, &renewal), (3, &put)] {
        client.raw.request(request, id).unwrap();
    }
    client.send(&mut bench);
    // To compress the value takes the connection's whole turn.
    bench.turn();
    assert_eq!(bench.front.waiting().0, unanswered + 2);
}

#[test]
fn a_response_that_can_never_fit_is_too_large() {
    let mut bench = small_bench();
    for key in 0..70 {
        bench.publish(&[b'k', key], &vec![b'v'; MIB]);
    }
    let mut client = bench.connect();
    for (end, expected) in [(60, "range [vvv"), (70, "Some(ResponseTooLarge)")] {
        let end = [b'k', end];
        let range = Request::Range(RangeRequest::new(b"k", &end));
        client.raw.request(&range, 1).unwrap();
        client.send(&mut bench);
        (0..200).for_each(|_| bench.turn());
        let (_, response) = client.take(&mut bench).remove(0);
        assert!(response.starts_with(expected), "{response:.40}");
    }
}

#[test]
fn a_read_that_is_parked_again_after_its_barrier_keeps_its_time_limit() {
    let mut bench = small_bench();
    bench.set_local_reads(false);
    bench.publish(b"key", &vec![b'v'; MIB]);
    bench.front.clients.shared.budgets.used_mut().output_bytes += 96 * MIB;
    let mut client = bench.connect();
    client.send(&mut bench);
    let (get, mut bytes) = (Request::Range(RangeRequest::new(b"key", b"")), Vec::new());
    wire::encode_request_within(&get, 1, 500, &mut bytes).unwrap();
    bench.front.at(bench.now_ns).received(client.id, &bytes);
    let token = bench.front.take_barrier().unwrap();
    bench.later(300);
    bench.end_barrier(token, true);
    assert_eq!(client.take(&mut bench), []);
    bench.later(300);
    assert_eq!(client.take(&mut bench), [(1, "Some(Timeout)".to_owned())]);
}

#[test]
fn smaller_responses_yield_for_a_while_to_one_that_waits_for_memory() {
    let mut bench = small_bench();
    bench.publish(b"large", &vec![b'v'; 4 * MIB]);
    bench.publish(b"medium", &vec![b'v'; MIB]);
    bench.publish(b"small", b"v");
    // This leaves 3 MiB for responses that exceed a share.
    bench.front.clients.shared.budgets.used_mut().output_bytes += 77 * MIB;
    let mut clients = ["large", "medium", "small"].map(|key| {
        let mut client = bench.connect();
        client.get(key.as_bytes(), 1);
        client.send(&mut bench);
        bench.turn();
        client
    });
    let mut answered = |bench: &mut Bench| {
        (0..5).for_each(|_| bench.turn());
        clients.each_mut().map(|client| client.take(bench).len())
    };
    assert_eq!(answered(&mut bench), [0, 0, 1]);
    bench.later(1_000);
    assert_eq!(answered(&mut bench), [0, 1, 0]);
    bench.front.clients.shared.budgets.used_mut().output_bytes -= 77 * MIB;
    assert_eq!(answered(&mut bench), [1, 0, 0]);
}
