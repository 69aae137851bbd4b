//! Tests how the clients handle misbehaving servers: garbage, truncation, silence, dropped
//! connections.
//!
//! The servers here implement just enough of the protocol to break it; `native.rs` tests the
//! clients with the real server. They refuse sessions, so writes have no tickets; `tests/scenarios`
//! tests sessions.

mod background;
mod connecting;
mod failover;
mod leader;
mod negotiation;
mod watches;

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread;
use std::time::Duration;

use crate::run;
use quoin::api::{Error, Header, PutRequest, Request};
use quoin::client::{BlockingClient, Client, ClientError, ClientOptions, raw};
use quoin::wire::{
    self, CLIENT_PREAMBLE_BYTES, Decoded, Frame, FrameDecoder, HelloStatus, Kind, ServerHello,
};
use quoin_testkit::limits::with_growing_limit;
use quoin_testkit::{PATIENCE, wait_for};

const HELLO: ServerHello = ServerHello {
    status: HelloStatus::Accepted,
    frame_bytes_max: 1 << 20,
    in_flight_max: 64,
    cluster_id: 1,
    member_id: 2,
};

/// The steps of a server on one connection.
type Script = Box<dyn FnOnce(&mut Peer) + Send>;

/// One accepted connection on the server's side.
struct Peer {
    stream: TcpStream,
    input: Vec<u8>,
    /// The term in the replies that [`Peer::frame`] sends itself.
    raft_term: u64,
}

impl Peer {
    fn new(stream: TcpStream) -> Peer {
        Peer {
            stream,
            input: Vec::new(),
            raft_term: 0,
        }
    }

    fn greet(&mut self, hello: &ServerHello) {
        self.read_preamble();
        let (id, offered) = self.read_offer();
        let mut out = wire::server_preamble(hello).to_vec();
        wire::encode_negotiate_reply(&Header::default(), offered, id, &mut out);
        self.send(&out);
    }

    /// Reads the frame that negotiates, and returns its id and its features.
    fn read_offer(&mut self) -> (u64, wire::Features) {
        let mut frame = [0; wire::FRAME_HEADER_BYTES + 8];
        self.stream.read_exact(&mut frame).expect("an offer");
        let decoded = FrameDecoder::requests(frame.len()).decode(&frame);
        let Ok(Decoded::Unsupported { id, .. }) = decoded else {
            panic!("no offer: {decoded:?}");
        };
        (id, wire::decode_negotiate(&frame).expect("an offer"))
    }

    fn read_preamble(&mut self) {
        let mut preamble = [0; CLIENT_PREAMBLE_BYTES];
        self.stream
            .read_exact(&mut preamble)
            .expect("a client says who it is");
        assert_eq!(wire::read_client_preamble(&preamble), Ok(Some(())));
    }

    fn send(&mut self, bytes: &[u8]) {
        self.stream.write_all(bytes).expect("the client is there");
    }

    /// Returns the next request's kind and id; `None` when the client has closed the connection.
    fn request(&mut self) -> Option<(Kind, u64)> {
        self.frame(|frame| {
            let says_deadline = (1..=PATIENCE.as_millis() + 1).contains(&frame.timeout_ms.into());
            assert!(says_deadline || frame.kind != Kind::Put, "{frame:?}");
            (frame.kind, frame.id)
        })
    }

