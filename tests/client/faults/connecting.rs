//! Tests how the clients open connections: to servers that are busy, use another protocol, or do
//! not exist.

use super::watches::create_one;
use super::{
    HELLO, Peer, Script, accept, both_put, options, run, server, silent_server, with_deadline,
};
use quoin::api::{Header, LeaseKeepAliveResponse, Response, WatchCreate};
use quoin::client::{BlockingClient, Client, ClientError, LeaseLost};
use quoin::wire::{self, HelloStatus, ServerHello};
use quoin_testkit::limits::{assert_in_time, with_growing_limit};
use quoin_testkit::{PATIENCE, free_address};

use std::sync::Mutex;
use std::thread;
use std::time::{Duration, Instant};

/// Answers like a server that uses another protocol.
fn respond_over_http(peer: &mut Peer) {
    peer.send(b"HTTP/1.1 400 Bad Request\r\n\r\n");
    peer.serve();
}

#[test]
fn a_server_that_speaks_something_else_is_named_at_once() {
    both_put(
        || vec![Box::new(respond_over_http)],
        |outcome, _| match outcome {
            Err(ClientError::NotSent { cause }) => {
                let cause = cause.root();
                let named = matches!(cause, ClientError::Malformed(wire::Malformed::BadMagic));
                assert!(named, "{cause:?}");
            }
            other => panic!("{other:?}"),
        },
    );
}

/// Sends the preamble with this status, and closes the connection.
fn greet_with(status: HelloStatus) -> Script {
    Box::new(move |peer: &mut Peer| peer.greet(&ServerHello { status, ..HELLO }))
}

#[test]
fn a_refused_version_is_named_at_once_and_a_busy_server_tried_again() {
    both_put(
        || vec![greet_with(HelloStatus::VersionRefused)],
        |outcome, connections| {
            match outcome {
                Err(ClientError::NotSent { cause }) => {
                    let refused = HelloStatus::VersionRefused;
                    let cause = cause.root();
                    assert!(
                        matches!(cause, ClientError::ConnectionRejected(status) if *status == refused)
                    );
                }
                other => panic!("{other:?}"),
            }
            assert_eq!(connections, 1);
        },
    );
    both_put(
        || vec![greet_with(HelloStatus::Busy)],
        |outcome, connections| {
            outcome.expect("the second connection serves");
            assert_eq!(connections, 2);
        },
    );
}

/// Keeps what the clients log.
struct Logged(Mutex<Vec<String>>);

static LOGGED: Logged = Logged(Mutex::new(Vec::new()));

/// The first thread that logs this text is blocked for ever, and with it all calls on its connection.
static BLOCKING_TEXT: Mutex<Option<String>> = Mutex::new(None);

impl log::Log for Logged {
    fn enabled(&self, _: &log::Metadata<'_>) -> bool {
        true
    }

    fn log(&self, record: &log::Record<'_>) {
        let line = record.args().to_string();
        let mut text = BLOCKING_TEXT.lock().expect("no test panics here");
        let is_blocked = text.take_if(|it| line.contains(it.as_str())).is_some();
        drop(text);
        if is_blocked {
            loop {
                thread::park();
            }
        }
        if record.level() <= log::Level::Warn && record.target().starts_with("quoin::client") {
            self.0.lock().expect("no test panics here").push(line);
        }
    }

    fn flush(&self) {}
}

fn start_logging() {
    // This fails if another test has set the same logger.
    let _ = log::set_logger(&LOGGED);
    log::set_max_level(log::LevelFilter::Warn);
}

#[test]
fn nobody_at_home_is_told_at_once_and_named_at_the_end() {
    with_growing_limit(100, |limit| {
        start_logging();
        let nobody = || free_address().to_string();
        let short = with_deadline(limit);
        let check = |addresses: &[String], outcome: Result<(), ClientError>| {
            let Err(ClientError::NotSent { cause }) = &outcome else {
                panic!("{outcome:?}");
            };
            let ClientError::Unreachable(tried) = &**cause else {
                panic!("{cause:?}");
            };
            assert_in_time(tried.attempts >= 2, "the client tries again");
            let text = cause.to_string();
            for address in addresses {
                let refused = format!("{address}: Connection refused");
                assert!(text.contains(&refused), "{text}");
            }
            assert_warned_once(addresses);
        };
        let addresses = [nobody(), nobody()];
        let outcome = BlockingClient::new(&addresses, short.clone()).put("k", "v");
        check(&addresses, outcome.map(drop));
        run(async {
            let addresses = [nobody(), nobody()];
            let client = Client::new(&addresses, short.clone());
            // Calls that wait for another call's connection attempt get the same error.
            let (one, two) = tokio::join!(client.put("k", "v"), client.put("k", "v"));
            check(&addresses, one.map(drop));
            check(&addresses, two.map(drop));
            let addresses = [nobody()];
            let mut stream = Client::new(&addresses, short).watch_stream();
            stream.watch(&WatchCreate::default());
            let outcome = stream.next().await.map(drop);
            check(&addresses, outcome.map_err(not_sent));
        });
    });
}

