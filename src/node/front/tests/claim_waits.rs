//! Requests that wait until a claim could succeed.

mod model;

use super::access::denials;
use super::native_input::frame;
use super::*;
use quoin_node_base::messages::FrontMessage;
use quoin_protocol::api::{AuthError, ClaimPrefixes, ClaimWaitRequest, ClaimWaitResponse};
use quoin_state::auth::{Change, Permission};

const ITEMS: &[u8] = b"q/";
const MARKS: &[u8] = b"m/";
/// A wait that outlasts every test.
const LONG_MS: u32 = u32::MAX;

fn wait_request(marks: &[u8], wait_ms: u32) -> Request<'_> {
    let prefixes = ClaimPrefixes::new(ITEMS, marks);
    Request::ClaimWait(ClaimWaitRequest::new(prefixes, wait_ms))
}

fn wait_frame(id: u64, wait_ms: u32) -> Vec<u8> {
    let mut frame = Vec::new();
    wire::encode_request(&wait_request(MARKS, wait_ms), id, &mut frame).unwrap();
    frame
}

fn response(id: u64, is_ready: bool) -> (u64, String) {
    let reply = wire::Reply::ClaimWait(ClaimWaitResponse::new(is_ready));
    (id, describe(&reply))
}

fn failure(id: u64, error: Error) -> (u64, String) {
    (id, format!("{:?}", Some(error)))
}

/// Runs turns until the front has no work; returns its messages for the replica.
fn settle(bench: &mut Bench) -> Vec<FrontMessage> {
    let mut messages = Vec::new();
    for _ in 0..10_000 {
        bench.turn();
        bench.outputs.clear();
        messages.extend(std::iter::from_fn(|| bench.front.take_message()));
        if !bench.front.has_work() {
            return messages;
        }
    }
    panic!("the front never becomes idle");
}

/// Reports the newest root to the front, and lets it do all that follows.
fn notify(bench: &mut Bench) -> Vec<FrontMessage> {
    bench.front.at(bench.now_ns).step(FrontInput::Published);
    settle(bench)
}

fn pass(bench: &mut Bench, ms: u64) {
    bench.later(ms);
    settle(bench);
}

fn consumer(bench: &mut Bench) -> Client {
    let mut client = bench.connect_negotiating();
    client.send(bench);
    assert_eq!(client.take(bench), []);
    client
}

fn send_wait(bench: &mut Bench, client: &mut Client, id: u64, wait_ms: u32) {
    let request = wait_request(MARKS, wait_ms);
    client.raw.request(&request, id).unwrap();
    client.send(bench);
    settle(bench);
}

/// Returns a connection on which the requests with the ids 1 to `count` wait.
fn waiting(bench: &mut Bench, count: u64) -> Client {
    let mut client = consumer(bench);
    for id in 1..=count {
        send_wait(bench, &mut client, id, LONG_MS);
    }
    assert_eq!(client.take(bench), []);
    client
}

/// Checks that exactly these requests have become ready.
#[track_caller]
fn assert_woken(bench: &mut Bench, client: &mut Client, ids: impl IntoIterator<Item = u64>) {
    let expected = Vec::from_iter(ids.into_iter().map(|id| response(id, true)));
    assert_eq!(client.take(bench), expected);
}

#[track_caller]
fn assert_nothing_is_left(bench: &mut Bench) {
    settle(bench);
    let counts = bench.front.counts();
    assert_eq!((counts.claim_waits, counts.watch_streams), (0, 0));
    assert_eq!(bench.front.clients.shared.budgets.used().long_call_bytes, 0);
}

#[test]
fn a_request_waits_only_while_no_item_lacks_a_mark() {
    let mut bench = Bench::new();
    let mut client = consumer(&mut bench);
    send_wait(&mut bench, &mut client, 1, 0);
    bench.publish(b"q/1", b"item");
    send_wait(&mut bench, &mut client, 2, LONG_MS);
    bench.publish(b"m/1", b"");
    send_wait(&mut bench, &mut client, 3, LONG_MS);
    let expected = [response(1, false), response(2, true)];
    assert_eq!(client.take(&mut bench), expected);
    assert_eq!(bench.front.counts().claim_waits, 1);

    bench.write(|write| write(b"m/1", None));
    notify(&mut bench);
    assert_woken(&mut bench, &mut client, [3]);
    assert_nothing_is_left(&mut bench);
}

