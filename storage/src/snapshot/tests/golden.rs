//! The golden bytes of each format, and what a reader makes of changes to them.

use super::*;
use std::io::BufReader;

/// A compressed value of 20 sevens.
const FRAME: &[u8] = b"\x28\xb5\x2f\xfd\x20\x14\xa3\0\0\x07\xce\xbb\x52\xb8\x72\x0b\x27\x81";

/// Returns the bytes of a file of format 5 with one pair, whose value is [`FRAME`]. Its record counts
/// as 66 bytes.
fn golden_unpadded(record_bytes: u64) -> Vec<u8> {
    let record = [
        // The revision, flags, creation, version, lease, lengths, key and value.
        &[2, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 2][..],
        &[2, 0, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0],
        &[0, 0, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0, 18, 0, 0, 0],
        b"k",
        FRAME,
    ]
    .concat();
    let mut header = b"quoinsnp\x05\0\0\0\0\0\0\0".to_vec();
    for number in [2, u64::MAX, 1, 0, 0, record_bytes, 3, 4] {
        header.extend(number.to_le_bytes());
    }
    header.resize(124, 0);
    let crc = |parts: &[&[u8]]| crc32fast::hash(&parts.concat()).to_le_bytes();
    let head = [[64, 0, 0, 0], crc(&[&[0; 8], &record])].concat();
    let end = [[0; 4], crc(&[&header, &head])].concat();
    [&header[..], &crc(&[&header]), &head, &record, &end].concat()
}

#[test]
fn golden_bytes_of_format_5() {
    let (mut tree, mut meta) = (ModelTree::new(), Meta::default());
    let mut txn = WriteTxn::begin(&mut tree, &mut meta);
    txn.put(b"k", crate::mvcc::Value::of_frame(FRAME).unwrap(), 0)
        .unwrap();
    txn.finish();
    let file = golden_unpadded(66);
    assert_eq!(as_stored(&tree, &meta, FORMAT_UNPADDED).unwrap(), file);
    let (other, other_meta, _) = restored(&file).unwrap();
    assert_eq!(history(&other, &other_meta), history(&tree, &meta));
    assert!(has_compressed_values(&other, &other_meta));

    let other_header = [&golden_unpadded(67)[..HEADER_BYTES], &file[HEADER_BYTES..]].concat();
    for (file, expected) in [
        (golden_unpadded(63), "block 0 has an impossible length"),
        (golden_unpadded(65), "length that the header says"),
        (golden_unpadded(67), "length that the header says"),
        (other_header, "checksum of the whole snapshot"),
        ([&file[..], &[0]].concat(), "continues after the end"),
    ] {
        let error = restored(&file).unwrap_err().to_string();
        assert!(error.contains(expected), "{expected}: {error}");
        assert!(backup_of(&file).is_err(), "{expected}");
    }
}

#[test]
fn the_checksum_of_format_5_covers_the_state_in_the_header_but_not_the_ids() {
    let file = golden_unpadded(66);
    let header = SnapshotHeader::decode(file.first_chunk().unwrap()).unwrap();
    let checksum = |revision, member_id| {
        let changed = SnapshotHeader {
            revision,
            member_id,
            ..header
        };
        let bytes = changed.encode();
        SnapshotReader::open(&bytes[..]).unwrap().checksum()
    };
    assert_ne!(checksum(2, 4), checksum(1_000, 4));
    assert_eq!(checksum(2, 4), checksum(2, 5));
}

