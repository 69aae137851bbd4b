//! The paths that the revision tree takes: appends to its open leaf, and look-ups by dense numbers.

use crate::support::*;
use quoin_storage::disk::sim::SimDisk;
use quoin_storage::page::VALUE_INLINE_MAX;
use quoin_storage::tree::{LOOKUP_BATCH_KEYS, TreeId, TreeRead, TreeWrite};

fn key(main: u64, sub: u32) -> Vec<u8> {
    [&main.to_be_bytes()[..], &sub.to_be_bytes()].concat()
}

/// Returns events with dense revisions, gaps of any size, and transactions that span several leaves.
fn events(rng: &mut Rng) -> Map {
    let mut events = Map::new();
    let mut main = 0;
    for _ in 0..3000 {
        main += if rng.happens(2) {
            1 << rng.below(40)
        } else {
            1
        };
        for sub in 0..if rng.happens(1) { 60 } else { 1 } {
            let len = if rng.happens(3) { 2000 } else { rng.below(600) };
            events.insert(key(main, sub), (vec![main as u8; len as usize], true));
        }
    }
    events
}

#[test]
#[cfg_attr(miri, ignore = "too slow")]
fn appends_write_the_same_file_as_inserts_that_search() {
    let events = Vec::from_iter(events(&mut seeded(1)));
    let [appended, inserted] = [false, true].map(|searches| {
        let disk = SimDisk::new(1);
        let (mut writer, _shared) = open_at(&disk, options()).unwrap();
        for events in events.chunks(500) {
            let mut txn = writer.begin();
            for (key, (value, _)) in events {
                txn.insert(TreeId::Revision, key, &[value], true).unwrap();
                assert_eq!(txn.get(TreeId::Revision, key).unwrap().unwrap(), value);
                if searches {
                    // This closes the last leaf.
                    txn.get_for_update(TreeId::Revision, b"").unwrap();
                }
            }
            txn.commit(b"");
        }
        assert!(writer.checkpoint_now().unwrap());
        disk.bytes(NAME).unwrap()
    });
    assert!(appended == inserted, "the files differ");
}

#[test]
#[cfg_attr(miri, ignore = "too slow")]
fn events_are_found_together_however_their_revisions_are_spread() {
    let mut rng = seeded(2);
    let mut events = events(&mut rng);
    let keys = Vec::from_iter(events.keys().cloned());
    events.retain(|_, _| rng.happens(80));
    let (mut writer, shared) = open_at(&SimDisk::new(1), options()).unwrap();
    let mut txn = writer.begin();
    for (key, (value, _)) in &events {
        txn.insert(TreeId::Revision, key, &[value], true).unwrap();
    }
    txn.commit(b"");

    let reader = shared.reader().unwrap();
    let snapshot = reader.pin();
    for _ in 0..1000 {
        let wanted: [&[u8]; LOOKUP_BATCH_KEYS] =
            std::array::from_fn(|_| &keys[rng.below(keys.len() as u64) as usize][..]);
        let expected = wanted.map(|key| {
            let (value, _) = events.get(key)?;
            (value.len() <= VALUE_INLINE_MAX).then_some(&value[..])
        });
        assert_eq!(snapshot.get_together(TreeId::Revision, &wanted), expected);
    }
}
