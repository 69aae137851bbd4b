//! Tests the permissions of add, append and claim, in every protocol.

use super::deployment::{Deployment, grant, prefix};
use super::protocols::{DENIED, key};
use quoin_etcd::Method;
use serde_json::{Value, json};

/// Returns requests that need read and write permission below `prefix`, and otherwise only below `app/`. Each comes
/// with its method, and its name in a transaction.
fn requests(prefix: &str, lease: i64) -> [(Method, &'static str, Value); 4] {
    let (tested, own) = (key(&format!("{prefix}k")), key("app/own/"));
    let claim = |items: &str, marks: &str| json!({"items": items, "marks": marks, "limit": 1, "lease": lease});
    [
        (
            Method::Add,
            "request_add",
            json!({"key": key(&format!("{prefix}n")), "lease": lease}),
        ),
        (
            Method::Append,
            "request_append",
            json!({"prefix": tested, "lease": lease}),
        ),
        (Method::Claim, "request_claim", claim(&tested, &own)),
        (Method::Claim, "request_claim", claim(&own, &tested)),
    ]
}

#[test]
fn an_operation_needs_to_read_and_write_all_that_it_may_touch() {
    let deployment = Deployment::start(1);
    let root = deployment.log_in("root");
    for (own, lease) in [("app/leased", 7), ("secret", 8)] {
        root.expect(Method::LeaseGrant, json!({"ID": lease, "TTL": 600}));
        root.expect(Method::Put, json!({"key": key(own), "lease": lease}));
    }
    for permission in [
        grant("READ", prefix("read/")),
        grant("WRITE", prefix("write/")),
        // This is the prefix of the append and the claims, but as a single key.
        grant("READWRITE", json!({"key": key("single/k")})),
    ] {
        root.expect(Method::RoleGrantPermission, permission);
    }
    let app = deployment.log_in("app");
    let revision = || root.expect(Method::Range, prefix("app/"))["header"]["revision"].clone();
    let before = revision();
    for (keys, lease, refusal) in [
        ("read/", 7, Some(DENIED)),
        ("write/", 7, Some(DENIED)),
        ("single/", 7, Some(DENIED)),
        ("app/", 8, Some(DENIED)),
        ("app/", 7, None),
    ] {
        assert_eq!(revision(), before);
        for (method, name, request) in requests(keys, lease) {
            app.assert_outcome(method, &request, refusal);
            let txn = json!({"success": [{name: request}]});
            let unreached = json!({"failure": [{"request_txn": txn}]});
            for txn in [txn, unreached] {
                app.assert_outcome(Method::AtomicTxn, &txn, refusal);
            }
        }
    }
    assert_ne!(revision(), before);
}
