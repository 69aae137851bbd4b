//! Rebuilds the key tree of stores in every state, and of stores with one damaged page.

use super::history::steps;
use super::real::{FILE, Machine, models, options, whole};
use crate::disk::sim::{Rng, SimDisk};
use crate::mvcc::{self, Error, Meta, Purger, View, WriteTxn, compact};
use crate::page::{MetaPage, PAGE_SIZE, PageId, Root};
use crate::rebuild::{check_sources, rebuild};
use crate::snapshot::SnapshotWriter;
use crate::tree::{self, Inspector, Interval, TreeError, TreeId, TreeOptions, TreeRead, Writer};
use proptest::prelude::*;
use std::collections::BTreeMap;

/// Options with which even a small store takes several rounds, and writes pages before the commit.
fn little_memory() -> TreeOptions {
    TreeOptions {
        dirty_bytes_max: 8 << 10,
        ..options()
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(60))]

    /// The histories have leases, long keys, and purges that are interrupted anywhere.
    #[test]
    fn a_history_goes_on_after_rebuilds_as_without_them(log in steps(80), parts in 1..5usize) {
        let (models, disk) = (models(&log), SimDisk::new(1));
        for part in 1..=parts {
            let played = &log[..log.len() * part / (parts + 1)];
            Machine::open(&disk).unwrap().play(played, &models).unwrap();
            rebuild(&disk, FILE, little_memory()).unwrap();
            tree::check(&disk, FILE).unwrap();
        }
        whole(&disk, &log, &models);
    }
}

const KEYS: u64 = 600;
const PURGED: &[u8] = b"purged";

fn key(number: u64) -> Vec<u8> {
    let len = if number == 1 { 700 } else { 24 };
    format!("{number:0len$}").into_bytes()
}

/// Puts and deletes random keys, some with leases, and some with long values.
fn write_randomly(writer: &mut Writer, rng: &mut Rng, changes: u64) {
    let mut meta = Meta::decode(writer.user_data()).unwrap();
    let mut txn = writer.begin();
    for _ in 0..changes {
        let (mut write, key) = (WriteTxn::begin(&mut txn, &mut meta), key(rng.below(KEYS)));
        let value = vec![rng.next_u64() as u8; if rng.happens(1) { 5000 } else { 8 }];
        if rng.happens(20) {
            write.delete(&key).unwrap()
        } else {
            write.put(&key, &value, rng.below(2) as i64).unwrap()
        };
        write.finish();
    }
    txn.commit(&meta.encode());
}

/// Returns a store in the middle of a purge. The pages of its key tree still have the key [`PURGED`], whose
/// events are all purged, so that only the journal records its removal.
fn store() -> SimDisk {
    let (disk, rng) = (SimDisk::new(1), &mut Rng::new(1));
    let writer = &mut Machine::open(&disk).unwrap().writer;
    let change = |writer: &mut Writer, change: &dyn Fn(&mut WriteTxn<'_, tree::Txn<'_>>)| {
        let mut meta = Meta::decode(writer.user_data()).unwrap();
        let mut txn = writer.begin();
        let mut write = WriteTxn::begin(&mut txn, &mut meta);
        change(&mut write);
        write.finish();
        txn.commit(&meta.encode());
    };
    let purge = |writer: &mut Writer, steps: usize| {
        let mut meta = Meta::decode(writer.user_data()).unwrap();
        let (mut txn, revision) = (writer.begin(), meta.revision - 5);
        compact(&mut meta, revision).unwrap();
        let mut purger = Purger::open(&txn).unwrap();
        let mut removals = 0;
        while purger.is_pending(&meta) && removals < steps {
            removals += usize::from(purger.step(&mut txn, &mut meta, 10).unwrap() > 0);
        }
        assert_eq!(purger.is_removing(), removals == steps);
        txn.commit(&meta.encode());
    };
    write_randomly(writer, rng, 2 * KEYS);
    purge(writer, usize::MAX);
    change(writer, &|write| {
        write.put(&key(1), b"a long key", 0).unwrap();
        write.put(PURGED, b"gone", 0).unwrap();
    });
    while writer.has_flush_work() {
        writer.flush_now(100).unwrap();
    }
    change(writer, &|write| {
        assert!(write.delete(PURGED).unwrap().is_some())
    });
    write_randomly(writer, rng, 20);
    purge(writer, usize::MAX);
    write_randomly(writer, rng, 150);
    purge(writer, 2);
    write_randomly(writer, rng, 30);
    assert!(writer.checkpoint_now().unwrap());
    disk.kill()
}

