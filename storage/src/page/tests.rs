//! Tests of the exact formats, and of decoding malicious bytes.

use super::*;
use crate::disk::sim::Rng;

fn sample_leaf() -> Box<PageBytes> {
    let mut bytes = Box::new([0; PAGE_SIZE]);
    let page = page_mut(&mut bytes);
    page.init(PageId::new(7), 0x0102, 0);
    let mut cell = CellBuf::default();
    assert!(page.insert(
        0,
        cell.leaf(
            StoredKey::new(b"b", None),
            StoredValue::Inline(&[b"two"]),
            true
        )
    ));
    assert!(page.insert(
        0,
        cell.leaf(
            StoredKey::new(b"a", None),
            StoredValue::Inline(&[b"on", b"e"]),
            false
        )
    ));
    let blob = Blob {
        id: PageId::new(0x99),
        offset: 0x123,
        crc: 0xaabb_ccdd,
        len: 2000,
    };
    assert!(page.insert(
        2,
        cell.leaf(StoredKey::new(b"c", None), StoredValue::Blob(blob), true)
    ));
    bytes
}

fn sample_branch() -> Box<PageBytes> {
    let mut bytes = Box::new([0; PAGE_SIZE]);
    let page = page_mut(&mut bytes);
    page.init(PageId::new(8), 3, 1);
    let mut cell = CellBuf::default();
    let child = |id| Child {
        page: PagePointer::committed(PageId::new(id), 0x1122_3344),
        counted: 5,
    };
    assert!(page.insert(0, cell.branch(StoredKey::new(b"", None), child(2))));
    let key = [b'k'; 600];
    let blob = Blob {
        id: PageId::new(0x55),
        offset: 0,
        crc: 0x0506_0708,
        len: 600,
    };
    assert!(page.insert(1, cell.branch(StoredKey::new(&key, Some(blob)), child(3))));
    bytes
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

#[test]
fn golden_leaf() {
    let bytes = sample_leaf();
    assert_eq!(
        hex(&bytes[..30]),
        concat!(
            "4c",
            "00",
            "0300",
            "d80f",
            "0000",
            "0700000000000000",
            "0201000000000000",
            "ee0f",
            "f70f",
            "d80f"
        )
    );
    assert_eq!(
        hex(&bytes[0xfd8..]),
        concat!(
            "05",
            "0100",
            "1000",
            "63",
            "9900000000001809",
            "ddccbbaa",
            "d0070000",
            "00",
            "0100",
            "0300",
            "61",
            "6f6e65",
            "01",
            "0100",
            "0300",
            "62",
            "74776f"
        )
    );
    assert!(bytes[30..0xfd8].iter().all(|&byte| byte == 0));
    verify(&bytes, PageId::new(7)).expect("well formed");
}

#[test]
fn golden_branch() {
    let bytes = sample_branch();
    assert_eq!(
        hex(&bytes[..28]),
        concat!(
            "42",
            "01",
            "0200",
            "820f",
            "0000",
            "0800000000000000",
            "0300000000000000",
            "e90f",
            "820f"
        )
    );
    let long = format!(
        "{}{}{}{}{}{}{}{}{}",
        "02",
        "5000",
        "0300000000000000",
        "44332211",
        "0500000000000000",
        "5500000000000000",
        "08070605",
        "58020000",
        "6b".repeat(64)
    );
    let first = concat!(
        "00",
        "0000",
        "0200000000000000",
        "44332211",
        "0500000000000000"
    );
    assert_eq!(hex(&bytes[0xf82..]), format!("{long}{first}"));
    verify(&bytes, PageId::new(8)).expect("well formed");
}

fn sample_meta() -> MetaPage {
    MetaPage {
        generation: 3,
        txn: 4,
        end: PageId::new(5),
        live: 2,
        roots: [
            Root {
                page: Some(PagePointer::committed(PageId::FIRST, 0x0102_0304)),
                level: 1,
                counted: 9,
            },
            Root::default(),
            Root::default(),
            Root::default(),
        ],
        bitmap: Blob {
            id: PageId::new(4),
            offset: 0,
            crc: 0x0a0b_0c0d,
            len: 1,
        },
        user_data: b"user".to_vec(),
        journal: JournalHead::default(),
    }
}

#[test]
fn golden_meta() {
    let bytes = sample_meta().encode();
    assert_eq!(
        hex(&bytes[..144]),
        [
            "71756f696e747201",
            "02000000",
            "00100000",
            "0300000000000000",
            "0400000000000000",
            "0500000000000000",
            "0200000000000000",
            "0200000000000000",
            "04030201",
            "01000000",
            "0900000000000000",
            &"00".repeat(48),
            "0400000000000000",
            "0d0c0b0a",
            "01000000",
            "04000000",
            "75736572"
        ]
        .concat()
    );
    assert!(bytes[144..4092].iter().all(|&byte| byte == 0));
    let crc = crc32fast::hash(&bytes[..4092]);
    assert_eq!(bytes[4092..], crc.to_le_bytes());
    assert_eq!(MetaPage::decode(&bytes), Ok(sample_meta()));
}

#[test]
fn golden_meta_with_a_journal() {
    let mut meta = sample_meta();
    meta.roots[3] = meta.roots[0];
    meta.journal = JournalHead {
        start: 5,
        pass_start: 6,
        end: 7,
        pass: 8,
        next_key: b"key".to_vec(),
        tail: b"tail".to_vec(),
        has_long_records: false,
    };
    let bytes = meta.encode();
    assert_eq!(bytes[8..12], [3, 0, 0, 0]);
    assert_eq!(bytes[12..1164], sample_meta().encode()[12..1164]);
    let journal = [
        "020000000000000004030201010000000900000000000000",
        "050000000000000006000000000000000700000000000000",
        "08",
        "036b6579",
        &"00".repeat(252),
        "04007461696c",
        &"00".repeat(2617),
    ];
    assert_eq!(hex(&bytes[1164..4092]), journal.concat());
    assert_eq!(MetaPage::decode(&bytes), Ok(meta));
}

#[test]
fn golden_meta_with_long_keys_in_the_journal() {
    let mut meta = sample_meta();
    meta.journal = JournalHead {
        next_key: [&[b'k'; 255][..], b"ey"].concat(),
        tail: b"tail".to_vec(),
        has_long_records: true,
        ..JournalHead::default()
    };
    let bytes = meta.encode();
    assert_eq!(bytes[8..12], [4, 0, 0, 0]);
    let keys_and_tail = [
        "ff",
        &"6b".repeat(255),
        "04007461696c",
        &"00".repeat(996),
        "02006579",
        &"00".repeat(1617),
    ];
    assert_eq!(hex(&bytes[1213..4092]), keys_and_tail.concat());
    assert_eq!(MetaPage::decode(&bytes), Ok(meta));
}

#[test]
fn damaged_metas_are_told_apart() {
    let good = sample_meta().encode();
    for at in (0..PAGE_SIZE).step_by(if cfg!(miri) { 411 } else { 1 }) {
        let mut bytes = *good;
        bytes[at] ^= 0x10;
        let fault = MetaPage::decode(&bytes).expect_err("damaged");
        let foreign = at < 8;
        assert_eq!(
            fault == MetaPageError::Foreign,
            foreign,
            "byte {at}: {fault}"
        );
    }
    for version in 0..6 {
        let mut other = *good;
        other[8] = version;
        let crc = crc32fast::hash(&other[..4092]);
        other[4092..].copy_from_slice(&crc.to_le_bytes());
        let decoded = MetaPage::decode(&other);
        match version {
            1..=3 => assert_eq!(decoded, Ok(sample_meta())),
            4 => assert!(decoded.is_ok_and(|meta| meta.journal.has_long_records)),
            _ => assert_eq!(decoded, Err(MetaPageError::Version(version.into()))),
        }
    }
}

/// Changes random bytes of valid pages. Each result is either refused, or every method can read it
/// without leaving the page.
#[test]
fn mutated_pages_never_lead_outside() {
    let mut rng = Rng::new(1);
    let mut next = || rng.next_u64() as usize;
    let rounds = if cfg!(miri) { 2 } else { 40_000 };
    for sample in [sample_leaf(), sample_branch(), sample_meta().encode()] {
        for _ in 0..rounds {
            let mut bytes = *sample;
            for _ in 0..1 + next() % 3 {
                // The header and the slots are at the start of a page, and the cells at its end.
                let at = match next() % 2 {
                    0 => next() % 40,
                    _ => PAGE_SIZE - 1 - next() % 130,
                };
                bytes[at] = match next() % 3 {
                    0 => bytes[at] ^ (1 << (next() % 8)),
                    1 => [0, 1, 0x7f, 0x80, 0xff][next() % 5],
                    _ => next() as u8,
                };
            }
            fuzz_page(&bytes);
        }
    }
    for len in [0, 1, 24, 4095] {
        fuzz_page(&vec![0xff; len]);
    }
}

/// A search finds the same result for any correct bounds of the page.
#[test]
fn guesses_find_what_halving_finds() {
    let mut rng = Rng::new(1);
    let mut next = |below| rng.below(below);
    for round in 0..if cfg!(miri) { 3 } else { 300 } {
        // The keys are spread evenly, close together, or equal except for their last bytes.
        let width = [1 << 31, 40, 3][round % 3];
        let prefix = vec![b'p'; next(12) as usize];
        let mut keys: Vec<Vec<u8>> = (0..2 + next(60))
            .map(|_| {
                let mut key = prefix.clone();
                key.extend((0..next(4)).map(|_| next(width) as u8));
                key.extend((next(width) as u32).to_be_bytes());
                key
            })
            .collect();
        keys.sort();
        keys.dedup();
        let mut bytes = [0; PAGE_SIZE];
        let page = page_mut(&mut bytes);
        page.init(PageId::new(2), 1, 1);
        let mut cell = CellBuf::default();
        let child = Child {
            page: PagePointer::committed(PageId::new(3), 0),
            counted: 0,
        };
        for (at, key) in keys.iter().enumerate() {
            // The first cell of a branch has no key: the parent stores the lower bound.
            let key = if at == 0 { &[][..] } else { key };
            assert!(page.insert(at, cell.branch(StoredKey::new(key, None), child)));
        }
        let mut end = keys.last().unwrap().clone();
        end.push(0xff);
        // A parent with the page as its middle child.
        let mut parent = [0; PAGE_SIZE];
        let parent = page_mut(&mut parent);
        parent.init(PageId::new(4), 1, 2);
        for (at, key) in [&[][..], &keys[0], &end].into_iter().enumerate() {
            assert!(parent.insert(at, cell.branch(StoredKey::new(key, None), child)));
        }
        let key_bounds = parent.key_bounds(1, KeyBounds::default());
        let load = |_: Blob| Err::<&[u8], ()>(());
        for key in &keys {
            for key in [key.clone(), [key.as_slice(), &[0]].concat()] {
                let plain = page.find_child(&key, KeyBounds::default(), &load).unwrap();
                assert_eq!(page.find_child(&key, key_bounds, &load).unwrap(), plain);
                assert_eq!(plain, keys.partition_point(|k| *k <= key) - 1);
            }
        }
    }
}

/// Returns a key of zeros and ones after a part of one prefix, so that many keys are equal in eight
/// bytes, or differ only in their lengths.
fn similar_key(rng: &mut Rng, prefix_len: usize) -> Vec<u8> {
    let mut key = vec![1; prefix_len];
    key.extend((0..rng.below(12)).map(|_| u8::from(rng.below(4) == 0)));
    if rng.below(20) == 0 {
        key.resize(KEY_INLINE_MAX + 1, 0);
        key.push(rng.below(2) as u8);
    }
    key
}

#[test]
fn bisection_finds_what_a_search_of_the_sorted_keys_finds() {
    let mut rng = Rng::new(2);
    for _ in 0..if cfg!(miri) { 3 } else { 1000 } {
        let prefix_len = rng.below(30) as usize;
        let mut keys: Vec<_> = (0..rng.below(36))
            .map(|_| similar_key(&mut rng, prefix_len))
            .collect();
        keys.sort();
        keys.dedup();
        let (mut leaf, mut branch) = ([0; PAGE_SIZE], [0; PAGE_SIZE]);
        let (leaf, branch) = (page_mut(&mut leaf), page_mut(&mut branch));
        leaf.init(PageId::new(2), 1, 0);
        branch.init(PageId::new(3), 1, 1);
        let mut cell = CellBuf::default();
        let page = PagePointer::committed(leaf.id(), 0);
        let child = Child { page, counted: 0 };
        assert!(branch.insert(0, cell.branch(StoredKey::new(b"", None), child)));
        for (at, key) in keys.iter().enumerate() {
            let blob = (key.len() > KEY_INLINE_MAX).then_some(Blob {
                id: PageId::new(at as u64),
                ..Blob::default()
            });
            let key = StoredKey::new(key, blob);
            assert!(leaf.insert(at, cell.leaf(key, StoredValue::Inline(&[&[0xff]]), true)));
            assert!(branch.insert(at + 1, cell.branch(key, child)));
        }
        let load = |blob: Blob| Ok::<&[u8], ()>(&keys[blob.id.number() as usize]);
        let others = (0..prefix_len + 3).map(|len| similar_key(&mut rng, len));
        for key in others.chain(keys.clone()) {
            assert_eq!(leaf.bisect(&key, &load), Ok(keys.binary_search(&key)));
            let child = keys.partition_point(|stored| *stored <= key);
            assert_eq!(branch.bisect_child(&key, &load), Ok(child));
        }
    }
}
