//! `get` for ranges that take many pages.

use crate::workplace::Workplace;
use quoin_protocol::api::{PutRequest, RequestOp, TxnRequest};
use quoin_testkit::programs::program;
use serde_json::Value;

/// Starts a server with 3000 keys in several pages. Many have equal revisions, versions or values.
fn serve_pages() -> Workplace {
    let place = Workplace::with_server("");
    let client = place.client();
    let pair = |number: usize| {
        let value = vec![b'a' + (number % 11) as u8; 2_000 + number % 3];
        (format!("k{:04}", number * 7 % 3_000), value)
    };
    let pairs: Vec<(String, Vec<u8>)> = (0..4_000).map(pair).collect();
    for pairs in pairs.chunks(100) {
        let puts = pairs
            .iter()
            .map(|(key, value)| RequestOp::Put(PutRequest::new(key.as_bytes(), value)));
        let txn = TxnRequest {
            success: puts.collect(),
            ..TxnRequest::default()
        };
        client.txn(txn).expect("a write");
    }
    place
}

/// etcdctl prints the server's single response.
#[test]
fn pages_are_printed_like_one_response() {
    let Some(etcdctl) = program("etcdctl") else {
        return;
    };
    let place = serve_pages();
    for flags in [
        "-w simple",
        "-w json",
        "-w protobuf",
        "-w fields --keys-only",
        "-w json --rev 20",
        "-w json --consistency s",
        "-w json --limit 1500",
        "-w json --limit 3000",
        "-w json --min-mod-rev 15",
        "-w json --min-mod-rev 15 --limit 1001",
        "-w json --min-mod-rev 1000",
        "-w json --order descend",
        "-w json --order descend --limit 1500",
        "-w json --sort-by create",
        "-w json --sort-by modify --limit 1500",
        "-w json --sort-by modify --limit 1500 --max-create-rev 25",
        "-w json --sort-by version --order descend",
        "-w json --sort-by value --order ascend --limit 1500",
        "-w json --sort-by value --order descend --keys-only",
    ] {
        place.run(&format!(
            "quoinctl get --prefix k {flags} >ours
             {} --endpoints $a get --prefix k {flags} | cmp - ours",
            etcdctl.display()
        ));
    }
}

#[test]
fn a_range_may_be_longer_than_any_response() {
    let place = Workplace::with_server("");
    let (client, value) = (place.client(), vec![b'v'; 1_400_000]);
    for number in 0..200 {
        client.put(format!("k{number}"), &value).expect("a write");
    }
    for (flags, end) in [
        ("", r#"],"count":200}"#),
        ("--limit 199", r#"],"more":true,"count":200}"#),
        ("--sort-by value --keys-only", r#"],"count":200}"#),
    ] {
        let get = format!("quoinctl get --prefix k -w json {flags}");
        let tail = place.run(&format!("set -o pipefail; {get} | tail -c 100"));
        assert!(tail.trim_end().ends_with(end), "{flags}: {tail}");
    }
}

#[test]
fn the_output_of_a_failed_read_is_not_complete() {
    let place = serve_pages();
    let interrupted = |format: &str| {
        // The full pipe stops the command in its first page, until its revision is compacted.
        let output = place.attempt(&format!(
            r#"set -o pipefail; quoinctl get --prefix k -w {format} | (
                head -c 1
                revision=$(quoinctl put other v -w fields | sed -n 's/"Revision" : //p')
                quoinctl compaction $revision >/dev/null
                cat)"#
        ));
        let errors = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(1), "{errors}");
        assert!(errors.contains("before everything was read"), "{errors}");
        output.stdout
    };
    let json = serde_json::from_slice::<Value>(&interrupted("json"));
    assert!(json.is_err_and(|error| error.is_eof()));
    assert!(quoin_etcd::pb::check(&interrupted("protobuf")).is_err());
    let fields = String::from_utf8(interrupted("fields")).expect("text");
    assert!(fields.contains("\"Key\"") && !fields.contains("\"Count\""));
}
