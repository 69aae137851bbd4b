//! Tests that a snapshot restores the same store, whatever its history, and that all damage is
//! detected.

mod golden;

use super::*;
use crate::mvcc::lease::{self, LeaseRecord};
use crate::mvcc::state::{self, StateKind};
use crate::mvcc::{
    CompressedValue, Event, Meta, Revision, View, WriteTxn, compact, compact_step, restore_event,
};
use crate::tree::model::ModelTree;
use proptest::prelude::*;
use std::io::Read as _;

const TOKEN_KEY: &[u8] = b"signs tokens";
/// The summary of a store with users.
const EXTRA: &[u8] = b"\0\0\x03\0\0\0\0\0\0\0\x89\0\0\0";

fn users(tree: &ModelTree) -> Vec<(Vec<u8>, Vec<u8>)> {
    let mut found = Vec::new();
    state::scan(tree, StateKind::AUTH, b"", &mut |name, value| {
        found.push((name.to_vec(), value.to_vec()));
        true
    })
    .unwrap();
    found
}

/// Returns a store with every kind of record that a snapshot can contain.
fn store() -> (ModelTree, Meta) {
    let (mut tree, mut meta) = (ModelTree::new(), Meta::default());
    let record = LeaseRecord {
        ttl: 60,
        remaining: 5,
        granted_at: 9,
    };
    lease::grant(&mut tree, &mut meta, 77, &record).unwrap();
    state::put(
        &mut tree,
        StateKind::ALARM,
        &[1, 0, 0, 0, 0, 0, 0, 0, 2],
        b"",
    )
    .unwrap();
    meta.extra = vec![1, 7];
    for (name, bytes) in [("rlong", 70_000), ("rshort", 0), ("uname", 90)] {
        state::put(&mut tree, StateKind::AUTH, name.as_bytes(), &vec![9; bytes]).unwrap();
    }
    state::put(&mut tree, StateKind::TOKEN_KEY, b"", TOKEN_KEY).unwrap();
    for n in 0..40u8 {
        let mut txn = WriteTxn::begin(&mut tree, &mut meta);
        let lease = if n % 7 == 0 { 77 } else { 0 };
        txn.put(&[n % 5], &vec![n; usize::from(n) * 300], lease)
            .unwrap();
        if n % 9 == 8 {
            txn.delete(&[(n + 1) % 5]).unwrap();
        }
        txn.finish();
    }
    compact(&mut meta, 20).unwrap();
    compact_step(&mut tree, &mut meta, 7).unwrap();
    (tree, meta)
}

/// Returns the whole file, written in the smallest possible steps.
pub fn written(tree: &ModelTree, meta: &Meta) -> Vec<u8> {
    let mut writer = SnapshotWriter::begin(tree, meta, 3, 4).unwrap();
    let view = View::new(tree, meta.horizon());
    let mut out = Vec::new();
    while writer.remaining() > 0 {
        writer.step(&view, meta, (1, 3), &mut out).unwrap();
        assert_eq!(
            writer.header().file_bytes() - out.len() as u64,
            writer.remaining()
        );
    }
    out
}

pub fn restored(file: &[u8]) -> Result<(ModelTree, Meta, Vec<Vec<u8>>), SnapshotError> {
    let mut reader = SnapshotReader::open(file)?;
    let header = *reader.header();
    let (mut tree, mut meta) = (ModelTree::new(), Meta::to_restore(header.compacted));
    let mut alarms = Vec::new();
    while let Some(record) = reader.next_record()? {
        match record {
            SnapshotRecord::Lease { id, record } => {
                lease::grant(&mut tree, &mut meta, id, &record).unwrap();
            }
            SnapshotRecord::Alarm(name) => alarms.push(name.to_vec()),
            SnapshotRecord::Auth { name, value } => {
                state::put(&mut tree, StateKind::AUTH, name, value).unwrap();
            }
            SnapshotRecord::Event(event) => restore_event(&mut tree, &mut meta, &event).unwrap(),
        }
    }
    (meta.revision, meta.extra) = (header.revision, header.extra().to_vec());
    Ok((tree, meta, alarms))
}

