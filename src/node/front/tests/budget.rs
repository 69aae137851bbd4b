//! Responses to writes that ask for pairs: they are bounded like those to reads, and no client can
//! use up the budget of others.

use super::*;
use quoin_protocol::api::{
    ClaimAction, ClaimPrefixes, ClaimRequest, ClaimResponse, OwnedKeyValue, RangeResponse,
    Response, TxnResponse,
};
use quoin_state::limits::{KIB, MIB, OUTPUT_BYTES_KEPT, OUTPUT_BYTES_PER_FRONT};

impl Bench {
    /// Replies to every command with a transaction's response that contains one pair of this size.
    fn answer_at_length(&mut self, batches: &[EncodedBatch], bytes: usize) {
        for waiter in Bench::waiters(batches) {
            let pair = OwnedKeyValue {
                key: b"key".to_vec(),
                value: vec![b'v'; bytes],
                ..OwnedKeyValue::default()
            };
            let range = RangeResponse {
                kvs: vec![pair],
                count: 1,
                more: false,
            };
            let response = Response::Txn(TxnResponse::new(true, vec![Response::Range(range)]));
            let outcome = OutcomeKind::Done(Box::new(response)).at(2);
            self.reply(vec![Reply { waiter, outcome }], bytes);
        }
    }

    /// Simulates unread responses of others, so that `left` bytes of the budget are free for large
    /// responses.
    fn crowd(&mut self, left: usize) {
        self.front.clients.shared.budgets.used_mut().output_bytes =
            OUTPUT_BYTES_PER_FRONT - OUTPUT_BYTES_KEPT - left;
    }

    /// Simulates so many unread responses of others that a connection's share is only `bytes`.
    fn leave_share(&mut self, bytes: usize) {
        let set_aside = limits::OUTPUT_BYTES_RESERVED * limits::CONNECTIONS_PER_FRONT;
        self.front.clients.shared.budgets.used_mut().output_bytes =
            OUTPUT_BYTES_PER_FRONT - set_aside - limits::SHARE_DIVISOR * bytes;
    }

    /// Replies to the only command, a claim, with one item of this size.
    fn answer_claim(&mut self, batches: &[EncodedBatch], bytes: usize) {
        let [waiter] = Bench::waiters(batches)[..] else {
            panic!("the claim is not proposed");
        };
        let item = OwnedKeyValue {
            key: b"q/1".to_vec(),
            value: vec![b'v'; bytes],
            ..OwnedKeyValue::default()
        };
        let response = Response::Claim(ClaimResponse::new(vec![item]));
        let outcome = OutcomeKind::Done(Box::new(response)).at(2);
        self.reply(vec![Reply { waiter, outcome }], bytes);
    }

    /// Returns all proposed batches, after as many turns as it takes.
    fn proposed(&mut self) -> Vec<EncodedBatch> {
        let mut all = Vec::new();
        while self.front.has_work() {
            all.extend(self.batches());
            // The front has work until the replica has taken these messages, too.
            while self.front.take_message().is_some() {}
            self.front.take_changed();
        }
        all
    }

    fn kinds(&mut self, client: &mut Client) -> Vec<String> {
        let responses = client.take(self).into_iter();
        responses.map(|(_, what)| what).collect()
    }
}

impl Client {
    /// Deletes a key or an interval, and asks for the previous pairs.
    fn take_out(&mut self, key: &[u8], range_end: &[u8], id: u64) {
        let delete = DeleteRangeRequest {
            key,
            range_end,
            prev_kv: true,
        };
        self.raw.request(&Request::DeleteRange(delete), id).unwrap();
    }

    /// Deletes the first item of a queue with a claim.
    fn take_item(&mut self, id: u64) {
        let claim = ClaimRequest::new(ClaimPrefixes::new(b"q/", b"m/"), 1, ClaimAction::Delete);
        self.raw.request(&Request::Claim(claim), id).unwrap();
    }
}

fn is(error: Error) -> String {
    format!("{:?}", Some(error))
}

