//! Tests the hash of history against the responses of etcd 3.7.3 after the same calls.

use super::raw::{
    self, COMPACT, Client, DELETE, GRANT, HASH_KV, REVOKE, TXN, call, connect, expect_ok, field,
    fields, framed, put, run,
};
use super::start;

async fn write(client: &Client, key: &str, value: &str) {
    expect_ok(&call(client, raw::PUT, put(key.as_bytes(), value.as_bytes())).await);
}

async fn delete(client: &Client, key: &str, end: &str) {
    let message = [field(1, key.as_bytes()), field(2, end.as_bytes())].concat();
    expect_ok(&call(client, DELETE, framed(&message)).await);
}

async fn compact(client: &Client, revision: u8) {
    let message = framed(&[8, revision, 16, 1]);
    expect_ok(&call(client, COMPACT, message).await);
}

/// Returns the hash, the compacted revision and the revision of a response.
async fn hash(client: &Client, revision: u8) -> (i64, i64, i64) {
    let message = framed(&[8, revision]);
    let response = expect_ok(&call(client, HASH_KV, message).await);
    let mut numbers = [0; 3];
    // The first field is the header.
    for (number, value) in fields(&response).skip(1) {
        numbers[number as usize - 2] = value.number().expect("a number") as i64;
    }
    numbers.into()
}

#[test]
fn history_has_the_hash_that_etcd_gives_it() {
    let server = start();
    run(async {
        let (client, _) = connect(server.address).await;
        for n in 1..=60 {
            write(&client, &format!("k{}", n % 13), &format!("v{n}")).await;
        }
        let lease = framed(&[8, 0xe8, 7, 16, 77]);
        expect_ok(&call(&client, GRANT, lease).await);
        for n in 1..=3 {
            let message = [field(1, format!("l{n}").as_bytes()), vec![0x18, 77]].concat();
            expect_ok(&call(&client, raw::PUT, framed(&message)).await);
        }
        delete(&client, "k5", "k8").await;
        let puts = |key, value| field(2, &field(2, &[field(1, key), field(2, value)].concat()));
        let delete_one = field(2, &field(3, &field(1, b"k1")));
        let txn = [puts(b"t1", b"a"), puts(b"t2", b"b"), delete_one].concat();
        expect_ok(&call(&client, TXN, framed(&txn)).await);
        for (revision, expected) in [
            (0, 3_687_290_349),
            (1, 1_084_519_789),
            (2, 2_827_864_405),
            (64, 3_798_905_023),
            (65, 408_153_566),
        ] {
            let at = if revision == 0 { 66 } else { revision.into() };
            assert_eq!(hash(&client, revision).await, (expected, -1, at));
        }

        for n in 1..=20 {
            write(&client, &format!("k{}", n % 13), &format!("w{n}")).await;
        }
        let lease = framed(&[8, 77]);
        expect_ok(&call(&client, REVOKE, lease).await);
        delete(&client, "k3", "").await;
        assert_eq!(hash(&client, 0).await, (3_440_948_827, -1, 88));
        compact(&client, 30).await;
        assert_eq!(hash(&client, 0).await, (4_030_446_613, 30, 88));
        assert_eq!(hash(&client, 31).await, (497_565_467, 30, 31));
        assert_eq!(hash(&client, 80).await, (2_608_665_142, 30, 80));
        compact(&client, 65).await;
        assert_eq!(hash(&client, 0).await, (3_383_119_014, 65, 88));
        assert_eq!(hash(&client, 87).await, (3_602_460_995, 65, 87));
        // No key is left.
        delete(&client, "\0", "\0").await;
        compact(&client, 88).await;
        assert_eq!(hash(&client, 0).await, (2_278_242_666, 88, 89));
    });
}

#[test]
fn a_compaction_leaves_the_hash_at_its_revision_as_it_was() {
    let server = start();
    run(async {
        let (client, _) = connect(server.address).await;
        for n in 1..=10 {
            write(&client, &format!("k{}", n % 4), &format!("v{n}")).await;
        }
        delete(&client, "k1", "").await;
        write(&client, "k2", "x").await;
        assert_eq!(hash(&client, 8).await, (2_563_289_769, -1, 8));
        compact(&client, 8).await;
        assert_eq!(hash(&client, 8).await, (2_563_289_769, -1, 8));
        assert_eq!(hash(&client, 0).await, (415_275_829, 8, 13));
        assert_eq!(hash(&client, 12).await, (3_020_820_883, 8, 12));
        compact(&client, 12).await;
        assert_eq!(hash(&client, 12).await, (3_020_820_883, 8, 12));
        assert_eq!(hash(&client, 13).await, (3_313_653_669, 12, 13));
        // The second number is the compacted revision. A request for the hash at exactly that
        // revision still gets the response from before the compaction.
        compact(&client, 13).await;
        assert_eq!(hash(&client, 13).await, (3_313_653_669, 12, 13));
        assert_eq!(hash(&client, 0).await, (3_313_653_669, 13, 13));
        // There is one exception, as in etcd: a compaction that leaves no key changes the hash.
        delete(&client, "k", "l").await;
        assert_eq!(hash(&client, 14).await, (1_359_618_272, 13, 14));
        compact(&client, 14).await;
        assert_eq!(hash(&client, 14).await, (1_076_945_328, 13, 14));
        assert_eq!(hash(&client, 0).await, (1_084_519_789, 14, 14));
        write(&client, "z", "z").await;
        assert_eq!(hash(&client, 14).await, (1_076_945_328, 13, 14));
        assert_eq!(hash(&client, 15).await, (78_780_778, 14, 15));
        compact(&client, 15).await;
        assert_eq!(hash(&client, 15).await, (78_780_778, 14, 15));
    });
}