/// Returns all events, without their links to previous ones, and the pairs at each readable
/// revision.
fn history(tree: &ModelTree, meta: &Meta) -> Vec<String> {
    let view = View::new(tree, meta.horizon());
    let mut all = Vec::new();
    let mut note = |event: &Event<'_>| {
        let event = Event {
            prev: Revision::NONE,
            ..*event
        };
        all.push(format!("{event:?}"));
        Ok(true)
    };
    view.history_part(Revision::NONE, i64::MAX - 1, usize::MAX, &mut note)
        .unwrap();
    for revision in meta.compacted..=meta.revision {
        for key in 0..5u8 {
            all.push(format!("{:?}", view.get_at(&[key], revision).unwrap()));
        }
    }
    all
}

fn has_compressed_values(tree: &ModelTree, meta: &Meta) -> bool {
    let mut found = false;
    let mut note = |event: &Event<'_>| {
        found |= event.value.is_compressed();
        Ok(true)
    };
    View::new(tree, meta.horizon())
        .history_part(Revision::NONE, meta.revision, usize::MAX, &mut note)
        .unwrap();
    found
}

/// Returns the same history, with its long values compressed.
fn compressed(tree: &ModelTree, meta: &Meta) -> (ModelTree, Meta) {
    let (mut copy, mut copy_meta) = (ModelTree::new(), Meta::to_restore(meta.compacted));
    let mut add = |event: &Event<'_>| {
        let compressed = CompressedValue::of(event.value.stored());
        let value = compressed
            .as_ref()
            .map_or(event.value, CompressedValue::value);
        restore_event(&mut copy, &mut copy_meta, &Event { value, ..*event }).map(|()| true)
    };
    let view = View::new(tree, meta.horizon());
    view.history_part(Revision::NONE, meta.revision, usize::MAX, &mut add)
        .unwrap();
    assert!(has_compressed_values(&copy, &copy_meta));
    (copy, copy_meta)
}

#[test]
fn a_backup_has_the_values_as_they_were_put() {
    let (tree, meta) = store();
    let (small, small_meta) = compressed(&tree, &meta);
    let (other, other_meta, _) = restored(&written(&small, &small_meta)).unwrap();
    assert_eq!(history(&other, &other_meta), history(&tree, &meta));
    assert!(!has_compressed_values(&other, &other_meta));
}

/// Returns the file in one of the two formats that keep the values as they are stored.
fn as_stored(tree: &ModelTree, meta: &Meta, format: u32) -> Result<Vec<u8>, crate::mvcc::Error> {
    let mut writer = SnapshotWriter::begin(tree, meta, 3, 4).unwrap();
    match format {
        FORMAT_UNPADDED => writer.keep_values_unpadded(),
        _ => writer.keep_values_as_stored(),
    }
    let (view, mut file) = (View::new(tree, meta.horizon()), Vec::new());
    while writer.remaining() > 0 {
        let end_max = file.len() as u64 + writer.remaining();
        writer.step(&view, meta, (1, 3), &mut file)?;
        assert!(file.len() as u64 + writer.remaining() <= end_max);
    }
    Ok(file)
}

fn backup_of(stream: &[u8]) -> Result<Vec<u8>, SnapshotError> {
    let mut backup = Vec::new();
    BackupConverter::new(SnapshotReader::open(stream)?)
        .read_to_end(&mut backup)
        .map_err(SnapshotError::Io)?;
    Ok(backup)
}