#[test]
fn an_item_wakes_one_waiter_in_the_turn_of_its_root() {
    let mut bench = Bench::new();
    let mut client = waiting(&mut bench, 3);
    bench.publish(b"q/1", b"item");
    bench.front.at(bench.now_ns).step(FrontInput::Published);
    bench.turn();
    let mut replies = Vec::new();
    let read = client.read(&mut bench, usize::MAX, |reply| {
        replies.push(((reply.id, describe(&reply.body)), reply.header.revision));
    });
    read.unwrap();
    assert_eq!(replies, [(response(1, true), 2)]);

    // A newcomer does not race with the woken consumer, and completing another item wakes nobody.
    send_wait(&mut bench, &mut client, 4, LONG_MS);
    for value in [Some(&b""[..]), None] {
        bench.write(|write| {
            write(b"m/0", value);
            write(b"q/0", value);
        });
        notify(&mut bench);
    }
    bench.publish(b"m/1", b"");
    notify(&mut bench);
    pass(&mut bench, 10 * limits::CLAIM_RECHECK_MS);
    assert_woken(&mut bench, &mut client, []);
}

#[test]
fn an_item_that_remains_wakes_more_and_more_waiters() {
    let mut bench = Bench::new();
    let mut client = waiting(&mut bench, 10);
    bench.publish(b"q/1", b"item");
    notify(&mut bench);
    assert_woken(&mut bench, &mut client, [1]);
    for ids in [2..=2, 3..=4, 5..=8] {
        pass(&mut bench, limits::CLAIM_RECHECK_MS - 1);
        assert_woken(&mut bench, &mut client, []);
        pass(&mut bench, 1);
        assert_woken(&mut bench, &mut client, ids);
    }

    // The next item gets its own time, although a recheck is due right after its put.
    pass(&mut bench, limits::CLAIM_RECHECK_MS - 1);
    bench.write(|write| {
        write(b"q/1", None);
        write(b"q/2", Some(b"item"));
    });
    notify(&mut bench);
    assert_woken(&mut bench, &mut client, [9]);
    pass(&mut bench, 1);
    assert_woken(&mut bench, &mut client, []);
    pass(&mut bench, limits::CLAIM_RECHECK_MS);
    assert_woken(&mut bench, &mut client, [10]);
    assert_nothing_is_left(&mut bench);
}

#[test]
fn an_item_is_found_after_its_event_was_purged() {
    let mut bench = Bench::new();
    let mut client = waiting(&mut bench, 3);
    for key in [b"q/1", b"a/1", b"a/1"] {
        bench.publish(key, b"value");
    }
    bench.compact_at(4);
    bench.purge_up_to(4);
    notify(&mut bench);
    assert_woken(&mut bench, &mut client, [1]);
    bench.publish(b"q/2", b"item");
    notify(&mut bench);
    assert_woken(&mut bench, &mut client, [2]);
}

#[test]
fn an_item_is_found_among_more_events_than_the_front_keeps() {
    let mut bench = Bench::new();
    let marks = Vec::from_iter((0..10_000).map(|n| format!("m/{n:04}")));
    bench.write(|write| marks.iter().for_each(|it| write(it.as_bytes(), Some(b""))));
    bench.publish(b"q/9999", b"item");
    let mut client = waiting(&mut bench, 3);
    bench.write(|write| marks.iter().for_each(|it| write(it.as_bytes(), None)));
    notify(&mut bench);
    assert_woken(&mut bench, &mut client, [1]);
}

#[test]
fn a_front_with_waiters_sleeps_while_other_keys_change() {
    let mut bench = Bench::configured(|config| config.has_own_worker = true);
    let mut client = waiting(&mut bench, 1);
    let mut filters = Vec::new();
    for _ in 0..4 {
        bench.publish(b"other", b"value");
        for message in notify(&mut bench) {
            if let FrontMessage::FilterRoots { filter, .. } = message {
                filters.extend(filter);
            }
        }
    }
    let filter = filters.pop().expect("the front sleeps");
    let wakes = |key: &str| filter.matches_any(&[key.as_bytes()]);
    assert_eq!(["other", "q/1", "m/1"].map(wakes), [false, true, true]);

    bench.publish(b"q/1", b"item");
    filter.end();
    let messages = notify(&mut bench);
    assert_woken(&mut bench, &mut client, [1]);
    let unsubscribes = |it: &FrontMessage| matches!(it, FrontMessage::WatchState { on: false, .. });
    assert!(messages.iter().any(unsubscribes));
}

