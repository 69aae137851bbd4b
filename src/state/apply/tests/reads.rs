//! etcd's rules for reads, one by one.

use super::*;
use crate::limits;

#[test]
fn the_forms_of_range_end() {
    let mut server = four();
    server.put("c\0", "x");
    server.put("\0", "first");
    let mut keys_of = |key, end| keys(&server.range(span(key, end)).unwrap()).concat();
    assert_eq!(keys_of("c", ""), "c");
    assert_eq!(keys_of("c", "\0"), "cc\0d");
    assert_eq!(keys_of("\0", "\0"), "\0abcc\0d");
    assert_eq!(
        keys_of("c", "d"),
        "cc\0",
        "a prefix: the last byte plus one"
    );
    assert_eq!(keys_of("a", "c"), "ab");
    assert_eq!(keys_of("c", "a"), "", "no error");
    assert_eq!(keys_of("c", "c"), "");
    let nothing = server.range(span("c", "a")).unwrap();
    assert_eq!(nothing, RangeResponse::default());
}

#[test]
fn count_is_of_all_keys_whatever_the_limit_and_the_filters() {
    let mut server = four();
    for sort_order in [SortOrder::None, SortOrder::Ascend, SortOrder::Descend] {
        for sort_target in [SortTarget::Key, SortTarget::Mod, SortTarget::Value] {
            let request = RangeRequest {
                limit: 2,
                sort_order,
                sort_target,
                ..all()
            };
            let limited = server.range(request.clone()).unwrap();
            assert_eq!(
                (limited.kvs.len(), limited.more, limited.count),
                (2, true, 4)
            );
            let request = RangeRequest {
                min_mod_revision: 5,
                ..request
            };
            let filtered = server.range(request).unwrap();
            assert_eq!(
                (filtered.kvs.len(), filtered.more, filtered.count),
                (1, false, 4)
            );
        }
    }
    let one = RangeRequest {
        min_mod_revision: 3,
        ..span("a", "")
    };
    let filtered = server.range(one).unwrap();
    assert_eq!(
        (filtered.kvs.len(), filtered.count),
        (0, 1),
        "of one key, too"
    );
}

#[test]
fn more_is_said_only_if_there_is_more() {
    let mut server = four();
    for (limit, len, more) in [
        (4, 4, false),
        (3, 3, true),
        (5, 4, false),
        (0, 4, false),
        (-1, 4, false),
        (i64::MAX, 4, false),
    ] {
        let response = server.range(RangeRequest { limit, ..all() }).unwrap();
        assert_eq!(
            (response.kvs.len(), response.more),
            (len, more),
            "limit {limit}"
        );
    }
}

#[test]
fn more_is_relative_to_what_passes_the_filters() {
    let mut server = four();
    let request = RangeRequest {
        limit: 2,
        min_create_revision: 4,
        ..all()
    };
    let response = server.range(request).unwrap();
    assert_eq!((keys(&response), response.more), (vec!["c", "d"], false));
    let request = RangeRequest {
        limit: 2,
        max_mod_revision: 4,
        ..all()
    };
    let response = server.range(request).unwrap();
    assert_eq!((keys(&response), response.more), (vec!["a", "b"], true));
}

#[test]
fn count_only_returns_no_keys_and_never_more() {
    let mut server = four();
    let request = RangeRequest {
        limit: 1,
        count_only: true,
        min_mod_revision: 9,
        ..all()
    };
    let expected = RangeResponse {
        kvs: vec![],
        more: false,
        count: 4,
    };
    assert_eq!(server.range(request).unwrap(), expected);
}

#[test]
fn without_an_order_the_limit_cuts_before_the_values_are_sorted() {
    let mut server = four();
    let by_value = RangeRequest {
        limit: 2,
        sort_target: SortTarget::Value,
        ..all()
    };
    let response = server.range(by_value.clone()).unwrap();
    // Only the first three keys are sorted; d, which has the smallest value, is not among them.
    assert_eq!(
        (keys(&response), response.more, response.count),
        (vec!["c", "b"], true, 4)
    );
    let ascending = RangeRequest {
        sort_order: SortOrder::Ascend,
        ..by_value.clone()
    };
    assert_eq!(keys(&server.range(ascending).unwrap()), ["d", "c"]);
    let filtered = RangeRequest {
        min_mod_revision: 1,
        ..by_value
    };
    assert_eq!(
        keys(&server.range(filtered).unwrap()),
        ["d", "c"],
        "a filter reads all"
    );
}

