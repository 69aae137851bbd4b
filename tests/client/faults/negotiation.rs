//! The clients negotiate the features of the protocol, use them, and refuse a server that lacks one.

use super::*;
use quoin::api::{ClaimPrefixes, ClaimWaitRequest, Response, WatchCreate};
use quoin::client::WatchMessage;
use quoin::client::txn::{Add, Txn};
use quoin::wire::{Features, Malformed};

/// Sends the preamble, and answers the client's offer with the frame that `answer` encodes.
fn answer_offer(peer: &mut Peer, answer: impl FnOnce(&Header, u64, &mut Vec<u8>)) {
    peer.read_preamble();
    let (id, offered) = peer.read_offer();
    assert_eq!(offered, Features::SUPPORTED);
    let mut out = wire::server_preamble(&HELLO).to_vec();
    answer(&Header::default(), id, &mut out);
    peer.send(&out);
}

#[test]
fn a_server_that_is_too_old_is_named_at_once() {
    type Answer = fn(&Header, u64, &mut Vec<u8>);
    let answers: [Answer; 3] = [
        |header, _, out| wire::encode_malformed(header, Malformed::UnknownKind(0x14), 0, out),
        |header, id, out| wire::encode_error(header, Error::Unimplemented, id, out),
        |header, id, out| {
            let without_nonces = Features::IMPLIED
                .union(Features::LOGIN)
                .union(Features::REQUIRE_LEADER)
                .union(Features::SESSIONS);
            wire::encode_negotiate_reply(header, without_nonces, id, out);
        },
    ];
    for answer in answers {
        let script =
            || -> Vec<Script> { vec![Box::new(move |peer: &mut Peer| answer_offer(peer, answer))] };
        both(
            script,
            &options(),
            |client| client.put("k", "v").map(drop),
            async |client| client.put("k", "v").await.map(drop),
            |outcome, connections| {
                let Err(error @ ClientError::NotSent { .. }) = outcome else {
                    panic!("{outcome:?}");
                };
                assert!(error.to_string().contains("upgrade the server"), "{error}");
                assert_eq!(connections, 1);
            },
        );
    }
}

#[test]
fn only_the_atomic_operations_fail_on_a_server_that_lacks_them() {
    let last_release = |peer: &mut Peer| {
        answer_offer(peer, |header, id, out| {
            let features = Features::IMPLIED
                .union(Features::LOGIN)
                .union(Features::REQUIRE_LEADER)
                .union(Features::SESSIONS)
                .union(Features::NONCES);
            wire::encode_negotiate_reply(header, features, id, out);
        });
        peer.serve();
    };
    let nested = Txn::new().otherwise(Txn::new().then(Add::new("n", 1)));
    let wait = ClaimWaitRequest::new(ClaimPrefixes::new(b"q/", b"m/"), 0);
    both(
        || -> Vec<Script> { vec![Box::new(last_release), Box::new(last_release)] },
        &options(),
        |client| {
            let errors = [
                client.add("n", 1).err(),
                client.commit(&nested).err(),
                client.claim_wait(wait).err(),
            ];
            (errors, client.put("k", "v"))
        },
        async |client| {
            let errors = [
                client.add("n", 1).await.err(),
                client.commit(&nested).await.err(),
                client.claim_wait(wait).await.err(),
            ];
            (errors, client.put("k", "v").await)
        },
        |(errors, put), _| {
            for error in errors {
                let Some(ClientError::Refused(Error::ClusterVersionTooLow)) = error else {
                    panic!("{error:?}");
                };
            }
            put.expect("other calls work");
        },
    );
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
fn an_abandoned_request_is_cancelled() {
    let (report, mut reported) = tokio::sync::mpsc::unbounded_channel();
    let (address, _) = server(vec![Box::new(move |peer: &mut Peer| {
        peer.greet(&HELLO);
        while let Some(frame) = peer.request() {
            let _ = report.send(frame);
        }
    })]);
    run(async {
        let client = Client::new([address.to_string()], options());
        let (kind, id) = tokio::select! {
            written = client.put("k", "v") => panic!("nothing is answered: {written:?}"),
            frame = reported.recv() => frame.expect("the server runs"),
        };
        assert_eq!(kind, Kind::Put);
        assert_eq!(reported.recv().await, Some((Kind::Cancel, id)));
    });
}

/// Reports in the revision whether the first request requires a leader: 1 if so, and 0 if not.
fn report_flag(peer: &mut Peer) {
    peer.greet(&HELLO);
    peer.input = vec![0; wire::FRAME_HEADER_BYTES];
    peer.stream.read_exact(&mut peer.input).expect("a header");
    let header = Header {
        revision: i64::from(wire::requires_leader(&peer.input)),
        ..Header::default()
    };
    let mut out = Vec::new();
    match peer.request().expect("a request") {
        (Kind::Range, id) => {
            let range = Response::Range(Default::default());
            wire::encode_response(&header, &range, id, &mut out).expect("small");
        }
        (_, id) => wire::encode_watch_created(&header, 1, "", id, &mut out),
    }
    peer.send(&out);
    while peer.request().is_some() {}
}

#[test]
fn watches_always_require_a_leader_and_calls_on_request() {
    let script = || -> Vec<Script> { vec![Box::new(report_flag)] };
    both(
        script,
        &options(),
        |client| client.with_required_leader().get("k"),
        async |client| client.with_required_leader().get("k").await,
        |read, _| assert_eq!(read.expect("a read").header.revision, 1),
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
            let has_flag = matches!(message, Ok(Some(WatchMessage::Created { revision: 1, .. })));
            assert!(has_flag, "{message:?}");
        },
    );
}
