//! When the revisions of a gRPC watch share a response.

use super::watching::fields_of;
use super::{Bench, MS};
use crate::ConnectionId;
use quoin_etcd::{Method, pb};
use quoin_node_base::messages::FrontInput;
use quoin_state::limits;

/// Returns the header's revision and the number of events of each gRPC response that has been sent.
fn read_responses(bench: &mut Bench, http: ConnectionId) -> Vec<(i64, usize)> {
    let responses = bench.responses(http).into_iter().map(|(_, response)| {
        let (response, mut revision) = (response.unwrap(), 0);
        fields_of(fields_of(&response, 1)[0].bytes().unwrap(), 3)[0].set_i64(&mut revision);
        (revision, fields_of(&response, 11).len())
    });
    responses.collect()
}

/// Reads responses without a pause, until there are no more.
fn grpc_responses(bench: &mut Bench, http: ConnectionId) -> Vec<(i64, usize)> {
    let mut all = Vec::new();
    loop {
        bench.deliver_events();
        let responses = read_responses(bench, http);
        if responses.is_empty() {
            return all;
        }
        all.extend(responses);
    }
}

/// Watches the keys from `a` up to `z` over gRPC, on stream 1.
fn watch_letters(bench: &mut Bench, start_revision: u8) -> ConnectionId {
    let http = bench.connect_http();
    add_watch(bench, http, start_revision);
    http
}

/// Watches the same keys `watches` times on one stream.
fn watch_letters_many_times(bench: &mut Bench, watches: usize) -> ConnectionId {
    let http = bench.connect_http();
    (0..watches).for_each(|_| add_watch(bench, http, 0));
    http
}

fn add_watch(bench: &mut Bench, http: ConnectionId, start_revision: u8) {
    bench.call(
        http,
        1,
        Method::Watch,
        &[0x0a, 8, 0x0a, 1, b'a', 0x12, 1, b'z', 0x18, start_revision],
    );
    assert_eq!(bench.responses(http).len(), 1);
}

/// Makes revisions while the front is busy with something else.
fn publish_backlog(bench: &mut Bench, revisions: usize) {
    (0..revisions).for_each(|_| bench.publish(b"k", b""));
}

/// Runs the front for some milliseconds, with a turn in each.
fn run_for(bench: &mut Bench, ms: u64) {
    bench.deliver_events();
    for _ in 0..ms {
        bench.now_ns += MS;
        bench.turn();
    }
}

/// Lets the client read nothing for some milliseconds.
fn pause(bench: &mut Bench, http: ConnectionId, ms: u64) {
    bench.front.set_stalled(http, 1, true);
    run_for(bench, ms);
    bench.front.set_stalled(http, 1, false);
}

fn count_events(responses: &[(i64, usize)]) -> usize {
    responses.iter().map(|(_, events)| events).sum()
}

#[test]
fn a_grpc_watch_gets_a_response_for_each_revision_however_busy_the_server_was() {
    let mut bench = Bench::new();
    let http = watch_letters(&mut bench, 0);
    // The watch becomes a laggard at a revision that is too large for a turn.
    let expected = Vec::from_iter(
        (2..3000).map(|revision| (revision, if revision == 9 { 20_000 } else { 2 })),
    );
    for (_, events) in &expected {
        bench
            .write(|write| (0..*events).for_each(|n| write(format!("k{n}").as_bytes(), Some(b""))));
    }
    assert!(grpc_responses(&mut bench, http) == expected);
}

#[test]
fn revisions_share_responses_only_until_an_old_or_a_slow_watch_has_caught_up() {
    let mut bench = Bench::new();
    let slow = watch_letters(&mut bench, 0);
    bench.front.set_stalled(slow, 1, true);
    for _ in 0..3000 {
        bench.publish(b"k", b"");
        bench.front.at(0).step(FrontInput::Published);
        bench.turn();
    }
    bench.front.set_stalled(slow, 1, false);
    let old = watch_letters(&mut bench, 2);
    for http in [slow, old] {
        let responses = grpc_responses(&mut bench, http);
        assert!(responses[0].1 > 1, "{:?}", responses[0]);
        assert_eq!(count_events(&responses), 3000);
    }
    (0..2).for_each(|_| bench.publish(b"k", b""));
    for http in [slow, old] {
        assert_eq!(grpc_responses(&mut bench, http), [(3002, 1), (3003, 1)]);
    }
}

#[test]
fn only_the_last_response_of_a_catch_up_has_the_revision_of_the_store() {
    let mut bench = Bench::new();
    (0..2).for_each(|_| bench.publish(b"k", &[0; 70_000]));
    // This revision is too large for a turn.
    bench.write(|write| (0..20_000).for_each(|n| write(format!("k{n}").as_bytes(), Some(b""))));
    (0..2).for_each(|_| bench.publish(b"k", b""));
    bench.publish(b"0", b"");
    let http = watch_letters(&mut bench, 2);
    assert_eq!(
        grpc_responses(&mut bench, http),
        [(2, 1), (3, 1), (4, 20_000), (7, 2)]
    );
}

#[test]
fn a_fragment_of_many_short_events_is_within_the_limit_on_messages() {
    let mut bench = Bench::new();
    let http = bench.connect_http();
    let with_fragments = [0x0a, 8, 0x0a, 1, b'a', 0x12, 1, b'z', 0x40, 1];
    bench.call(http, 1, Method::Watch, &with_fragments);
    bench.responses(http);
    bench.write(|write| (0..200_000).for_each(|n| write(format!("k{n}").as_bytes(), Some(b""))));
    (0..100).for_each(|_| bench.deliver_events());
    let fragments = bench.responses(http);
    let limit = bench.front.connection(http).unwrap().message_bytes_max();
    let longest = fragments.iter().map(|(_, it)| it.as_ref().unwrap().len());
    assert!((limit - 100..limit).contains(&longest.max().unwrap()));
}

