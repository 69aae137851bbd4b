//! The differences of docs/reference/etcd/users.md that concern watches and renewals.

use super::application::{Application, Library, Login, establish, expect_next_write, put};
use crate::pki::Files;
use crate::users::deployment::{Deployment, credentials, prefix};
use crate::users::protocols::{Caller, key};
use quoin_etcd::Method;
use quoin_testkit::limits::{assert_in_time, within_fixed_limit};
use quoin_testkit::{Etcd, despite_proxy_stalls, repeat_until};
use serde_json::json;
use std::time::Duration;

/// Starts a server on which `app` may use `app/` and `lost/`.
pub fn start_server(flags: &str) -> Deployment {
    let flags = format!("--cert-file=cert --key-file=key {flags}");
    Deployment::start_with(1, (Files::new(), &flags), &["app/", "lost/"])
}

pub fn login(server: &Deployment, user: &'static str) -> Login {
    let secure = (server.secure[0], server.files.path("ca"));
    Login { user, secure }
}

pub fn revoke_lost(root: &Caller) {
    let mut request = prefix("lost/");
    request["role"] = "app".into();
    root.expect(Method::RoleRevokePermission, request);
}

fn start_applications(server: &Deployment) -> Vec<Application> {
    Application::start_all(server.members[0].address, Some(&login(server, "app")))
}

#[test]
fn a_lost_permission_is_reported_and_no_event_follows() {
    despite_proxy_stalls(|| {
        let server = start_server("");
        let (mut applications, root) = (start_applications(&server), server.log_in("root"));
        establish(&mut applications, &root, "kept", "app/");
        establish(&mut applications, &root, "lost", "lost/");
        revoke_lost(&root);
        put(&root, "lost/");
        let revision = put(&root, "app/");
        for application in &mut applications {
            match application.library {
                Library::Proxy => application.expect_error("lost", &["compacted"]),
                _ => application.expect_error("lost", &["permission denied"]),
            }
            let error = match application.library {
                // This library has one stream for all watches, and does not resume it.
                Library::EtcdSdkPython => Some("permission denied"),
                Library::Proxy => Some("compacted"),
                _ => None,
            };
            if let Some(error) = error {
                application.expect_error("kept", &[error]);
                if application.library == Library::Proxy {
                    assert_eq!(application.next("kept"), "end");
                }
                application.send(&format!("watch kept app/ {revision}"));
            }
            application.expect_events("kept", [revision]);
            application.assert_none("lost", "event");
        }
    });
}

#[test]
fn a_new_password_is_reported_and_no_event_follows() {
    despite_proxy_stalls(|| {
        let server = start_server("");
        let (mut applications, root) = (start_applications(&server), server.log_in("root"));
        establish(&mut applications, &root, "watch", "app/");
        let change = json!({"name": "app", "password": "another"});
        root.expect(Method::UserChangePassword, change);
        put(&root, "app/");
        for application in &mut applications {
            match application.library {
                Library::Proxy => application.expect_error("watch", &["compacted"]),
                Library::ClientV3 | Library::QuoinGo => {
                    application.expect_error("watch", &["authentication failed"]);
                }
                _ => application.expect_error("watch", &["invalid auth token"]),
            }
            application.assert_none("watch", "event");
        }
    });
}

/// The proxy has one stream for the watches of all users, with the token of the first.
#[test]
fn both_users_of_the_proxy_learn_that_the_first_has_a_new_password() {
    despite_proxy_stalls(|| {
        let Some(etcd) = Etcd::find() else { return };
        let server = start_server("");
        let (proxy, root) = (
            etcd.start_proxy(&[server.members[0].address]),
            server.log_in("root"),
        );
        let start = |user| {
            Application::start(
                Library::ClientV3,
                proxy.address,
                Some(&login(&server, user)),
            )
        };
        let Some((first, second)) = start("app").zip(start("root")) else {
            return;
        };
        let mut applications = [first, second];
        establish(&mut applications[..1], &root, "watch", "app/");
        establish(&mut applications[1..], &root, "watch", "lost/");
        let change = json!({"name": "app", "password": "another"});
        root.expect(Method::UserChangePassword, change);
        for application in &mut applications {
            application.expect_error("watch", &["compacted"]);
        }
        // As after any compaction, the application watches again.
        establish(&mut applications[1..], &root, "again", "lost/");
        expect_next_write(&mut applications[1..], &root, "again", "lost/");
    });
}

/// etcd refuses the new watches, which only some libraries report.
#[test]
fn a_new_watch_works_after_changes_that_take_nothing_away() {
    despite_proxy_stalls(|| {
        let jwt = "--auth-token=jwt,sign-method=HS256,priv-key=key";
        for (flags, method, change) in [
            (jwt, Method::RoleAdd, json!({"name": "another"})),
            ("", Method::UserChangePassword, credentials("app")),
        ] {
            let server = start_server(flags);
            let mut applications = start_applications(&server);
            establish(&mut applications, &server.log_in("root"), "old", "app/");
            server.log_in("root").expect(method, change);
            let root = server.log_in("root");
            expect_next_write(&mut applications, &root, "old", "app/");
            // The others begin each watch with a call of its own, so they need a new token for it, as on etcd.
            applications.retain(|it| match it.library {
                Library::Jetcd | Library::Etcd3gw => flags == jwt,
                library => library != Library::Proxy,
            });
            establish(&mut applications, &root, "new", "lost/");
        }
    });
}

