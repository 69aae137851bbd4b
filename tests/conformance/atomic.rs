//! Tests the service `quoin.Atomic`, over gRPC and through the JSON gateway. `users/atomic.rs` has its permissions.

use crate::raw::{self, connect, framed, grpc_status};
use crate::start;
use crate::users::deployment::{anonymous, prefix};
use crate::users::protocols::{Caller, Protocol, key, protobuf};
use quoin::api::Error;
use quoin_etcd::Method;
use quoin_testkit::{Etcd, free_address};
use serde_json::{Value, json};

/// Runs a test for each protocol, on an empty store with the lease 7.
fn over_both(test: impl Fn(&Caller, Protocol)) {
    for protocol in [Protocol::Grpc, Protocol::Json] {
        let server = start();
        let caller = anonymous(server.address);
        caller.expect(Method::LeaseGrant, json!({"ID": 7, "TTL": 600}));
        test(&caller, protocol);
    }
}

fn all_keys() -> Value {
    json!({"key": key("\0"), "range_end": key("\0")})
}

/// Returns a transaction that puts a key and adds to another.
fn put_and_add() -> Value {
    json!({"success": [
        {"request_put": {"key": key("a")}},
        {"request_add": {"key": key("n"), "delta": 1}},
    ]})
}

#[test]
fn a_watch_sees_only_the_puts_and_deletes_of_the_operations() {
    over_both(|caller, protocol| {
        let call = |method, body: Value| caller.call(protocol, method, &body).expect("served");
        let add = |delta: i64| json!({"key": key("n"), "delta": delta, "lease": 7, "floor": 0});
        assert_eq!(call(Method::Add, add(5))["sum"], "5");
        let refused = call(Method::Add, add(-6));
        assert_eq!(
            refused["out_of_bounds"],
            json!({"key": key("n"), "value": "5"})
        );
        assert_eq!(refused.get("sum"), None);
        assert_eq!(call(Method::Add, add(-5))["sum"], "0");

        let items = ["q/0000000000000004-a", "q/0000000000000005-a"].map(key);
        for item in &items {
            let append = json!({"prefix": key("q/"), "suffix": key("-a"), "value": key("v")});
            assert_eq!(call(Method::Append, append)["key"], *item);
        }
        let claim = |action: &str, value: Value| {
            let request =
                json!({"items": key("q/"), "marks": key("m/"), "limit": 1, action: value});
            call(Method::Claim, request)["kvs"][0]["key"].clone()
        };
        assert_eq!(claim("lease", json!(7)), items[0]);
        assert_eq!(claim("delete", json!(true)), items[1]);
        assert_eq!(claim("delete", json!(true)), Value::Null);
        call(Method::Put, json!({"key": key("end")}));

        let mut create = all_keys();
        create["start_revision"] = json!(2);
        let mut watch = caller.begin(protocol, Method::Watch, &json!({"create_request": create}));
        let mut events = Vec::new();
        while events
            .last()
            .is_none_or(|last: &Value| last[1] != key("end"))
        {
            let response = watch.next().expect("a response");
            for event in response["events"].as_array().into_iter().flatten() {
                let kv = &event["kv"];
                events.push(json!([
                    kv["mod_revision"],
                    kv["key"],
                    event["type"],
                    kv["value"],
                    kv["lease"]
                ]));
            }
        }
        let expected = json!([
            ["2", key("n"), null, key("5"), "7"],
            ["3", key("n"), null, key("0"), "7"],
            ["4", items[0], null, key("v"), null],
            ["5", items[1], null, key("v"), null],
            ["6", key("m/0000000000000004-a"), null, null, "7"],
            ["7", items[1], "DELETE", null, null],
            ["8", key("end"), null, null, null],
        ]);
        assert_eq!(Value::Array(events), expected);
    });
}