#[test]
fn a_pause_merges_no_revisions_of_a_quiet_watch_in_a_busy_store() {
    let mut bench = Bench::new();
    let http = watch_letters(&mut bench, 0);
    bench.front.set_stalled(http, 1, true);
    for n in 0..3000 {
        bench.publish(if n < 3 { b"k" } else { b"0" }, b"");
        bench.front.at(0).step(FrontInput::Published);
        bench.turn();
    }
    bench.front.set_stalled(http, 1, false);
    assert_eq!(grpc_responses(&mut bench, http), [(2, 1), (3, 1), (4, 1)]);
}

#[test]
fn a_pause_merges_no_backlog_of_the_server_for_a_single_watch() {
    let mut bench = Bench::new();
    let http = watch_letters(&mut bench, 0);
    publish_backlog(&mut bench, 3000);
    pause(&mut bench, http, 100);
    let expected = Vec::from_iter((2..3002).map(|revision| (revision, 1)));
    assert!(grpc_responses(&mut bench, http) == expected);
}

#[test]
fn equal_watches_get_a_response_for_each_revision_however_busy_the_server_was() {
    let mut bench = Bench::new();
    let http = watch_letters_many_times(&mut bench, 100);
    publish_backlog(&mut bench, 300);
    let responses = grpc_responses(&mut bench, http);
    assert_eq!(
        (responses.len(), count_events(&responses)),
        (30_000, 30_000)
    );
}

#[test]
fn revisions_share_responses_if_a_slow_client_has_many_copies_to_read() {
    // Each revision needs 99 copies, so eleven are the first to exceed 1024.
    for (revisions, expected_responses) in [(10, 1000), (11, 100)] {
        let mut bench = Bench::new();
        let http = watch_letters_many_times(&mut bench, 100);
        publish_backlog(&mut bench, revisions);
        pause(&mut bench, http, 100);
        let responses = grpc_responses(&mut bench, http);
        assert_eq!(responses.len(), expected_responses);
        assert_eq!(count_events(&responses), 100 * revisions);
    }
}

#[test]
fn a_pause_has_no_effect_on_equal_watches_once_they_have_caught_up() {
    let mut bench = Bench::new();
    let http = watch_letters_many_times(&mut bench, 100);
    publish_backlog(&mut bench, 100);
    pause(&mut bench, http, 100);
    assert_eq!(grpc_responses(&mut bench, http).len(), 100);

    // The watches become laggards at a revision that is too large for a turn, although few of its keys match.
    bench.write(|write| {
        write(b"k", Some(b""));
        (0..20_000).for_each(|n| write(format!("0{n}").as_bytes(), Some(b"")));
    });
    publish_backlog(&mut bench, 100);
    assert_eq!(grpc_responses(&mut bench, http).len(), 100 * 101);
}

#[test]
fn a_short_wait_merges_nothing_for_equal_watches() {
    let mut bench = Bench::new();
    let http = watch_letters_many_times(&mut bench, 100);
    publish_backlog(&mut bench, 100);
    pause(&mut bench, http, 20);
    assert_eq!(grpc_responses(&mut bench, http).len(), 10_000);
}

#[test]
fn the_wait_of_cancelled_watches_has_no_effect_on_later_ones() {
    let mut bench = Bench::new();
    let http = watch_letters(&mut bench, 0);
    bench.front.set_stalled(http, 1, true);
    publish_backlog(&mut bench, 1);
    run_for(&mut bench, 100);
    let mut cancel_first = Vec::new();
    pb::put_message(&mut cancel_first, 2, |_| {});
    bench.call(http, 1, Method::Watch, &cancel_first);
    bench.front.set_stalled(http, 1, false);
    assert_eq!(bench.responses(http).len(), 1);

    (0..100).for_each(|_| add_watch(&mut bench, http, 0));
    publish_backlog(&mut bench, 300);
    assert_eq!(grpc_responses(&mut bench, http).len(), 30_000);
}

#[test]
fn equal_watches_share_responses_for_as_long_as_their_client_is_slow() {
    let mut bench = Bench::new();
    let http = watch_letters_many_times(&mut bench, 10);
    publish_backlog(&mut bench, 20_000);
    let mut events = 0;
    for _ in 0..3 {
        pause(&mut bench, http, 100);
        bench.deliver_events();
        let responses = read_responses(&mut bench, http);
        assert!(matches!(responses[0], (_, 2..)), "{:?}", responses[0]);
        events += count_events(&responses);
    }
    let rest = grpc_responses(&mut bench, http);
    assert_eq!(events + count_events(&rest), 200_000);
    assert!(rest.iter().all(|(_, events)| *events == 1));
}

#[test]
fn a_wait_for_other_clients_merges_nothing_for_equal_watches() {
    const VALUE: usize = 16 << 20;
    let mut bench = Bench::new();
    let http = watch_letters_many_times(&mut bench, 100);
    let full = limits::WATCH_OUTPUT_PER_FRONT / VALUE;
    let mut others = Vec::from_iter((0..full).map(|_| bench.connect()));
    for other in &mut others {
        other.watch(&mut bench, b"0", 5);
        other.receive(&mut bench);
    }
    bench.publish(b"0", &vec![7; VALUE]);
    (0..2 * full).for_each(|_| bench.deliver_events());
    publish_backlog(&mut bench, 100);
    run_for(&mut bench, 100);
    assert_eq!(read_responses(&mut bench, http), [], "the front is full");

    for other in others {
        bench.front.disconnect(other.id);
    }
    bench.later(1);
    assert_eq!(grpc_responses(&mut bench, http).len(), 10_000);
}
