//! Tests of the records' encoding.

use super::*;
use proptest::prelude::*;

fn numbers() -> impl Strategy<Value = i64> {
    (any::<i64>(), 0..64u32).prop_map(|(varint, shift)| varint >> shift)
}

/// Positions in history.
fn place() -> impl Strategy<Value = Revision> {
    let main = (1..i64::MAX, 0..63u32).prop_map(|(main, shift)| (main >> shift).max(1));
    (main, prop_oneof![Just(0), any::<u32>()]).prop_map(|(main, sub)| Revision { main, sub })
}

fn bytes() -> impl Strategy<Value = Vec<u8>> {
    prop::collection::vec(any::<u8>(), 0..300)
}

/// Three positions, the newest first; the older two may be [`Revision::NONE`].
fn places() -> impl Strategy<Value = [Revision; 3]> {
    let distinct = (place(), place(), place())
        .prop_filter("three places", |(a, b, c)| a != b && b != c && a != c);
    (distinct, 0..3usize, any::<bool>()).prop_map(|((a, b, c), none, same)| {
        let mut places = [a, b, c];
        places.sort();
        places.reverse();
        places[3 - none..].fill(Revision::NONE);
        if same {
            places[2] = places[1];
        }
        places
    })
}

fn event_fields() -> impl Strategy<Value = (Revision, EventFields)> {
    let told = (numbers(), numbers(), numbers(), 0..400u32);
    (places(), told, any::<bool>()).prop_map(|([at, prev, jump], told, tombstone)| {
        let (create, version, lease, len) = told;
        let (create, version, lease) = if tombstone {
            (0, 0, 0)
        } else {
            (create, version, lease)
        };
        let fields = EventFields {
            create,
            version,
            lease,
            prev,
            jump,
            prev_value_len: if prev.is_none() { 0 } else { len },
            tombstone,
        };
        (at, fields)
    })
}

/// Returns the digits of a valid history.
fn history(roots: Vec<Revision>, ranks: Vec<u8>) -> Vec<Digit> {
    let (mut roots, mut ranks) = (roots, ranks);
    roots.sort_by(|a, b| b.cmp(a));
    ranks.sort();
    let mut trees: Vec<Digit> = Vec::new();
    for (&root, &rank) in roots.iter().zip(&ranks) {
        let grows = trees
            .last()
            .is_none_or(|last| last.root > root && last.rank < rank);
        if grows || trees.len() == 1 && trees[0].root > root {
            trees.push(Digit { root, rank });
        }
    }
    trees
}

fn digits_of(trees: &[Digit]) -> Digits {
    let mut stored = FixedBuf::<LATEST_MAX>::new();
    for pair in trees.windows(2) {
        pair[1].encode_after(pair[0], &mut stored);
    }
    let mut digits = Digits::new();
    digits.decode(trees[0], stored.as_slice()).unwrap();
    digits
}

/// Decodes a whole entry.
fn read_entry(bytes: &[u8]) -> Result<(LatestFields, Digits), Error> {
    let view = LatestView::decode(b"", bytes)?;
    let mut digits = Digits::new();
    view.read_digits(b"", &mut digits)?;
    Ok((view.fields, digits))
}

fn encoded(fields: LatestFields, digits: &Digits) -> FixedBuf<LATEST_MAX> {
    let mut entry = FixedBuf::new();
    fields.encode(digits, &mut entry);
    entry
}

proptest! {
    #[test]
    fn an_event_is_read_back_and_has_one_form(
        (at, fields) in event_fields(),
        (key, value) in (bytes(), bytes()),
    ) {
        let head = fields.head(at, key.len(), Value::from(&value));
        let record = [head.as_slice(), &key, &value].concat();
        let view = EventView::decode(at, &record).unwrap();
        prop_assert_eq!(view, EventView { fields, key: &key, value: Value::from(&value) });
    }

    #[test]
    fn an_entry_is_read_back_and_has_one_form(
        (create, version, lease, value_len) in (numbers(), numbers(), numbers(), any::<u32>()),
        tombstone: bool,
        trees in prop::collection::vec((place(), 0..=62u8), 1..=DIGITS_MAX),
    ) {
        let (roots, ranks) = trees.into_iter().unzip();
        let trees = history(roots, ranks);
        let digits = digits_of(&trees);
        let latest = trees[0].root;
        let (create, version, lease, value_len) = if tombstone {
            (0, 0, 0, 0)
        } else {
            (create, version, lease, value_len)
        };
        let fields = LatestFields { latest, create, version, lease, value_len, tombstone };
        let entry = encoded(fields, &digits);
        let (read, digits) = read_entry(entry.as_slice()).unwrap();
        prop_assert_eq!((read, digits.all()), (fields, &trees[..]));
    }

    #[test]
    fn what_can_be_read_is_what_is_written(at in place(), mut bytes in bytes(), flags: u8) {
        if let Some(first) = bytes.first_mut() {
            *first = flags;
        }
        if let Ok(view) = EventView::decode(at, &bytes) {
            let head = view.fields.head(at, view.key.len(), view.value);
            prop_assert_eq!([head.as_slice(), view.key, view.value.stored()].concat(), bytes);
        } else if let Ok((fields, digits)) = read_entry(&bytes) {
            let entry = encoded(fields, &digits);
            prop_assert_eq!(entry.as_slice(), &bytes[..]);
        }
    }
}

fn example() -> (Revision, EventFields) {
    let fields = EventFields {
        create: 700,
        version: 3,
        lease: 9,
        prev: Revision { main: 999, sub: 1 },
        jump: Revision::first(700),
        prev_value_len: 4,
        tombstone: false,
    };
    (Revision::first(1000), fields)
}