#[test]
fn a_nested_bound_cancels_both_branches() {
    over_both(|caller, protocol| {
        let txn = |ceiling: i64| {
            let add = json!({"key": key("n"), "delta": 1, "ceiling": ceiling});
            let txn = json!({
                "success": [
                    {"request_append": {"prefix": key("q/")}},
                    {"request_txn": {"success": [{"request_add": add}]}},
                    {"request_range": prefix("q/")},
                ],
                "failure": [{"request_put": {"key": key("failed")}}],
            });
            caller
                .call(protocol, Method::AtomicTxn, &txn)
                .expect("served")
        };
        let before = caller.expect(Method::Range, all_keys());
        let cancelled = txn(0);
        assert_eq!(
            cancelled["out_of_bounds"],
            json!({"key": key("n"), "above_ceiling": true})
        );
        assert_eq!(cancelled.get("responses"), None);
        assert_eq!(caller.expect(Method::Range, all_keys()), before);

        let results = &txn(1)["responses"];
        assert_eq!(
            results[0]["response_append"]["key"],
            key("q/0000000000000002")
        );
        assert_eq!(
            results[1]["response_txn"]["responses"][0]["response_add"]["sum"],
            "1"
        );
        assert_eq!(results[2]["response_range"]["count"], "1");
    });
}

#[test]
fn a_refusal_names_its_cause() {
    over_both(|caller, protocol| {
        caller.expect(
            Method::Put,
            json!({"key": key("text"), "value": key("five")}),
        );
        let claim = |marks: &str| json!({"items": key("q/"), "marks": key(marks), "limit": 1});
        let twice = json!({"request_add": {"key": key("n")}});
        for (method, request, error) in [
            (Method::Add, json!({"key": key("text")}), Error::NotANumber),
            (Method::Append, json!({}), Error::EmptyKey),
            (Method::Claim, claim("m/"), Error::InvalidClaim),
            (Method::Claim, claim("q/m/"), Error::PrefixesOverlap),
            (
                Method::AtomicTxn,
                json!({"success": [twice, twice]}),
                Error::DuplicateKey,
            ),
        ] {
            let refusal = caller.call(protocol, method, &request).err();
            assert_eq!(refusal.as_deref(), Some(error.message()), "{request}");
        }
    });
}

#[test]
fn no_part_runs_of_a_request_with_something_unknown() {
    let server = start();
    let caller = anonymous(server.address);
    let misspelt = json!({"key": key("n"), "delta": 1, "celing": 0});
    let refusal = caller.call(Protocol::Json, Method::Add, &misspelt);
    assert!(refusal.is_err_and(|text| text.contains(r#"unknown field "celing""#)));

    // To etcd's own call, an add is an empty operation.
    let empty = Error::KeyNotFound.message();
    let refusal = caller
        .call(Protocol::Json, Method::Txn, &put_and_add())
        .err();
    assert_eq!(refusal.as_deref(), Some(empty));
    raw::run(async {
        let (client, _) = connect(server.address).await;
        let message = framed(&protobuf(Method::AtomicTxn, &put_and_add()));
        let response = raw::call(&client, &Method::Txn.path(), message).await;
        assert_eq!(grpc_status(&response), (Some("3"), Some(empty)));
    });
    assert_eq!(caller.expect(Method::Range, all_keys()).get("kvs"), None);
}

#[test]
fn etcd_and_its_proxy_refuse_a_transaction_as_a_whole() {
    let Some(etcd) = Etcd::find() else { return };
    let (quoin, peer) = (start(), etcd.start_at(free_address(), &[]));
    let proxy = etcd.start_proxy(&[quoin.address]);
    for (endpoint, store) in [(peer.address, peer.address), (proxy.address, quoin.address)] {
        let refusal = anonymous(endpoint).call(Protocol::Grpc, Method::AtomicTxn, &put_and_add());
        assert_eq!(refusal, Err("unknown service quoin.Atomic".to_owned()));
        assert_eq!(
            anonymous(store)
                .expect(Method::Range, all_keys())
                .get("kvs"),
            None
        );
    }
}