    /// Returns what `read` finds in the next frame; `None` when the client has closed the
    /// connection. It refuses session requests, and answers the pings that check for signs of life.
    fn frame<T>(&mut self, read: impl Fn(&Frame<'_>) -> T) -> Option<T> {
        let decoder = FrameDecoder::requests(1 << 20).with_leader_flag();
        let header = Header {
            raft_term: self.raft_term,
            ..Header::default()
        };
        loop {
            let mut out = Vec::new();
            let consumed = match decoder.decode(&self.input).expect("clients break no rule") {
                Decoded::NeedMore { .. } => {
                    let mut chunk = [0; 4096];
                    let bytes = self.stream.read(&mut chunk).ok().filter(|it| *it > 0)?;
                    self.input.extend_from_slice(&chunk[..bytes]);
                    continue;
                }
                Decoded::Unsupported { id, consumed, .. } => {
                    wire::encode_error(&header, Error::Unimplemented, id, &mut out);
                    consumed
                }
                Decoded::Frame { frame, consumed }
                    if frame.kind == Kind::Ping && wire::requires_leader(&self.input) =>
                {
                    wire::encode_ping_reply(&header, frame.id, &mut out);
                    consumed
                }
                Decoded::Frame { frame, consumed } => {
                    let found = read(&frame);
                    self.input.drain(..consumed);
                    return Some(found);
                }
            };
            self.input.drain(..consumed);
            self.stream.write_all(&out).ok()?;
        }
    }

    /// Sends nothing more, until the client closes the connection.
    fn stay_silent(&mut self) {
        let _ = self.stream.read_to_end(&mut self.input);
    }

    fn greet_and_serve(&mut self) {
        self.greet(&HELLO);
        self.serve();
    }

    /// Refuses every request except pings, until the client closes the connection.
    fn refuse(&mut self, error: Error) {
        self.greet(&HELLO);
        while let Some((kind, id)) = self.request() {
            let mut out = Vec::new();
            match kind {
                Kind::Ping => out = reply(kind, id),
                _ => wire::encode_error(&Header::default(), error, id, &mut out),
            }
            self.send(&out);
        }
    }

    /// Answers every request correctly, until the client closes the connection.
    fn serve(&mut self) {
        while let Some((kind, id)) = self.request() {
            if kind != Kind::Cancel {
                let reply = reply(kind, id);
                self.send(&reply);
            }
        }
    }
}

fn reply(kind: Kind, id: u64) -> Vec<u8> {
    let header = Header {
        revision: 7,
        ..Header::default()
    };
    let mut out = Vec::new();
    match kind {
        Kind::Put => wire::encode_put_reply(&header, id, &mut out),
        Kind::Ping => wire::encode_ping_reply(&header, id, &mut out),
        Kind::Range => {
            let range = quoin::api::Response::Range(Default::default());
            wire::encode_response(&header, &range, id, &mut out).expect("small");
        }
        Kind::LeaseKeepAlive => {
            let renewed = quoin::api::Response::LeaseKeepAlive(Default::default());
            wire::encode_response(&header, &renewed, id, &mut out).expect("small");
        }
        other => panic!("no test sends {other:?}"),
    }
    out
}

/// Starts a server that runs one script per connection, in the order in which connections arrive;
/// later connections are served correctly. Each accepted connection is reported to the receiver.
fn server(scripts: Vec<Script>) -> (SocketAddr, Receiver<()>) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = listener.local_addr().expect("bound");
    let (report, reported): (Sender<()>, _) = channel();
    thread::spawn(move || {
        let mut scripts = scripts.into_iter();
        for stream in listener.incoming() {
            let Ok(stream) = stream else { return };
            let mut peer = Peer::new(stream);
            let script = scripts.next();
            // The test may have ended and dropped the receiver.
            let _ = report.send(());
            thread::spawn(move || match script {
                Some(script) => script(&mut peer),
                None => peer.greet_and_serve(),
            });
        }
    });
    (address, reported)
}

/// Returns a request for [`BlockingClient::submit`].
fn put() -> Request<'static> {
    Request::Put(PutRequest::new(b"k", b"v"))
}

fn options() -> ClientOptions {
    crate::options()
        // A frame has no space for a much longer one.
        .with_deadline(PATIENCE / 2)
        .with_backoff_max(ClientOptions::default().backoff_max)
}

fn with_deadline(deadline: Duration) -> ClientOptions {
    options().with_deadline(deadline)
}

/// Returns a listener and its address. The operating system accepts connections, but nothing sends a
/// preamble.
fn silent_server() -> (TcpListener, SocketAddr) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    listener.set_nonblocking(true).expect("a socket");
    let address = listener.local_addr().expect("bound");
    (listener, address)
}

/// Waits for a connection to a [`silent_server`].
fn accept(listener: &TcpListener) -> Peer {
    let (stream, _) = wait_for("the client connects", || listener.accept());
    Peer::new(stream)
}

/// Runs one call through both clients, each against its own server with the same script.
fn both<T>(
    script: impl Fn() -> Vec<Script>,
    options: &ClientOptions,
    blocking: impl Fn(&BlockingClient) -> T,
    asynchronous: impl AsyncFn(&Client) -> T,
    check: impl Fn(T, usize),
) {
    let (address, accepted) = server(script());
    let client = BlockingClient::new([address.to_string()], options.clone());
    let outcome = blocking(&client);
    check(outcome, accepted.try_iter().count());

    let (address, accepted) = server(script());
    run(async {
        let client = Client::new([address.to_string()], options.clone());
        let outcome = asynchronous(&client).await;
        check(outcome, accepted.try_iter().count());
    });
}

