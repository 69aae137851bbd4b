//! Tests that quoin lacks the faults of access control that were reported for etcd. Each test names
//! its advisory, and uses every protocol that has the calls.

use super::deployment::{Deployment, credentials, grant, prefix};
use super::protocols::{Caller, DENIED, INVALID_TOKEN, NO_USER, Protocol, key, native_frame};
use quoin::wire::{Decoded, FrameDecoder, Kind};
use quoin_etcd::Method;
use serde_json::{Value, json};

/// The lease of the key `secret`.
const SECRET_LEASE: i64 = 7;

/// The methods that need no token.
const OPEN: &[Method] = &[
    Method::Authenticate,
    Method::AuthStatus,
    Method::HealthCheck,
    Method::HealthList,
    Method::HealthWatch,
    Method::MetricsPage,
];

/// The methods that need a user, but no role.
const FOR_EVERY_USER: &[Method] = &[Method::LeaseGrant, Method::MemberList, Method::Status];

/// The native requests that need no login. The last four concern the client's own requests.
const OPEN_KINDS: &[Kind] = &[
    Kind::Ping,
    Kind::Status,
    Kind::Leader,
    Kind::Cancel,
    Kind::WatchCancel,
    Kind::WatchProgress,
    Kind::WatchClose,
];

/// The native requests that no method corresponds to. The tests of the state machine check their permissions.
const NATIVE_ONLY_KINDS: &[Kind] = &[Kind::ClaimWait];

/// Starts a server with the key `secret`, for which only root has a permission.
fn start() -> (Deployment, Caller) {
    let deployment = Deployment::start(1);
    let root = deployment.log_in("root");
    root.expect(Method::LeaseGrant, json!({"ID": SECRET_LEASE, "TTL": 600}));
    root.expect(
        Method::Put,
        json!({"key": key("secret"), "lease": SECRET_LEASE}),
    );
    (deployment, root)
}

/// Returns a valid request that concerns something of root.
fn request_for(method: Method, root: &Caller) -> Value {
    use Method::*;
    let secret = key("secret");
    let leader = json!({"name": secret, "key": secret, "rev": 2, "lease": SECRET_LEASE});
    // If a change of members were served, the cluster would dial only its own client port.
    let urls = [format!("http://{}", root.address)];
    match method {
        Range | RangeStream | Put | DeleteRange | Unlock => json!({"key": secret}),
        Txn => json!({"success": [{"request_range": {"key": secret}}]}),
        Add => json!({"key": secret}),
        Append => json!({"prefix": secret}),
        Claim => json!({"items": secret, "marks": key("marks/"), "limit": 1, "delete": true}),
        AtomicTxn => json!({"success": [{"request_add": {"key": secret}}]}),
        Watch => json!({"create_request": {"key": secret}}),
        Compact => json!({"revision": 2}),
        LeaseGrant => json!({"TTL": 600}),
        LeaseRevoke | LeaseKeepAlive => json!({"ID": SECRET_LEASE}),
        LeaseTimeToLive => json!({"ID": SECRET_LEASE, "keys": true}),
        MemberAdd => json!({"peerURLs": urls, "isLearner": true}),
        MemberWant => json!({"members": [{"peerURLs": urls}], "mode": "ALSO"}),
        MemberRemove | MemberUpdate | MemberPromote => json!({"ID": 5, "peerURLs": urls}),
        Alarm => json!({"action": "ACTIVATE", "memberID": 5, "alarm": "NOSPACE"}),
        Downgrade => json!({"version": "3.6"}),
        Lock | Campaign | Leader | Observe => json!({"name": secret, "lease": SECRET_LEASE}),
        Proclaim | Resign => json!({"leader": leader}),
        Authenticate => credentials("idle"),
        UserAdd => credentials("new"),
        UserGet | UserChangePassword => credentials("root"),
        UserGrantRole => json!({"user": "idle", "role": "root"}),
        RoleAdd => json!({"name": "new"}),
        RoleGrantPermission => grant("READ", json!({"key": secret})),
        UserDelete | UserRevokeRole | RoleGet | RoleDelete | RoleRevokePermission => {
            json!({"name": "app", "role": "app", "key": key("app/"), "range_end": key("app0")})
        }
        _ => json!({}),
    }
}

/// Returns everything that a refused call might have changed.
fn state(root: &Caller) -> [Value; 4] {
    [
        root.expect(
            Method::Range,
            json!({"key": key("\0"), "range_end": key("\0")}),
        ),
        root.expect(Method::AuthStatus, json!({})),
        root.expect(Method::MemberList, json!({})),
        root.expect(Method::Alarm, json!({"action": "GET"})),
    ]
}