#[test]
fn unread_responses_to_writes_are_bounded_and_leave_capacity_for_others() {
    let mut bench = Bench::new();
    bench.publish(b"key", b"value");
    let bytes = 40 * MIB;
    let mut proposed = Vec::new();
    let mut clients: Vec<_> = (0..12).map(|_| bench.connect()).collect();
    for client in &mut clients {
        client.put(b"key", 1);
        client.send(&mut bench);
        proposed.extend(bench.batches());
    }
    bench.answer_at_length(&proposed, bytes);
    let (_, held) = bench.front.waiting();
    assert!(held > 7 * bytes, "{held}: some should have fit");
    let bound = OUTPUT_BYTES_PER_FRONT - OUTPUT_BYTES_KEPT + MIB;
    assert!(held < bound, "{held} bytes are held");

    let mut other = bench.connect();
    other.get(b"key", 1);
    other.take_out(b"key", b"", 2);
    other.send(&mut bench);
    assert_eq!(bench.kinds(&mut other), ["range [value]"]);
    let batches = bench.batches();
    bench.answer_at_length(&batches, 1_000);
    let responses = bench.kinds(&mut other);
    assert!(responses[0].starts_with("Txn"), "{responses:?}");

    // A client whose response does not fit gets an error, which says that its write has been
    // applied.
    let last = clients.last_mut().unwrap();
    assert_eq!(bench.kinds(last), [is(Error::ResponseTooLarge)]);
    for client in clients {
        bench.front.disconnect(client.id);
    }
    assert_eq!(bench.front.waiting(), (0, 0));
    assert_eq!(
        bench.front.take_received_bytes(),
        Some(12 * bytes + 1_000),
        "whether they were passed on or not"
    );
    assert_eq!(bench.front.take_received_bytes(), None);
}

#[test]
fn watches_continue_while_other_clients_are_slow_to_read_large_responses() {
    let mut bench = Bench::new();
    let mut watching = bench.connect();
    watching.watch(&mut bench, b"key", 5);
    assert_eq!(watching.take(&mut bench).len(), 1, "it is created");
    for _ in 0..7 {
        let mut slow = bench.connect();
        slow.put(b"key", 1);
        slow.send(&mut bench);
        let batches = bench.batches();
        bench.answer_at_length(&batches, 40 * MIB);
    }
    assert!(bench.front.waiting().1 > limits::WATCH_OUTPUT_PER_FRONT);
    bench.later(limits::DEADLINE_SCAN_MS);
    bench.publish(b"key", b"value");
    bench.deliver_events();
    assert_eq!(watching.take(&mut bench).len(), 1, "it receives the event");
}

#[test]
fn watches_leave_memory_for_the_small_responses_of_others() {
    let mut bench = Bench::new();
    let mut watching = bench.connect();
    watching.watch(&mut bench, b"key", 5);
    assert_eq!(watching.take(&mut bench).len(), 1, "it is created");
    let budgets = &mut bench.front.clients.shared.budgets;
    budgets.used_mut().output_bytes = OUTPUT_BYTES_PER_FRONT - limits::WATCH_OUTPUT_LEFT + 1;
    budgets.used_mut().unwatched_bytes = budgets.used().output_bytes;
    bench.publish(b"key", b"value");
    bench.deliver_events();
    assert!(watching.take(&mut bench).is_empty(), "it waits");
    bench.front.clients.shared.budgets.used_mut().output_bytes = 0;
    bench.later(1);
    bench.deliver_events();
    assert_eq!(watching.take(&mut bench).len(), 1, "it receives the event");
}

#[test]
fn writes_wait_in_order_until_their_responses_fit() {
    let mut bench = Bench::new();
    bench.publish(b"a", &vec![b'v'; 5 * MIB]);
    bench.crowd(6 * MIB);
    let (mut one, mut two) = (bench.connect(), bench.connect());
    one.take_out(b"a", b"", 1);
    one.send(&mut bench);
    two.take_out(b"a", b"b", 1);
    two.put(b"b", 2);
    two.send(&mut bench);
    let batches = bench.proposed();
    assert_eq!(Bench::waiters(&batches).len(), 1, "what fits is proposed");
    assert!(two.take(&mut bench).is_empty());

    bench.answer(&batches);
    let batches = bench.proposed();
    bench.answer(&batches);
    let answered: Vec<u64> = two.take(&mut bench).iter().map(|(id, _)| *id).collect();
    assert_eq!(answered, [1, 2]);
    assert_eq!(bench.front.clients.shared.budgets.used().reserved_bytes, 0);
}

#[test]
fn a_claim_waits_until_the_longest_item_would_fit() {
    let mut bench = Bench::new();
    let mut client = bench.connect_negotiating();
    bench.leave_share(MIB);
    client.take_item(1);
    client.send(&mut bench);
    assert!(bench.proposed().is_empty());

    bench.leave_share(2 * MIB);
    bench.later(limits::DEADLINE_SCAN_MS);
    let batches = bench.proposed();
    bench.leave_share(100 * KIB);
    bench.answer_claim(&batches, limits::REQUEST_BYTES_DEFAULT - b"q/1".len());
    assert!(bench.kinds(&mut client)[0].starts_with("Claim"));
}