#[test]
fn the_first_failed_attempt_is_logged() {
    with_growing_limit(100, |limit| {
        start_logging();
        // The pause leaves no time for a second attempt.
        let once = options()
            .with_deadline(limit)
            .with_backoff_min(Duration::from_secs(3600))
            .with_backoff_max(Duration::from_secs(3600));
        let check = |address: String, outcome: Result<(), ClientError>| {
            let Err(ClientError::NotSent { cause }) = &outcome else {
                panic!("{outcome:?}");
            };
            let is_first =
                matches!(&**cause, ClientError::Unreachable(tried) if tried.attempts == 1);
            assert!(is_first, "{cause:?}");
            assert_warned_once(&[address]);
        };
        let [one, two] = [(); 2].map(|()| free_address().to_string());
        let outcome = BlockingClient::new([&one], once.clone()).put("k", "v");
        check(one, outcome.map(drop));
        let outcome = run(async { Client::new([&two], once).put("k", "v").await });
        check(two, outcome.map(drop));
    });
}

/// Checks that one warning names any of the addresses, and that it was logged while the client was
/// still trying.
fn assert_warned_once(addresses: &[String]) {
    let logged = LOGGED.0.lock().expect("no test panics here");
    let named = |line: &&String| addresses.iter().any(|address| line.contains(address));
    let lines: Vec<&String> = logged.iter().filter(named).collect();
    assert_eq!(lines.len(), 1, "{lines:?}");
    assert!(lines[0].ends_with("trying again"), "{lines:?}");
}

/// Wraps the error of a watch in [`ClientError::NotSent`], so that it can be checked like the
/// errors of calls.
fn not_sent(error: ClientError) -> ClientError {
    ClientError::NotSent {
        cause: Box::new(error),
    }
}

#[test]
fn an_endpoint_that_is_none_is_refused_at_once() {
    for (endpoint, expected) in [
        (None, "no endpoints"),
        (
            Some("https://127.0.0.1:1"),
            "https://127.0.0.1:1: this endpoint needs TLS",
        ),
        (Some("127.0.0.1"), "127.0.0.1: invalid socket address"),
    ] {
        let start = Instant::now();
        let outcome = BlockingClient::new(endpoint, options()).put("k", "v");
        let Err(error @ ClientError::NotSent { .. }) = outcome else {
            panic!("{outcome:?}");
        };
        assert!(error.to_string().contains(expected), "{error}");
        assert!(
            start.elapsed() < options().deadline,
            "it has tried until its deadline"
        );
    }
}

#[test]
fn a_call_does_not_wait_beyond_its_deadline_for_a_connection_that_another_opens() {
    let (listener, address) = silent_server();
    let client = BlockingClient::new([address.to_string()], options());
    let patient = client.clone();
    let opening = thread::spawn(move || patient.put("k", "v"));
    let mut held = accept(&listener);
    let outcome = client
        .with_deadline(Duration::from_millis(50))
        .put("k", "v");
    assert!(!opening.is_finished(), "it waited for the other's deadline");
    assert!(
        matches!(&outcome, Err(ClientError::NotSent { cause }) if matches!(cause.root(), ClientError::Deadline)),
        "{outcome:?}"
    );
    thread::spawn(move || held.greet_and_serve());
    opening.join().expect("no panic").expect("it is served");
}

#[test]
fn unusable_endpoints_do_not_keep_the_clients_from_the_others() {
    let foreign = (0..3).map(|_| Box::new(respond_over_http) as Script);
    let (foreign, _accepted) = server(foreign.collect());
    let (good, _accepted) = server(vec![
        Box::new(Peer::greet_and_serve),
        Box::new(Peer::greet_and_serve),
        Box::new(create_one),
    ]);
    let encrypted = "https://127.0.0.1:1".to_owned();
    let addresses = [encrypted, foreign.to_string(), good.to_string()];
    let client = BlockingClient::new(&addresses, options());
    client.put("k", "v").expect("the third server answers");
    run(async {
        let client = Client::new(&addresses, options());
        let put = client.put("k", "v").await;
        put.expect("the third server answers");
        let mut stream = client.watch_stream();
        stream.watch(&WatchCreate::default());
        let created = stream.next().await;
        created.expect("the third server answers");
    });
}

#[test]
fn a_lost_lease_is_reported_in_time_even_if_its_thread_is_stuck() {
    with_growing_limit(1_000, |limit| {
        start_logging();
        let ((listener, address), ttl) = (silent_server(), limit.as_secs() as i64);
        *BLOCKING_TEXT.lock().expect("no test panics here") = Some(format!("{address}: "));
        let server = thread::spawn(move || {
            let mut peer = accept(&listener);
            peer.greet(&HELLO);
            let (_, id) = peer.request().expect("a renewal");
            let renewed = Response::LeaseKeepAlive(LeaseKeepAliveResponse { id: 7, ttl });
            let mut reply = Vec::new();
            wire::encode_response(&Header::default(), &renewed, id, &mut reply).expect("small");
            peer.send(&reply);
            // The listener is closed now, so the client cannot reconnect, and logs that.
        });
        let client = BlockingClient::new([address.to_string()], options());
        let keeper = client.keep_lease(7).expect("the server renews it");
        server.join().expect("no panic");
        let early = keeper.lost(Duration::ZERO);
        assert!(early.is_none(), "{early:?}");
        let lost = keeper.lost(PATIENCE);
        assert!(
            matches!(lost, Some(LeaseLost::Unconfirmed { .. })),
            "{lost:?}"
        );
    });
}
