//! The rules and the limits of claims, and queues against the model.

use super::atomic::{LEASE, claim, grant, with_lease};
use super::model::Model;
use super::*;
use crate::apply::replicated_limits::{
    CLAIM_KEY_BYTES_MAX, CLAIM_REST_BYTES, MARKED_ITEM_STEPS, REPLY_BYTES, REPLY_OP_BYTES,
    REPLY_PAIR_BYTES, RESULT_BYTES_MAX,
};
use crate::rng::Rng;
use quoin_protocol::wire;
use quoin_storage::mvcc::WriteTxn;

const MARK: ClaimAction = ClaimAction::Mark { lease: LEASE };

/// Returns the keys of the items that a claim has chosen.
fn claimed(server: &mut Server, request: ClaimRequest<'_>) -> Result<Vec<String>, Error> {
    let Response::Claim(response) = server.serve(&Request::Claim(request))? else {
        panic!("it is no response to a claim");
    };
    let keys = response.kvs.into_iter().map(|kv| String::from_utf8(kv.key));
    Ok(keys.map(Result::unwrap).collect())
}

/// Creates a queue with this many items, of which the first are marked.
fn queue(items: u32, marked: u32) -> Server {
    let (mut tree, mut meta) = (ModelTree::new(), Meta::default());
    let mut txn = WriteTxn::begin(&mut tree, &mut meta);
    for (prefix, count) in [("q", items), ("m", marked)] {
        for number in 0..count {
            let key = format!("{prefix}/{number:05}");
            txn.put(key.as_bytes(), b"", 0).unwrap();
        }
    }
    txn.finish();
    let mut server = restarted(MapStore {
        tree,
        user_data: meta.encode(),
        ..MapStore::default()
    });
    grant(&mut server, LEASE);
    server
}

/// Returns a server without cursors.
fn restarted(store: MapStore) -> Server {
    let machine = StateMachine::open(store, BatchLimits::default()).unwrap();
    Server { machine }
}

/// Puts these items, and returns how many each claim of a transaction chooses. The model has to agree.
fn chosen_counts(items: &[String], value: &[u8], txn: &Request<'_>) -> Vec<usize> {
    let (mut server, mut model) = (Server::new(), Model::new());
    let lease = Request::LeaseGrant(LeaseGrantRequest { ttl: 60, id: LEASE });
    let puts = items
        .iter()
        .map(|key| PutRequest::new(key.as_bytes(), value));
    for request in puts.map(Request::Put).chain([lease]) {
        assert_eq!(server.serve(&request), model.serve(&request));
    }
    let response = server.serve(txn);
    assert!(response == model.serve(txn), "the model differs");
    let Ok(Response::Txn(response)) = response else {
        panic!("{response:?}");
    };
    let counts = response.responses.iter().map(|response| match response {
        Response::Claim(chosen) => chosen.kvs.len(),
        other => panic!("{other:?}"),
    });
    counts.collect()
}

fn frame_bytes(response: &Response) -> usize {
    let mut frame = Vec::new();
    wire::encode_response(&Header::default(), response, 1, &mut frame).unwrap();
    frame.len()
}

/// If one of these numbers changed, members of different releases would differ in their data.
#[test]
fn the_limits_on_claims_are_the_same_in_every_release() {
    assert_eq!((MARKED_ITEM_STEPS, CLAIM_KEY_BYTES_MAX), (2, 4096));
    assert_eq!(CLAIM_REST_BYTES, 128);
    assert_eq!(
        (REPLY_BYTES, REPLY_OP_BYTES, REPLY_PAIR_BYTES),
        (64, 32, 48)
    );
}