/// Opens a store as a server does, and returns all that its readable revisions contain.
fn contents(disk: &SimDisk) -> Result<Vec<String>, Error> {
    let (_writer, shared) = tree::open(std::sync::Arc::new(disk.clone()), FILE, options())?;
    let reader = shared.reader().unwrap();
    let tree = reader.pin();
    let meta = Meta::open(&tree, tree.user_data())?;
    mvcc::check(&tree, &meta)?;
    let (view, mut found) = (View::new(&tree, meta.horizon()), vec![format!("{meta:?}")]);
    for revision in [meta.compacted, meta.revision - 10, meta.revision] {
        view.scan_at(Interval::ALL, revision, &mut |item| {
            let value = crc32fast::hash(item.value()?.stored());
            found.push(format!(
                "{:?} {:?} {value}",
                str::from_utf8(item.key),
                item.latest
            ));
            Ok(true)
        })?;
    }
    assert_eq!(tree.get(TreeId::Key, PURGED)?, None);
    tree.scan(TreeId::State, Interval::ALL, &mut |_, _| true)?;
    Ok(found)
}

/// Returns a snapshot of the store, as `quoinctl data save` makes it.
fn saved(disk: &SimDisk) -> Result<Vec<u8>, Error> {
    let reader = tree::open_without_keys(disk, FILE)?.reader().unwrap();
    let (tree, mut bytes) = (reader.pin(), Vec::new());
    let meta = Meta::open(&tree, tree.user_data())?;
    let mut writer = SnapshotWriter::begin(&tree, &meta, 1, 1)?;
    while writer.remaining() > 0 {
        let view = View::new(&tree, meta.horizon());
        writer.step(&view, &meta, (1 << 20, 1000), &mut bytes)?;
    }
    Ok(bytes)
}

/// Returns a byte in each page that is in use, by the kind of the page.
fn bytes_by_kind(disk: &SimDisk) -> BTreeMap<&'static str, Vec<u64>> {
    let inspector = Inspector::open(disk, FILE).unwrap();
    let [meta, _] = inspector.metas();
    let MetaPage { roots, bitmap, .. } = meta.unwrap().unwrap();
    let mut kinds = BTreeMap::from([
        (
            "meta page",
            PageId::META.map(|id| id.offset() + 20).to_vec(),
        ),
        ("bitmap", vec![bitmap.id.offset() + 1]),
    ]);
    let names = ["key tree", "revision tree", "state tree", "journal"];
    for (name, Root { page, level, .. }) in names.into_iter().zip(roots) {
        assert!(level > 0, "the {name} has no branch");
        let (bytes, mut pages) = (kinds.entry(name).or_default(), vec![page.unwrap().id]);
        while let Some(id) = pages.pop() {
            bytes.push(id.offset() + PAGE_SIZE as u64 - 1);
            for cell in inspector.page(id).unwrap().cells {
                pages.extend(cell.child.map(|child| child.page.id));
                let blobs = cell.key_blob.into_iter().chain(cell.value_blob);
                bytes.extend(blobs.map(|blob| blob.end() - 1));
            }
        }
    }
    kinds
}

/// What it takes to get all data back.
#[derive(Debug, PartialEq, Eq)]
enum Cost {
    Nothing,
    Rebuild,
    Backup,
}

#[test]
fn one_damaged_page_costs_data_only_in_the_revision_tree_and_the_state_tree() {
    let sound = store();
    let (expected, backup) = (contents(&sound.kill()).unwrap(), saved(&sound).unwrap());
    for (kind, bytes) in bytes_by_kind(&sound) {
        for byte in bytes {
            let disk = sound.kill();
            disk.flip_bit(FILE, byte, 3);
            let (could_rebuild, copy) = (check_sources(&disk, FILE).is_ok(), saved(&disk).ok());
            let mut cost = Cost::Nothing;
            let found = contents(&disk).or_else(|_| {
                cost = Cost::Rebuild;
                rebuild(&disk, FILE, options()).and_then(|_| contents(&disk))
            });
            match found {
                Ok(found) => {
                    assert!(found == expected, "{kind} at byte {byte}");
                    assert!(copy == Some(backup.clone()), "{kind} at byte {byte}");
                    assert!(tree::check(&disk, FILE).unwrap().both_metas);
                }
                Err(_) => {
                    cost = Cost::Backup;
                    disk.flip_bit(FILE, byte, 3);
                    assert!(
                        contents(&disk).unwrap() == expected,
                        "a failed rebuild has effects"
                    );
                }
            }
            let promised = match kind {
                "meta page" | "bitmap" => Cost::Nothing,
                "key tree" | "journal" => Cost::Rebuild,
                _ => Cost::Backup,
            };
            assert_eq!(
                could_rebuild,
                promised != Cost::Backup,
                "{kind} at byte {byte}"
            );
            assert_eq!(cost, promised, "{kind} at byte {byte}");
        }
    }
}

