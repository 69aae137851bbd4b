//! The rules of add and append, and those that all atomic operations share.

use super::*;
use crate::command::CommandKind::{Append, CompressedAppend};

pub const LEASE: i64 = 7;

/// Creates a store with the lease [`LEASE`].
pub fn with_lease() -> Server {
    let mut server = Server::new();
    grant(&mut server, LEASE);
    server
}

pub fn grant(server: &mut Server, id: i64) {
    let grant = Request::LeaseGrant(LeaseGrantRequest { ttl: 60, id });
    server.serve(&grant).unwrap();
}

/// Returns a claim of the items below `q/`, whose marks are below `m/`.
pub fn claim(limit: u32, action: ClaimAction) -> ClaimRequest<'static> {
    ClaimRequest::new(ClaimPrefixes::new(b"q/", b"m/"), limit, action)
}

fn pair(server: &mut Server, key: &str) -> OwnedKeyValue {
    server.range(span(key, "")).unwrap().kvs.remove(0)
}

fn sum(number: i64) -> Result<Response, Error> {
    Ok(Response::Add(AddResponse::new(number)))
}

fn out_of_bounds(value: i64, above_ceiling: bool) -> Result<Response, Error> {
    let refused = OutOfBoundsResponse::new(b"n".to_vec(), value, above_ceiling);
    Ok(Response::OutOfBounds(refused))
}

/// Serves a request that must not change the store.
fn serve_without_change(server: &mut Server, request: Request<'_>) -> Result<Response, Error> {
    let before = (server.revision(), server.machine.store().changes);
    let response = server.serve(&request);
    let after = (server.revision(), server.machine.store().changes);
    assert_eq!(before, after, "{request:?}");
    response
}

#[test]
fn an_add_writes_its_sum_in_decimal() {
    let mut server = Server::new();
    for (delta, expected) in [(0, 0), (i64::MIN, i64::MIN), (i64::MAX, -1), (11, 10)] {
        let add = Request::Add(AddRequest::new(b"n", delta));
        assert_eq!(server.serve(&add), sum(expected));
        assert_eq!(
            pair(&mut server, "n").value,
            expected.to_string().as_bytes()
        );
    }
    assert_eq!(pair(&mut server, "n").version, 4);
}

#[test]
fn an_add_reads_what_an_earlier_command_of_its_entry_has_written() {
    let mut server = Server::new();
    let add = Request::Add(AddRequest::new(b"n", 1));
    let put = Request::Put(PutRequest::new(b"n", b"40"));
    let entries = [server.next_entry([add.clone(), put, add.clone(), add])];
    let (mut budget, mut outcomes) = (usize::MAX, Vec::new());
    let applied = server.machine.apply(&entries, &mut budget, &mut outcomes);
    assert!(applied.unwrap());
    assert_eq!(pair(&mut server, "n").value, b"42");
    assert_eq!(server.machine.counts().adds, 3);
}

#[test]
fn only_a_decimal_64_bit_integer_is_a_number() {
    let add = Request::Add(AddRequest::new(b"n", 1));
    let mut server = Server::new();
    for (value, expected) in [("+5", 6), ("007", 8), ("-0", 1)] {
        server.put("n", value);
        assert_eq!(server.serve(&add), sum(expected));
    }
    // The last ones are stored in both forms, compressed and not.
    let (padded, long) = ("0".repeat(21), "0".repeat(5_000));
    let (padded, long) = (padded.as_str(), long.as_str());
    let too_large = "9223372036854775808";
    for value in [
        "", "-", " 1", "1\n", "1.0", "0x1", too_large, padded, long, long, long,
    ] {
        server.put("n", value);
        let response = serve_without_change(&mut server, add.clone());
        assert_eq!(response, Err(Error::NotANumber), "{value:?}");
    }
}

#[test]
fn a_sum_may_reach_a_bound_but_not_pass_it() {
    let mut server = Server::new();
    let add = |delta| Request::Add(AddRequest::new(b"n", delta).with_floor(-1).with_ceiling(2));
    assert_eq!(
        serve_without_change(&mut server, add(3)),
        out_of_bounds(0, true)
    );
    assert_eq!(server.serve(&add(2)), sum(2));
    assert_eq!(
        serve_without_change(&mut server, add(-4)),
        out_of_bounds(2, false)
    );
    assert_eq!(
        serve_without_change(&mut server, add(i64::MAX)),
        out_of_bounds(2, true)
    );
    let unbounded = Request::Add(AddRequest::new(b"n", i64::MAX));
    assert_eq!(
        serve_without_change(&mut server, unbounded),
        Err(Error::Overflow)
    );
    assert_eq!(server.serve(&add(-3)), sum(-1));
    let inverted = AddRequest::new(b"n", 0).with_floor(1).with_ceiling(0);
    assert_eq!(admit(Request::Add(inverted)), Err(Error::InvalidBounds));
}

#[test]
fn a_bound_cancels_the_whole_transaction_if_its_branch_runs() {
    let mut server = Server::new();
    server.put("q/1", "item");
    let add = || RequestOp::Add(AddRequest::new(b"n", -1).with_floor(0));
    let txn = |inner| {
        Request::Txn(always(vec![
            put_op("a", "1"),
            RequestOp::Claim(claim(1, ClaimAction::Delete)),
            nested(vec![inner], vec![]),
        ]))
    };
    let cancelled = serve_without_change(&mut server, txn(nested(vec![add()], vec![])));
    assert_eq!(cancelled, out_of_bounds(0, false));
    server.serve(&txn(nested(vec![], vec![add()]))).unwrap();
    assert_eq!(keys(&server.range(all()).unwrap()), ["a"]);
}