/// Calls every method without a token, with a wrong one, and as a user without roles. `alarm` is the
/// text with which a raised alarm refuses a new lease.
fn assert_every_method_is_checked(deployment: &Deployment, root: &Caller, alarm: Option<&str>) {
    let (anonymous, idle) = (deployment.anonymous(), deployment.log_in("idle"));
    let mut forger = anonymous.clone();
    // The signature of one token after the content of another.
    let part = |of: &Caller, at| Some(of.token.as_ref()?.split('.').nth(at)?.to_owned());
    forger.token = Some(
        [part(root, 0), part(&idle, 1)]
            .map(|part| part.expect("a part"))
            .join("."),
    );
    let before = state(root);
    for method in Method::ALL {
        let body = request_for(method, root);
        if OPEN.contains(&method) {
            anonymous.assert_outcome(method, &body, None);
            continue;
        }
        anonymous.assert_outcome(method, &body, Some(NO_USER));
        forger.assert_outcome(method, &body, Some(INVALID_TOKEN));
        let refusal = if FOR_EVERY_USER.contains(&method) {
            alarm.filter(|_| method == Method::LeaseGrant)
        } else {
            Some(DENIED)
        };
        idle.assert_outcome(method, &body, refusal);
    }
    assert_eq!(state(root), before);
}

/// CVE-2026-33413 (GHSA-q8m4-xhhv-38mg): the member list, alarms and leases had no check.
#[test]
fn cve_2026_33413_no_method_is_open_unless_it_is_listed() {
    let (deployment, root) = start();
    assert_every_method_is_checked(&deployment, &root, None);
    let (anonymous, idle) = (deployment.anonymous(), deployment.log_in("idle"));
    // The other form of each of these methods needs more.
    for (method, body) in [
        (Method::Alarm, json!({"action": "GET"})),
        (Method::LeaseTimeToLive, json!({"ID": SECRET_LEASE})),
        (Method::Txn, json!({})),
        (Method::UserGet, json!({"name": "idle"})),
    ] {
        anonymous.assert_outcome(method, &body, Some(NO_USER));
        idle.assert_outcome(method, &body, None);
    }
    let status = |caller: &Caller| caller.http("GET /quoin/prefixes", "").0;
    assert_eq!([&anonymous, &idle, &root].map(status), [401, 403, 200]);

    let kind_of = |method| {
        let frame = native_frame(method, &request_for(method, &root))?;
        match FrameDecoder::requests(1 << 20).decode(&frame) {
            Ok(Decoded::Frame { frame, .. }) => Some(frame.kind),
            other => panic!("{other:?}"),
        }
    };
    let checked: Vec<Kind> = Method::ALL.into_iter().filter_map(kind_of).collect();
    for kind in Kind::ALL
        .into_iter()
        .filter(|kind| !kind.is_reply() && !kind.is_internal())
        .filter(|kind| !NATIVE_ONLY_KINDS.contains(kind))
    {
        assert_ne!(
            checked.contains(&kind),
            OPEN_KINDS.contains(&kind),
            "{kind:?}"
        );
    }
}

/// Returns transactions that contain `txn`: itself, and nested in branches that run and that do not.
fn nestings(txn: &Value) -> Vec<Value> {
    let within = |branch: &str, txn: &Value| json!({branch: [{"request_txn": txn}]});
    let deep = (0..8).fold(txn.clone(), |txn, _| within("success", &txn));
    let unreached = within("success", &within("failure", txn));
    vec![
        txn.clone(),
        within("success", txn),
        within("failure", txn),
        unreached,
        deep,
    ]
}

/// Checks that `denied` is refused in every position of a transaction, and that `permitted` is not.
fn assert_checked_in_txns(app: &Caller, operation: &str, [permitted, denied]: [Value; 2]) {
    for (request, refusal) in [(permitted, None), (denied, Some(DENIED))] {
        let txn = match operation {
            "compare" => json!({"compare": [request]}),
            _ => json!({"success": [{operation: request}]}),
        };
        for txn in nestings(&txn) {
            app.assert_outcome(Method::Txn, &txn, refusal);
        }
    }
}

/// CVE-2026-33343 (GHSA-rfx7-8w68-q57q): nested transactions had no check.
#[test]
fn cve_2026_33343_nested_transactions_are_checked() {
    let (deployment, root) = start();
    let app = deployment.log_in("app");
    let secret = || root.expect(Method::Range, json!({"key": key("secret")}))["kvs"].clone();
    let before = secret();
    for operation in [
        "compare",
        "request_range",
        "request_put",
        "request_delete_range",
    ] {
        let keys = ["app/a", "secret"].map(|name| json!({"key": key(name)}));
        assert_checked_in_txns(&app, operation, keys);
        if operation != "request_put" {
            let beyond = json!({"key": key("app/"), "range_end": key("t")});
            assert_checked_in_txns(&app, operation, [prefix("app/"), beyond]);
        }
    }
    assert_eq!(secret(), before);
}