/// After a refusal for its token, jetcd half-closes the stream, logs in, and watches on another stream. The
/// handlers of the watch stay attached to the first one.
#[test]
fn the_abandoned_stream_of_a_jetcd_watch_calls_none_of_its_handlers() {
    let server = start_server("--max-concurrent-streams=20");
    let (address, root) = (server.members[0].address, server.log_in("root"));
    let Some(jetcd) = Application::start(Library::Jetcd, address, Some(&login(&server, "app")))
    else {
        return;
    };
    let applications = &mut [jetcd];
    establish(applications, &root, "first", "lost/");
    // This ends the token, as its expiry does.
    root.expect(Method::UserChangePassword, credentials("app"));
    let revision = put(&root, "app/");
    applications[0].send(&format!("watch lasting app/ {revision}"));
    applications[0].expect_error("lasting", &["invalid auth token"]);
    applications[0].expect_events("lasting", [revision]);
    // Closed watches leave half-closed streams, too, and the server needs their places.
    for number in 0..50 {
        let name = format!("closed-{number}");
        establish(applications, &root, &name, "lost/");
        applications[0].send(&format!("cancel {name}"));
    }
    expect_next_write(applications, &root, "lasting", "app/");
    applications[0].assert_none("lasting", "");
}

/// jetcd leaks a stream each time it retries a denied watch.
#[test]
fn a_denied_jetcd_watch_ends_at_the_limit_on_streams_and_disturbs_no_other() {
    let server = start_server("--max-concurrent-streams=8");
    let (address, root) = (server.members[0].address, server.log_in("root"));
    let Some(mut jetcd) = Application::start(Library::Jetcd, address, Some(&login(&server, "app")))
    else {
        return;
    };
    establish(std::slice::from_mut(&mut jetcd), &root, "first", "lost/");
    root.expect(Method::UserChangePassword, credentials("app"));
    let revision = put(&root, "app/");
    jetcd.send(&format!("watch lasting app/ {revision}"));
    jetcd.expect_error("lasting", &["invalid auth token"]);
    jetcd.expect_events("lasting", [revision]);
    jetcd.send("watch denied other/ 0");
    repeat_until("the denied watch ends", || jetcd.next("denied") == "end");
    for _ in 0..2 {
        jetcd.expect_events("lasting", [put(&root, "app/")]);
    }
    jetcd.assert_none("lasting", "");
}

/// The proxy keeps its ended watch until the frozen client has left it.
#[test]
fn the_proxy_joins_no_new_watch_to_one_that_has_ended() {
    despite_proxy_stalls(|| {
        let Some(etcd) = Etcd::find() else { return };
        let server = start_server("");
        let (proxy, root) = (
            etcd.start_proxy(&[server.members[0].address]),
            server.log_in("root"),
        );
        let start = || {
            Application::start(
                Library::ClientV3,
                proxy.address,
                Some(&login(&server, "app")),
            )
        };
        let Some(mut applications) = start().zip(start()).map(<[_; 2]>::from) else {
            return;
        };
        establish(&mut applications, &root, "watch", "lost/");
        expect_next_write(&mut applications, &root, "watch", "lost/");
        applications[1].connected_process().freeze();
        revoke_lost(&root);
        applications[0].expect_error("watch", &["compacted"]);
        let mut permission = prefix("lost/");
        permission["permType"] = "READ".into();
        root.expect(
            Method::RoleGrantPermission,
            json!({"name": "app", "perm": permission}),
        );
        establish(&mut applications[..1], &root, "again", "lost/");
        expect_next_write(&mut applications[..1], &root, "again", "lost/");
    });
}

/// One stream renews both leases, so a response may follow the refused renewal. The Python libraries open a
/// stream for each renewal, and the proxy one for each lease.
#[test]
fn the_renewals_of_a_lease_end_when_they_are_refused() {
    // jetcd gives up on a lease if its first renewal has no response within this time.
    within_fixed_limit(Duration::from_secs(5), refuse_renewals);
}

fn refuse_renewals() {
    let server = start_server("");
    let (address, root) = (server.members[0].address, server.log_in("root"));
    let start = |library| Application::start(library, address, Some(&login(&server, "app")));
    let mut applications = Vec::from_iter(
        [Library::ClientV3, Library::Jetcd]
            .into_iter()
            .filter_map(start),
    );
    // A JVM on a busy machine may take longer to start and log in than a lease lasts.
    establish(&mut applications, &root, "ready", "app/");
    for application in &mut applications {
        for name in ["lost", "app"] {
            let lease = &root.expect(Method::LeaseGrant, json!({"TTL": 8}))["ID"];
            let owned = key(&format!("{name}/{:?}", application.library));
            root.expect(Method::Put, json!({"key": owned, "lease": lease}));
            application.send(&format!("renew {name} {}", lease.as_str().expect("an id")));
            let line = application.next(name);
            assert_in_time(line != "end", "the first renewal has a response");
            assert_eq!(line, "event 8", "{:?}", application.library);
        }
    }
    revoke_lost(&root);
    for application in &mut applications {
        let mut line = String::new();
        repeat_until("the renewals of the lost lease end", || {
            line = application.next("lost");
            line != "event 8"
        });
        assert!(
            line == "end" || line.contains("permission denied"),
            "{line}"
        );
    }
}