#[test]
fn an_invalid_claim_is_refused_with_its_cause() {
    let long = vec![b'k'; CLAIM_KEY_BYTES_MAX + 1];
    let cases: [(&[u8], &[u8], Error); 6] = [
        (b"", b"m/", Error::EmptyKey),
        (b"q/", b"", Error::EmptyKey),
        (b"q/", b"q/", Error::PrefixesOverlap),
        (b"q/", b"q/marks/", Error::PrefixesOverlap),
        (b"m/items/", b"m/", Error::PrefixesOverlap),
        (b"q/", &long, Error::ClaimKeyTooLong),
    ];
    for (items, marks, error) in cases {
        let prefixes = ClaimPrefixes::new(items, marks);
        assert_eq!(
            admit(Request::Claim(ClaimRequest::new(prefixes, 1, MARK))),
            Err(error)
        );
        assert_eq!(
            admit(Request::ClaimWait(ClaimWaitRequest::new(prefixes, 0))),
            Err(error)
        );
    }
    for invalid in [claim(0, MARK), claim(1, ClaimAction::Mark { lease: 0 })] {
        assert_eq!(admit(Request::Claim(invalid)), Err(Error::InvalidClaim));
    }
}

#[test]
fn marked_items_come_back_when_their_lease_ends() {
    let mut server = queue(3, 0);
    assert_eq!(
        claimed(&mut server, claim(2, MARK)).unwrap(),
        ["q/00000", "q/00001"]
    );
    let take = claim(9, ClaimAction::Delete);
    assert_eq!(claimed(&mut server, take).unwrap(), ["q/00002"]);
    let revision = server.revision();
    assert_eq!(claimed(&mut server, take), Ok(vec![]));
    assert_eq!(server.revision(), revision, "an empty claim writes nothing");
    let revoke = Request::LeaseRevoke(LeaseRevokeRequest { id: LEASE });
    server.serve(&revoke).unwrap();
    assert_eq!(claimed(&mut server, take).unwrap(), ["q/00000", "q/00001"]);
}

#[test]
fn a_claim_chooses_on_the_state_before_its_transaction() {
    let mut server = queue(2, 1);
    let ops = vec![
        delete_op("m/00000", ""),
        put_op("q/", "the first item"),
        RequestOp::Claim(claim(9, MARK)),
        range_op("m/00001"),
    ];
    let responses = server.txn(always(ops)).unwrap().responses;
    let [_, _, Response::Claim(chosen), Response::Range(mark)] = &responses[..] else {
        panic!("{responses:?}");
    };
    assert_eq!(
        (chosen.kvs.len(), &chosen.kvs[0].key[..]),
        (1, &b"q/00001"[..])
    );
    assert_eq!(
        (mark.kvs[0].lease, mark.kvs[0].mod_revision),
        (LEASE, server.revision())
    );
}

#[test]
fn a_claim_stops_before_its_reply_is_too_long_for_a_session() {
    let everything = claim(u32::MAX, ClaimAction::Delete);
    let suffix = [b's'; 1_000];
    let append = AppendRequest::new(b"r/", b"").with_suffix(&suffix);
    let inner = nested(vec![RequestOp::Claim(everything)], vec![]);
    let txn = always(vec![inner, RequestOp::Append(append)]);
    for request in [Request::Claim(everything), Request::Txn(txn)] {
        let mut server = queue(6_000, 0);
        let revision = server.revision();
        let bytes = frame_bytes(&server.serve(&request).unwrap());
        assert!(
            (RESULT_BYTES_MAX - 200..=RESULT_BYTES_MAX).contains(&bytes),
            "{bytes}"
        );
        assert_eq!(
            server.revision(),
            revision + 1,
            "all turns make one revision"
        );
        let left = server.range(span("q/", "q0")).unwrap().count;
        assert_eq!(server.machine.counts().claimed_items, 6_000 - left as u64);
    }
}

#[test]
fn a_claim_takes_its_first_item_whatever_its_size() {
    let mut server = with_lease();
    server.put("q/1", "short");
    server.put("q/2", &"x".repeat(RESULT_BYTES_MAX));
    server.put("q/3", "short");
    for key in ["q/1", "q/2", "q/3"] {
        assert_eq!(claimed(&mut server, claim(9, MARK)).unwrap(), [key]);
    }
}