#[test]
fn a_file_of_format_5_fails_if_it_is_cut_off_or_damaged_at_any_byte() {
    let plain = golden_unpadded(66);
    let (header, rest) = plain.split_first_chunk::<HEADER_BYTES>().unwrap();
    let mut opening = Opening::new(SnapshotHeader::decode(header).unwrap());
    let mut compressor = PartCompressor::for_backup(opening.header()).unwrap();
    let (mut frames, mut frame) = (Vec::new(), Vec::new());
    for part in rest.chunks(72) {
        compressor.compress(part, &mut frame).unwrap();
        opening.add_frame(&frame);
        frames.extend_from_slice(&frame);
    }
    let compressed = [opening.encode().unwrap(), frames].concat();
    assert_eq!(zstd::decode_all(&compressed[..]).unwrap(), plain);

    let is_sound = |file: &[u8]| {
        let (head, rest) = file.split_at(file.len().min(OPENING_BYTES_MAX));
        let input = BufReader::new(CheckedFile::new(head.to_vec(), rest));
        Decompressing::new(input).is_ok_and(|input| check_blocks(input).is_ok())
    };
    for mut file in [plain, compressed] {
        assert!(is_sound(&file));
        for at in 0..file.len() {
            assert!(!is_sound(&file[..at]), "cut at {at}");
            for bit in 0..8 {
                file[at] ^= 1 << bit;
                assert!(!is_sound(&file), "bit {bit} of byte {at}");
                file[at] ^= 1 << bit;
            }
        }
    }
}

#[test]
fn golden_bytes_of_a_compressed_value() {
    let event = Event {
        revision: Revision::first(2),
        tombstone: false,
        key: b"k",
        value: crate::mvcc::Value::of_frame(FRAME).unwrap(),
        create_revision: 2,
        version: 1,
        lease: 0,
        prev: Revision::NONE,
    };
    let encoded = |format| {
        let (header, mut bytes) = (
            SnapshotHeader {
                format,
                ..Default::default()
            },
            Vec::new(),
        );
        SnapshotRecord::Event(event)
            .encode(&header, &mut bytes)
            .unwrap();
        (bytes[12], bytes.split_off(37))
    };
    let pair = |value: &[u8]| [b"\x01\0\0\0\x14\0\0\0k", value].concat();
    assert_eq!(encoded(FORMAT), (0, pair(&[7; 20])));
    assert_eq!(
        encoded(FORMAT_AS_STORED),
        (2, pair(&[FRAME, &[0, 0]].concat()))
    );
}

/// Returns the bytes of a file with one lease, one pair and an empty value of `extra`.
fn golden(format: u32, lease: &[u8]) -> Vec<u8> {
    let records = [
        lease,
        // The event: its revision, flags, creation, version, lease, lengths, key and value.
        &[2, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0],
        &[2, 0, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0],
        &[5, 0, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0, 2, 0, 0, 0],
        b"kvv",
    ]
    .concat();
    let mut file = b"quoinsnp".to_vec();
    file.extend_from_slice(&format.to_le_bytes());
    file.extend_from_slice(b"\0\0\0\0\x02\0\0\0\0\0\0\0");
    file.extend_from_slice(&[0xff; 8]);
    for number in [1, 1, 0, records.len() as u64, 3, 4] {
        file.extend_from_slice(&number.to_le_bytes());
    }
    file.resize(124, 0);
    file.extend_from_slice(&crc32fast::hash(&file.clone()).to_le_bytes());
    file.extend_from_slice(&(records.len() as u32).to_le_bytes());
    let numbered = [&[0; 8], &records[..]].concat();
    file.extend_from_slice(&crc32fast::hash(&numbered).to_le_bytes());
    file.extend_from_slice(&records);
    file.resize(512, 0);
    file
}