#[test]
fn a_wait_ends_at_its_own_time_or_at_the_timeout_of_its_frame() {
    let mut bench = Bench::new();
    let mut client = consumer(&mut bench);
    for (id, timeout_ms) in [(1, 0u16), (2, 20_000), (3, 40_000)] {
        let mut frame = wait_frame(id, 30_000);
        frame[10..12].copy_from_slice(&timeout_ms.to_le_bytes());
        let crc = crc32fast::hash(&frame[4..]);
        frame[..4].copy_from_slice(&crc.to_le_bytes());
        bench.front.at(bench.now_ns).received(client.id, &frame);
        settle(&mut bench);
    }
    pass(&mut bench, 19_999);
    assert_eq!(client.take(&mut bench), []);
    pass(&mut bench, 1);
    assert_eq!(client.take(&mut bench), [failure(2, Error::Timeout)]);
    pass(&mut bench, 10_000);
    let expected = [response(1, false), response(3, false)];
    assert_eq!(client.take(&mut bench), expected);
    assert_nothing_is_left(&mut bench);
}

#[test]
fn the_front_asks_for_a_turn_at_the_next_deadline_or_recheck() {
    let delay_ms = |bench: &mut Bench| {
        bench.turn();
        let now_ns = bench.now_ns;
        bench.outputs.drain(..).find_map(|output| match output {
            FrontOutput::TurnAt(at_ns) => Some((at_ns - now_ns) / MS),
            _ => None,
        })
    };
    let mut bench = Bench::new();
    let mut client = waiting(&mut bench, 2);
    assert_eq!(delay_ms(&mut bench), None, "the ticks come before");
    send_wait(&mut bench, &mut client, 3, 5);
    assert_eq!(delay_ms(&mut bench), Some(5));
    bench.now_ns += 5 * MS;
    settle(&mut bench);
    assert_eq!(client.take(&mut bench), [response(3, false)]);

    bench.publish(b"q/1", b"item");
    notify(&mut bench);
    assert_eq!(delay_ms(&mut bench), Some(limits::CLAIM_RECHECK_MS));
}

#[test]
fn waits_delay_no_other_request_of_their_connection() {
    let mut bench = Bench::new();
    let count = limits::REQUESTS_PER_CONNECTION as u64 + 1;
    let mut client = waiting(&mut bench, count);
    assert!(bench.front.can_read(client.id));
    assert_eq!(bench.front.waiting(), (0, 0));
    pass(&mut bench, 1_000);
    client.put(b"key", count + 1);
    client.send(&mut bench);
    let batches = bench.batches();
    bench.answer(&batches);
    assert_eq!(client.take(&mut bench), [(count + 1, "put".to_owned())]);
    bench.front.disconnect(client.id);
    assert_nothing_is_left(&mut bench);
}

#[test]
fn the_budget_for_long_calls_limits_the_waits_of_each_connection() {
    let mut bench = Bench::new();
    let budget = &mut bench.front.clients.shared.budgets.limits.long_call_bytes;
    (budget.total, budget.reserved) = (0, 2 * limits::CLAIM_WAIT_BYTES);
    let mut greedy = waiting(&mut bench, 1);
    send_wait(&mut bench, &mut greedy, 2, LONG_MS);
    let refused = [failure(2, Error::TooManyRequests)];
    assert_eq!(greedy.take(&mut bench), refused);
    waiting(&mut bench, 1);
    assert_eq!(bench.front.counts().claim_waits, 2);
}

#[test]
fn a_wait_that_its_client_has_given_up_takes_no_item() {
    let mut bench = Bench::new();
    let [mut cancelled, mut half_closed, closed, mut patient] =
        [(); 4].map(|()| waiting(&mut bench, 1));
    let cancel = frame(wire::Kind::Cancel.number(), 0, 1, b"");
    bench.front.at(bench.now_ns).received(cancelled.id, &cancel);
    settle(&mut bench);
    bench.front.input_ended(half_closed.id);
    bench.front.disconnect(closed.id);
    bench.publish(b"q/1", b"item");
    notify(&mut bench);
    assert_eq!(cancelled.take(&mut bench), [failure(1, Error::Cancelled)]);
    assert_eq!(half_closed.take(&mut bench), [response(1, false)]);
    let action = bench.front.socket_action(half_closed.id);
    assert_eq!(action, SocketAction::Close);
    assert_woken(&mut bench, &mut patient, [1]);
    assert_nothing_is_left(&mut bench);
}

