//! Flips a bit in each byte of a small tree file in turn: the damage is reported, or has no effect.

use crate::support::*;
use quoin_storage::disk::sim::SimDisk;
use quoin_storage::page::PageId;
use quoin_storage::tree::{Inspector, TreeError, TreeOptions, TreeWrite, check};

/// Options with a small address space, because the file is opened tens of thousands of times.
fn few() -> TreeOptions {
    TreeOptions {
        address_space_bytes: 1 << 22,
        reserve_file_bytes: 0,
        ..options()
    }
}

/// Returns a file with three checkpoints, and the state of the last one.
fn small_file() -> (Vec<u8>, Model) {
    let disk = SimDisk::new(7);
    let mut rng = seeded(7);
    let shape = Shape {
        keys: 30,
        long_keys: false,
        large_values: false,
        removes: 20,
    };
    let (mut writer, _shared) = open_at(&disk, few()).expect("a new file");
    let mut model = Model::default();
    for round in 0..3u8 {
        let mut txn = writer.begin();
        for _ in 0..12 {
            step(&mut txn, &mut model, &shape, &mut rng).expect("a step");
        }
        txn.insert(IDS[0], &[b'k'; 600], &[&[round; 5000]], true)
            .expect("a step");
        model.maps[0].insert(vec![b'k'; 600], (vec![round; 5000], true));
        model.user_data = vec![round; 40];
        txn.commit(&model.user_data);
        writer.checkpoint_now().expect("a checkpoint");
    }
    (disk.bytes(NAME).expect("the file"), model)
}

#[test]
fn every_byte_flipped() {
    let (bytes, newest) = small_file();
    let mut named = 0;
    let mut unseen = 0;
    let stride = if cfg!(miri) { 40_009 } else { 1 };
    for at in (0..bytes.len()).step_by(stride) {
        let mut damaged = bytes.clone();
        damaged[at] ^= 1 << (at % 8);
        let disk = SimDisk::new(1);
        disk.set_bytes(NAME, damaged);
        let page = PageId::new((at / 4096) as u64);
        match read_all(&disk, &newest) {
            Ok(()) => unseen += 1,
            Err(TreeError::Corrupt { page: found, .. }) => {
                assert!(
                    page >= PageId::FIRST,
                    "byte {at}: the other meta page says the same"
                );
                // The error names the damaged page, or the first page of its blob.
                assert!(
                    found <= page && page < found.plus(16),
                    "byte {at}: page {found}"
                );
                named += 1;
            }
            Err(e) => panic!("byte {at}: {e}"),
        }
        if at % 8 == 0
            && let Err(e) = check(&disk, NAME)
        {
            assert!(matches!(e, TreeError::Corrupt { .. }), "byte {at}: {e}");
        }
    }
    println!("{named} named, {unseen} without effect, of {}", bytes.len());
    assert!(named > unseen / 4);
}

/// Opens the file and reads everything.
fn read_all(disk: &SimDisk, newest: &Model) -> Result<(), TreeError> {
    let (_writer, shared) = open_at(disk, few())?;
    let reader = shared.reader().expect("a slot");
    let snapshot = reader.pin();
    compare_snapshot(&snapshot, newest)
}

#[test]
fn a_file_cut_short_is_refused() {
    let (bytes, newest) = small_file();
    for pages in 0..bytes.len() / 4096 {
        let disk = SimDisk::new(1);
        disk.set_bytes(NAME, bytes[..pages * 4096].to_vec());
        let error = read_all(&disk, &newest).expect_err("pages are missing");
        assert!(matches!(error, TreeError::Corrupt { .. }), "{error}");
    }
}

#[test]
fn the_inspector_shows_every_page() {
    let (bytes, newest) = small_file();
    let disk = SimDisk::new(1);
    disk.set_bytes(NAME, bytes.clone());
    let inspector = Inspector::open(&disk, NAME).expect("the file");
    let pages = bytes.len() as u64 / 4096;
    assert_eq!(inspector.pages(), pages);
    let metas = inspector
        .metas()
        .map(|meta| meta.expect("inside").expect("valid"));
    let meta = metas
        .iter()
        .max_by_key(|meta| meta.generation)
        .expect("two");
    assert_eq!(meta.user_data, newest.user_data);
    let pointer = meta.roots[0].page.expect("keys");
    let root = inspector.page(pointer.id).expect("inside");
    assert_eq!((root.fault, Some(root.crc)), (None, pointer.crc));
    assert!(
        root.to_string()
            .starts_with(&format!("page {}: crc", root.id))
    );
    for number in 0..pages {
        let dump = inspector.page(PageId::new(number)).expect("inside");
        assert!(!dump.to_string().is_empty());
    }
    assert!(inspector.page(PageId::new(pages)).is_none());
}