#[test]
fn every_target_sorts_both_ways() {
    let mut server = four();
    server.put("b", "3");
    for (target, ascending) in [
        (SortTarget::Key, "abcd"),
        (SortTarget::Version, "acdb"),
        (SortTarget::Create, "abcd"),
        (SortTarget::Mod, "acdb"),
        (SortTarget::Value, "dcba"),
    ] {
        for limit in [0, 3] {
            let request = RangeRequest {
                limit,
                sort_target: target,
                ..all()
            };
            let ask = |sort_order| RangeRequest {
                sort_order,
                ..request.clone()
            };
            let up = server.range(ask(SortOrder::Ascend)).unwrap();
            let down = server.range(ask(SortOrder::Descend)).unwrap();
            let cut = if limit == 0 { 4 } else { 3 };
            assert_eq!(keys(&up).concat(), ascending[..cut]);
            if target == SortTarget::Version {
                assert_eq!(
                    keys(&down).concat(),
                    "bacd"[..cut],
                    "equal ones stay in key order"
                );
            } else {
                let reversed: String = ascending.chars().rev().collect();
                assert_eq!(keys(&down).concat(), reversed[..cut]);
            }
        }
    }
}

#[test]
fn a_long_sorted_range_with_a_limit_keeps_only_what_it_needs() {
    let pairs: Vec<_> = (0..5_000)
        .map(|at| {
            (
                format!("{:05}", at * 7919 % 5_000),
                format!("{:04}", at % 10),
            )
        })
        .collect();
    let puts = pairs
        .iter()
        .map(|(key, value)| Request::Put(PutRequest::new(key.as_bytes(), value.as_bytes())));
    let mut server = Server::new();
    let entry = server.next_entry(puts);
    server
        .machine
        .apply(&[entry], &mut { usize::MAX }, &mut Vec::new())
        .unwrap();
    let request = RangeRequest {
        limit: 3,
        sort_target: SortTarget::Mod,
        sort_order: SortOrder::Descend,
        keys_only: true,
        ..all()
    };
    let response = server.range(request).unwrap();
    let revisions: Vec<_> = response.kvs.iter().map(|kv| kv.mod_revision).collect();
    assert_eq!(
        (revisions, response.more, response.count),
        (vec![5_001, 5_000, 4_999], true, 5_000)
    );
}

#[test]
fn keys_only_leaves_out_the_value_and_nothing_else() {
    let mut server = four();
    for request in [
        all(),
        span("b", ""),
        RangeRequest {
            sort_target: SortTarget::Value,
            ..all()
        },
    ] {
        let whole = server.range(request.clone()).unwrap();
        let bare = server
            .range(RangeRequest {
                keys_only: true,
                ..request
            })
            .unwrap();
        let stripped = |kv: &OwnedKeyValue| OwnedKeyValue {
            value: vec![],
            ..kv.clone()
        };
        assert_eq!(bare.kvs, whole.kvs.iter().map(stripped).collect::<Vec<_>>());
        assert_eq!(bare.count, whole.count);
    }
}

#[test]
fn which_revisions_can_be_read() {
    let mut server = four();
    let mut count = |revision| {
        server
            .range(RangeRequest { revision, ..all() })
            .map(|r| r.count)
    };
    assert_eq!(count(0), Ok(4));
    assert_eq!(count(-3), Ok(4));
    assert_eq!(count(1), Ok(0));
    assert_eq!(count(3), Ok(2));
    assert_eq!(count(6), Err(Error::FutureRevision));
    server.compact(3).unwrap();
    let mut count = |revision| {
        server
            .range(RangeRequest { revision, ..all() })
            .map(|r| r.count)
    };
    assert_eq!(count(2), Err(Error::Compacted));
    assert_eq!(count(3), Ok(2), "the compacted revision itself is readable");
    assert_eq!(count(-3), Ok(4));
    // Refused even if there is nothing to read.
    let empty = |revision| RangeRequest {
        revision,
        ..span("b", "a")
    };
    assert_eq!(server.range(empty(2)), Err(Error::Compacted));
    assert_eq!(server.range(empty(9)), Err(Error::FutureRevision));
    let (_, header) = server.serve_with_revision(&Request::Range(RangeRequest {
        revision: 3,
        ..all()
    }));
    assert_eq!(header, 5, "the header shows the newest");
}

/// Accepts this many pairs and no more.
struct LimitedSink(usize);

impl KvSink for LimitedSink {
    fn push(&mut self, _: KeyValue<'_>) {
        self.0 -= 1;
    }

    fn is_full(&self) -> bool {
        self.0 == 0
    }
}

#[test]
fn a_sink_that_is_full_ends_the_read() {
    let server = four();
    let view = server.view();
    for sort_target in [SortTarget::Key, SortTarget::Mod] {
        let request = RangeRequest {
            sort_target,
            ..all()
        };
        let failure = range(&view, &request, &mut LimitedSink(2)).unwrap_err();
        assert_eq!(failure.to_api(), Error::ResponseTooLarge);
        assert!(range(&view, &request, &mut LimitedSink(5)).is_ok());
    }
}