#[test]
fn only_a_missing_key_gets_the_lease_of_an_add() {
    let mut server = with_lease();
    server.put("old", "1");
    for (key, given, expected) in [("new", LEASE, LEASE), ("new", 0, LEASE), ("old", LEASE, 0)] {
        let add = AddRequest::new(key.as_bytes(), 1).with_lease(given);
        server.serve(&Request::Add(add)).unwrap();
        assert_eq!(pair(&mut server, key).lease, expected, "{key}");
    }
}

#[test]
fn a_missing_lease_is_refused_before_the_first_write() {
    let mut server = Server::new();
    for op in [
        RequestOp::Add(AddRequest::new(b"n", 1).with_lease(LEASE)),
        RequestOp::Append(AppendRequest::new(b"q/", b"").with_lease(LEASE)),
        RequestOp::Claim(claim(1, ClaimAction::Mark { lease: LEASE })),
    ] {
        let txn = Request::Txn(always(vec![put_op("a", "1"), op]));
        assert_eq!(
            serve_without_change(&mut server, txn),
            Err(Error::LeaseNotFound)
        );
    }
}

#[test]
fn the_appends_of_a_transaction_have_its_revision_in_their_keys() {
    let mut server = with_lease();
    for _ in 0..9 {
        server.put("other", "");
    }
    let append = AppendRequest::new(b"q/", b"item");
    let ops = [append, append.with_suffix(b"-2").with_lease(LEASE)].map(RequestOp::Append);
    let expected = ["q/000000000000000b", "q/000000000000000b-2"];
    let responses = expected.map(|key| Response::Append(AppendResponse::new(key.into())));
    assert_eq!(
        server.txn(always(ops.to_vec())).unwrap().responses,
        responses
    );
    let stored = expected.map(|key| pair(&mut server, key));
    assert_eq!(
        stored.map(|kv| (kv.mod_revision, kv.lease)),
        [(11, 0), (11, LEASE)]
    );
}

#[test]
fn a_claim_returns_a_compressed_item_as_it_was_appended() {
    let value = vec![b'x'; 5_000];
    let append = Request::Append(AppendRequest::new(b"q/", &value));
    let compressed = CompressedPuts::of(&append, Append).unwrap();
    assert_eq!(compressed.kind(), CompressedAppend);
    let mut server = Server::new();
    let action = Action::Store(compressed.replace_in(&append), CompressedAppend);
    server.run_as(Origin::Anonymous, action).unwrap();
    let stored = server.view().get(b"q/0000000000000002").unwrap();
    assert!(stored.unwrap().value.is_compressed());
    let claimed = server.serve(&Request::Claim(claim(1, ClaimAction::Delete)));
    assert!(matches!(claimed, Ok(Response::Claim(it)) if it.kvs[0].value == value));
}

#[test]
fn an_add_counts_as_a_put_for_duplicate_keys() {
    let add = || RequestOp::Add(AddRequest::new(b"n", 1));
    for other in [add(), put_op("n", "1"), delete_op("a", "z")] {
        assert_eq!(
            admit_txn(always(vec![other, add()])),
            Err(Error::DuplicateKey)
        );
    }
    assert_eq!(
        admit_txn(always(vec![nested(vec![add()], vec![add()])])),
        Ok(())
    );
}

#[test]
fn no_other_operation_that_runs_may_write_a_chosen_key() {
    let mut server = with_lease();
    server.put("q/1", "1");
    let take = || RequestOp::Claim(claim(1, ClaimAction::Delete));
    let mark = || RequestOp::Claim(claim(1, ClaimAction::Mark { lease: LEASE }));
    let append = || RequestOp::Append(AppendRequest::new(b"r/", b""));
    for ops in [
        [take(), take()],
        [mark(), take()],
        [mark(), mark()],
        [take(), put_op("q/1", "")],
        [RequestOp::Add(AddRequest::new(b"q/1", 1)), mark()],
        [mark(), put_op("m/1", "")],
        [mark(), nested(vec![delete_op("m/", "m0")], vec![])],
        [delete_op("q", "\0"), take()],
        [append(), append()],
        [put_op("r/0000000000000003", ""), append()],
        [append(), delete_op("r/", "r0")],
    ] {
        let txn = Request::Txn(always(ops.to_vec()));
        let response = serve_without_change(&mut server, txn);
        assert_eq!(response, Err(Error::DuplicateKey), "{ops:?}");
    }
    let mut other_marks = claim(1, ClaimAction::Mark { lease: LEASE });
    other_marks.prefixes.marks = b"n/";
    let not_run = nested(vec![], vec![take()]);
    let ops = vec![mark(), RequestOp::Claim(other_marks), not_run];
    server.txn(always(ops)).unwrap();
    assert_eq!(keys(&server.range(all()).unwrap()), ["m/1", "n/1", "q/1"]);
}

#[test]
fn only_a_deleting_claim_works_without_space() {
    let mut server = with_lease();
    server.put("q/1", "item");
    let alarm = Request::Alarm(AlarmRequest {
        action: AlarmAction::Activate,
        member_id: 1,
        alarm: Some(AlarmKind::NoSpace),
    });
    server.serve(&alarm).unwrap();
    let mark = claim(1, ClaimAction::Mark { lease: LEASE });
    for request in [
        Request::Add(AddRequest::new(b"n", 1)),
        Request::Append(AppendRequest::new(b"q/", b"")),
        Request::Claim(mark),
        Request::Txn(always(vec![nested(vec![], vec![RequestOp::Claim(mark)])])),
    ] {
        assert_eq!(
            serve_without_change(&mut server, request),
            Err(Error::NoSpace)
        );
    }
    let take = Request::Claim(claim(1, ClaimAction::Delete));
    server.serve(&take).unwrap();
    assert_eq!(server.range(all()).unwrap().count, 0);
}
