//! Tests that the three members of a cluster agree about users, permissions and tokens.

use super::deployment::{Deployment, credentials, grant, log_in, prefix};
use super::protocols::{Caller, DENIED, INVALID_TOKEN, Protocol, key, protobuf};
use crate::raw::{
    self, Call, Client, Response, Windows, connect, finished, framed, request, run, send,
};
use quoin::api::AuthError;
use quoin_etcd::Method;
use quoin_state::limits::{PASSWORDS_WAITING_PER_ADDRESS, PASSWORDS_WAITING_PER_USER};
use quoin_testkit::wait_until;
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::thread;
use std::time::Duration;

/// Returns the request that takes the prefix `app/` from the role `app`.
fn revocation() -> Value {
    let mut request = prefix("app/");
    request["role"] = "app".into();
    request
}

/// Returns the positions of the members that do not lead.
fn followers(cluster: &Deployment, root: &Caller) -> Vec<usize> {
    let follows = |at: &usize| {
        let status = root
            .at(cluster.members[*at].address)
            .expect(Method::Status, json!({}));
        status["leader"] != status["header"]["member_id"]
    };
    (0..cluster.members.len()).filter(follows).collect()
}

#[test]
fn a_token_works_on_every_member_until_the_password_changes() {
    let cluster = Deployment::start(3);
    let (root, put) = (cluster.log_in("root"), json!({"key": key("app/a")}));
    for issuer in &cluster.members {
        let app = log_in(issuer.address, "app");
        for member in &cluster.members {
            app.at(member.address)
                .assert_outcome(Method::Put, &put, None);
        }
        root.expect(Method::UserChangePassword, credentials("app"));
        for member in &cluster.members {
            let app = app.at(member.address);
            app.assert_outcome(Method::Range, &put, Some(INVALID_TOKEN));
        }
    }
}

#[test]
fn a_removed_right_is_gone_at_once_even_on_a_member_that_is_behind() {
    let cluster = Deployment::start(3);
    let (root, app) = (cluster.log_in("root"), cluster.log_in("app"));
    let body = json!({"key": key("app/a")});
    let calls =
        Protocol::ALL.map(|protocol| [Method::Put, Method::Range].map(|method| (protocol, method)));
    for round in 0..6 {
        for member in &cluster.members {
            app.at(member.address)
                .assert_outcome(Method::Put, &body, None);
        }
        let before = root.expect(Method::Range, body.clone())["kvs"].clone();
        let behind = followers(&cluster, &root)[round % 2];
        let root = root.at(cluster.members[(behind + 1 + round / 3) % 3].address);
        // The calls reach the paused member together with the removal.
        cluster.members[behind].freeze();
        root.expect(Method::RoleRevokePermission, revocation());
        thread::scope(|scope| {
            for member in &cluster.members {
                for &(protocol, method) in calls.as_flattened() {
                    let (app, body) = (app.at(member.address), &body);
                    scope.spawn(move || {
                        let text = app
                            .call(protocol, method, body)
                            .expect_err("the right is gone");
                        // Applying refuses a write that its member has checked by the old permissions.
                        let is_late =
                            method == Method::Put && text == AuthError::OldRevision.message();
                        assert!(text == DENIED || is_late, "{protocol:?} {method:?}: {text}");
                    });
                }
            }
            // The length of the pause only decides how many calls wait for the member.
            thread::sleep(Duration::from_millis(20));
            cluster.members[behind].resume();
        });
        assert_eq!(root.expect(Method::Range, body.clone())["kvs"], before);
        root.expect(
            Method::RoleGrantPermission,
            grant("READWRITE", prefix("app/")),
        );
    }
}