#[test]
fn a_read_only_txn_ends_where_its_budget_ends() {
    let server = four();
    let view = server.view();
    let txn = always(vec![RequestOp::Range(all()), RequestOp::Range(all())]);
    let whole = read_txn(&view, &txn, 1 << 20).unwrap();
    assert_eq!(whole.responses.len(), 2);
    let one_pair = 2 + size_of::<OwnedKeyValue>();
    assert!(read_txn(&view, &txn, 8 * one_pair).is_ok());
    let failure = read_txn(&view, &txn, 8 * one_pair - 1).unwrap_err();
    assert_eq!(failure.to_api(), Error::ResponseTooLarge);
}

/// The memory for sorting is bounded. A request with a `limit` needs less of it, because only that
/// many keys are kept.
#[test]
fn a_range_that_is_sorted_by_too_many_bytes_is_refused() {
    let (mut tree, mut meta) = (ModelTree::new(), Meta::default());
    let value = vec![b'v'; limits::SORTED_BYTES_MAX / 4];
    let mut txn = quoin_storage::mvcc::WriteTxn::begin(&mut tree, &mut meta);
    for key in [b"a", b"b", b"c", b"d"] {
        txn.put(key, &value, 0).unwrap();
    }
    txn.finish();
    let view = View::new(&tree, meta.horizon());
    let ask = |limit| RangeRequest {
        sort_target: SortTarget::Value,
        sort_order: SortOrder::Descend,
        keys_only: true,
        limit,
        ..all()
    };
    let failure = range(&view, &ask(0), &mut RangeResponse::default()).unwrap_err();
    assert_eq!(failure.to_api(), Error::ResponseTooLarge);
    let mut few = RangeResponse::default();
    range(&view, &ask(3), &mut few).unwrap();
    assert_eq!(few.kvs.len(), 3);
}

#[test]
fn a_range_that_reads_ahead_continues_at_the_pair_that_was_refused() {
    use crate::apply::{RangeReader, StopReason};
    let mut server = Server::new();
    for step in 0..100 {
        let key = format!("{:02}", step * 37 % 100);
        // A long value is not read ahead.
        server.put(&key, &key.repeat(if step % 30 == 0 { 600 } else { 1 }));
    }
    let view = View::new(
        &server.machine.store().tree,
        server.machine.meta().horizon(),
    );
    for (sort_order, limit, pairs_per_part) in
        [(SortOrder::None, 100, 7), (SortOrder::Descend, 70, 19)]
    {
        let request = RangeRequest {
            sort_order,
            limit,
            ..all()
        };
        let mut reader = RangeReader::new(&view, &request, |_, _| 0)
            .unwrap()
            .unwrap();
        let mut read = Vec::new();
        let mut stop = StopReason::Pause;
        while matches!(stop, StopReason::Pause | StopReason::Full) {
            let full = read.len() + pairs_per_part;
            let mut visit = |pair: &quoin_storage::mvcc::KeyValue<'_>| {
                assert!(pair.value.decompress(pair.key)?.starts_with(pair.key));
                let fits = read.len() < full;
                if fits {
                    read.push(pair.key.to_vec());
                }
                Ok(fits)
            };
            stop = reader.read_pairs(&view, 25, &mut visit).unwrap();
        }
        let mut expected =
            Vec::from_iter((0..100).map(|number| format!("{number:02}").into_bytes()));
        if sort_order == SortOrder::Descend {
            expected.reverse();
        }
        assert_eq!(read, expected[..limit as usize]);
        assert_eq!(reader.summary(&view, u64::MAX).unwrap().unwrap().count, 100);
    }
}

#[test]
fn a_list_at_an_old_revision_reads_each_key_a_few_times() {
    const KEYS: usize = 1_000;
    let mut server = Server::new();
    let keys: Vec<&'static str> = (0..KEYS)
        .map(|number| &*format!("k{number:04}").leak())
        .collect();
    let revision = keys.iter().map(|key| server.put(key, "old")).max().unwrap();
    for key in &keys {
        server.put(key, "new");
        server.put(format!("{key}+").leak(), "new");
    }
    let view = server.view();
    let mut counts = PageCounts::default();
    for sort_order in [SortOrder::Ascend, SortOrder::Descend] {
        let mut entries = 0;
        for listed in (0..KEYS).step_by(10) {
            let (key, range_end) = match sort_order {
                SortOrder::Descend => ("k", keys.get(KEYS - listed).copied().unwrap_or("\0")),
                _ => (keys[listed], "l"),
            };
            let request = RangeRequest {
                revision,
                limit: 10,
                sort_order,
                ..RangeRequest::new(key.as_bytes(), range_end.as_bytes())
            };
            let mut walk = RangeWalk::new(&view, &request).unwrap();
            walk.share_count(&mut counts, server.revision(), 0);
            walk.step(&view, usize::MAX, &mut |_| Ok(true)).unwrap();
            let summary = std::iter::repeat_with(|| walk.summary(&view, 100).unwrap())
                .flatten()
                .next();
            assert_eq!(summary.unwrap().count as usize, KEYS - listed);
            entries += walk.entries_read();
        }
        assert!(entries < 8 * KEYS, "{entries} entries");
    }
}
