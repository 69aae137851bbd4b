//! Tests which requests the clients move to another connection, and which go on waiting.

use super::watches::create_one;
use super::{
    HELLO, Peer, Script, accept, both, both_put, options, put, reply, run, server, silent_server,
    with_deadline,
};
use quoin::api::{Error, Header, WatchCreate};
use quoin::client::{BlockingClient, Client, ClientError};
use quoin::wire::{self, Kind};
use quoin_testkit::limits::{assert_in_time, with_growing_limit};
use quoin_testkit::{wait_for, wait_until, wait_until_async};

use std::sync::mpsc::channel;
use std::thread;
use std::time::Duration;
use tokio::time::timeout;

fn is_late<T>(outcome: &Result<T, ClientError>) -> bool {
    matches!(outcome, Err(error) if matches!(error.root(), ClientError::Deadline))
}

#[test]
fn a_server_that_is_silent_from_the_start_does_not_keep_the_clients_from_the_next() {
    with_growing_limit(500, |deadline| {
        let (_listener, silent) = silent_server();
        // The head start of the first server is a fifth of the deadline, and its attempt takes twice the deadline.
        let mut options = with_deadline(deadline);
        options.connect_timeout = 4 * deadline;
        let endpoints = || {
            let (good, _) = server(vec![Box::new(Peer::greet_and_serve), Box::new(create_one)]);
            [silent.to_string(), good.to_string()]
        };
        let client = BlockingClient::new(endpoints(), options.clone());
        client.put("k", "v").expect("the second server answers");
        let mut stream = client.watch_stream();
        stream.watch(&WatchCreate::default());
        let created = stream.next(deadline).expect("no error");
        assert_in_time(created.is_some(), "the second server answers");
        run(async {
            let client = Client::new(endpoints(), options);
            let put = client.put("k", "v").await;
            put.expect("the second server answers");
            let mut stream = client.watch_stream();
            stream.watch(&WatchCreate::default());
            let created = stream.next().await;
            created.expect("the second server answers");
        });
    });
}

#[test]
fn calls_with_short_deadlines_leave_a_server_that_falls_silent_after_its_preamble() {
    with_growing_limit(100, |deadline| {
        let freeze = |peer: &mut Peer| {
            peer.greet(&HELLO);
            peer.stay_silent();
        };
        let ((frozen, _), (good, _)) = (server(vec![Box::new(freeze)]), server(Vec::new()));
        let endpoints = [frozen.to_string(), good.to_string()];
        let client = BlockingClient::new(endpoints, with_deadline(deadline));
        wait_for("the second server answers", || client.put("k", "v"));
    });
}

#[test]
fn a_request_with_little_time_does_not_end_the_requests_of_others() {
    with_growing_limit(50, |limit| {
        let (resume, resumed) = channel();
        let (address, _accepted) = server(vec![Box::new(move |peer: &mut Peer| {
            peer.greet(&HELLO);
            let (kind, id) = peer.request().expect("a put");
            resumed.recv().expect("the test goes on");
            peer.send(&reply(kind, id));
            peer.request();
        })]);
        let client = BlockingClient::new([address.to_string()], options());
        let patient = client.submit(&put()).expect("there is space");
        patient.flush();
        let hurried = client.with_deadline(limit).get("k");
        assert!(is_late(&hurried), "{hurried:?}");
        resume.send(()).expect("the server waits");
        patient.wait().expect("it is still answered");

        let (address, _accepted) = server(vec![Box::new(|peer: &mut Peer| {
            peer.greet(&HELLO);
            let (kind, id) = peer.request().expect("the first put");
            peer.send(&reply(kind, id));
            let (kind, id) = peer.request().expect("a put");
            // The client cancels the other request when its time limit has passed.
            let others = [peer.request(), peer.request()].map(|other| other.map(|(kind, _)| kind));
            assert_eq!(others, [Some(Kind::Range), Some(Kind::Cancel)]);
            peer.send(&reply(kind, id));
            peer.request();
        })]);
        run(async {
            let client = Client::new([address.to_string()], options());
            // After this, a write does not wait for a session request.
            client.put("k", "v").await.expect("served");
            let hurried = client.with_deadline(limit);
            let (patient, hurried) = tokio::join!(client.put("k", "v"), hurried.get("k"));
            assert!(is_late(&hurried), "{hurried:?}");
            patient.expect("it is still answered");
        });
    });
}

#[test]
fn a_server_that_answers_only_pings_is_left_after_a_second() {
    let (address, accepted) = server(vec![Box::new(|peer: &mut Peer| {
        peer.greet(&HELLO);
        while let Some((kind, id)) = peer.request() {
            if kind == Kind::Ping {
                peer.send(&reply(kind, id));
            }
        }
    })]);
    let client = BlockingClient::new([address.to_string()], options());
    client.ping().expect("it connects");
    thread::scope(|scope| {
        let get = scope.spawn(|| client.with_deadline(Duration::from_secs(1)).get("k"));
        wait_until("the read ends", || {
            client.ping().expect("it is answered");
            get.is_finished()
        });
        let late = get.join().expect("no panic");
        assert!(is_late(&late), "{late:?}");
    });
    client.get("k").expect("the next connection is served");
    assert_eq!(accepted.try_iter().count(), 2);
}