#[test]
fn a_snapshot_with_stored_values_becomes_the_same_backup_unless_it_is_damaged() {
    let (tree, meta) = store();
    for (tree, meta) in [
        compressed(&tree, &meta),
        store(),
        (ModelTree::new(), Meta::default()),
    ] {
        for format in [FORMAT_AS_STORED, FORMAT_UNPADDED] {
            let mut stream = as_stored(&tree, &meta, format).unwrap();
            assert!(backup_of(&stream).unwrap() == written(&tree, &meta));
            for at in (0..stream.len())
                .step_by(997)
                .chain(stream.len() - 40..stream.len())
            {
                assert!(backup_of(&stream[..at]).is_err(), "cut at {at}");
                stream[at] ^= 4;
                assert!(backup_of(&stream).is_err(), "damage at {at}");
                stream[at] ^= 4;
            }
        }
    }
}

#[test]
fn a_value_that_was_damaged_before_its_block_got_a_checksum_enters_no_backup() {
    let text = b"a value that compresses well; ".repeat(100);
    let frame = CompressedValue::of(&text)
        .unwrap()
        .value()
        .stored()
        .to_vec();
    for has_valid_seal in [false, true] {
        // The stored bytes end with the CRC of the value, and their own.
        let mut damaged = frame.clone();
        let (sealed, seal) = damaged.split_last_chunk_mut().unwrap();
        *sealed.last_mut().unwrap() ^= 1;
        if has_valid_seal {
            *seal = crc32c::crc32c(sealed).to_le_bytes();
        }
        let (mut tree, mut meta) = (ModelTree::new(), Meta::default());
        let mut txn = WriteTxn::begin(&mut tree, &mut meta);
        txn.put(b"key", crate::mvcc::Value::of_frame(&damaged).unwrap(), 0)
            .unwrap();
        txn.finish();
        for format in [FORMAT_AS_STORED, FORMAT_UNPADDED] {
            let stream = as_stored(&tree, &meta, format).ok();
            assert_eq!(
                stream.map(|stream| backup_of(&stream).is_err()),
                has_valid_seal.then_some(true)
            );
        }
    }
}

#[test]
fn the_values_keep_their_form_and_only_format_4_pads_them() {
    let (tree, meta) = store();
    let (tree, meta) = compressed(&tree, &meta);
    let [padded, unpadded] =
        [FORMAT_AS_STORED, FORMAT_UNPADDED].map(|it| as_stored(&tree, &meta, it).unwrap());
    assert_eq!(padded.len(), written(&tree, &meta).len());
    assert!(unpadded.len() < padded.len() / 10, "{}", unpadded.len());
    for file in [padded, unpadded] {
        let (other, other_meta, _) = restored(&file).unwrap();
        assert_eq!(history(&other, &other_meta), history(&tree, &meta));
        assert!(has_compressed_values(&other, &other_meta));
    }
}

#[test]
fn a_restored_store_has_the_same_history() {
    let (tree, meta) = store();
    let file = written(&tree, &meta);
    assert_eq!(file.len() % 512, 0);
    let (other, other_meta, alarms) = restored(&file).unwrap();
    assert_eq!(history(&other, &other_meta), history(&tree, &meta));
    assert_eq!(alarms, [[1, 0, 0, 0, 0, 0, 0, 0, 2]]);
    assert_eq!(
        (users(&other), &other_meta.extra),
        (users(&tree), &meta.extra)
    );
    assert!(!file.windows(TOKEN_KEY.len()).any(|part| part == TOKEN_KEY));
    assert_eq!(
        (
            other_meta.revision,
            other_meta.compacted,
            other_meta.live_bytes
        ),
        (meta.revision, meta.compacted, meta.live_bytes)
    );
    let lease = |tree| lease::get(tree, 77).unwrap().unwrap();
    assert_eq!(lease(&other), lease(&tree));
    let keys = |tree| {
        let mut keys = Vec::new();
        lease::keys(tree, 77, b"", &mut |key| {
            keys.push(key.to_vec());
            true
        })
        .unwrap();
        keys
    };
    assert_eq!(keys(&other), keys(&tree));

    // After both purges are complete, the two stores are equal again.
    let purged = |mut tree: ModelTree, mut meta: Meta| {
        while !compact_step(&mut tree, &mut meta, 10).unwrap() {}
        (history(&tree, &meta), meta.live_bytes)
    };
    assert_eq!(purged(other, other_meta), purged(tree, meta));
}

