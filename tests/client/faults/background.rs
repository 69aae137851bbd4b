//! Tests that connecting, logging in and attaching the session outlast the calls that have begun them, and
//! still come to an end.

use super::watches::create_one;
use super::{HELLO, Peer, accept, options, put, run, silent_server, with_deadline};
use quoin::api::{RangeRequest, Request, WatchCreate};
use quoin::client::recipes::{BlockingRecipes, Cache};
use quoin::client::{BlockingClient, Client, ClientError, ClientOptions, Security, WatchMessage};
use quoin::wire;
use quoin_testkit::limits::with_growing_limit;
use quoin_testkit::{PATIENCE, wait_for, wait_for_async};

use std::io::Read;
use std::net::TcpListener;
use std::thread;
use std::time::Duration;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

const SHORT: Duration = Duration::from_millis(20);

/// Makes a call with this deadline.
type Caller<'c> = &'c dyn Fn(&Request<'_>, Duration) -> Result<(), ClientError>;

/// Runs `check` for both clients, each with the listener of a silent server of its own.
fn with_both(
    options: &ClientOptions,
    security: &Security,
    check: impl Fn(Caller<'_>, &TcpListener),
) {
    let (listener, address) = silent_server();
    let client = BlockingClient::with_security([address.to_string()], options.clone(), security);
    check(
        &|request, deadline| client.with_deadline(deadline).request(request).map(drop),
        &listener,
    );

    let (listener, address) = silent_server();
    // Its thread runs the client's tasks between the calls.
    let recipes = BlockingRecipes::with_security([address.to_string()], options.clone(), security);
    let recipes = recipes.expect("a thread");
    check(
        &|request, deadline| {
            let client = recipes.client().with_deadline(deadline);
            recipes.wait(client.request(request)).map(drop)
        },
        &listener,
    );
}

fn user() -> Security {
    Security::default().with_user("app", "secret")
}

#[test]
fn a_cache_opens_although_its_connections_take_longer_than_a_deadline() {
    let server = quoin_testkit::server::start();
    let (_frozen, silent) = silent_server();
    let endpoints = [silent, server.address].map(|it| it.to_string());
    // The client tries the second endpoint only after this deadline.
    let options = ClientOptions::default().with_deadline(Duration::from_millis(100));
    with_growing_limit(5_000, |connect_timeout| {
        let options = options.clone().with_connect_timeout(connect_timeout);
        run(async {
            let client = Client::new(endpoints.clone(), options);
            Cache::prefix(&client, "k/").await.expect("it keeps trying");
        });
    });
}

/// Returns the connection of a call that has given up before the server's preamble.
fn abandoned_dial(call: Caller<'_>, request: &Request<'_>, listener: &TcpListener) -> Peer {
    let (stream, _) = wait_for("the client connects", || {
        call(request, SHORT).expect_err("the server is silent");
        listener.accept()
    });
    stream.set_read_timeout(Some(PATIENCE)).expect("a socket");
    Peer::new(stream)
}

impl Peer {
    /// Returns the kind of the next frame, and leaves it unanswered.
    fn skip_frame(&mut self) -> u8 {
        let mut header = [0; wire::FRAME_HEADER_BYTES];
        self.stream.read_exact(&mut header).expect("a frame");
        let length = u32::from_le_bytes(header[4..8].try_into().expect("four bytes"));
        let mut body = vec![0; length as usize];
        self.stream.read_exact(&mut body).expect("its body");
        header[8]
    }

    fn expect_close(&mut self) {
        let stream = &mut self.stream;
        stream.set_read_timeout(Some(PATIENCE)).expect("a socket");
        let read = stream.read_to_end(&mut self.input);
        read.expect("the client closes the connection");
    }
}

#[test]
fn calls_that_time_out_leave_a_new_connection_its_login_and_its_session_to_the_next() {
    let get = || Request::Range(RangeRequest::new(b"k", b""));
    // Such a call makes the client leave a connection that has been set up.
    let patient = Duration::from_secs(1);
    for (security, request, deadline) in [
        (Security::default(), get(), SHORT),
        (user(), get(), patient),
        (Security::default(), put(), patient),
    ] {
        with_both(&options(), &security, |call, listener| {
            let mut peer = abandoned_dial(call, &request, listener);
            peer.greet(&HELLO);
            call(&request, deadline).expect_err("the server is slow");
            // No other connection is ever served.
            thread::spawn(move || peer.serve());
            call(&request, options().deadline).expect("the first connection serves");
        });
    }
}

#[test]
fn a_connection_logs_in_and_attaches_for_a_write_that_has_given_up() {
    const LOGIN: u8 = 0x15;
    const SESSION: u8 = 0x16;
    with_both(&options(), &user(), |call, listener| {
        let mut peer = abandoned_dial(call, &put(), listener);
        peer.greet(&HELLO);
        assert_eq!([peer.skip_frame(), peer.skip_frame()], [LOGIN, SESSION]);
    });
}

#[test]
fn an_attempt_for_which_no_call_waits_ends_at_its_own_limit() {
    with_growing_limit(100, |connect_timeout| {
        let mut options = options();
        options.connect_timeout = connect_timeout;
        with_both(&options, &Security::default(), |call, listener| {
            abandoned_dial(call, &put(), listener).expect_close();
        });
    });
}

#[test]
fn dropping_a_blocking_client_or_its_stream_ends_its_attempt() {
    let (listener, address) = silent_server();
    let client = BlockingClient::new([address.to_string()], with_deadline(SHORT));
    let mut stream = client.watch_stream();
    assert_eq!(stream.next(SHORT).expect("no error"), None);
    let mut of_stream = accept(&listener);
    let (of_client, _) = wait_for("the client connects", || {
        client.ping().expect_err("the server is silent");
        listener.accept()
    });
    drop(client);
    Peer::new(of_client).expect_close();
    drop(stream);
    of_stream.expect_close();
}

#[test]
fn an_attempt_outlasts_the_future_that_has_begun_it_and_ends_with_its_client_or_stream() {
    for is_dropped in [false, true] {
        let (listener, address) = silent_server();
        run(async {
            let client = Client::new([address.to_string()], options());
            let mut stream = client.watch_stream();
            stream.watch(&WatchCreate::default());
            let next_peer = async || {
                let accepted = wait_for_async("the client connects", async || listener.accept());
                Peer::new(accepted.await.0)
            };
            let cancelled = timeout(SHORT, client.ping()).await;
            cancelled.expect_err("the server is silent");
            let mut of_client = next_peer().await;
            let cancelled = timeout(SHORT, stream.next()).await;
            cancelled.expect_err("the server is silent");
            let mut of_stream = next_peer().await;
            if is_dropped {
                drop((client, stream));
                let closed = spawn_blocking(move || {
                    of_client.expect_close();
                    of_stream.expect_close();
                });
                closed.await.expect("no panic");
            } else {
                thread::spawn(move || of_client.greet_and_serve());
                thread::spawn(move || create_one(&mut of_stream));
                client.ping().await.expect("the first connection serves");
                let created = stream.next().await.expect("the first connection serves");
                assert!(matches!(created, WatchMessage::Created { .. }));
            }
        });
    }
}
