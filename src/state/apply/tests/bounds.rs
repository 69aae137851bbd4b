//! The limits on what a transaction may read and delete.

use super::*;
use crate::apply::progress::BYTES_PER_STEP;
use crate::apply::replicated_limits::{LEASE_TTL_MAX_S, TXN_DEPTH_MAX, TXN_KEYS_MAX};
use crate::apply::txn::ReadLimit;
use crate::command::TxnBound::{Nothing, Reads, ReadsAndDeletes};
use crate::limits;
use quoin_storage::mvcc::{REVISION_MAX, compact_step};

/// Creates a store with this many keys, and deletes the first half of them.
fn store(keys: u64) -> Server {
    let (mut tree, mut meta) = (ModelTree::new(), Meta::default());
    for part in 0..2 {
        let mut txn = quoin_storage::mvcc::WriteTxn::begin(&mut tree, &mut meta);
        for n in 0..keys {
            let key = n.to_be_bytes();
            match part {
                0 => drop(txn.put(&key, b"v", 0).unwrap()),
                _ if n < keys / 2 => drop(txn.delete(&key).unwrap()),
                _ => {}
            }
        }
        txn.finish();
    }
    let store = MapStore {
        tree,
        user_data: meta.encode(),
        ..Default::default()
    };
    Server {
        machine: StateMachine::open(store, BatchLimits::default()).unwrap(),
    }
}

/// Returns a copy of a server in which everything is purged that its compactions have made
/// unreadable. Copies the store once, while [`Server::purge`] copies it for every few deletes.
fn purged(server: &Server) -> Server {
    let mut store = server.machine.store().clone();
    let mut meta = server.machine.meta().clone();
    while !compact_step(&mut store.tree, &mut meta, 64).unwrap() {}
    store.user_data = meta.encode();
    Server {
        machine: StateMachine::open(store, BatchLimits::default()).unwrap(),
    }
}

/// Returns a transaction that puts a key and reads all others `count` times.
fn scans(count: usize) -> TxnRequest<'static> {
    let filtered = RequestOp::Range(RangeRequest {
        min_mod_revision: 1 << 40,
        ..all()
    });
    let mut ops = vec![put_op("written", "v")];
    ops.extend(std::iter::repeat_n(filtered, count));
    always(ops)
}

/// Applies a command that is in the log.
fn apply(server: &mut Server, txn: &TxnRequest<'static>, bound: TxnBound) -> Result<(), Error> {
    let mut entry = server.next_entry([Request::Txn(txn.clone())]);
    if let Action::Store(_, own) = &mut entry.commands[0].action {
        *own = match bound {
            Nothing => CommandKind::UnboundedTxn,
            Reads => CommandKind::DeletingTxn,
            ReadsAndDeletes => CommandKind::Txn,
        };
    }
    let mut outcomes = Vec::new();
    let entries = [entry];
    while !server
        .machine
        .apply(&entries, &mut { usize::MAX }, &mut outcomes)
        .unwrap()
    {}
    match outcomes.pop().map(|(_, outcome)| outcome.kind) {
        Some(OutcomeKind::Failed(error)) => Err(error),
        _ => Ok(()),
    }
}

/// If one of these numbers changed, members of different releases would differ in their data.
#[test]
fn the_limits_on_logged_commands_are_the_same_in_every_release() {
    assert_eq!(
        (TXN_KEYS_MAX, TXN_DEPTH_MAX, LEASE_TTL_MAX_S, REVISION_MAX),
        (100_000, 32, 9_000_000_000, 1 << 62)
    );
    let mut server = Server::new();
    server.put("a", &"v".repeat(3_350));
    let revision = server.put("b", "v");
    server.put("b", "w");
    let view = server.view();
    let cost = |request: RangeRequest<'_>| {
        let mut reads = ReadLimit::replicated(Reads);
        reads.range(&view, &request).unwrap();
        reads.used()
    };
    let keys_only = true;
    assert_eq!(cost(RangeRequest { keys_only, ..all() }), 2);
    assert_eq!(cost(all()), (1 + 3 + 10) + (1 + 3));
    assert_eq!(
        cost(RangeRequest { revision, ..all() }),
        (8 + 3 + 10) + (8 + 3)
    );
}