#[test]
fn each_pass_over_a_store_visits_the_records_of_its_file() {
    let describe = |record: &SnapshotRecord<'_>| match *record {
        SnapshotRecord::Event(mut event) => {
            event.prev = Revision::NONE;
            format!("{event:?}")
        }
        other => format!("{other:?}"),
    };
    let (mut tree, mut meta) = store();
    let (file, mut expected) = (written(&tree, &meta), Vec::new());
    let mut reader = SnapshotReader::open(&file[..]).unwrap();
    while let Some(record) = reader.next_record().unwrap() {
        expected.push(describe(&record));
    }
    let mut records = SnapshotRecords::begin(AuthCopy::default(), &tree, &meta, (3, 4)).unwrap();
    change_users(&mut tree, &mut meta, 1);
    let view = View::new(&tree, meta.horizon());
    for slice in [(1, 9), (usize::MAX, 1), (20_000, 9)] {
        let (mut found, mut steps) = (Vec::new(), 1);
        let mut visit = |record: &SnapshotRecord<'_>| {
            found.push(describe(record));
            Ok(())
        };
        while !records.step(&view, &meta, slice, &mut visit).unwrap() {
            steps += 1;
        }
        assert!(found == expected && steps > 9, "{slice:?}: {steps} steps");
        records.rewind();
    }
}

#[test]
fn an_empty_store_has_a_snapshot() {
    let file = written(&ModelTree::new(), &Meta::default());
    assert_eq!(file.len(), 512);
    let (tree, meta, _) = restored(&file).unwrap();
    assert_eq!((tree, meta), (ModelTree::new(), Meta::to_restore(-1)));
}

#[test]
fn a_purge_that_goes_on_ends_a_snapshot() {
    let (mut tree, mut meta) = store();
    let mut writer = SnapshotWriter::begin(&tree, &meta, 3, 4).unwrap();
    let mut out = Vec::new();
    let step = |writer: &mut SnapshotWriter, tree: &ModelTree, meta: &Meta, out: &mut Vec<u8>| {
        writer.step(&View::new(tree, meta.horizon()), meta, (1, 3), out)
    };
    step(&mut writer, &tree, &meta, &mut out).unwrap();
    // Further writes and another compaction do not matter as long as nothing is purged.
    let mut txn = WriteTxn::begin(&mut tree, &mut meta);
    txn.put(b"new", b"value", 0).unwrap();
    txn.finish();
    compact(&mut meta, 30).unwrap();
    step(&mut writer, &tree, &meta, &mut out).unwrap();
    compact_step(&mut tree, &mut meta, 1).unwrap();
    let ended = step(&mut writer, &tree, &meta, &mut out);
    assert!(matches!(
        ended,
        Err(crate::mvcc::Error::Compacted { compacted: 30 })
    ));
}

/// Gives each of 1000 users the value `version`.
fn change_users(tree: &mut ModelTree, meta: &mut Meta, version: u8) {
    for number in 0..1_000u16 {
        state::put(tree, StateKind::AUTH, &number.to_be_bytes(), &[version]).unwrap();
    }
    meta.extra = vec![0, version];
}

#[test]
fn users_are_copied_in_slices() {
    let (mut tree, mut meta) = (ModelTree::new(), Meta::default());
    change_users(&mut tree, &mut meta, 1);
    // A record has 11 bytes.
    for (slice, expected) in [((usize::MAX, 100), 10), ((550, usize::MAX), 20)] {
        let mut copy = AuthCopy::default();
        let slices = (1..).find(|_| copy.step(&tree, &meta, slice).unwrap());
        assert_eq!((slices, copy.records), (Some(expected), 1_000));
    }
}

