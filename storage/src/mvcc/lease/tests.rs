//! Tests of leases and their encoding.

use super::*;
use crate::mvcc::WriteTxn;
use crate::tree::model::ModelTree;

const RECORD: LeaseRecord = LeaseRecord {
    ttl: 0x0102_0304,
    remaining: 0x0506,
    granted_at: 0x1112_1314_1516_1718,
};

/// docs/reference/formats.md states these bytes.
#[test]
fn the_bytes_are_those_of_the_format() {
    let (mut tree, mut meta) = (ModelTree::new(), Meta::default());
    grant(&mut tree, &mut meta, 0x21, &RECORD).unwrap();
    let mut txn = WriteTxn::begin(&mut tree, &mut meta);
    txn.put(b"key", b"value", 0x21).unwrap();
    txn.finish();
    let mut state = Vec::new();
    let all = crate::tree::Interval::ALL;
    tree.scan(TreeId::State, all, &mut |key, value| {
        state.push((key.to_vec(), value.to_vec()));
        true
    })
    .unwrap();
    #[rustfmt::skip]
    let expected: &[(&[u8], &[u8])] = &[
        (
            &[1, 0, 0, 0, 0, 0, 0, 0, 0x21],
            &[
                0x04, 0x03, 0x02, 0x01, 0, 0, 0, 0,
                0x06, 0x05, 0, 0, 0, 0, 0, 0,
                0x18, 0x17, 0x16, 0x15, 0x14, 0x13, 0x12, 0x11,
            ],
        ),
        (&[2, 0, 0, 0, 0, 0, 0, 0, 0x21, b'k', b'e', b'y'], &[]),
    ];
    let expected: Vec<_> = expected
        .iter()
        .map(|(key, value)| (key.to_vec(), value.to_vec()))
        .collect();
    assert_eq!(state, expected);
}

#[test]
fn every_flipped_bit_of_a_record_is_refused_or_read() {
    let good = RECORD.encode();
    for bit in 0..good.len() * 8 {
        let mut bad = good.to_vec();
        bad[bit / 8] ^= 1 << (bit % 8);
        if let Ok(record) = LeaseRecord::decode(b"", &bad) {
            assert_ne!(record, RECORD);
        }
    }
    for len in 0..good.len() {
        assert!(LeaseRecord::decode(b"", &good[..len]).is_err());
    }
}

#[test]
fn the_ids_continue_after_any_of_them() {
    let (mut tree, mut meta) = (ModelTree::new(), Meta::default());
    let ids = [0, 1, i64::MAX, i64::MIN, -1];
    for id in ids {
        grant(&mut tree, &mut meta, id, &RECORD).unwrap();
    }
    for most in 1..=ids.len() {
        let mut found: Vec<i64> = Vec::new();
        while found.len() < ids.len() {
            let (last, len) = (found.last().copied(), found.len());
            super::ids(&tree, last, &mut |id| {
                found.push(id);
                found.len() < len + most
            })
            .unwrap();
            assert!(found.len() > len);
        }
        assert_eq!(found, ids);
    }
}

#[test]
fn keys_come_in_order_and_from_behind_a_key() {
    let (mut tree, mut meta) = (ModelTree::new(), Meta::default());
    let mut txn = WriteTxn::begin(&mut tree, &mut meta);
    for key in [&b"b"[..], b"a", b"a\0", b"\xff\xff"] {
        txn.put(key, b"", -1).unwrap();
    }
    txn.put(b"other", b"", i64::MAX).unwrap();
    txn.finish();
    let read = |after: &[u8]| {
        let mut keys = Vec::new();
        super::keys(&tree, -1, after, &mut |key| {
            keys.push(key.to_vec());
            true
        })
        .unwrap();
        keys
    };
    assert_eq!(read(b""), [&b"a"[..], b"a\0", b"b", b"\xff\xff"]);
    assert_eq!(read(b"a"), [&b"a\0"[..], b"b", b"\xff\xff"]);
    assert_eq!(read(b"\xff\xff"), Vec::<Vec<u8>>::new());
    assert_eq!(key_count(&tree, -1).unwrap(), 4);
    assert_eq!(key_count(&tree, i64::MAX).unwrap(), 1);
    assert_eq!(key_count(&tree, 0).unwrap(), 0);
}