#[test]
fn a_wait_replaces_an_earlier_one_with_its_id() {
    let mut bench = Bench::new();
    let mut client = waiting(&mut bench, 1);
    send_wait(&mut bench, &mut client, 1, LONG_MS);
    assert_eq!(client.take(&mut bench), [response(1, false)]);
    bench.front.disconnect(client.id);
    assert_nothing_is_left(&mut bench);
}

#[test]
fn a_stop_ends_the_waits_without_an_error() {
    let mut bench = Bench::new();
    let mut client = waiting(&mut bench, 1);
    bench.front.at(bench.now_ns).step(FrontInput::Stop);
    let notice = (0, "GoingAway { unanswered: [] }".to_owned());
    assert_eq!(client.take(&mut bench), [response(1, false), notice]);
    assert!(bench.front.is_drained());
    assert_nothing_is_left(&mut bench);
}

#[test]
fn only_a_wait_that_requires_a_leader_ends_without_one() {
    let mut bench = Bench::new();
    bench.set_leader(3);
    let mut client = waiting(&mut bench, 1);
    let mut flagged = wait_frame(2, LONG_MS);
    wire::require_leader(&mut flagged);
    bench.front.at(bench.now_ns).received(client.id, &flagged);
    settle(&mut bench);
    bench.set_leader(0);
    pass(&mut bench, 2_900);
    assert_eq!(client.take(&mut bench), []);
    pass(&mut bench, 300);
    assert_eq!(client.take(&mut bench), [failure(2, Error::NoLeader)]);
    assert_eq!(bench.front.counts().claim_waits, 1);
}

#[test]
fn no_waiter_learns_of_an_item_after_its_permission_is_gone() {
    let mut bench = Bench::guarded();
    let interval = |key: &[u8], range_end: &[u8]| Permission {
        kind: Permission::READ_WRITE,
        key: key.to_vec(),
        range_end: range_end.to_vec(),
    };
    let role = || "app".to_owned();
    for permission in [interval(ITEMS, b"q0"), interval(MARKS, b"m0")] {
        let role = role();
        bench.change_users(Change::Grant { role, permission });
    }
    // Their review takes several turns.
    let count = 2 * limits::QUANTUM as u64;
    let [mut app, mut root] = [("app", count), ("root", 1)].map(|(user, count)| {
        let mut client = consumer(&mut bench);
        let connection = bench.front.connection(client.id);
        connection.unwrap().set_common_name(user);
        (1..=count).for_each(|id| send_wait(&mut bench, &mut client, id, LONG_MS));
        client
    });
    let (role, permission) = (role(), interval(MARKS, b"m0"));
    bench.change_users(Change::Revoke { role, permission });
    bench.publish(b"q/1", b"item");
    notify(&mut bench);
    let denied = (1..=count).map(|id| (id, Some(AuthError::PermissionDenied)));
    assert_eq!(denials(&mut app, &mut bench), Vec::from_iter(denied));
    assert_woken(&mut bench, &mut root, [1]);
    assert_nothing_is_left(&mut bench);
}

#[test]
fn a_wait_without_a_user_ends_when_authentication_is_enabled() {
    let mut bench = Bench::guarded();
    bench.change_users(Change::Disable);
    let mut client = waiting(&mut bench, 1);
    bench.change_users(Change::Enable);
    settle(&mut bench);
    let denied = [(1, Some(AuthError::UserEmpty))];
    assert_eq!(denials(&mut client, &mut bench), denied);
}

#[test]
fn a_damaged_root_ends_the_waits() {
    let mut bench = Bench::new();
    let mut client = waiting(&mut bench, 1);
    bench.writer.begin().commit(b"damaged");
    bench.front.at(bench.now_ns).step(FrontInput::Published);
    bench.turn();
    assert_eq!(client.take(&mut bench), [failure(1, Error::Corrupt)]);
}
