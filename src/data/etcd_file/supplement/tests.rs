//! A snapshot comes back from etcd's format with the same bytes.

use super::SupplementedFile;
use crate::etcd_file::write::{EtcdWriter, HEAD_BYTES};
use crate::etcd_file::{EtcdFile, FileError};
use quoin_state::auth::records::Record;
use quoin_state::auth::{AuthState, Permission, Role, User};
use quoin_storage::mvcc::lease::LeaseRecord;
use quoin_storage::mvcc::{Event, Meta, Revision};
use quoin_storage::snapshot::{SnapshotEncoder, SnapshotHeader, SnapshotRecord};
use sha2::{Digest as _, Sha256};

/// Returns a snapshot in quoin's format and in etcd's.
fn write(
    mut header: SnapshotHeader,
    records: &[SnapshotRecord<'_>],
    is_purged: bool,
) -> (Vec<u8>, Vec<u8>) {
    let mut encoded = Vec::new();
    for record in records {
        record.encode(&header, &mut encoded).unwrap();
        *match record {
            SnapshotRecord::Lease { .. } => &mut header.leases,
            SnapshotRecord::Alarm(_) => &mut header.alarms,
            SnapshotRecord::Auth { .. } => &mut header.auth_records,
            SnapshotRecord::Event(_) => &mut header.events,
        } += 1;
    }
    header.record_bytes = encoded.len() as u64;
    let (mut encoder, mut own) = (SnapshotEncoder::new(header), Vec::new());
    encoder.add_encoded(&encoded);
    encoder.write(true, &mut own).unwrap();
    let (mut writer, mut pages) = (EtcdWriter::new(&header).unwrap(), Vec::new());
    for record in records {
        writer.add(record, &mut pages).unwrap();
    }
    let mut etcds = Vec::new();
    writer.finish(is_purged, &mut pages).encode(&mut etcds);
    etcds.extend(pages);
    (own, etcds)
}

fn convert(file: Vec<u8>) -> Result<Vec<u8>, FileError> {
    let mut own = Vec::new();
    let file = SupplementedFile::from_bytes(file)?.expect("a supplement");
    file.convert(&mut own).map(|()| own)
}

fn header(format: u32, revision: i64, compacted: i64) -> SnapshotHeader {
    SnapshotHeader {
        format,
        revision,
        compacted,
        cluster_id: 11,
        member_id: 12,
        ..SnapshotHeader::default()
    }
}

fn lease(id: i64) -> SnapshotRecord<'static> {
    let record = LeaseRecord {
        ttl: 60,
        remaining: 42,
        granted_at: 7,
    };
    SnapshotRecord::Lease { id, record }
}

fn put<'a>(main: i64, key: &'a [u8], value: &'a [u8]) -> Event<'a> {
    Event {
        revision: Revision::first(main),
        tombstone: false,
        key,
        value: value.into(),
        create_revision: main,
        version: 1,
        lease: 0,
        prev: Revision::NONE,
    }
}

/// Returns a snapshot with each kind of record, and with fields that etcd's buckets lack.
fn example() -> (Vec<u8>, Vec<u8>) {
    let (mut header, mut meta) = (header(3, 1_000, 2), Meta::default());
    let auth = AuthState {
        is_enabled: false,
        revision: 9,
        bytes: 200,
    };
    auth.store(&mut meta);
    meta.extra[0] = 3;
    assert!(header.set_extra(&meta.extra));
    let role = Role {
        permissions: vec![Permission {
            kind: 7,
            key: b"a".to_vec(),
            range_end: Vec::new(),
        }],
        restricted_revision: 5,
    };
    let user = User {
        hash: b"hash".to_vec(),
        roles: vec!["r".to_owned()],
        password_revision: 3,
        restricted_revision: 4,
        ..User::default()
    };
    let (role, user) = (role.encode(), user.encode());
    let auth = |name, value| SnapshotRecord::Auth { name, value };
    let delete = Event {
        tombstone: true,
        create_revision: 0,
        version: 0,
        ..put(4, b"a", b"")
    };
    let records = [
        lease(1),
        lease(-1),
        SnapshotRecord::Alarm(b"\x01\0\0\0\0\0\0\0\x0c"),
        SnapshotRecord::Alarm(b"\x02\0\0\0\0\0\0\0\0"),
        SnapshotRecord::Alarm(b"\x02\0\0\0\0\0\0\0\x05"),
        auth(b"rr", &role),
        auth(b"uu", &user),
        SnapshotRecord::Event(put(2, b"a", b"1")),
        SnapshotRecord::Event(put(3, b"b", b"")),
        SnapshotRecord::Event(delete),
    ];
    write(header, &records, false)
}