#[test]
fn watches_and_waiting_locks_end_with_the_right_on_every_member() {
    let cluster = Deployment::start(3);
    let (root, app) = (cluster.log_in("root"), cluster.log_in("app"));
    let lock = |lease: usize| {
        root.expect(Method::LeaseGrant, json!({"ID": lease, "TTL": 600}));
        json!({"name": key("app/lock"), "lease": lease})
    };
    let waiters = || root.expect(Method::Range, prefix("app/lock/"))["count"].clone();
    let held = root.expect(Method::Lock, lock(100));
    let mut watches = Vec::new();
    for member in &cluster.members {
        for protocol in Protocol::ALL {
            let create = json!({"create_request": {"key": key("app/a")}});
            let mut watch = app
                .at(member.address)
                .begin(protocol, Method::Watch, &create);
            watch.next().expect("it is created");
            watches.push(watch);
        }
    }
    root.expect(Method::Put, json!({"key": key("app/a")}));
    for watch in &mut watches {
        watch.next().expect("an event");
    }
    thread::scope(|scope| {
        let calls = [
            (Protocol::Grpc, Method::Lock),
            (Protocol::Json, Method::Campaign),
        ];
        for (at, member) in cluster.members.iter().enumerate() {
            for (number, (protocol, method)) in calls.into_iter().enumerate() {
                let (app, body) = (app.at(member.address), lock(1 + 2 * at + number));
                scope.spawn(move || {
                    assert_eq!(app.call(protocol, method, &body), Err(DENIED.into()))
                });
            }
        }
        wait_until("all wait", || waiters() == "7");
        root.expect(Method::RoleRevokePermission, revocation());
    });
    let left = root.expect(Method::Range, prefix("app/lock/"));
    assert_eq!(
        (&left["count"], &left["kvs"][0]["key"]),
        (&json!("1"), &held["key"])
    );
    root.expect(Method::Put, json!({"key": key("app/a")}));
    for watch in &mut watches {
        assert_eq!(watch.next(), Err(DENIED.into()));
    }
}

async fn begin_login(client: &Client, user: &str) -> Call {
    let message = framed(&protobuf(Method::Authenticate, &credentials(user)));
    send(client, request(&Method::Authenticate.path()), message).await
}

/// Connects from another address of the loopback device.
async fn connect_as_neighbour(address: SocketAddr) -> Client {
    let socket = tokio::net::TcpSocket::new_v4().expect("a socket");
    socket
        .bind(([127, 0, 0, 2], 0).into())
        .expect("a free port");
    let stream = socket.connect(address).await.expect("it serves");
    let handshake = raw::handshake(stream, Windows::DEFAULT).await;
    handshake.expect("HTTP/2").0
}

/// Sends twice as many logins as an address may have waiting. Each task ends with its response.
async fn flood(client: &Client, users: &[&str]) -> Vec<tokio::task::JoinHandle<Response>> {
    let mut logins = Vec::new();
    for user in users.iter().cycle().take(2 * PASSWORDS_WAITING_PER_ADDRESS) {
        logins.push(tokio::spawn(finished(begin_login(client, user).await)));
    }
    logins
}

#[test]
fn a_flood_of_logins_is_refused_beyond_its_budget_while_others_go_on() {
    let cluster = Deployment::start(3);
    let (root, app) = (cluster.log_in("root"), cluster.log_in("app"));
    // No password has this hash, and each attempt takes as long as with the default cost.
    let hash = key(&format!("$2a$10${}", ".".repeat(53)));
    for name in ["slow", "slower"] {
        root.expect(
            Method::UserAdd,
            json!({"name": name, "hashedPassword": hash}),
        );
    }
    run(async {
        let (client, _) = connect(app.address).await;
        let mut logins = flood(&client, &["slow"]).await;
        raw::expect_ok(&finished(begin_login(&client, "idle").await).await);
        // Several users fill the budget of the address.
        logins.extend(flood(&client, &["slow", "slower"]).await);
        let neighbour = connect_as_neighbour(app.address).await;
        raw::expect_ok(&finished(begin_login(&neighbour, "idle").await).await);
        let token = app.token.as_deref().expect("a token");
        let put = request(raw::PUT).header("token", token);
        raw::expect_ok(&raw::ask(&client, put, raw::put(b"app/a", b"")).await);

        let (answered, waiting): (Vec<_>, Vec<_>) =
            logins.into_iter().partition(|login| login.is_finished());
        // So the other calls have not waited for the flood.
        let expected = PASSWORDS_WAITING_PER_USER / 2..=PASSWORDS_WAITING_PER_ADDRESS + 1;
        assert!(expected.contains(&waiting.len()), "{} wait", waiting.len());
        let mut refused = 0;
        for login in answered {
            match login.await.expect("a response").message.as_deref() {
                Some("etcdserver: too many requests") => refused += 1,
                text => assert_eq!(text, Some(AuthError::LoginFailed.message())),
            }
        }
        assert!(refused > 2 * PASSWORDS_WAITING_PER_ADDRESS, "{refused}");
    });
}