fn example_entry() -> (LatestFields, Digits) {
    let latest = LatestFields {
        latest: Revision::first(1000),
        create: 700,
        version: 3,
        lease: 9,
        value_len: 5,
        tombstone: false,
    };
    let trees = [(1000, 0, 0), (999, 1, 0), (700, 0, 2)];
    let trees = trees.map(|(main, sub, rank)| Digit {
        root: Revision { main, sub },
        rank,
    });
    (latest, digits_of(&trees))
}

/// A frame of 2000 bytes with one block, which repeats the byte 7, and its trailer.
const FRAME: &[u8] =
    b"\x28\xb5\x2f\xfd\x60\xd0\x06\x83\x3e\x00\x07\x44\x76\x12\x51\xbd\x64\x8e\x2e";

#[test]
fn golden_bytes_of_a_compressed_value() {
    let (at, fields) = example();
    let value = Value::of_frame(FRAME).unwrap();
    let plain = fields.head(at, 3, (&[7; 2000]).into());
    let head = fields.head(at, 3, value);
    assert_eq!(head.as_slice(), [&[3], plain.as_slice()].concat());
    let record = [head.as_slice(), b"key", FRAME].concat();
    let view = EventView::decode(at, &record).unwrap();
    assert_eq!(
        (view.fields, view.latest_fields(at).value_len),
        (fields, 2000)
    );
    assert_eq!(*view.value.decompress(view.key).unwrap(), [7; 2000]);
    assert_eq!(view.value.known_crc(), Some(crc32c::crc32c(&[7; 2000])));
    assert!(EventView::decode(at, &[head.as_slice(), b"key", b"no frame"].concat()).is_err());
}

/// docs/reference/formats.md explains these bytes.
#[test]
fn golden_bytes() {
    let (at, fields) = example();
    let head = fields.head(at, 3, b"value".into());
    let expected = [
        0x4e, // lease, a previous change with a number in its transaction, a jump
        3,    // key length
        0xac, 2, // created 300 revisions before
        3, // version
        9, // lease
        1, 1, // previous change: 1 revision before, change 1
        0xab, 2, // jump: 299 before that
        4, // its value's length
    ];
    assert_eq!(head.as_slice(), expected);
    let (latest, digits) = example_entry();
    let expected = [
        0x02, // lease
        0xe8, 7, // revision 1000
        0xac, 2, // created 300 revisions before
        3, // version
        5, // value length
        9, // lease
        0x01, 1, 1, // a tree of the same rank: 1 revision before, change 1
        0x04, 0xab, 2, // a tree of a rank higher by 2: 299 before that
    ];
    assert_eq!(encoded(latest, &digits).as_slice(), expected);
}

#[test]
fn an_overwrite_after_a_compaction_takes_a_dozen_bytes() {
    let at = Revision::first(5_000_000);
    let fields = EventFields {
        create: 4_000_000,
        version: 1000,
        lease: 0,
        prev: Revision::first(4_900_000),
        jump: Revision::NONE,
        prev_value_len: 256,
        tombstone: false,
    };
    assert!(fields.head(at, 24, (&[0; 256]).into()).as_slice().len() <= 12);
}

#[test]
fn every_flipped_byte_of_a_record_decodes_or_is_refused() {
    let (at, fields) = example();
    let event = [
        fields.head(at, 3, b"value".into()).as_slice(),
        b"key",
        b"value",
    ]
    .concat();
    let (latest, digits) = example_entry();
    let entry = encoded(latest, &digits).as_slice().to_vec();
    for (record, is_event) in [(event, true), (entry, false)] {
        for at_byte in 0..record.len() {
            for flip in 1..=255 {
                let mut bad = record.clone();
                bad[at_byte] ^= flip;
                if is_event {
                    let _ = EventView::decode(at, &bad);
                } else {
                    let _ = read_entry(&bad);
                }
            }
        }
    }
    let head = fields.head(at, 3, b"value".into()).as_slice().len() + 3;
    let event = [
        fields.head(at, 3, b"value".into()).as_slice(),
        b"key",
        b"value",
    ]
    .concat();
    for len in 0..head {
        assert!(EventView::decode(at, &event[..len]).is_err());
    }
    for len in 0..8 {
        let entry = encoded(latest, &digits);
        assert!(LatestView::decode(b"", &entry.as_slice()[..len]).is_err());
    }
}

#[test]
fn digits_that_are_out_of_order_are_refused() {
    let (latest, digits) = example_entry();
    let entry = encoded(latest, &digits);
    let with = |digit: &[u8]| read_entry(&[entry.as_slice(), digit].concat());
    assert!(with(&[0x02, 1]).is_ok());
    // The rank does not grow, or grows too much; the root is not older, or lies before all history;
    // the digit is incomplete.
    let wrong: [&[u8]; 5] = [
        &[0x00, 1],
        &[0x7a, 1],
        &[0x02, 0],
        &[0x02, 0xbc, 5],
        &[0x02],
    ];
    for digit in wrong {
        assert!(with(digit).is_err(), "{digit:?}");
    }
}

#[test]
fn an_event_that_leads_to_itself_or_before_history_is_refused() {
    let (at, fields) = example();
    let record = [
        fields.head(at, 3, b"value".into()).as_slice(),
        b"key",
        b"value",
    ]
    .concat();
    assert!(EventView::decode(Revision::first(1), &record).is_err());
    let at = Revision { main: 1000, sub: 1 };
    let fields = EventFields {
        prev: Revision::first(1000),
        ..fields
    };
    let record = [
        fields.head(at, 3, b"value".into()).as_slice(),
        b"key",
        b"value",
    ]
    .concat();
    assert!(EventView::decode(at, &record).is_ok());
    assert!(EventView::decode(Revision::first(1000), &record).is_err());
}