#[test]
fn only_the_first_item_of_a_transaction_may_exceed_what_a_session_keeps() {
    let take = |items: &'static [u8]| {
        let prefixes = ClaimPrefixes::new(items, b"m/");
        RequestOp::Claim(ClaimRequest::new(prefixes, 9, ClaimAction::Delete))
    };
    let request = Request::Txn(always(vec![take(b"empty/"), take(b"q/"), take(b"r/")]));
    for (value_bytes, expected) in [(100_000, [0, 2, 0]), (RESULT_BYTES_MAX, [0, 1, 0])] {
        let value = vec![b'v'; value_bytes];
        let items = ["q/1", "q/2", "q/3", "r/1"].map(String::from);
        assert_eq!(chosen_counts(&items, &value, &request), expected);
    }
}

#[test]
fn the_marks_of_a_claim_count_against_its_reply() {
    let items = Vec::from_iter((0..200).map(|number| format!("q/{number:05}")));
    let marks = [b'm'; 4_000];
    let long_marks = ClaimRequest::new(ClaimPrefixes::new(b"q/", &marks), 5_000, MARK);
    let request = Request::Txn(always(vec![RequestOp::Claim(long_marks)]));
    assert_eq!(chosen_counts(&items, b"", &request), [64]);
    assert!(ClaimedKeys::marked_by(&request).bytes >= 64 * 4_005);
}

#[test]
fn the_keys_of_a_claim_are_limited_in_proportion_to_its_limit() {
    for (rest_len, limit, expected) in [(128, 64, 64), (512, 64, 24), (4_094, 2, 1)] {
        let items = Vec::from_iter((0..70).map(|number| format!("q/{number:0rest_len$}")));
        let request = Request::Txn(always(vec![RequestOp::Claim(claim(limit, MARK))]));
        assert_eq!(chosen_counts(&items, b"", &request), [expected]);
        assert!(ClaimedKeys::written_by(&request).bytes >= expected * (2 + rest_len));
    }
}

#[test]
fn an_item_whose_key_is_too_long_is_refused_when_it_is_the_first() {
    let mut server = with_lease();
    let longest = format!("q/{}", "k".repeat(CLAIM_KEY_BYTES_MAX - 2));
    server.put(&longest, "");
    server.put(&format!("{longest}k"), "");
    let mut longer_marks = claim(9, MARK);
    longer_marks.prefixes.marks = b"mm/";
    assert_eq!(
        claimed(&mut server, longer_marks),
        Err(Error::ClaimKeyTooLong)
    );
    assert_eq!(claimed(&mut server, claim(9, MARK)), Ok(vec![longest]));
    assert_eq!(
        claimed(&mut server, claim(9, MARK)),
        Err(Error::ClaimKeyTooLong)
    );
}

#[test]
fn marked_items_count_as_visited_whether_or_not_a_cursor_skips_them() {
    let mut server = queue(50_001, 49_998);
    assert_eq!(claimed(&mut server, claim(1, MARK)).unwrap(), ["q/49998"]);
    let without_cursor = restarted(server.machine.store().clone());
    for mut server in [server, without_cursor] {
        assert_eq!(
            claimed(&mut server, claim(1, MARK)),
            Err(Error::TooManyMarks)
        );
        // Neither a deleted item counts, nor its mark.
        server.delete("q/00000", "");
        assert_eq!(claimed(&mut server, claim(1, MARK)).unwrap(), ["q/49999"]);
    }
}

#[test]
fn a_cursor_passes_marked_and_deleted_items_only_once() {
    let mut server = queue(3_000, 1_000);
    server.delete("q/01000", "q/02000");
    let (mut cursors, prefixes) = (ClaimCursors::default(), claim(1, MARK).prefixes);
    let mut work = |server: &Server| {
        let mut reads = 0;
        let can_claim = cursors.can_claim(&server.view(), prefixes, &mut reads);
        assert!(can_claim.unwrap());
        reads
    };
    assert!(work(&server) > 1_000);
    assert_eq!(claimed(&mut server, claim(1, MARK)).unwrap(), ["q/02000"]);
    assert!(work(&server) < 50);
}