/// Puts a key through both clients; see [`both`].
fn both_put(script: fn() -> Vec<Script>, check: impl Fn(Result<(), ClientError>, usize)) {
    both(
        script,
        &options(),
        |client| client.put("k", "v").map(drop),
        async |client| client.put("k", "v").await.map(drop),
        check,
    );
}

/// Puts the key twice, one after the other, through both clients; see [`both`].
fn both_put_twice(
    script: fn() -> Vec<Script>,
    check: impl Fn([Result<(), ClientError>; 2], usize),
) {
    both(
        script,
        &options(),
        |client| [(); 2].map(|()| client.put("k", "v").map(drop)),
        async |client| {
            let first = client.put("k", "v").await.map(drop);
            [first, client.put("k", "v").await.map(drop)]
        },
        check,
    );
}

fn is_unknown<T>(outcome: &Result<T, ClientError>) -> bool {
    matches!(outcome, Err(ClientError::OutcomeUnknown { .. }))
}

/// A script that waits for one request and then runs an action.
macro_rules! script {
    ($(|$peer:ident, $id:ident| $act:expr),*) => {
        || vec![$(Box::new(|$peer: &mut Peer| {
            $peer.greet(&HELLO);
            if let Some((_kind, $id)) = $peer.request() {
                $act
            }
        })),*]
    };
}

#[test]
fn a_write_whose_connection_drops_is_unknown_and_not_repeated() {
    both_put(
        script!(|peer, _id| peer
            .stream
            .shutdown(std::net::Shutdown::Both)
            .expect("open")),
        |outcome, connections| {
            assert!(is_unknown(&outcome), "{outcome:?}");
            assert_eq!(connections, 1);
        },
    );
}

#[test]
fn a_renewal_does_not_wait_behind_writes() {
    both(
        // The first connection answers one put, and nothing after it.
        script!(|peer, id| {
            peer.send(&reply(Kind::Put, id));
            assert_eq!(peer.request(), None);
        }),
        &options().with_retry_reads(false),
        |client| client.put("k", "v").and(client.lease_keep_alive(1)),
        async |client| {
            client
                .put("k", "v")
                .await
                .and(client.lease_keep_alive(1).await)
        },
        |renewed, connections| assert_eq!((renewed.is_ok(), connections), (true, 2)),
    );
}

#[test]
fn a_read_whose_connection_drops_is_sent_again() {
    both(
        script!(|_peer, _id| ()),
        &options(),
        |client| client.get("k").map(|answer| answer.header.revision),
        async |client| client.get("k").await.map(|answer| answer.header.revision),
        |outcome, connections| {
            assert_eq!(outcome.expect("the second server answers"), 7);
            assert_eq!(connections, 2);
        },
    );
    let once = options().with_retry_reads(false);
    both(
        script!(|_peer, _id| ()),
        &once,
        |client| client.get("k").map(drop),
        async |client| client.get("k").await.map(drop),
        |outcome, connections| {
            let Err(error) = outcome else {
                panic!("nobody answered");
            };
            assert!(matches!(error.root(), ClientError::Io(_)), "{error:?}");
            // The error names the address whose connection broke.
            assert!(error.to_string().starts_with("127.0.0.1:"), "{error}");
            assert_eq!(connections, 1);
        },
    );
}

#[test]
fn after_a_drop_new_writes_find_a_new_connection() {
    both_put_twice(script!(|_peer, _id| ()), |[first, second], connections| {
        assert!(is_unknown(&first), "{first:?}");
        second.expect("the second connection serves");
        assert_eq!(connections, 2);
    });
}

#[test]
fn a_truncated_reply_is_no_reply() {
    both_put(
        script!(|peer, id| {
            let reply = reply(Kind::Put, id);
            peer.send(&reply[..reply.len() - 1]);
        }),
        |outcome, _| assert!(is_unknown(&outcome), "{outcome:?}"),
    );
}

