//! Tests backups over plain HTTP/2, and restoring one.

use super::raw::{
    self, COMPACT, GRANT, HASH_KV, REVOKE, SNAPSHOT, TIME_TO_LIVE, call, connect, expect_ok, field,
    fields, framed, messages, put, run,
};
use super::server::Server;
use quoin_data::data_dir::restore::{self, RestoreOptions};
use quoin_storage::snapshot::{SnapshotReader, SnapshotRecord};

/// Returns the blobs of the stream, each with the number of remaining bytes that it reports.
fn blobs(bytes: &[u8]) -> Vec<(u64, Vec<u8>)> {
    let mut all = Vec::new();
    for message in messages(bytes) {
        let (mut remaining, mut blob) = (0, Vec::new());
        for (number, value) in fields(message) {
            match number {
                2 => remaining = value.number().expect("a number"),
                3 => blob = value.bytes().expect("a blob").to_vec(),
                4 => assert_eq!(value.bytes(), Some(&b"3.7.0"[..])),
                other => panic!("field {other}"),
            }
        }
        all.push((remaining, blob));
    }
    all
}

#[test]
fn a_backup_is_of_one_revision_and_a_server_starts_from_it() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let server = Server::start(&dir.path().join("data"));
    let mut hash = Vec::new();
    run(async {
        let (client, _) = connect(server.address).await;
        let value = vec![b'v'; 3_000];
        let lease = framed(&[8, 0xe8, 7, 16, 77]);
        expect_ok(&call(&client, GRANT, lease).await);
        for n in 0..300 {
            let key = field(1, format!("k{}", n % 100).as_bytes());
            let message = [key, field(2, &value), vec![0x18, 77]].concat();
            expect_ok(&call(&client, raw::PUT, framed(&message)).await);
        }
        let compact = framed(&[8, 120, 16, 1]);
        expect_ok(&call(&client, COMPACT, compact).await);
        hash = call(&client, HASH_KV, framed(b"")).await.bytes;

        let (one, two) = tokio::join!(
            call(&client, SNAPSHOT, framed(b"")),
            call(&client, SNAPSHOT, framed(b""))
        );
        expect_ok(&one);
        assert_eq!(one.bytes, two.bytes);
        let blobs = blobs(&one.bytes);
        let ((last, sum), parts) = blobs.split_last().expect("blobs");
        assert_eq!((*last, sum.len()), (0, 32));
        let mut left: u64 = parts.iter().map(|(_, blob)| blob.len() as u64).sum();
        assert_eq!(left % 512, 0);
        let mut file = Vec::new();
        for (remaining, blob) in parts {
            left -= blob.len() as u64;
            assert_eq!(*remaining, left);
            file.extend_from_slice(blob);
        }
        let mut reader = SnapshotReader::open(&file[..]).expect("a header");
        assert_eq!(reader.header().compacted, 120);
        let mut events = 0;
        while let Some(record) = reader.next_record().expect("sound") {
            events += u64::from(matches!(record, SnapshotRecord::Event(_)));
        }
        assert_eq!(events, reader.header().events);
        let restored = dir.path().join("restored");
        restore::restore(&mut &file[..], &restored, &RestoreOptions::default())
            .expect("it is restored");
        let again = restore::restore(&mut &file[..], &restored, &RestoreOptions::default());
        assert!(again.is_err());
        let bumped = RestoreOptions {
            bump_revision: 1_000,
            mark_compacted: true,
            ..RestoreOptions::default()
        };
        let restored = dir.path().join("bumped");
        restore::restore(&mut &file[..], &restored, &bumped).expect("it is restored");
    });
    drop(server);
    let restored = Server::start(&dir.path().join("restored"));
    run(async {
        let (client, _) = connect(restored.address).await;
        // The restored store has the same history, bit for bit, and the same revision.
        assert_eq!(call(&client, HASH_KV, framed(b"")).await.bytes, hash);
        let left = call(&client, TIME_TO_LIVE, framed(&[8, 77])).await;
        assert!(
            left.bytes.windows(3).any(|ttl| ttl == [0x20, 0xe8, 7]),
            "{left:?}"
        );
        expect_ok(&call(&client, raw::PUT, put(b"k", b"v")).await);
        expect_ok(&call(&client, REVOKE, framed(&[8, 77])).await);
        let all = framed(&[field(1, b"k"), field(2, b"l"), vec![0x48, 1]].concat());
        let count = call(&client, raw::RANGE, all).await;
        assert!(
            count.bytes.ends_with(b"\x20\x01"),
            "the lease's keys are gone: {count:?}"
        );
    });
    let (status, _) = restored.terminate();
    assert!(status.success());
    let bumped = Server::start(&dir.path().join("bumped"));
    run(async {
        let (client, _) = connect(bumped.address).await;
        let old = framed(&[field(1, b"k1"), vec![0x20, 0xc8, 1]].concat());
        let response = call(&client, raw::RANGE, old).await;
        assert_eq!(
            response.message.as_deref(),
            Some("etcdserver: mvcc: required revision has been compacted")
        );
        let newest = call(&client, raw::RANGE, raw::get(b"k1")).await;
        // The header's revision is 1301: 301 from the snapshot, and the increase of 1000.
        assert!(
            newest.bytes.windows(3).any(|at| at == [0x18, 0x95, 0x0a]),
            "{newest:?}"
        );
    });
    let (status, _) = bumped.terminate();
    assert!(status.success());
}
