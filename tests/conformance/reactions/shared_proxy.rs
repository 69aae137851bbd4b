//! Several users behind one gRPC proxy. It has one stream for all their watches, with the token of the first.

use super::application::{Application, Library, establish, expect_next_write, put};
use super::users::{login, revoke_lost, start_server};
use crate::users::deployment::Deployment;
use quoin_etcd::Method;
use quoin_testkit::limits::within_fixed_limit;
use quoin_testkit::{Etcd, GrpcProxy, despite_proxy_stalls, repeat_until};
use serde_json::json;
use std::time::Duration;

/// Starts a proxy, and behind it an application of `root` and one of `app`.
fn start_proxy(server: &Deployment) -> Option<(GrpcProxy, [Application; 2])> {
    let proxy = Etcd::find()?.start_proxy(&[server.members[0].address]);
    let start =
        |user| Application::start(Library::ClientV3, proxy.address, Some(&login(server, user)));
    let applications = [start("root")?, start("app")?];
    Some((proxy, applications))
}

/// Watches `app/` from a revision, again after each compaction, until the event of that revision arrives.
fn resume(application: &mut Application, revision: i64) {
    repeat_until("the watch is accepted", || {
        application.send(&format!("watch again app/ {revision}"));
        let line = application.next("again");
        if line == format!("event {revision}") {
            return true;
        }
        assert!(line.contains("compacted"), "{line}");
        assert_eq!(application.next("again"), "end");
        false
    });
}

#[test]
fn a_user_who_watches_with_anothers_token_gets_no_event_after_a_revocation() {
    let change = |method, request: serde_json::Value| Some((method, request));
    for change in [
        change(Method::UserDelete, json!({"name": "app"})),
        change(
            Method::UserChangePassword,
            json!({"name": "app", "password": "another"}),
        ),
        change(
            Method::UserRevokeRole,
            json!({"name": "app", "role": "app"}),
        ),
        change(Method::RoleDelete, json!({"role": "app"})),
        None,
    ] {
        despite_proxy_stalls(|| {
            let server = start_server("");
            let Some((_proxy, mut applications)) = start_proxy(&server) else {
                return;
            };
            let root = server.log_in("root");
            establish(&mut applications[..1], &root, "watch", "app/");
            establish(&mut applications[1..], &root, "watch", "lost/");
            match change.clone() {
                Some((method, request)) => _ = root.expect(method, request),
                None => revoke_lost(&root),
            }
            let (lost, kept) = (put(&root, "lost/"), put(&root, "app/"));
            for application in &mut applications {
                application.expect_error("watch", &["compacted"]);
            }
            let [first, second] = &mut applications;
            resume(first, kept);
            second.send(&format!("watch again lost/ {lost}"));
            second.expect_error(
                "again",
                &[
                    "permission denied",
                    "authentication failed",
                    "invalid auth token",
                ],
            );
            expect_next_write(&mut applications[..1], &root, "again", "app/");
        });
    }
}

#[test]
fn a_watch_that_the_first_user_may_not_make_ends_with_an_error() {
    despite_proxy_stalls(|| {
        let server = start_server("");
        let Some((_proxy, mut applications)) = start_proxy(&server) else {
            return;
        };
        let root = server.log_in("root");
        establish(&mut applications[1..], &root, "watch", "app/");
        applications[0].send("watch denied other/ 0");
        applications[0].expect_error("denied", &["compacted"]);
        expect_next_write(&mut applications[1..], &root, "watch", "app/");
    });
}

#[test]
fn a_new_watch_replaces_a_stream_whose_token_has_expired() {
    // A token expires at a whole second, so it may last only this long.
    within_fixed_limit(Duration::from_secs(2), replace_expired_stream);
}

fn replace_expired_stream() {
    despite_proxy_stalls(|| {
        let server = start_server("--auth-token=jwt,sign-method=HS256,priv-key=key,ttl=3s");
        let Some((_proxy, mut applications)) = start_proxy(&server) else {
            return;
        };
        let [first, second] = &mut applications;
        let revision = put(&server.log_in("root"), "app/");
        resume(first, revision);
        // The time is the input: the stream's token expires.
        std::thread::sleep(Duration::from_secs(4));
        resume(second, revision);
        first.expect_error("again", &["compacted"]);
    });
}
