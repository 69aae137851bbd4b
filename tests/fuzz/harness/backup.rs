//! Compressed backups. An input is either a file, or a header and records, to which the harness adds
//! the checksums and the compression.

use quoin_state::apply::{RestorePurpose, finish_restore, restore_batch};
use quoin_state::auth::records::{Record, cost};
use quoin_state::auth::{AuthState, Permission, Role, User};
use quoin_storage::mvcc::lease::LeaseRecord;
use quoin_storage::mvcc::{CompressedValue, Event, Meta, Revision, Value};
use quoin_storage::snapshot::{
    Decompressing, FORMAT, FORMAT_AS_STORED, FORMAT_UNPADDED, FORMAT_WITH_USERS, HEADER_BYTES,
    Opening, SnapshotEncoder, SnapshotHeader, SnapshotReader, SnapshotRecord, compress_part,
    stated_file_bytes,
};
use quoin_storage::tree::model::ModelTree;

/// Returns a store with a lease, an alarm, puts and a delete, in three formats, and as both kinds of input.
pub fn seeds() -> Vec<Vec<u8>> {
    let compressed = CompressedValue::of(&[7; 1100]).unwrap();
    let put = Event {
        revision: Revision::first(2),
        tombstone: false,
        key: b"key",
        value: b"value".into(),
        create_revision: 2,
        version: 1,
        lease: 5,
        prev: Revision::NONE,
    };
    let records = [
        SnapshotRecord::Lease {
            id: 5,
            record: LeaseRecord {
                ttl: 60,
                remaining: 0,
                granted_at: 1,
            },
        },
        SnapshotRecord::Alarm(&[1, 0, 0, 0, 0, 0, 0, 0, 2]),
        SnapshotRecord::Event(put),
        SnapshotRecord::Event(Event {
            revision: Revision::first(3),
            value: compressed.value(),
            version: 2,
            ..put
        }),
        SnapshotRecord::Event(Event {
            revision: Revision::first(4),
            tombstone: true,
            value: Value::default(),
            create_revision: 0,
            version: 0,
            lease: 0,
            ..put
        }),
    ];
    let mut seeds = vec![seed_with_users()];
    for format in [FORMAT, FORMAT_AS_STORED] {
        let mut header = SnapshotHeader {
            format,
            revision: 4,
            compacted: -1,
            events: 3,
            leases: 1,
            alarms: 1,
            ..SnapshotHeader::default()
        };
        // The flag of the alarm.
        assert!(header.set_extra(&[1]));
        let mut input = header.encode().to_vec();
        for record in &records {
            record.encode(&header, &mut input).unwrap();
        }
        if format == FORMAT {
            header.record_bytes = (input.len() - HEADER_BYTES) as u64;
            seeds.push(unpadded_file(header, &records));
        }
        seeds.push(sealed(&input).unwrap());
        seeds.push(input);
    }
    seeds
}

fn seed_with_users() -> Vec<u8> {
    let permission = Permission {
        kind: Permission::READ,
        key: b"a".into(),
        range_end: b"b".into(),
    };
    let role = Role {
        permissions: vec![permission],
        ..Role::default()
    };
    let user = User {
        roles: vec!["reader".into()],
        ..User::default()
    };
    let records = [
        (Role::key("reader"), role.encode()),
        (User::key("app"), user.encode()),
    ];
    let bytes = records
        .iter()
        .map(|(name, value)| cost(name, value) as u32)
        .sum();
    let mut meta = Meta::default();
    AuthState {
        is_enabled: false,
        revision: 5,
        bytes,
    }
    .store(&mut meta);
    let mut header = SnapshotHeader {
        format: FORMAT_WITH_USERS,
        revision: 1,
        compacted: -1,
        auth_records: 2,
        ..SnapshotHeader::default()
    };
    assert!(header.set_extra(&meta.extra));
    let mut input = header.encode().to_vec();
    for (name, value) in &records {
        SnapshotRecord::Auth { name, value }
            .encode(&header, &mut input)
            .unwrap();
    }
    input
}

/// Checks that `check` accepts every backup that can be restored, unless a frame holds the wrong value.
pub fn run(input: &[u8]) -> bool {
    let file = sealed(input).unwrap_or_else(|| input.to_vec());
    stated_file_bytes(&file);
    let checked = restore(&file, RestorePurpose::Check);
    let restored = restore(
        &file,
        RestorePurpose::NewCluster {
            compress_values: true,
        },
    );
    assert!(checked.is_some() || restored.is_none() || has_wrong_frame(&file));
    restored.is_some()
}

/// Returns whether a backup that can be restored has a value that only decompressing shows to be wrong.
fn has_wrong_frame(file: &[u8]) -> bool {
    let mut reader = SnapshotReader::open(Decompressing::new(file).unwrap()).unwrap();
    while let Some(record) = reader.next_record().unwrap() {
        if let SnapshotRecord::Event(event) = record
            && event.value.check_contents(event.key).is_err()
        {
            return true;
        }
    }
    false
}

/// Returns the file with this header and these records; `None` if the input has no valid header.
fn sealed(input: &[u8]) -> Option<Vec<u8>> {
    let (header, records) = input.split_first_chunk::<HEADER_BYTES>()?;
    let mut header = *header;
    let (covered, crc) = header.split_last_chunk_mut()?;
    *crc = crc32fast::hash(covered).to_le_bytes();
    let header = SnapshotHeader {
        record_bytes: records.len() as u64,
        ..SnapshotHeader::decode(&header).ok()?
    };
    let mut encoder = SnapshotEncoder::new(header);
    encoder.add_encoded(records);
    let mut plain = Vec::new();
    encoder.write(true, &mut plain).unwrap();
    Some(compressed_file(header, &plain))
}

fn compressed_file(header: SnapshotHeader, plain: &[u8]) -> Vec<u8> {
    let frame = compress_part(&plain[HEADER_BYTES..]).unwrap();
    let mut opening = Opening::new(header);
    opening.add_frame(&frame);
    [opening.encode().unwrap(), frame].concat()
}

/// Returns the file of format 5 with these records, which have the length that `header` states.
fn unpadded_file(header: SnapshotHeader, records: &[SnapshotRecord<'_>]) -> Vec<u8> {
    let header = SnapshotHeader {
        format: FORMAT_UNPADDED,
        ..header
    };
    let (mut encoder, mut plain) = (SnapshotEncoder::new(header), Vec::new());
    for record in records {
        encoder.add(record).unwrap();
    }
    encoder.write(true, &mut plain).unwrap();
    compressed_file(header, &plain)
}

fn restore(file: &[u8], purpose: RestorePurpose) -> Option<Meta> {
    let mut reader = SnapshotReader::open(Decompressing::new(file).ok()?).ok()?;
    let mut meta = Meta::to_restore(reader.header().compacted);
    let mut tree = ModelTree::new();
    while restore_batch(&mut tree, &mut meta, &mut reader, purpose).ok()? {}
    finish_restore(&tree, &mut meta, &reader, (0, false)).ok()?;
    Some(meta)
}
