//! Writes with a certificate at a member that has not heard yet that authentication is enabled.

use crate::client::Client;
use crate::gateway::exchange;
use crate::library::{as_owner_of, blocking, secured};
use crate::pki::{Files, MUTUAL};
use quoin::api::{PutRequest, Request};
use quoin_testkit::{Cluster, free_address, two_users, wait_until};
use serde_json::json;
use std::thread;

/// The path and the body of each kind of write.
const WRITES: [(&str, &str); 5] = [
    ("/v3/kv/put", r#"{"key":"aw=="}"#),
    (
        "/v3/kv/txn",
        r#"{"success":[{"request_delete_range":{"key":"eA==","range_end":"eQ=="}}]}"#,
    ),
    ("/v3/lease/grant", r#"{"TTL":600}"#),
    ("/v3/lock/lock", r#"{"name":"bA=="}"#),
    ("/v3/auth/role/add", r#"{"name":"another"}"#),
];

#[test]
fn a_write_that_the_enabling_overtakes_is_checked_by_its_certificate() {
    let (files, secure) = (Files::new(), free_address());
    let cluster = Cluster::new(3);
    let urls = format!("http://{},https://{secure}", cluster.addresses[2].clients);
    let dir = files.dir.path().to_owned();
    let cluster = cluster.with_commands(move |at, command| {
        if at == 2 {
            command.current_dir(&dir).args(MUTUAL.split(' '));
            command.args(["--listen-client-urls", &urls]);
        }
    });
    let flags = [two_users::CHEAP_HASHES, "--election-timeout=50000"];
    let cluster = cluster.with_flags(&flags).started();
    cluster.make_leader(0);
    wait_until("it knows the leader", || {
        cluster
            .status(2)
            .is_some_and(|it| it.leader == cluster.ids[0])
    });
    let native = blocking(
        secure,
        &secured(as_owner_of(&files, &files.authority.issue("root"))),
    );
    native.put("native", "before").expect("a write");

    // The member still forwards writes, but learns neither of the users nor of the change.
    cluster.cut(&[(0, 2)]);
    two_users::enable(cluster.addresses[0].clients);
    let post = |user: &str, (path, body): (&str, &str)| {
        let client = Client::new(&files.authority.pem, Some(&files.authority.issue(user)));
        exchange(client.connect(secure), path, "", body)
    };
    thread::scope(|scope| {
        let of_root = WRITES.map(|write| scope.spawn(move || post("root", write)));
        let of_app = scope.spawn(|| post("app", WRITES[0]));
        let pipelined = scope.spawn(|| {
            let put = |value: &'static str| PutRequest::new(b"native", value.as_bytes());
            let calls = ["first", "second"].map(|value| native.submit(&Request::Put(put(value))));
            calls.map(|call| call.and_then(|call| call.wait()).map(drop))
        });
        wait_until("all writes are on their way", || {
            cluster.member(2).metric("etcd_server_proposals_pending") >= WRITES.len() as u64 + 3
        });
        cluster.heal();
        for (write, response) in WRITES.iter().zip(of_root) {
            let (status, body) = response.join().expect("a response");
            assert_eq!(status, 200, "{write:?}: {body}");
        }
        let (_, refusal) = of_app.join().expect("a response");
        assert!(refusal.contains("permission denied"), "{refusal}");
        for result in pipelined.join().expect("two results") {
            result.expect("a write");
        }
    });
    let pair = native.get("native").expect("a read").body.expect("a pair");
    assert_eq!((&pair.value[..], pair.version), (&b"second"[..], 3));
    let (_, found) = post(
        "root",
        ("/v3/kv/range", &json!({"key": "aw=="}).to_string()),
    );
    assert!(found.contains(r#""version":"1""#), "{found}");
}