#[test]
fn users_that_change_all_the_time_are_saved_as_they_were_at_one_moment() {
    let (mut tree, mut meta) = (ModelTree::new(), Meta::default());
    let (mut copy, mut version) = (AuthCopy::default(), 0);
    loop {
        version += 1;
        change_users(&mut tree, &mut meta, version);
        if copy.step(&tree, &meta, (usize::MAX, 10)).unwrap() {
            break;
        }
    }
    assert_eq!(version, 8, "the eighth slice has up to 1280 records");
    let expected = (users(&tree), meta.extra.clone());
    let mut writer = SnapshotWriter::begin_with(copy, &tree, &meta, (3, 4)).unwrap();
    change_users(&mut tree, &mut meta, 0);
    let (view, mut file) = (View::new(&tree, meta.horizon()), Vec::new());
    while writer.remaining() > 0 {
        writer.step(&view, &meta, (1, 3), &mut file).unwrap();
    }
    let (other, other_meta, _) = restored(&file).unwrap();
    assert_eq!((users(&other), other_meta.extra), expected);
}

#[test]
fn a_long_role_is_written_in_several_steps() {
    let (mut tree, mut meta) = (ModelTree::new(), Meta::default());
    state::put(&mut tree, StateKind::AUTH, b"ra", &vec![1; 9 * BLOCK_BYTES]).unwrap();
    meta.extra = EXTRA.to_vec();
    let mut writer = SnapshotWriter::begin(&tree, &meta, 3, 4).unwrap();
    while writer.remaining() > 0 {
        let (view, mut part) = (View::new(&tree, meta.horizon()), Vec::new());
        writer.step(&view, &meta, (1, 3), &mut part).unwrap();
        assert!(part.len() < 2 * BLOCK_BYTES, "{}", part.len());
    }
}

proptest! {
    #[test]
    fn no_flipped_bit_passes(place in any::<prop::sample::Index>(), bit in 0u8..8) {
        let (tree, meta) = store();
        let mut file = written(&tree, &meta);
        let at = place.index(file.len());
        file[at] ^= 1 << bit;
        prop_assert!(restored(&file).is_err(), "byte {at}");
        file[at] ^= 1 << bit;
        prop_assert!(restored(&file[..at]).is_err(), "cut at {at}");
    }

    #[test]
    fn arbitrary_bytes_never_panic(bytes in prop::collection::vec(any::<u8>(), 0..400)) {
        prop_assert!(restored(&bytes).is_err());
    }
}

#[test]
fn a_record_that_no_store_could_hold_is_refused_before_it_is_read() {
    let header = SnapshotHeader {
        format: FORMAT,
        revision: 2,
        events: 1,
        record_bytes: 1 << 30,
        ..SnapshotHeader::default()
    };
    let event = Event {
        revision: Revision::first(2),
        tombstone: false,
        key: b"k",
        value: (&[0; BLOCK_BYTES]).into(),
        create_revision: 2,
        version: 1,
        lease: 0,
        prev: Revision::NONE,
    };
    // The file ends after its first block, which shows whether the reader goes on.
    for (value_bytes, expected) in [
        (128_u32 << 20, "ends too early"),
        (130 << 20, "no store could contain"),
    ] {
        let mut record = Vec::new();
        SnapshotRecord::Event(event)
            .encode(&header, &mut record)
            .unwrap();
        record[41..45].copy_from_slice(&value_bytes.to_le_bytes());
        let mut encoder = SnapshotEncoder::new(header);
        encoder.add_encoded(&record);
        let mut file = Vec::new();
        encoder.write(false, &mut file).unwrap();
        let error = SnapshotReader::open(&file[..])
            .unwrap()
            .next_record()
            .unwrap_err();
        assert!(error.to_string().contains(expected), "{error}");
    }
}
