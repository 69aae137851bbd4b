//! Shows, on both servers, differences that docs/reference/etcd/README.md lists and that the random histories
//! therefore avoid.

use super::deployment::{Deployment, anonymous, credentials, enable_users, grant, log_in, prefix};
use super::protocols::{Caller, DENIED, NO_USER, Protocol, key};
use crate::pki::Files;
use crate::server::ports::free_address;
use quoin::api::AuthError;
use quoin_etcd::Method;
use quoin_testkit::Etcd;
use serde_json::{Value, json};
use std::net::SocketAddr;

const SERVED: &str = "served";

/// The bcrypt hash of the password `U*U`.
const HASH: &str = "$2a$05$CCCCCCCCCCCCCCCCCCCCC.E5YPO9kmyuRGyh0XouQYb4YMJKvyOeW";

/// One of the two servers.
pub struct Side {
    pub address: SocketAddr,
    is_quoin: bool,
}

impl Side {
    /// Checks the outcome of a call, of which the first is that of etcd.
    #[track_caller]
    pub fn assert_outcome(
        &self,
        caller: &Caller,
        (method, body): (Method, Value),
        outcomes: [&str; 2],
    ) {
        let outcome = caller.call(Protocol::Grpc, method, &body).err();
        let expected = outcomes[usize::from(self.is_quoin)];
        assert_eq!(
            outcome.as_deref().unwrap_or(SERVED),
            expected,
            "quoin: {}",
            self.is_quoin
        );
    }
}

pub fn on_both(flags: &str, test: impl Fn(&Side)) {
    let deployment = Deployment::start_with(1, (Files::new(), flags), &["app/"]);
    test(&Side {
        address: deployment.members[0].address,
        is_quoin: true,
    });
    if let Some(etcd) = Etcd::find() {
        let flags = flags.split_whitespace().chain(["--bcrypt-cost=4"]);
        let etcd = etcd.start_at(free_address(), &Vec::from_iter(flags));
        enable_users(etcd.address, &["app/"]);
        test(&Side {
            address: etcd.address,
            is_quoin: false,
        });
    }
}

#[test]
fn passwords_and_permissions_differ_as_listed() {
    on_both("", |side| {
        let (anyone, root) = (anonymous(side.address), log_in(side.address, "root"));
        let login = |name: &str, password: &str| {
            (
                Method::Authenticate,
                json!({"name": name, "password": password}),
            )
        };
        let failed = AuthError::LoginFailed.message();
        root.expect(
            Method::UserAdd,
            json!({"name": "hashed", "hashedPassword": key(HASH)}),
        );
        side.assert_outcome(&anyone, login("hashed", "U*U"), [failed, SERVED]);
        side.assert_outcome(&anyone, login("hashed", ""), [SERVED, failed]);
        let change = (
            Method::UserChangePassword,
            json!({"name": "hashed", "hashedPassword": key("x")}),
        );
        side.assert_outcome(&root, change, [SERVED, AuthError::InvalidHash.message()]);
        let role = (Method::RoleAdd, json!({"name": "x".repeat(1025)}));
        side.assert_outcome(&root, role, [SERVED, AuthError::NameTooLong.message()]);

        side.assert_outcome(&anyone, (Method::Txn, json!({})), [SERVED, NO_USER]);
        let unknown = AuthError::UserNotFound.message();
        side.assert_outcome(&anyone, (Method::UserGet, json!({})), [unknown, NO_USER]);
        let app = log_in(side.address, "app");
        let watch = json!({"create_request": {"key": key("secret"), "start_revision": -1}});
        let compacted = "etcdserver: mvcc: required revision has been compacted";
        side.assert_outcome(&app, (Method::Watch, watch), [compacted, DENIED]);

        for (kind, keys) in [
            ("READ", json!({"key": key("z/")})),
            ("READWRITE", prefix("z/")),
            ("READ", prefix("z/")),
        ] {
            root.expect(Method::RoleGrantPermission, grant(kind, keys));
        }
        side.assert_outcome(
            &app,
            (Method::Put, json!({"key": key("z/a")})),
            [SERVED, DENIED],
        );
        let inverted = json!({"key": key("z/a"), "range_end": key("b")});
        side.assert_outcome(&app, (Method::Range, inverted), [DENIED, SERVED]);
    });
}

#[test]
fn old_json_web_tokens_differ_as_listed() {
    let files = Files::new();
    let secret = files.path("key");
    on_both(
        &format!(
            "--auth-token=jwt,sign-method=HS256,priv-key={}",
            secret.display()
        ),
        |side| {
            let [root, app] = ["root", "app"].map(|user| log_in(side.address, user));
            let (old, put) = (
                AuthError::OldRevision.message(),
                json!({"key": key("app/a"), "lease": 7}),
            );
            app.expect(Method::LeaseGrant, json!({"ID": 7, "TTL": 600}));
            app.expect(Method::Put, put.clone());
            root.expect(Method::RoleAdd, json!({"name": "another"}));
            side.assert_outcome(&app, (Method::Put, put), [old, old]);
            side.assert_outcome(
                &app,
                (Method::LeaseKeepAlive, json!({"ID": 7})),
                [old, SERVED],
            );
            let watch = json!({"create_request": {"key": key("app/a")}});
            side.assert_outcome(&app, (Method::Watch, watch), [old, SERVED]);
            root.expect(Method::UserChangePassword, credentials("app"));
            side.assert_outcome(&app, (Method::Status, json!({})), [SERVED, old]);
        },
    );
}
