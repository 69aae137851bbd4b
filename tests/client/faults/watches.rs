//! Tests the watch streams of the clients.

use super::{HELLO, Peer, both, options, run, server, with_deadline};
use quoin::api::{Error, Event, EventKind, Header, KeyValue, WatchCreate, WatchRequest};
use quoin::client::{BlockingClient, Client, ClientOptions, WatchEnd, WatchMessage};
use quoin::wire::{self, Kind};
use quoin_testkit::limits::with_growing_limit;
use quoin_testkit::{PATIENCE, wait_until};
use std::io::Read;
use std::net::Shutdown;
use std::sync::mpsc::channel;
use std::time::Duration;

/// A request on a watch stream.
#[derive(Debug, PartialEq, Eq)]
enum Received {
    Create { watch: i64, start_revision: i64 },
    Cancel(i64),
    Progress,
    Close,
}

impl Peer {
    /// Returns the next request of the client's watch stream, and the id of the stream; `None` when
    /// the client has closed the connection.
    fn watch_request(&mut self) -> Option<(Received, u64)> {
        self.frame(|frame| {
            let request = wire::decode_watch(frame.kind, frame.body).expect("a watch request");
            let received = match request {
                WatchRequest::Create(create) => Received::Create {
                    watch: create.watch_id,
                    start_revision: create.start_revision,
                },
                WatchRequest::Cancel { watch_id } => Received::Cancel(watch_id),
                WatchRequest::Progress => Received::Progress,
                WatchRequest::Close => Received::Close,
            };
            (received, frame.id)
        })
    }
}

fn header(revision: i64) -> Header {
    Header {
        revision,
        ..Header::default()
    }
}

/// Accepts the first watch that the client requests. Returns its id and its stream's, and the reply
/// that confirms it at revision 7.
fn accept_one(peer: &mut Peer) -> (i64, u64, Vec<u8>) {
    peer.greet(&HELLO);
    let Some((Received::Create { watch, .. }, stream)) = peer.watch_request() else {
        panic!("a stream begins with a watch");
    };
    let mut out = Vec::new();
    wire::encode_watch_created(&header(7), watch, "", stream, &mut out);
    (watch, stream, out)
}

/// Creates one watch and sends nothing more.
pub fn create_one(peer: &mut Peer) {
    let (_, _, created) = accept_one(peer);
    peer.send(&created);
    while peer.request().is_some() {}
}

/// Creates one watch, and then answers like a server that has lost its leader.
fn lose_leader(peer: &mut Peer) {
    let (_, _, created) = accept_one(peer);
    peer.send(&created);
    while let Some((kind, id)) = peer.request() {
        let mut out = Vec::new();
        match kind {
            Kind::Ping => wire::encode_ping_reply(&header(7), id, &mut out),
            _ => wire::encode_error(&header(7), Error::NoLeader, id, &mut out),
        }
        peer.send(&out);
    }
}

/// Creates one watch, and reports that there are no events up to revision 9.
fn report_progress(peer: &mut Peer) {
    let (watch, stream, mut out) = accept_one(peer);
    wire::encode_watch_progress(&header(9), &[watch], stream, &mut out);
    peer.send(&out);
    while peer.request().is_some() {}
}

fn events_from(start_revision: i64) -> WatchCreate<'static> {
    WatchCreate {
        start_revision,
        ..WatchCreate::default()
    }
}

#[test]
fn the_progress_of_a_stream_does_not_move_a_watch_that_is_added_later() {
    let (sender, requests) = channel();
    let (address, _accepted) = server(vec![Box::new(move |peer: &mut Peer| {
        let (_, stream, mut out) = accept_one(peer);
        let (request, _) = peer.watch_request().expect("a request");
        assert_eq!(request, Received::Progress);
        // One write, so that the client receives both messages together.
        wire::encode_watch_progress(&header(100), &[], stream, &mut out);
        peer.send(&out);
        sender.send(peer.watch_request()).expect("the test waits");
    })]);
    let client = BlockingClient::new([address.to_string()], options());
    let mut stream = client.watch_stream();
    let first = stream.watch(&events_from(0));
    stream.request_progress();
    let created = stream.next(PATIENCE).expect("served");
    assert!(
        matches!(created, Some(WatchMessage::Created { .. })),
        "{created:?}"
    );
    stream.watch(&events_from(10));
    let progress = WatchMessage::Progress {
        watches: vec![first],
        revision: 100,
    };
    assert_eq!(stream.next(PATIENCE).expect("served"), Some(progress));
    // Sends the request for the second watch.
    let _ = stream.next(Duration::from_millis(1));
    let second = requests.recv_timeout(PATIENCE).expect("a request");
    let (second, _) = second.expect("the client is there");
    assert!(
        matches!(
            second,
            Received::Create {
                start_revision: 10,
                ..
            }
        ),
        "{second:?}"
    );
}