#[test]
fn a_transaction_that_reads_too_much_changes_nothing_unless_an_older_version_has_logged_it() {
    let live = TXN_KEYS_MAX / 4;
    let mut server = store(2 * live);
    let revision = server.revision();
    assert_eq!(
        apply(&mut server, &scans(5), ReadsAndDeletes),
        Err(Error::TxnTooCostly)
    );
    assert_eq!(server.revision(), revision);
    assert_eq!(apply(&mut server, &scans(3), ReadsAndDeletes), Ok(()));
    assert_eq!(apply(&mut server, &scans(5), Nothing), Ok(()));
    assert_eq!(server.revision(), revision + 2);
}

#[test]
fn a_transaction_deletes_any_number_of_keys_unless_its_kind_bounds_deletes() {
    let mut server = store(2 * (TXN_KEYS_MAX + 1));
    let revision = server.revision();
    let with = |op| always(vec![RequestOp::Txn(always(vec![delete_op("\0", "a")])), op]);
    let deletes = with(put_op("z", "v"));
    let first = |revision| {
        RequestOp::Range(RangeRequest {
            limit: 1,
            revision,
            sort_order: quoin_protocol::api::SortOrder::Descend,
            ..all()
        })
    };
    // Reads keep their bound.
    for (txn, bound) in [
        (&deletes, ReadsAndDeletes),
        (&with(RequestOp::Range(all())), Reads),
        (&with(first(revision)), Reads),
    ] {
        assert!(check_reads(&server.view(), txn, bound).is_err());
        assert_eq!(apply(&mut server, txn, bound), Err(Error::TxnTooCostly));
    }
    assert!(check_reads(&server.view(), &with(first(0)), Reads).is_ok());
    assert!(check_reads(&server.view(), &deletes, Reads).is_ok());
    assert_eq!(apply(&mut server, &deletes, Reads), Ok(()));
    let left = server
        .view()
        .count_at(quoin_storage::tree::Interval::ALL, 0);
    assert_eq!((left.unwrap(), server.revision()), (1, revision + 1));
}

/// A lock or a queue lists a prefix in which nearly all keys are deleted. The model of the tree skips
/// none of them, like a real one in which each page has a live key.
#[test]
fn a_transaction_may_pass_many_more_deleted_keys_than_it_may_read() {
    let mut server = store(2 * 20_000);
    for number in 0..10 {
        server.put(&format!("long{number}"), &"v".repeat(1 << 20));
    }
    let deleted_half = RequestOp::Range(RangeRequest {
        range_end: &const { 20_000_u64.to_be_bytes() },
        ..all()
    });
    let admitted = |lists: usize| {
        let mut ops = vec![put_op("written", "v")];
        ops.extend(vec![deleted_half.clone(); lists]);
        check_reads(&server.view(), &always(ops), Reads).is_ok()
    };
    assert!(admitted(75), "1.5 million deleted keys");
    assert!(!admitted(85), "the work stays bounded");

    let long_condition = Compare {
        range_end: b"m",
        result: CompareResult::Greater,
        ..Compare::equal(b"long", CompareTarget::Value(b"a"))
    };
    let undecided = |lists: usize| TxnRequest {
        compare: vec![long_condition.clone()],
        success: vec![put_op("written", "v")],
        failure: vec![deleted_half.clone(); lists],
    };
    let check = |lists| check_reads(&server.view(), &undecided(lists), Reads).ok();
    assert_eq!(check(75), Some(ReadCheck::LongConditions));
    assert_eq!(check(85), None);
}

/// Members may differ in how much they have purged, but must treat a log entry in the same way.
/// Only the check of a new request also counts deleted keys that are not purged yet.
#[test]
fn the_verdict_on_a_log_entry_does_not_depend_on_the_purge() {
    // Three scans stay just below the limit, unless the deleted keys count, too.
    let live = TXN_KEYS_MAX / 3 - 100;
    let mut lags = store(2 * live);
    lags.put("other", "v");
    lags.compact(4).unwrap();
    let mut purged = purged(&lags);
    for count in [3, 4] {
        let admitted =
            |server: &Server| check_reads(&server.view(), &scans(count), ReadsAndDeletes).is_ok();
        assert_eq!((admitted(&purged), admitted(&lags)), (count == 3, false));
        let verdicts = [
            apply(&mut purged, &scans(count), ReadsAndDeletes),
            apply(&mut lags, &scans(count), ReadsAndDeletes),
        ];
        assert_eq!(verdicts[0], verdicts[1]);
        assert_eq!(verdicts[0].is_ok(), count == 3);
    }
}

