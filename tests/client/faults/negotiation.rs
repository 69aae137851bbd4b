//! The clients use only those additions to the protocol that the server supports.

use super::*;
use quoin::api::WatchCreate;
use quoin::client::WatchMessage;
use quoin::wire::{Features, Malformed};

/// Answers puts, and reports in the revision whether each had a timeout: 1 if so, and 0 if not.
fn report_timeouts(peer: &mut Peer) {
    while let Some((kind, id, timeout_ms)) = peer.frame(|it| (it.kind, it.id, it.timeout_ms)) {
        assert_eq!(kind, Kind::Put);
        let header = Header {
            revision: i64::from(timeout_ms != 0),
            ..Header::default()
        };
        let mut out = Vec::new();
        wire::encode_put_reply(&header, id, &mut out);
        peer.send(&out);
    }
}

/// Sends the preamble, and answers the client's offer with the frame that `answer` encodes.
fn answer_offer(peer: &mut Peer, answer: impl FnOnce(&Header, u64, &mut Vec<u8>)) {
    peer.read_preamble();
    let (id, offered) = peer.read_offer();
    assert_eq!(offered, Features::SUPPORTED);
    let mut out = wire::server_preamble(&HELLO).to_vec();
    answer(&Header::default(), id, &mut out);
    peer.send(&out);
}

fn close_like_the_first_release(peer: &mut Peer) {
    answer_offer(peer, |header, _, out| {
        wire::encode_malformed(header, Malformed::UnknownKind(0x14), 0, out);
    });
}

/// Checks whether a put has a timeout, and how many connections each client opens for it.
fn check_put(script: fn() -> Vec<Script>, has_timeout: bool, connections: usize) {
    both(
        script,
        &options(),
        |client| client.put("k", "v"),
        async |client| client.put("k", "v").await,
        |written, accepted| {
            let revision = written.expect("a write").header.revision;
            assert_eq!((revision == 1, accepted), (has_timeout, connections));
        },
    );
}

#[test]
fn a_server_that_closes_the_connection_is_used_without_features() {
    let script = || -> Vec<Script> {
        let without_offer = |peer: &mut Peer| {
            peer.read_preamble();
            peer.send(&wire::server_preamble(&HELLO));
            report_timeouts(peer);
        };
        vec![
            Box::new(close_like_the_first_release),
            Box::new(without_offer),
        ]
    };
    check_put(script, false, 2);
}

#[test]
fn a_server_that_refuses_the_offer_has_the_implied_features() {
    let script = || -> Vec<Script> {
        vec![Box::new(|peer: &mut Peer| {
            answer_offer(peer, |header, id, out| {
                wire::encode_error(header, Error::Unimplemented, id, out);
            });
            report_timeouts(peer);
        })]
    };
    check_put(script, true, 1);
}

#[test]
fn a_server_that_stops_before_it_reads_the_offer_is_left() {
    let script = || -> Vec<Script> {
        vec![Box::new(|peer: &mut Peer| {
            answer_offer(peer, |header, _, out| {
                wire::encode_going_away(header, &[], out);
            });
        })]
    };
    both_put(script, |written, accepted| {
        written.expect("the next server writes");
        assert_eq!(accepted, 2);
    });
}

#[test]
fn features_that_the_server_does_not_name_are_not_used() {
    let script = || -> Vec<Script> {
        vec![Box::new(|peer: &mut Peer| {
            answer_offer(peer, |header, id, out| {
                wire::encode_negotiate_reply(header, Features::GOING_AWAY, id, out);
            });
            report_timeouts(peer);
        })]
    };
    check_put(script, false, 1);
}

#[test]
fn an_abandoned_request_is_cancelled_only_if_the_server_supports_it() {
    for (features, next) in [
        (Features::CANCEL, Kind::Cancel),
        (Features::NONE, Kind::Put),
    ] {
        let (report, mut reported) = tokio::sync::mpsc::unbounded_channel();
        let (address, _) = server(vec![Box::new(move |peer: &mut Peer| {
            answer_offer(peer, |header, id, out| {
                wire::encode_negotiate_reply(header, features, id, out);
            });
            while let Some(frame) = peer.frame(|frame| (frame.kind, frame.id)) {
                let _ = report.send(frame);
            }
        })]);
        run(async {
            let client = Client::new([address.to_string()], options());
            let mut abandon = async || {
                tokio::select! {
                    written = client.put("k", "v") => panic!("nothing is answered: {written:?}"),
                    frame = reported.recv() => frame.expect("the server runs"),
                }
            };
            let (first, second) = (abandon().await, abandon().await);
            assert_eq!((first.0, second.0), (Kind::Put, next));
            assert_eq!(first.1 == second.1, next == Kind::Cancel, "the ids");
        });
    }
}

#[test]
fn a_server_without_users_receives_no_login() {
    let (address, _) = server(vec![Box::new(|peer: &mut Peer| {
        answer_offer(peer, |header, id, out| {
            wire::encode_error(header, Error::Unimplemented, id, out);
        });
        report_timeouts(peer);
    })]);
    let security = quoin::client::Security::default().with_user("app", "secret");
    let client = BlockingClient::with_security([address.to_string()], options(), &security);
    let written = client.put("k", "v").expect("a write");
    assert_eq!(written.header.revision, 1);
}

#[test]
fn a_leader_is_required_only_of_servers_that_support_it() {
    for features in [
        Features::IMPLIED,
        Features::IMPLIED.union(Features::REQUIRE_LEADER),
    ] {
        let is_supported = features != Features::IMPLIED;
        // Reports in the revision whether the first request has the flag: 1 if so, and 0 if not.
        let report_flag = move |peer: &mut Peer| {
            answer_offer(peer, |header, id, out| {
                wire::encode_negotiate_reply(header, features, id, out);
            });
            peer.input = vec![0; wire::FRAME_HEADER_BYTES];
            peer.stream.read_exact(&mut peer.input).expect("a header");
            let header = Header {
                revision: i64::from(wire::requires_leader(&peer.input)),
                ..Header::default()
            };
            let mut out = Vec::new();
            match peer.request().expect("a request") {
                (Kind::Put, id) => wire::encode_put_reply(&header, id, &mut out),
                (_, id) => wire::encode_watch_created(&header, 1, "", id, &mut out),
            }
            peer.send(&out);
            while peer.request().is_some() {}
        };
        let script = || -> Vec<Script> { vec![Box::new(report_flag)] };
        both(
            script,
            &options(),
            |client| client.with_required_leader().put("k", "v"),
            async |client| client.with_required_leader().put("k", "v").await,
            |put, _| assert_eq!(put.expect("a write").header.revision == 1, is_supported),
        );
        both(
            script,
            &options(),
            |client| {
                let mut stream = client.watch_stream();
                stream.watch(&WatchCreate::default());
                stream.next(PATIENCE)
            },
            async |client| {
                let mut stream = client.watch_stream();
                stream.watch(&WatchCreate::default());
                stream.next().await.map(Some)
            },
            |message, _| {
                let Ok(Some(WatchMessage::Created { revision, .. })) = message else {
                    panic!("{message:?}");
                };
                assert_eq!(revision == 1, is_supported);
            },
        );
    }
}
