//! Tests that the file returns to the size of its contents after a purge, without being asked to.

use crate::support::{open_at, options, seeded};
use quoin_storage::disk::sim::SimDisk;
use quoin_storage::mvcc::{Meta, Purger, WriteTxn, compact};
use quoin_storage::tree::{TreeOptions, Writer};

/// The bytes of all current values.
const CONTENT_BYTES: u64 = 12 << 20;

/// Puts all keys, and then overwrites random ones. Compacts the history at the end of each round.
/// The rounds give their puts in percent of the keys.
fn overwrite_and_purge(writer: &mut Writer, value_len: usize, rounds: &[u64]) {
    let keys = CONTENT_BYTES / value_len as u64;
    let value = vec![7; value_len];
    let mut rng = seeded(5);
    let mut meta = Meta::default();
    let mut numbers = Vec::from_iter(0..keys);
    for percent in rounds {
        numbers.extend((0..keys * percent / 100).map(|_| rng.below(keys)));
        for batch in std::mem::take(&mut numbers).chunks(100) {
            let mut txn = writer.begin();
            for number in batch {
                let mut put = WriteTxn::begin(&mut txn, &mut meta);
                put.put(&number.to_be_bytes(), &value, 0)
                    .expect("there is space");
                put.finish();
            }
            txn.commit(b"");
            writer.checkpoint_now().expect("no fault");
        }
        let newest = meta.revision;
        compact(&mut meta, newest).expect("a newer revision");
        let mut purger = Purger::default();
        while purger.is_pending(&meta) {
            let mut txn = writer.begin();
            purger.step(&mut txn, &mut meta, 1000).expect("sound");
            txn.commit(b"");
        }
        writer.checkpoint_now().expect("no fault");
    }
}

/// Makes the checkpoints of an idle server, which must come to an end.
fn idle(writer: &mut Writer) {
    let mut checkpoints = 0;
    while writer.has_surplus() || writer.is_oversized() {
        writer.set_quiet(true);
        writer.begin().commit(b"");
        writer.checkpoint_now().expect("no fault");
        checkpoints += 1;
        assert!(checkpoints < 20, "{:?}", writer.stats());
    }
    writer.audit();
    writer.check().expect("sound");
}

/// Returns the disk space of the file as a multiple of its contents.
fn amplification(writer: &Writer) -> f64 {
    let bytes = writer.page_file().allocated_bytes().expect("no fault");
    bytes as f64 / CONTENT_BYTES as f64
}

#[test]
#[cfg_attr(miri, ignore = "too slow")]
fn an_idle_file_comes_within_one_and_a_half_times_its_contents() {
    let options = TreeOptions {
        extent_bytes: 256 << 10,
        ..options()
    };
    for (value_len, rounds) in [
        (1100, &[200][..]),
        (2100, &[20; 4]),
        (3200, &[200]),
        (4200, &[70]),
        (8300, &[70]),
    ] {
        let disk = SimDisk::new(3);
        let (mut writer, _shared) = open_at(&disk, options.clone()).expect("a new file");
        overwrite_and_purge(&mut writer, value_len, rounds);
        idle(&mut writer);
        let ratio = amplification(&writer);
        println!("{value_len} bytes: {ratio:.2}");
        assert!(ratio < 1.5, "{value_len} bytes: {ratio:.2}");
    }
}

#[test]
#[cfg_attr(miri, ignore = "too slow")]
fn short_free_extents_of_an_earlier_process_are_returned() {
    let disk = SimDisk::new(3);
    let (mut writer, shared) = open_at(&disk, options()).expect("a new file");
    overwrite_and_purge(&mut writer, 8000, &[150]);
    drop((writer, shared));
    let (mut writer, _shared) = open_at(&disk, options()).expect("sound");
    let before = amplification(&writer);
    idle(&mut writer);
    let after = amplification(&writer);
    assert!(before > 2.0 && after < 1.5, "{before}, then {after}");
}