/// Every command that can change many keys yields after a bounded number of them, however many it
/// changes in all. Its changes become visible together, when it is complete.
#[test]
fn a_command_that_changes_many_keys_yields_to_other_work() {
    const KEYS: u64 = 10 * limits::APPLY_STEPS_PER_TURN;
    let lease = GrantedLease {
        id: 7,
        granted_at: 1,
    };
    let commands = [
        Request::DeleteRange(DeleteRangeRequest::new(b"\0", b"\0")),
        Request::Txn(always(vec![put_op("z", "v"), delete_op("\0", "\0")])),
        Request::LeaseRevoke(LeaseRevokeRequest { id: lease.id }),
        Request::LeaseExpire(LeaseExpireRequest {
            leases: vec![lease],
        }),
    ];
    for request in commands {
        let mut server = leased(lease, KEYS);
        let revision = server.revision();
        let entries = [server.next_entry([request])];
        let (mut turns, mut done, mut outcomes) = (0, false, Vec::new());
        while !done {
            let before = server.machine.store().changes;
            assert!(outcomes.is_empty(), "answered before it was complete");
            done = server
                .machine
                .apply(&entries, &mut { usize::MAX }, &mut outcomes)
                .unwrap();
            let changes = server.machine.store().changes - before;
            // Each deleted key changes a few entries of the trees.
            let changes_max = 8 * limits::APPLY_STEPS_PER_TURN;
            assert!(changes <= changes_max, "{changes} changes in one turn");
            turns += 1;
        }
        assert!(turns >= 10, "{KEYS} keys in {turns} turns");
        assert!(!matches!(outcomes[0].1.kind, OutcomeKind::Failed(_)));
        assert_eq!(server.range(all()).unwrap().count, 0);
        assert_eq!(server.revision(), revision + 1);
    }
}

/// A put that keeps the value of its key copies it. The command does not contain the value, so the
/// limit on the bytes of a turn does not apply to it.
#[test]
fn puts_that_keep_long_values_yield_to_other_work() {
    const VALUE_BYTES: u64 = 1 << 16;
    let mut server = Server::new();
    server.put("a", &"v".repeat(VALUE_BYTES as usize));
    let put = PutRequest {
        key: b"a",
        ignore_value: true,
        ..Default::default()
    };
    let per_turn = limits::APPLY_STEPS_PER_TURN * BYTES_PER_STEP as u64 / VALUE_BYTES;
    let count = 2 * per_turn as usize + 1;
    let entries = [server.next_entry(vec![Request::Put(put); count])];
    let (mut turns, mut outcomes) = (1, Vec::new());
    while !server
        .machine
        .apply(&entries, &mut { usize::MAX }, &mut outcomes)
        .unwrap()
    {
        turns += 1;
    }
    assert_eq!((turns, outcomes.len()), (3, count));
}

/// Creates a store with a lease and this many keys attached to it.
fn leased(lease: GrantedLease, keys: u64) -> Server {
    let mut server = Server::new();
    let grant = LeaseGrantRequest {
        id: lease.id,
        ttl: 100,
    };
    server.serve(&Request::LeaseGrant(grant)).unwrap();
    let mut store = server.machine.store().clone();
    let mut meta = server.machine.meta().clone();
    let mut txn = quoin_storage::mvcc::WriteTxn::begin(&mut store.tree, &mut meta);
    for n in 0..keys {
        txn.put(&n.to_be_bytes(), b"v", lease.id).unwrap();
    }
    txn.finish();
    store.user_data = meta.encode();
    let machine = StateMachine::open(store, BatchLimits::default()).unwrap();
    Server { machine }
}