#[test]
fn a_deleted_item_is_delivered_although_memory_has_become_short() {
    let mut bench = Bench::new();
    let mut client = bench.connect_negotiating();
    client.take_item(1);
    client.send(&mut bench);
    let batches = bench.proposed();
    bench.leave_share(100 * KIB);
    bench.answer_claim(&batches, 200 * KIB);
    assert!(bench.kinds(&mut client)[0].starts_with("Claim"));
}

#[test]
fn a_write_that_has_waited_in_vain_is_never_proposed() {
    let mut bench = Bench::new();
    bench.publish(b"a", &vec![b'v'; 5 * MIB]);
    bench.crowd(0);
    let (mut patient, mut gone) = (bench.connect(), bench.connect());
    for client in [&mut patient, &mut gone] {
        client.take_out(b"a", b"", 1);
        client.send(&mut bench);
    }
    bench.front.disconnect(gone.id);
    assert!(bench.proposed().is_empty());
    bench.later(REQUEST_LIMIT_MS + 100);
    assert_eq!(bench.kinds(&mut patient), [is(Error::TooManyRequests)]);
    bench.crowd(100 * MIB);
    assert!(bench.proposed().is_empty());
}

#[test]
fn many_small_answers_are_proposed_together_however_many_there_are() {
    let mut bench = Bench::new();
    bench.publish(b"key", b"value");
    let mut client = bench.connect();
    let count = limits::REQUESTS_PER_CONNECTION;
    for id in 1..=count as u64 {
        client.take_out(b"key", if id % 100 == 0 { b"kez" } else { b"" }, id);
    }
    client.send(&mut bench);
    let proposed = bench.proposed();
    assert_eq!(Bench::waiters(&proposed).len(), count);
    assert!(client.take(&mut bench).is_empty(), "none is refused");
}

#[test]
fn requests_that_the_replica_has_not_received_count_after_their_clients_have_given_up() {
    let mut bench = Bench::new();
    let mut clients: Vec<_> = (0..4).map(|_| bench.connect()).collect();
    let wave = |bench: &mut Bench, clients: &mut [Client]| {
        for client in clients.iter_mut() {
            for id in 1..=15 {
                client.take_out(&vec![b'k'; MIB], b"", id);
            }
            client.send(bench);
        }
        // Some requests wait until earlier ones have timed out.
        let mut responses = Vec::new();
        for _ in 0..10 {
            (0..100).for_each(|_| bench.turn());
            bench.later(REQUEST_LIMIT_MS + 100);
            responses.extend(clients.iter_mut().flat_map(|client| bench.kinds(client)));
        }
        assert_eq!(responses.len(), 60);
        let refused = is(Error::TooManyRequests);
        responses
            .iter()
            .filter(|answer| **answer == refused)
            .count()
    };
    let waves: Vec<_> = (0..14).map(|_| wave(&mut bench, &mut clients)).collect();
    assert_eq!(waves[0], 0, "60 MiB are taken");
    assert!(waves.is_sorted(), "{waves:?}: of the rest less and less");
    assert_eq!(
        waves[13], 60,
        "{waves:?}: and at last nothing that is large"
    );
    let mut other = bench.connect();
    other.put(b"key", 1);
    other.send(&mut bench);
    bench.front.run_quantum(bench.now_ns);
    assert!(other.take(&mut bench).is_empty(), "a small one is taken");
    // When the replica has received the batches, requests are accepted again.
    while bench.front.take_batch().is_some() {}
    assert_eq!(wave(&mut bench, &mut clients), 0);
}

#[test]
fn without_memory_a_client_that_reads_nothing_is_closed_and_others_are_served() {
    let mut bench = Bench::new();
    bench.publish(b"key", &vec![b'v'; 5_000]);
    let (mut lazy, mut other) = (bench.connect(), bench.connect());
    bench.front.clients.shared.budgets.used_mut().output_bytes = OUTPUT_BYTES_PER_FRONT;
    for id in 1..=3 {
        lazy.get(b"key", id);
        lazy.send(&mut bench);
        bench.front.run_quantum(bench.now_ns);
    }
    // The second response did not fit. The error sent instead is small, so the connection stays
    // open.
    assert_eq!(bench.front.socket_action(lazy.id), SocketAction::Open);
    for id in 4..=100 {
        lazy.put(b"key", id);
        lazy.send(&mut bench);
        let batches = bench.batches();
        bench.answer(&batches);
    }
    assert_eq!(bench.front.socket_action(lazy.id), SocketAction::Close);
    for id in 1..=3 {
        other.get(b"key", id);
        other.send(&mut bench);
        let responses = bench.kinds(&mut other);
        assert!(responses[0].starts_with("range [vvv"), "{responses:?}");
    }
}
