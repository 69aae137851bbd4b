//! The shape of the trees, and the two passes of a stream.
//! tools/quoinctl/tests/commands/exports.rs gives whole files to etcd.

use super::pages::{Bucket, PAGE_BYTES, Pages};
use super::{EtcdStream, EtcdWriter, HEAD_BYTES};
use crate::etcd_file::layout::{BRANCH_PAGE, LEAF_PAGE};
use quoin_storage::mvcc::{CompressedValue, Event, Meta, Revision, Value, View, restore_event};
use quoin_storage::snapshot::{AuthCopy, SnapshotHeader, SnapshotRecord, SnapshotRecords};
use quoin_storage::tree::model::ModelTree;

type Pair = (Vec<u8>, Vec<u8>);

fn number(bytes: &[u8], at: usize, length: usize) -> usize {
    let digits = bytes[at..at + length].iter().rev();
    digits.fold(0, |sum, digit| sum << 8 | usize::from(*digit))
}

/// Collects the pairs below a page, counts the pages, and returns the height.
fn walk(file: &[u8], page: usize, pairs: &mut Vec<Pair>, pages: &mut usize) -> usize {
    let length = number(file, page * PAGE_BYTES + 12, 4) + 1;
    let node = &file[page * PAGE_BYTES..][..length * PAGE_BYTES];
    *pages += length;
    assert_eq!(number(node, 0, 8), page);
    let elements = (1..=number(node, 10, 2)).map(|at| &node[16 * at..]);
    if number(node, 8, 2) == usize::from(LEAF_PAGE) {
        for element in elements {
            let [at, key, value] = [4, 8, 12].map(|at| number(element, at, 4));
            let (key, value) = element[at..][..key + value].split_at(key);
            pairs.push((key.to_vec(), value.to_vec()));
        }
        return 1;
    }
    assert_eq!(number(node, 8, 2), usize::from(BRANCH_PAGE));
    let mut heights = Vec::new();
    for element in elements {
        let first = pairs.len();
        heights.push(walk(file, number(element, 8, 8), pairs, pages));
        let key = &element[number(element, 0, 4)..][..number(element, 4, 4)];
        assert_eq!(key, pairs[first].0);
    }
    assert!(heights.len() >= 2, "page {page} has a single child");
    assert!(heights.iter().all(|height| *height == heights[0]));
    heights[0] + 1
}

/// Writes and checks a bucket; returns its height, and the bytes of its pages.
fn write(count: u32, key_bytes: usize, value_bytes: usize) -> (usize, usize) {
    let pair = |n: u32| {
        let mut key = n.to_be_bytes().to_vec();
        key.resize(key_bytes, b'k');
        (key, vec![n as u8; value_bytes])
    };
    let pairs: Vec<Pair> = (0..count).map(pair).collect();
    let (mut bucket, mut pages, mut file) = (Bucket::default(), Pages::new(), vec![0; HEAD_BYTES]);
    for (key, value) in &pairs {
        bucket.add(key, value, &mut pages, &mut file);
    }
    let early = file.len();
    let root = bucket.finish(&mut pages, &mut file);
    assert!(file.len() - early <= 32 * PAGE_BYTES, "much was held back");
    let (mut found, mut reached) = (Vec::new(), 0);
    let height = walk(&file, root as usize, &mut found, &mut reached);
    assert!(found == pairs, "{count} pairs");
    assert_eq!(HEAD_BYTES + reached * PAGE_BYTES, file.len());
    (height, reached * PAGE_BYTES)
}

#[test]
fn every_number_of_keys_gives_a_balanced_tree_without_lone_children() {
    for (key_bytes, highest) in [(1_000, 4), (3_000, 5)] {
        let heights = (0..150).map(|count| write(count, key_bytes, 4_060 - key_bytes).0);
        assert!(heights.max() >= Some(highest));
    }
}

#[test]
fn values_of_any_length_fill_their_pages() {
    for value_bytes in [0, 100, 1_400, 2_100, 4_047, 4_048, 9_000, 33_000, 200_000] {
        let record = 16 + 17 + value_bytes;
        let count = 2_000_000 / record;
        let (_, bytes) = write(count as u32, 17, value_bytes);
        assert!(bytes < count * record * 6 / 5, "{value_bytes}: {bytes}");
    }
}

fn put(version: i64, value: Value<'_>) -> Event<'_> {
    Event {
        revision: Revision::first(version + 1),
        tombstone: false,
        key: b"key",
        value,
        create_revision: 2,
        version,
        lease: 0,
        prev: Revision::NONE,
    }
}

#[test]
fn a_dry_run_computes_the_head_for_values_of_any_length() {
    let header = SnapshotHeader::default();
    for length in (0..200).chain(4_000..4_100).chain(16_280..16_400) {
        let value = vec![7; length];
        let heads = [EtcdWriter::new, EtcdWriter::dry_run].map(|begin| {
            let mut writer = begin(&header).unwrap();
            for version in 1..=200_000 / (length as i64 + 100) {
                let record = SnapshotRecord::Event(put(version, Value::from(&value)));
                writer.add(&record, &mut Vec::new()).unwrap();
            }
            writer.finish(true, &mut Vec::new())
        });
        assert_eq!(heads[0], heads[1], "{length}");
    }
}

#[test]
fn only_the_second_pass_decompresses_and_a_slice_counts_the_full_length() {
    const LENGTH: usize = 1 << 20;
    let zeros = CompressedValue::of(&vec![0; LENGTH]).unwrap();
    let frame = zeros.value().stored();
    let cut_off = Value::of_frame(&frame[..frame.len() - 1]).unwrap();
    let mut tree = ModelTree::new();
    let mut meta = Meta::to_restore(-1);
    for (version, value) in (1..).zip([zeros.value(), zeros.value(), cut_off]) {
        restore_event(&mut tree, &mut meta, &put(version, value)).unwrap();
    }
    let records = SnapshotRecords::begin(AuthCopy::default(), &tree, &meta, (1, 2)).unwrap();
    let mut stream = EtcdStream::new(records, &meta).unwrap();
    let view = View::new(&tree, meta.horizon());
    let mut step = || {
        let mut out = Vec::new();
        let stepped = stream.step(&view, &meta, (64 << 10, 1_000), &mut out);
        stepped.map(|()| out.len())
    };
    for bytes in [0, 0, HEAD_BYTES, LENGTH + PAGE_BYTES, LENGTH + PAGE_BYTES] {
        assert_eq!(step().unwrap(), bytes);
    }
    step().unwrap_err();
}