#[test]
fn a_cancelled_watch_does_not_return_with_the_next_connection() {
    let (address, _accepted) = server(vec![
        Box::new(|peer: &mut Peer| {
            let (watch, stream, created) = accept_one(peer);
            peer.send(&created);
            // The connection ends when the cancellation has arrived, without a reply.
            assert_eq!(
                peer.watch_request(),
                Some((Received::Cancel(watch), stream))
            );
        }),
        Box::new(create_one),
    ]);
    let client = BlockingClient::new([address.to_string()], options());
    let mut stream = client.watch_stream();
    let watch = stream.watch(&events_from(0));
    let created = stream.next(PATIENCE).expect("served");
    assert!(
        matches!(created, Some(WatchMessage::Created { .. })),
        "{created:?}"
    );
    stream.cancel(watch);
    let ended = WatchMessage::Ended {
        watch,
        reason: WatchEnd::Cancelled,
    };
    assert_eq!(stream.next(PATIENCE).expect("served"), Some(ended));
}

#[test]
fn a_watch_leaves_a_server_that_has_lost_its_leader() {
    with_growing_limit(250, |limit| {
        let create = WatchCreate {
            progress_notify: true,
            ..events_from(0)
        };
        both(
            || vec![Box::new(lose_leader), Box::new(report_progress)],
            &with_deadline(limit),
            |client| {
                let mut stream = client.watch_stream();
                stream.watch(&create);
                stream.next(PATIENCE).expect("it is created");
                stream.next(PATIENCE).expect("served").expect("a message")
            },
            async |client| {
                let mut stream = client.watch_stream();
                stream.watch(&create);
                stream.next().await.expect("it is created");
                stream.next().await.expect("served")
            },
            |message, connections| {
                let has_progressed = matches!(message, WatchMessage::Progress { revision: 9, .. });
                assert!(has_progressed, "{message:?}");
                assert_eq!(connections, 2);
            },
        );
    });
}

/// Creates one watch, and reports its start revision as its progress.
fn report_start(peer: &mut Peer) {
    peer.greet(&HELLO);
    let Some((
        Received::Create {
            watch,
            start_revision,
        },
        stream,
    )) = peer.watch_request()
    else {
        panic!("a stream begins with a watch");
    };
    let mut out = Vec::new();
    wire::encode_watch_created(&header(start_revision), watch, "", stream, &mut out);
    wire::encode_watch_progress(&header(start_revision), &[watch], stream, &mut out);
    peer.send(&out);
    while peer.request().is_some() {}
}

/// Checks that the streams of both clients leave the `first` server, and resume at this revision on the second.
fn assert_resumes(first: fn(&mut Peer), options: &ClientOptions, expected: i64) {
    let endpoints = || {
        let servers = [first, report_start].map(|script| server(vec![Box::new(script)]));
        servers.map(|(address, _)| address.to_string())
    };
    let create = WatchCreate {
        progress_notify: true,
        ..events_from(0)
    };
    let progress = |watch| WatchMessage::Progress {
        watches: vec![watch],
        revision: expected,
    };
    let mut stream = BlockingClient::new(endpoints(), options.clone()).watch_stream();
    let watch = stream.watch(&create);
    stream.next(PATIENCE).expect("it is created");
    assert_eq!(
        stream.next(PATIENCE).expect("served"),
        Some(progress(watch))
    );
    run(async {
        let mut stream = Client::new(endpoints(), options.clone()).watch_stream();
        let watch = stream.watch(&create);
        stream.next().await.expect("it is created");
        assert_eq!(stream.next().await.expect("served"), progress(watch));
    });
}

#[test]
fn a_watch_leaves_a_frozen_or_cut_off_server_whatever_its_deadline() {
    fn freeze(peer: &mut Peer) {
        let (_, _, created) = accept_one(peer);
        peer.send(&created);
        peer.stay_silent();
    }
    fn refuse_pings(peer: &mut Peer) {
        let (_, _, created) = accept_one(peer);
        peer.send(&created);
        let mut ping = [0; wire::FRAME_HEADER_BYTES];
        while peer.stream.read_exact(&mut ping).is_ok() {
            assert!(wire::requires_leader(&ping));
            let id = u64::from_le_bytes(ping[12..].try_into().expect("eight bytes"));
            let mut out = Vec::new();
            wire::encode_error(&header(7), Error::NoLeader, id, &mut out);
            peer.send(&out);
        }
    }
    let options = with_deadline(10 * PATIENCE);
    assert_resumes(freeze, &options, 8);
    assert_resumes(refuse_pings, &options, 8);
}