/// CVE-2026-44283 (GHSA-x35m-3gp4-4fh5): `prev_kv` and the lease of a put had no check inside a
/// transaction.
#[test]
fn cve_2026_44283_previous_pairs_and_leases_are_checked_in_transactions() {
    let (deployment, root) = start();
    root.expect(
        Method::RoleGrantPermission,
        grant("WRITE", prefix("inbox/")),
    );
    let app = deployment.log_in("app");
    app.expect(Method::LeaseGrant, json!({"ID": 8, "TTL": 600}));
    let previous = [false, true].map(|asks| json!({"key": key("inbox/a"), "prev_kv": asks}));
    let leased = [8, SECRET_LEASE].map(|lease| json!({"key": key("app/a"), "lease": lease}));
    for (method, operation, requests) in [
        (Method::Put, "request_put", previous.clone()),
        (Method::DeleteRange, "request_delete_range", previous),
        (Method::Put, "request_put", leased),
    ] {
        app.assert_outcome(method, &requests[1], Some(DENIED));
        assert_checked_in_txns(&app, operation, requests);
    }
    let lease = root.expect(
        Method::LeaseTimeToLive,
        json!({"ID": SECRET_LEASE, "keys": true}),
    );
    assert_eq!(lease["keys"], json!([key("secret")]));
}

/// CVE-2026-73499 (GHSA-xg4h-6gfc-h4m8): a watch from a key on was checked as that single key.
#[test]
fn cve_2026_73499_a_watch_from_a_key_needs_all_later_keys() {
    let (deployment, root) = start();
    let from = |name: &str| json!({"key": key(name), "range_end": key("\0")});
    for keys in [
        json!({"key": key("\0")}),
        json!({"key": key("one")}),
        from("z"),
    ] {
        root.expect(Method::RoleGrantPermission, grant("READ", keys));
    }
    let app = deployment.log_in("app");
    for (keys, refusal) in [
        (json!({"key": key("one")}), None),
        (prefix("app/"), None),
        (from("z"), None),
        (from("one"), Some(DENIED)),
        (from("app/"), Some(DENIED)),
        (from("\0"), Some(DENIED)),
        (from(""), Some(DENIED)),
    ] {
        app.assert_outcome(Method::Watch, &json!({"create_request": keys}), refusal);
    }
}

/// etcd's issue 22386: a raised alarm dropped the check, so that any user could disable authentication.
#[test]
fn etcd_22386_no_alarm_drops_a_check_or_locks_root_out() {
    let (deployment, root) = start();
    let put = json!({"key": key("app/a")});
    for (alarm, text) in [
        ("NOSPACE", "etcdserver: mvcc: database space exceeded"),
        ("CORRUPT", "etcdserver: corrupt cluster"),
    ] {
        let request = |action: &str| json!({"action": action, "memberID": 5, "alarm": alarm});
        root.expect(Method::Alarm, request("ACTIVATE"));
        assert_every_method_is_checked(&deployment, &root, Some(text));
        for protocol in Protocol::ALL {
            root.expect(Method::Alarm, request("ACTIVATE"));
            let app = deployment.log_in("app");
            app.assert_outcome(Method::Put, &put, Some(text));
            app.assert_outcome(Method::Alarm, &request("DEACTIVATE"), Some(DENIED));
            let disarmed =
                deployment
                    .log_in("root")
                    .call(protocol, Method::Alarm, &request("DEACTIVATE"));
            assert_eq!(disarmed.err(), None);
            app.assert_outcome(Method::Put, &put, None);
        }
    }
}

/// The first login of a cluster writes the key for tokens, which no alarm may prevent.
#[test]
fn etcd_22386_the_first_login_succeeds_under_both_alarms() {
    let (deployment, root) = start();
    for alarm in ["NOSPACE", "CORRUPT"] {
        root.expect(
            Method::Alarm,
            json!({"action": "ACTIVATE", "memberID": 5, "alarm": alarm}),
        );
    }
    root.expect(Method::AuthDisable, json!({}));
    deployment.anonymous().expect(Method::AuthEnable, json!({}));
    let alarms = json!({"action": "GET"});
    root.assert_outcome(Method::Alarm, &alarms, Some(INVALID_TOKEN));
    let raised = deployment.log_in("root").expect(Method::Alarm, alarms);
    assert_eq!(raised["alarms"].as_array().map(Vec::len), Some(2));
}