#[test]
fn a_reply_with_a_flipped_bit_is_no_reply() {
    both_put(
        script!(|peer, id| {
            let mut reply = reply(Kind::Put, id);
            reply[30] ^= 4;
            peer.send(&reply);
            peer.serve();
        }),
        |outcome, _| match outcome {
            Err(ClientError::OutcomeUnknown { cause }) => {
                let cause = cause.root();
                let named = matches!(cause, ClientError::Malformed(wire::Malformed::BadCrc));
                assert!(named, "{cause:?}");
            }
            other => panic!("{other:?}"),
        },
    );
}

#[test]
fn silence_ends_with_the_deadline() {
    with_growing_limit(100, |limit| {
        both(
            // The reply to the first write's session request is a sign of life, so a second write follows.
            script!(|peer, id| {
                peer.send(&reply(Kind::Put, id));
                peer.stay_silent();
            }),
            &with_deadline(limit),
            |client| {
                client.put("k", "v").expect("served");
                (client.put("k", "v").map(drop), client.get("k").map(drop))
            },
            async |client| {
                client.put("k", "v").await.expect("served");
                (
                    client.put("k", "v").await.map(drop),
                    client.get("k").await.map(drop),
                )
            },
            |(write, read), connections| {
                match write {
                    Err(ClientError::OutcomeUnknown { cause }) => {
                        assert!(matches!(cause.root(), ClientError::Deadline), "{cause:?}");
                    }
                    other => panic!("{other:?}"),
                }
                // The client gave up the silent connection and read over a second one.
                read.expect("served");
                assert_eq!(connections, 2);
            },
        );
    });
}

#[test]
fn a_refusal_keeps_its_meaning() {
    both_put(
        || vec![Box::new(|peer: &mut Peer| peer.refuse(Error::NoSpace))],
        |outcome, _| {
            assert!(
                matches!(outcome, Err(ClientError::Refused(Error::NoSpace))),
                "{outcome:?}"
            )
        },
    );
}

fn going_away(unanswered: &[u64]) -> Vec<u8> {
    let mut out = Vec::new();
    wire::encode_going_away(&Header::default(), unanswered, &mut out);
    out
}

#[test]
fn what_a_stopping_server_does_not_execute_is_sent_to_the_next() {
    both_put(
        script!(|peer, _id| {
            peer.send(&going_away(&[]));
            peer.request();
        }),
        |outcome, connections| {
            outcome.expect("the second server executes it");
            assert_eq!(connections, 2);
        },
    );
}

#[test]
fn what_a_stopping_server_has_begun_it_answers_while_new_requests_go_elsewhere() {
    let (resume, resumed) = channel();
    let (address, accepted) = server(vec![Box::new(move |peer: &mut Peer| {
        peer.greet(&HELLO);
        let (kind, id) = peer.request().expect("a request");
        peer.send(&going_away(&[id]));
        resumed.recv().expect("the test goes on");
        peer.send(&reply(kind, id));
        peer.request();
    })]);
    let client = BlockingClient::new([address.to_string()], options());
    let begun = client.submit(&put()).expect("there is space");
    begun.flush();
    client.put("k", "v").expect("another connection serves");
    assert_eq!(accepted.try_iter().count(), 2);
    resume.send(()).expect("the server waits");
    begun.wait().expect("it is still answered");
}

#[test]
fn a_request_that_a_stopping_server_has_begun_and_not_answered_is_unknown() {
    both_put(
        script!(|peer, id| peer.send(&going_away(&[id]))),
        |outcome, connections| {
            assert!(is_unknown(&outcome), "{outcome:?}");
            assert_eq!(connections, 1);
        },
    );
}

#[test]
fn a_closing_server_says_why() {
    both_put(
        script!(|peer, _id| {
            let mut out = Vec::new();
            wire::encode_malformed(&Header::default(), wire::Malformed::BadCrc, 0, &mut out);
            peer.send(&out);
        }),
        |outcome, _| match outcome {
            Err(ClientError::OutcomeUnknown { cause }) => {
                assert!(
                    matches!(cause.root(), ClientError::Closed { code: 0x8004, .. }),
                    "{cause:?}"
                );
            }
            other => panic!("{other:?}"),
        },
    );
}

#[test]
fn replies_to_nobody_and_twice_given_replies_are_ignored() {
    both_put_twice(
        script!(|peer, id| {
            peer.send(&reply(Kind::Put, 0xdead_beef_0000_0001));
            peer.send(&reply(Kind::Put, id ^ 2 << 32));
            peer.send(&reply(Kind::Put, id));
            peer.send(&reply(Kind::Put, id));
            peer.serve();
        }),
        |[first, second], connections| {
            first.expect("answered");
            second.expect("answered");
            assert_eq!(connections, 1);
        },
    );
}