#[test]
fn calls_that_are_dropped_do_not_keep_the_client_on_a_silent_connection() {
    with_growing_limit(100, |limit| {
        let (address, _accepted) = server(vec![Box::new(|peer: &mut Peer| {
            peer.greet(&HELLO);
            peer.request().expect("a put");
            peer.stay_silent();
        })]);
        let options = with_deadline(4 * limit).with_connect_timeout(limit);
        run(async {
            let client = Client::new([address.to_string()], options);
            let dropped = timeout(2 * limit, client.put("k", "v")).await;
            dropped.expect_err("the server is silent");
            let next = client.put("k", "v").await;
            next.expect("the next connection is served");
        });
    });
}

#[test]
fn what_a_server_without_a_leader_refuses_is_sent_to_the_next() {
    both_put(
        || vec![Box::new(|peer: &mut Peer| peer.refuse(Error::NoLeader))],
        |outcome, connections| {
            outcome.expect("the second server has a leader");
            assert_eq!(connections, 2);
        },
    );
}

/// Refuses the first request, and serves the others.
fn refuse_once(error: Error) -> Script {
    Box::new(move |peer: &mut Peer| {
        peer.greet(&HELLO);
        let (_, id) = peer.request().expect("a request");
        let mut out = Vec::new();
        wire::encode_error(&Header::default(), error, id, &mut out);
        peer.send(&out);
        peer.serve();
    })
}

fn leader_changed() -> Vec<Script> {
    vec![refuse_once(Error::LeaderChanged)]
}

#[test]
fn what_fails_because_the_leader_changes_is_sent_again() {
    both(
        leader_changed,
        &options(),
        |client| (client.put("k", "v").map(drop), client.get("k").map(drop)),
        async |client| {
            (
                client.put("k", "v").await.map(drop),
                client.get("k").await.map(drop),
            )
        },
        |(write, read), connections| {
            write.expect("it had no effect, so it is repeated");
            read.expect("the server has another leader");
            assert_eq!(connections, 1);
        },
    );
    let once = options().with_retry_reads(false);
    both(
        || vec![Box::new(|peer: &mut Peer| peer.refuse(Error::Timeout))],
        &once,
        |client| client.get("k").map(drop),
        async |client| client.get("k").await.map(drop),
        |read, _| {
            let refused = matches!(read, Err(ClientError::Refused(Error::Timeout)));
            assert!(refused, "{read:?}");
        },
    );
}

#[test]
fn other_calls_do_not_wait_while_a_refused_one_tries_the_next_server() {
    let (first, _first) = server(vec![refuse_once(Error::NoLeader)]);
    let (listener, silent) = silent_server();
    let (last, _last) = server(Vec::new());

    let addresses = [first, silent, last].map(|address| address.to_string());
    let client = BlockingClient::new(addresses, options());
    let other = client.clone();
    let refused = thread::spawn(move || other.put("k", "v"));
    let held = accept(&listener);
    client.put("k", "v").expect("the first server has a leader");
    client.get("k").expect("the first server has a leader");
    assert!(!refused.is_finished(), "they waited for the silent server");
    drop(held);
    let refused = refused.join().expect("no panic");
    refused.expect("the last server has a leader, too");
}

#[test]
fn without_any_leader_the_client_asks_less_and_less_often_until_the_deadline() {
    with_growing_limit(500, |limit| {
        both(
            || {
                let refuse = |_| Box::new(|peer: &mut Peer| peer.refuse(Error::NoLeader)) as Script;
                (0..1000).map(refuse).collect()
            },
            &with_deadline(limit),
            // The pings are answered, because they need no leader.
            |client| {
                thread::scope(|scope| {
                    let put = scope.spawn(|| client.put("k", "v").map(drop));
                    wait_until("the write ends", || {
                        let _ = client.ping();
                        put.is_finished()
                    });
                    put.join().expect("no panic")
                })
            },
            async |client| {
                let pings = wait_until_async("the write ends", async || {
                    let _ = client.ping().await;
                    false
                });
                tokio::select! {
                    outcome = client.put("k", "v") => outcome.map(drop),
                    () = pings => unreachable!("the pings go on"),
                }
            },
            |outcome, connections| {
                let Err(error @ ClientError::NotSent { .. }) = outcome else {
                    panic!("{outcome:?}");
                };
                let refused = matches!(error.root(), ClientError::Refused(Error::NoLeader));
                assert!(refused, "{error:?}");
                assert_in_time(connections >= 2, "the client connects again");
                assert!(connections < 50, "{connections} connections");
            },
        );
    });
}