#[test]
fn the_pages_of_the_key_tree_still_have_the_purged_key() {
    let disk = store();
    let inspector = Inspector::open(&disk, FILE).unwrap();
    let pages = bytes_by_kind(&disk).remove("key tree").unwrap().into_iter();
    let mut cells = pages.flat_map(|byte| {
        inspector
            .page(PageId::new(byte / PAGE_SIZE as u64))
            .unwrap()
            .cells
    });
    assert!(cells.any(|cell| cell.key == PURGED && cell.counted));
    assert!(
        !saved(&disk)
            .unwrap()
            .windows(PURGED.len())
            .any(|it| it == PURGED)
    );
}

#[test]
fn bad_sectors_in_all_derived_pages_at_once_are_rebuilt() {
    let sound = store();
    let expected = contents(&sound.kill()).unwrap();
    for errno in [libc::EIO, libc::ENODATA] {
        let (disk, mut kinds) = (sound.kill(), bytes_by_kind(&sound));
        kinds.get_mut("meta page").unwrap().pop();
        for kind in ["meta page", "bitmap", "key tree", "journal"] {
            for byte in &kinds[kind] {
                disk.fail_block(FILE, byte - byte % PAGE_SIZE as u64, errno);
            }
        }
        assert!(contents(&disk).is_err());
        rebuild(&disk, FILE, options()).unwrap();
        assert!(contents(&disk).unwrap() == expected);
    }
}

#[test]
fn a_power_cut_during_a_rebuild_leaves_the_old_state_or_the_new_one() {
    let sound = store();
    let (expected, kinds) = (contents(&sound.kill()).unwrap(), bytes_by_kind(&sound));
    let options = TreeOptions {
        dirty_bytes_max: 32 << 10,
        ..options()
    };
    for damaged in [&["journal"][..], &["journal", "bitmap"]] {
        let flip = |disk: &SimDisk| {
            damaged
                .iter()
                .for_each(|kind| disk.flip_bit(FILE, kinds[kind][0], 0));
        };
        for operation in 1.. {
            let disk = sound.kill();
            flip(&disk);
            disk.cut_at(operation);
            let is_done = rebuild(&disk, FILE, options.clone()).is_ok();
            for found in [disk.kill(), disk.crash()] {
                if contents(&found.kill()).is_err() {
                    assert!(!is_done, "the rebuild is not durable");
                    // Not even a page of the damaged trees has changed.
                    flip(&found);
                    tree::check(&found, FILE).unwrap();
                    flip(&found);
                    rebuild(&found, FILE, options.clone()).unwrap();
                }
                assert!(
                    contents(&found).unwrap() == expected,
                    "operation {operation}"
                );
                tree::check(&found, FILE).unwrap();
            }
            if is_done {
                assert!(operation > 10, "the rebuild was not interrupted");
                break;
            }
        }
    }
}

#[test]
fn a_rebuild_on_a_full_disk_uses_the_reserve_or_changes_nothing() {
    let disk = store();
    let expected = contents(&disk.kill()).unwrap();
    disk.set_capacity(disk.used_bytes());
    let without_reserve = TreeOptions {
        reserve_file_bytes: 0,
        ..options()
    };
    let refused = rebuild(&disk, FILE, without_reserve);
    assert!(
        matches!(refused, Err(Error::Tree(TreeError::NoSpace))),
        "{refused:?}"
    );
    assert!(contents(&disk.kill()).unwrap() == expected);
    disk.flip_bit(FILE, bytes_by_kind(&disk)["journal"][0], 0);
    rebuild(&disk, FILE, options()).unwrap();
    assert!(contents(&disk).unwrap() == expected);
}