#[test]
fn an_idle_watch_resumes_after_progress_that_the_application_does_not_see() {
    fn report_on_request(peer: &mut Peer) {
        let (_, stream, mut out) = accept_one(peer);
        peer.send(&std::mem::take(&mut out));
        while peer.request().expect("a request").0 != Kind::WatchProgress {}
        wire::encode_watch_progress(&header(100), &[], stream, &mut out);
        peer.send(&out);
        peer.stream.shutdown(Shutdown::Write).expect("open");
        peer.stay_silent();
    }
    with_growing_limit(250, |deadline| {
        assert_resumes(report_on_request, &with_deadline(deadline), 101);
    });
}

#[test]
fn a_stream_without_time_to_wait_returns_what_has_arrived() {
    let (report, sent) = channel();
    let (address, _accepted) = server(vec![Box::new(move |peer: &mut Peer| {
        let (_, _, created) = accept_one(peer);
        peer.send(&created);
        report.send(()).expect("the test waits");
        peer.request();
    })]);
    let client = BlockingClient::new([address.to_string()], options());
    let mut stream = client.watch_stream();
    stream.watch(&events_from(0));
    let mut poll = || stream.next(Duration::ZERO).expect("served");
    // These calls connect and request the watch. The server may answer before the last one returns.
    let mut requested = None;
    wait_until("the server sends", || {
        requested = poll();
        requested.is_some() || sent.try_recv().is_ok()
    });
    let created = requested.or_else(poll);
    assert!(
        matches!(created, Some(WatchMessage::Created { .. })),
        "{created:?}"
    );
}

#[test]
fn a_revision_that_is_too_large_for_the_client_ends_its_watch() {
    let (address, accepted) = server(vec![Box::new(|peer: &mut Peer| {
        let (watch, stream, mut out) = accept_one(peer);
        let event = Event {
            kind: EventKind::Put,
            kv: KeyValue {
                key: b"k",
                create_revision: 8,
                mod_revision: 8,
                version: 1,
                value: &[b'v'; 40_000],
                lease: 0,
            },
            prev_kv: None,
        };
        let mut block = wire::EventBlock::default();
        block.fill([event].into_iter());
        for fragment in [true, true, false] {
            let encoded = wire::encode_watch_events(
                &header(8),
                &block,
                &[watch],
                fragment,
                stream,
                1 << 20,
                &mut out,
            );
            encoded.expect("small");
        }
        peer.send(&out);
        while peer.request().is_some() {}
    })]);
    let mut options = options();
    options.buffers.reply_bytes_max = 64 << 10;
    let client = BlockingClient::new([address.to_string()], options);
    let mut stream = client.watch_stream();
    let watch = stream.watch(&events_from(0));
    stream.next(PATIENCE).expect("it is created");
    let ended = WatchMessage::Ended {
        watch,
        reason: WatchEnd::Refused {
            reason: Error::ResponseTooLarge.message().to_owned(),
        },
    };
    assert_eq!(stream.next(PATIENCE).expect("served"), Some(ended));
    let next = stream.next(Duration::from_millis(100));
    assert_eq!(next.expect("served"), None);
    assert_eq!(accepted.try_iter().count(), 1);
}

#[test]
fn the_longest_time_limits_are_accepted() {
    let patient = options()
        .with_deadline(Duration::MAX)
        .with_connect_timeout(Duration::MAX)
        .with_backoff_min(Duration::MAX)
        .with_backoff_max(Duration::MAX);
    both(
        Vec::new,
        &options(),
        |client| client.with_deadline(Duration::MAX).get("k").map(drop),
        async |client| client.with_deadline(Duration::MAX).get("k").await.map(drop),
        |outcome, _| outcome.expect("served"),
    );
    both(
        || vec![Box::new(create_one)],
        &patient,
        |client| {
            let mut stream = client.watch_stream();
            stream.watch(&WatchCreate::default());
            stream
                .next(Duration::MAX)
                .map(|message| message.expect("there is no time limit"))
        },
        async |client| {
            let mut stream = client.watch_stream();
            stream.watch(&WatchCreate::default());
            stream.next().await
        },
        |message, _| {
            let message = message.expect("served");
            assert!(
                matches!(message, WatchMessage::Created { revision: 7, .. }),
                "{message:?}"
            );
        },
    );
}