#[test]
fn a_claim_is_estimated_without_reading_the_store() {
    let bytes = |limit| large_changes(&Request::Claim(claim(limit, MARK)))[0].known_bytes();
    assert_eq!(bytes(1), Some(9 * (4096 + 64)));
    assert_eq!(bytes(32), Some(9 * (4096 + 32 * (2 + 128 + 64))));
    assert!(bytes(u32::MAX).unwrap() < crate::limits::RESERVE_KEPT / 8);
}

#[test]
fn the_claims_of_a_transaction_share_one_estimate() {
    let everything = claim(u32::MAX, MARK);
    let claims = vec![RequestOp::Claim(everything); 10];
    let txn = Request::Txn(always(vec![nested(claims.clone(), claims)]));
    assert_eq!(
        large_changes(&txn),
        large_changes(&Request::Claim(everything))
    );
}

/// Returns a request to a queue with three priorities and two kinds of marks. It may write this item and its mark.
fn queue_request<'k>(rng: &mut Rng, item: &'k [u8], mark: &'k [u8]) -> Request<'k> {
    let delete = |key| DeleteRangeRequest::new(key, b"");
    let action = if rng.one_in(3) {
        ClaimAction::Delete
    } else {
        MARK
    };
    let mut next = claim(1 + rng.below(3) as u32, action);
    if rng.one_in(8) {
        next.prefixes.marks = b"n/";
    }
    match rng.below(20) {
        0..8 => {
            let prefix = [b"q/0", b"q/1", b"q/1", b"q/2"][rng.below(4) as usize];
            Request::Append(AppendRequest::new(prefix, b"item"))
        }
        8..12 => Request::Claim(next),
        12..15 => {
            let done = [item, mark].map(|key| RequestOp::DeleteRange(delete(key)));
            Request::Txn(always([&done[..], &[RequestOp::Claim(next)]].concat()))
        }
        15 => Request::DeleteRange(delete(mark)),
        16 => Request::DeleteRange(delete(item)),
        17 => Request::Put(PutRequest::new(item, b"again")),
        18 if rng.one_in(4) => Request::LeaseRevoke(LeaseRevokeRequest { id: LEASE }),
        _ => Request::LeaseGrant(LeaseGrantRequest { ttl: 60, id: LEASE }),
    }
}

#[test]
fn a_queue_agrees_with_the_model_wherever_its_cursors_are() {
    let prefixes = claim(1, MARK).prefixes;
    let mut chosen = 0;
    for seed in 0..40 {
        let (mut rng, mut server, mut model) = (Rng::new(seed), Server::new(), Model::new());
        let mut cursors = ClaimCursors::default();
        for _ in 0..200 {
            let marks = model.now().keys().filter_map(|key| key.strip_prefix(b"m/"));
            let rest = marks
                .take(1 + rng.below(4) as usize)
                .last()
                .unwrap_or_default();
            let (item, mark) = (
                [prefixes.items, rest].concat(),
                [prefixes.marks, rest].concat(),
            );
            let mut request = queue_request(&mut rng, &item, &mark);
            if rng.one_in(25) {
                let (revision, physical) = (model.revision(), false);
                request = Request::Compact(CompactRequest { revision, physical });
            }
            assert_eq!(
                server.serve(&request),
                model.serve(&request),
                "seed {seed}: {request:?}"
            );
            if rng.one_in(10) {
                server.purge(50);
            }
            if rng.one_in(3) {
                let can_claim = cursors.can_claim(&server.view(), prefixes, &mut 0);
                let expected = !model.unmarked(prefixes).is_empty();
                assert_eq!(can_claim.unwrap(), expected, "seed {seed}");
            }
        }
        chosen += server.machine.counts().claimed_items;
    }
    assert!(chosen > 1_000, "{chosen}");
}
