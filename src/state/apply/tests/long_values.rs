//! Requests that decompress far more than their own length: each takes many turns, and has the same result
//! as without compression.

use super::*;
use crate::apply::replicated_limits::{TXN_KEYS_MAX, VALUE_STEPS};
use crate::command::TxnBound;
use crate::limits::MIB;
use quoin_storage::mvcc::{CompressedValue, WriteTxn};

const VALUE_BYTES: usize = 128 << 10;

/// Creates a store whose keys `k00000`, `k00001` and so on have compressed values of sevens.
fn store(keys: usize, value_bytes: usize) -> Server {
    store_with(BatchLimits::default(), keys, value_bytes)
}

fn store_with(limits: BatchLimits, keys: usize, value_bytes: usize) -> Server {
    let mut store = MapStore::default();
    let mut meta = Meta::default();
    let value = CompressedValue::of(&vec![7; value_bytes]).unwrap();
    let mut txn = WriteTxn::begin(&mut store.tree, &mut meta);
    for number in 0..keys {
        txn.put(format!("k{number:05}").as_bytes(), value.value(), 0)
            .unwrap();
    }
    txn.finish();
    store.user_data = meta.encode();
    let machine = StateMachine::open(store, limits).unwrap();
    Server { machine }
}

/// Returns a transaction that compares all values `conditions` times.
fn if_greater(conditions: usize, success: RequestOp<'static>) -> TxnRequest<'static> {
    let compare = Compare {
        range_end: b"l",
        result: CompareResult::Greater,
        ..Compare::equal(b"k", CompareTarget::Value(&[7, 6]))
    };
    TxnRequest {
        compare: vec![compare; conditions],
        ..always(vec![success])
    }
}

/// Applies requests as one entry; returns the number of turns, and the outcome of the last request.
fn apply(server: &mut Server, requests: Vec<Request<'static>>) -> (usize, OutcomeKind) {
    let entries = [server.next_entry(requests)];
    let mut outcomes = Vec::new();
    let mut turns = 1;
    while !server
        .machine
        .apply(&entries, &mut { usize::MAX }, &mut outcomes)
        .unwrap()
    {
        turns += 1;
    }
    (turns, outcomes.pop().unwrap().1.kind)
}

#[test]
fn the_conditions_of_a_write_take_as_many_turns_as_they_need() {
    let mut server = store(2100, VALUE_BYTES);
    let nested = RequestOp::Txn(if_greater(1, put_op("written", "v")));
    let txn = if_greater(1, nested);
    let checked = check_reads(&server.view(), &txn, TxnBound::Reads);
    assert_eq!(checked.unwrap(), ReadCheck::LongConditions);

    let revision = server.revision();
    let (turns, _) = apply(&mut server, vec![Request::Txn(txn.clone())]);
    assert!(turns >= 2 * 2100 * VALUE_BYTES / (5 * MIB), "{turns} turns");
    assert_eq!(server.revision(), revision + 1);

    // Only the last key fails the condition.
    let revision = server.put("k99999", "\x07");
    apply(&mut server, vec![Request::Txn(txn)]);
    assert_eq!(server.revision(), revision);
}

#[test]
fn pauses_do_not_move_the_replicated_limit() {
    let mut server = store(250, 10_000);
    let allowed = (TXN_KEYS_MAX / (1 + VALUE_STEPS) / 250) as usize;
    for conditions in [allowed, allowed + 1] {
        let txn = if_greater(conditions, put_op("written", "v"));
        let (turns, outcome) = apply(&mut server, vec![Request::Txn(txn)]);
        let is_refused = matches!(outcome, OutcomeKind::Failed(Error::TxnTooCostly));
        assert_eq!(is_refused, conditions > allowed);
        assert!(turns > 5, "{turns} turns");
    }
}

#[test]
fn a_refused_transaction_is_charged_to_the_turn() {
    let mut server = store(300, VALUE_BYTES);
    let reads_too_much = always(vec![put_op("written", "v"), RequestOp::Range(all())]);
    let (turns, outcome) = apply(&mut server, vec![Request::Txn(reads_too_much); 5]);
    assert!(matches!(outcome, OutcomeKind::Failed(Error::TxnTooCostly)));
    assert_eq!(turns, 5);
}

#[test]
fn a_read_only_transaction_sees_one_revision_in_all_its_slices() {
    let mut server = store(2100, VALUE_BYTES);
    let mut txn = if_greater(1, RequestOp::Range(RangeRequest::new(b"k02099", b"")));
    txn.compare
        .push(Compare::equal(b"k02099", CompareTarget::Version(1)));
    let mut reader = TxnReader::new(server.view().horizon(), &txn, usize::MAX).unwrap();
    assert!(!reader.first_step(&server.view(), &txn, 1024).unwrap());

    server.put("k02099", "\x01");
    server.put("k99999", "\x01");
    let mut slices = 2;
    while !reader.step(&server.view(), 1024).unwrap() {
        slices += 1;
    }
    assert!(slices >= 2100 * VALUE_BYTES / MIB, "{slices} slices");
    let response = reader.take_response();
    let [Response::Range(range)] = &response.responses[..] else {
        panic!("the conditions have seen a later write");
    };
    assert_eq!(range.kvs[0].value.len(), VALUE_BYTES);
}

#[test]
fn a_delete_decompresses_the_previous_values_over_several_turns() {
    let mut server = store(50, MIB);
    let delete = DeleteRangeRequest {
        prev_kv: true,
        ..DeleteRangeRequest::new(b"k", b"l")
    };
    let (turns, outcome) = apply(&mut server, vec![Request::DeleteRange(delete)]);
    assert!(matches!(outcome, OutcomeKind::Done(_)));
    assert_eq!(turns, 50, "each value takes more than the steps of a turn");
}

#[test]
fn values_that_are_only_sorted_count_as_work() {
    let server = store(4, VALUE_BYTES);
    let request = RangeRequest {
        sort_target: SortTarget::Value,
        keys_only: true,
        ..all()
    };
    let view = server.view();
    let mut reader = RangeReader::new(&view, &request, |_, _| 0)
        .unwrap()
        .unwrap();
    assert!(reader.prepare(&view, 1024).unwrap());
    assert!(reader.entries_read() >= 512, "half a slice");
}

#[test]
fn many_conditions_decompress_a_value_once() {
    let mut server = store(190, VALUE_BYTES);
    let (turns_of_one, _) = apply(
        &mut server,
        vec![Request::Txn(if_greater(1, put_op("written", "v")))],
    );
    let mut txn = if_greater(128, put_op("written", "v"));
    for (at, compare) in txn.compare.iter_mut().enumerate() {
        compare.target = CompareTarget::Value(&[7; 128][..at]);
    }
    let revision = server.revision();
    let (turns, _) = apply(&mut server, vec![Request::Txn(txn)]);
    assert_eq!(server.revision(), revision + 1);
    assert!(turns < 2 * turns_of_one, "{turns} and {turns_of_one} turns");
}

#[test]
fn ranks_compare_like_values() {
    use CompareResult::*;
    let value = vec![7; 3 * VALUE_BYTES];
    let server = store(1, value.len());
    let longer = [&value[..], &[0]].concat();
    let operands: [&[u8]; 6] = [b"", &[7], &[7, 6], &[7, 8], &value, &longer];
    for (operand, other) in operands.iter().flat_map(|a| operands.map(|b| (*a, b))) {
        let order = value.as_slice().cmp(operand);
        for (result, holds) in [
            (Less, order.is_lt()),
            (Equal, order.is_eq()),
            (Greater, order.is_gt()),
        ] {
            let on = |result, operand| Compare {
                result,
                ..Compare::equal(b"k00000", CompareTarget::Value(operand))
            };
            let on_other = on(if other == value { Equal } else { NotEqual }, other);
            let txn = TxnRequest {
                compare: vec![on(Less, &[8]), on_other, on(result, operand)],
                ..TxnRequest::default()
            };
            assert_eq!(read_txn(&server.view(), &txn, 0).unwrap().succeeded, holds);
        }
    }
}

#[test]
fn a_long_operand_costs_only_the_values_that_it_is_compared_with() {
    static LONG: [u8; MIB] = [0; MIB];
    let [short, long] = [&LONG[..1], &LONG[..]].map(|operand| {
        // With fewer steps, every value would take one turn, however much of it is decompressed.
        let limits = BatchLimits {
            steps: 4_096,
            ..BatchLimits::default()
        };
        let mut server = store_with(limits, 100, MIB);
        let mut txn = if_greater(2, put_op("written", "v"));
        txn.compare
            .push(Compare::equal(b"other", CompareTarget::Value(operand)));
        apply(&mut server, vec![Request::Txn(txn)]).0
    });
    assert!(short > 1 && long <= short + 1, "{short} and {long} turns");
}
