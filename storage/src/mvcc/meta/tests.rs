//! Tests of the meta record and its encoding.

use super::*;
use crate::tree::TreeWrite;
use crate::tree::model::ModelTree;

fn example() -> Meta {
    Meta {
        revision: 0x0102,
        compacted: 0x0101,
        purge: Revision {
            main: 0x55,
            sub: 0x66,
        },
        live_bytes: 0x1000,
        applied_index: 0x2000,
        applied_term: 7,
        conf_state: b"conf".to_vec(),
        extra: b"x".to_vec(),
    }
}

#[test]
fn golden_bytes() {
    let hex: String = example()
        .encode()
        .iter()
        .map(|b| format!("{b:02x}"))
        .collect();
    let expected = [
        "716e4d56", // magic
        "04000000", // format
        "636f6e66", // conf state
        "78",       // extra
        "0201000000000000",
        "0101000000000000",
        "550000000000000066000000",
        "0010000000000000",
        "0020000000000000",
        "0700000000000000",
        "c7ffffff04000000", // 57 bytes back, 4 bytes long
        "c3ffffff01000000", // 61 bytes back, 1 byte long
    ];
    assert_eq!(hex, expected.concat());
    assert!(Meta::default().encode().len() < 128);
}

#[test]
fn a_store_with_users_has_the_same_layout() {
    let meta = Meta {
        extra: b"xy".to_vec(),
        ..example()
    };
    let (user_data, without) = (meta.encode(), example().encode());
    assert_eq!(user_data[..14], *b"qnMV\x04\0\0\0confxy");
    assert_eq!(user_data[14..66], without[13..65]);
    assert_eq!(
        user_data[66..],
        *b"\xc6\xff\xff\xff\x04\0\0\0\xc2\xff\xff\xff\x02\0\0\0"
    );
    assert_eq!(Meta::decode(&user_data).unwrap(), meta);
    assert_eq!(Meta::extra_of(&user_data).unwrap(), b"xy");
}

#[test]
fn older_formats_are_read_and_determine_the_id_of_a_restored_cluster() {
    for (extra, oldest, newest) in [(&b"x"[..], 2, 4), (b"xy", 3, 4), (b"\x80", 5, 5)] {
        let meta = Meta {
            extra: extra.to_vec(),
            ..example()
        };
        let mut user_data = meta.encode();
        for format in 2..=5 {
            user_data[4] = format;
            let decoded = Meta::decode(&user_data);
            if format == oldest || format == newest {
                assert_eq!(decoded.unwrap(), meta);
            } else {
                assert!(matches!(decoded, Err(Error::Corrupt { .. })), "{format}");
            }
        }
        user_data[4] = oldest;
        assert_eq!(meta.encode_for_cluster_id(), user_data);
    }
}

#[test]
fn a_store_has_format_5_only_while_its_bump_is_due() {
    for (flags, with_bump) in [(&b""[..], &b"\x80"[..]), (b"\x01y", b"\x81y")] {
        let mut meta = Meta {
            extra: flags.to_vec(),
            ..example()
        };
        meta.set_bump_due(true);
        assert_eq!(meta.extra, with_bump);
        assert_eq!(meta.encode()[..8], *b"qnMV\x05\0\0\0");
        let mut decoded = Meta::decode(&meta.encode()).unwrap();
        assert!(decoded == meta && decoded.is_bump_due());
        decoded.set_bump_due(false);
        assert_eq!(decoded.encode()[..8], *b"qnMV\x04\0\0\0");
    }
}

#[test]
fn what_was_encoded_is_read_back() {
    for meta in [example(), Meta::default()] {
        assert_eq!(Meta::decode(&meta.encode()).unwrap(), meta);
        assert_eq!(Horizon::decode(&meta.encode()).unwrap(), meta.horizon());
    }
    assert_eq!(Meta::decode(b"").unwrap(), Meta::default());
    let full = Meta {
        conf_state: vec![1; CONF_STATE_MAX],
        extra: vec![2; EXTRA_MAX],
        ..Meta::default()
    };
    assert!(full.encode().len() <= 1024, "the tree keeps at most 1 KiB");
}

#[test]
fn another_format_is_refused_by_its_number() {
    let mut user_data = example().encode();
    for format in [1, 6] {
        user_data[4] = format;
        let errors = [
            Meta::decode(&user_data).unwrap_err(),
            Horizon::decode(&user_data).unwrap_err(),
        ];
        for error in errors {
            assert!(
                matches!(error, Error::UnknownFormat { version } if version == u32::from(format))
            );
        }
    }
}

#[test]
fn damage_is_refused_or_harmless() {
    let user_data = example().encode();
    for len in 1..user_data.len() {
        assert!(Meta::decode(&user_data[..len]).is_err());
    }
    for at in 0..user_data.len() {
        for flip in 1..=255 {
            let mut bad = user_data.clone();
            bad[at] ^= flip;
            let _ = Meta::decode(&bad);
        }
    }
}

#[test]
fn an_event_beyond_the_revision_is_damage() {
    let mut tree = ModelTree::new();
    tree.insert(
        TreeId::Revision,
        &Revision::first(0x0103).to_key(),
        &[b"x"],
        true,
    )
    .unwrap();
    let user_data = example().encode();
    assert!(matches!(
        Meta::open(&tree, &user_data),
        Err(Error::Corrupt { .. })
    ));
}