#[test]
fn an_overlong_request_is_refused_here_and_harms_nobody() {
    both(
        Vec::new,
        &options(),
        |client| {
            (
                client.put("k", vec![0; 2 << 20]).map(drop),
                client.put("k", "v").map(drop),
            )
        },
        async |client| {
            let long = client.put("k", vec![0; 2 << 20]).await.map(drop);
            (long, client.put("k", "v").await.map(drop))
        },
        |(long, next), connections| {
            let refused = matches!(
                long,
                Err(ClientError::Unencodable(wire::Unencodable::TooLong))
            );
            assert!(refused, "{long:?}");
            next.expect("served");
            assert_eq!(connections, 1);
        },
    );
}

#[test]
fn replies_out_of_order_and_in_pieces_find_their_requests() {
    let (address, _accepted) = server(vec![Box::new(|peer: &mut Peer| {
        peer.greet(&HELLO);
        let requests: Vec<_> = (0..20).filter_map(|_| peer.request()).collect();
        for (kind, id) in requests.into_iter().rev() {
            for piece in reply(kind, id).chunks(7) {
                peer.send(piece);
            }
        }
        peer.serve();
    })]);
    let client = BlockingClient::new([address.to_string()], options());
    let submitted: Vec<_> = (0..20)
        .map(|_| client.submit(&put()).expect("there is space"))
        .collect();
    for one in submitted {
        assert_eq!(one.wait().expect("answered").header.revision, 7);
    }
}

#[test]
fn more_requests_than_may_be_in_flight_wait_their_turn() {
    let client_limit = options().with_in_flight_max(3);
    let (address, _accepted) = server(Vec::new());
    let client = BlockingClient::new([address.to_string()], client_limit.clone());
    thread::scope(|scope| {
        for _ in 0..8 {
            scope.spawn(|| {
                for _ in 0..100 {
                    client.put("k", "v").expect("answered");
                }
            });
        }
    });
    let submit = || client.submit(&put()).expect("there is space in time");
    let submitted: Vec<_> = (0..50).map(|_| submit()).collect();
    submitted
        .into_iter()
        .for_each(|one| drop(one.wait().expect("answered")));

    run(async {
        let client = Client::new([address.to_string()], client_limit);
        let tasks: Vec<_> = (0..50)
            .map(|_| {
                let client = client.clone();
                tokio::spawn(async move { client.put("k", "v").await })
            })
            .collect();
        for task in tasks {
            task.await.expect("no panic").expect("answered");
        }
    });
}

#[test]
fn a_slow_server_is_waited_for_until_the_deadline() {
    both_put(
        script!(|peer, id| {
            // The slowness of the server; any length works.
            thread::sleep(Duration::from_millis(150));
            peer.send(&reply(Kind::Put, id));
            peer.serve();
        }),
        |outcome, _| outcome.expect("slow is not gone"),
    );
}

/// Receives replies that are much longer than the first buffer, without a socket.
#[test]
fn a_long_reply_grows_the_buffer_with_its_bytes() {
    let mut connection = raw::Connection::new(raw::Options::default());
    connection.ping(9);
    let sent = connection.to_send().len();
    connection.sent(sent);
    assert_eq!(connection.in_flight(), 1);
    let kv = quoin::api::OwnedKeyValue {
        value: vec![5; 1 << 20],
        ..Default::default()
    };
    let range = quoin::api::RangeResponse {
        kvs: vec![kv],
        more: false,
        count: 1,
    };
    let mut bytes = wire::server_preamble(&HELLO).to_vec();
    let response = quoin::api::Response::Range(range);
    for id in [9, 10, 11] {
        wire::encode_response(&Header::default(), &response, id, &mut bytes).expect("small");
    }
    let (mut given, mut ids) = (0, Vec::new());
    while given < bytes.len() {
        let space = connection.space();
        assert!(
            space.len() <= 2 << 20,
            "no more than the frame, twice the bytes at most"
        );
        let length = space.len().min(bytes.len() - given).min(50_000);
        space[..length].copy_from_slice(&bytes[given..given + length]);
        connection.received(length);
        given += length;
        while let Some(reply) = connection.next_reply().expect("well formed") {
            ids.push(reply.id);
        }
    }
    assert_eq!(ids, [9, 10, 11]);
}