/// Returns a file as releases up to 0.6.0 write it: its last page ends with zeros.
fn without_trailing_crc(mut file: Vec<u8>) -> Vec<u8> {
    *file.last_chunk_mut().unwrap() = [0; 4];
    let pages_crc = crc32fast::hash(&file[HEAD_BYTES..]);
    let fields = &mut file[2 * 4096 + 16..];
    fields[12..16].copy_from_slice(&pages_crc.to_le_bytes());
    let crc = crc32fast::hash(&fields[..152]);
    fields[152..156].copy_from_slice(&crc.to_le_bytes());
    file
}

#[test]
fn the_example_has_the_bytes_of_version_1() {
    let (own, etcds) = example();
    let fields = &etcds[2 * 4096 + 16..];
    assert_eq!(&fields[..12], b"quoinsup\x01\0\0\0");
    assert_eq!(fields[24..152], own[..128]);
    assert_eq!(fields[12..16], [0x1c, 0xdf, 0x44, 0x21]);
    assert!(convert(etcds.clone()).unwrap() == own);
    let etcds = without_trailing_crc(etcds);
    let sum = Sha256::digest(&etcds);
    let sum: String = sum.iter().map(|byte| format!("{byte:02x}")).collect();
    assert_eq!(
        sum,
        "b4e63a2aff6fe4e6c4b16af10d111d62928a6e8e1d817923a85e8b1be9e11adf"
    );
    let file = EtcdFile::from_bytes(etcds.clone()).unwrap();
    assert_eq!(file.summary().alarms, [(5, 2), (12, 1), (0, 2)]);
    assert!(convert(etcds).unwrap() == own);
}

#[test]
fn unusual_stores_come_back_whole() {
    let alarm = |member: u64| [&[1][..], &(member << 40).to_be_bytes()].concat();
    // More alarms than are accepted from etcd, and a key that is too long for bbolt.
    let (alarms, long) = ((0..100_000).map(alarm).collect::<Vec<_>>(), [7; 300_000]);
    let mut many: Vec<_> = (1..5_000).map(lease).collect();
    many.extend(alarms.iter().map(|name| SnapshotRecord::Alarm(name)));
    many.push(SnapshotRecord::Event(put(2, &long, &long)));
    for (header, records) in [
        (header(2, 1, -1), &[][..]),
        (header(2, 1, 0), &[]),
        (header(2, 9, 9), &[]),
        (header(1, 1, -1), &[lease(1)]),
        (header(2, 2, -1), &many),
    ] {
        for is_purged in [false, true] {
            let (own, etcds) = write(header, records, is_purged);
            assert!(convert(etcds).unwrap() == own, "{header:?}");
        }
    }
}

#[test]
fn damage_is_found_without_a_sha256() {
    let (own, etcds) = example();
    let described = (2 * 4096 + 16)..(2 * 4096 + 172);
    let heads = (0..3).flat_map(|page| page * 4096..page * 4096 + 200);
    for at in heads.chain((HEAD_BYTES..etcds.len()).step_by(509)) {
        let mut damaged = etcds.clone();
        damaged[at] ^= 1;
        match convert(damaged) {
            Ok(found) => assert!(
                found == own && at < HEAD_BYTES && !described.contains(&at),
                "byte {at}"
            ),
            Err(error) => assert!(matches!(error, FileError::Damaged { .. }), "{error}"),
        }
    }
}