#[test]
fn the_format_is_what_it_was() {
    let (mut tree, mut meta) = (ModelTree::new(), Meta::default());
    let record = LeaseRecord {
        ttl: 2,
        remaining: 1,
        granted_at: 3,
    };
    lease::grant(&mut tree, &mut meta, 5, &record).unwrap();
    let mut txn = WriteTxn::begin(&mut tree, &mut meta);
    txn.put(b"k", b"vv", 5).unwrap();
    txn.finish();
    #[rustfmt::skip]
    let lease = [
        5, 0, 0, 0, 0, 0, 0, 0, 2, 0, 0, 0, 0, 0, 0, 0,
        1, 0, 0, 0, 0, 0, 0, 0, 3, 0, 0, 0, 0, 0, 0, 0,
    ];
    assert_eq!(written(&tree, &meta), golden(2, &lease));
    // Format 1 does not contain `granted_at`.
    let (old, old_meta, _) = restored(&golden(1, &lease[..24])).unwrap();
    assert_eq!(history(&old, &old_meta), history(&tree, &meta));
    let granted_at = lease::get(&old, 5).unwrap().unwrap().granted_at;
    assert_eq!(granted_at, 0);
}

/// Returns the bytes of a file without keys, which has `count` users and roles in `records`.
fn golden_with_users(format: u8, extra: &[u8], count: u8, records: &[u8]) -> Vec<u8> {
    let mut file = b"quoinsnp".to_vec();
    file.extend([format, 0, 0, 0, extra.len() as u8, 0, 0, 0]);
    for number in [1, u64::MAX, 0, 0, 0, records.len() as u64, 3, 4] {
        file.extend(number.to_le_bytes());
    }
    file.extend(extra);
    file.resize(104, 0);
    file.push(count);
    file.resize(124, 0);
    file.extend(crc32fast::hash(&file).to_le_bytes());
    file.extend((records.len() as u32).to_le_bytes());
    file.extend(crc32fast::hash(&[&[0; 8], records].concat()).to_le_bytes());
    file.extend(records);
    file.resize(512, 0);
    file
}

const ROLE: &[u8] = b"\x02\0\0\0\0\0\0\0ra";
const USER: &[u8] = b"\x03\0\0\0\x04\0\0\0ubo\x20\x02\x28\x02";

#[test]
fn a_store_with_users_has_format_3() {
    let (mut tree, mut meta) = (ModelTree::new(), Meta::default());
    state::put(&mut tree, StateKind::AUTH, b"ra", b"").unwrap();
    state::put(&mut tree, StateKind::AUTH, b"ubo", b"\x20\x02\x28\x02").unwrap();
    let without_summary = SnapshotWriter::begin(&tree, &meta, 3, 4);
    assert!(without_summary.is_err(), "format 2 would drop them");
    meta.extra = EXTRA.to_vec();
    let file = golden_with_users(3, EXTRA, 2, &[ROLE, USER].concat());
    assert_eq!(written(&tree, &meta), file);
    assert_eq!(restored(&file).unwrap().0, tree);
    // The revision of the auth store must not begin again after the last user is deleted.
    assert_eq!(written(&ModelTree::new(), &meta)[8], 3);
}

#[test]
fn users_that_do_not_fit_the_header_or_each_other_are_refused() {
    let (both, reversed) = ([ROLE, USER].concat(), [USER, ROLE].concat());
    for (file, expected) in [
        (golden_with_users(6, EXTRA, 2, &both), "format 6"),
        (golden_with_users(2, EXTRA, 2, &both), "contradict"),
        (golden_with_users(2, b"\0", 2, &both), "contradict"),
        (golden_with_users(3, b"\0", 2, &both), "contradict"),
        (golden_with_users(3, EXTRA, 1, &both), "more records"),
        (golden_with_users(3, EXTRA, 3, &both), "in the middle"),
        (
            golden_with_users(3, EXTRA, 2, &reversed),
            "role 2 is out of order",
        ),
        (
            golden_with_users(3, EXTRA, 2, &ROLE.repeat(2)),
            "role 2 is out of order",
        ),
        (
            golden_with_users(3, EXTRA, 1, &[0; 8]),
            "role 1 is out of order",
        ),
        (
            golden_with_users(3, EXTRA, 1, &[0xff; 8]),
            "role 1 has an impossible length",
        ),
    ] {
        let error = restored(&file).unwrap_err().to_string();
        assert!(error.contains(expected), "{expected}: {error}");
    }
}
