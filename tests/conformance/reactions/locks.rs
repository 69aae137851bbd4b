//! The differences in the Lock and Election services. The Python libraries do not call these.

use super::application::{Application, Library, put};
use super::users::{login, revoke_lost, start_server};
use crate::users::deployment::{Deployment, prefix};
use crate::users::protocols::{Caller, key};
use quoin_etcd::Method;
use quoin_testkit::wait_until;
use serde_json::json;

fn start_applications(server: &Deployment) -> Vec<Application> {
    let (address, login) = (server.members[0].address, login(server, "app"));
    let start = |library| Application::start(library, address, Some(&login));
    let libraries = [Library::ClientV3, Library::Proxy, Library::Jetcd];
    libraries.into_iter().filter_map(start).collect()
}

fn wait_for_keys(root: &Caller, name: &str, count: usize) {
    wait_until("the name has the keys", || {
        let found = root.expect(Method::Range, prefix(&format!("{name}/")));
        found["count"].as_str() == Some(&count.to_string())
    });
}

/// Lets each application wait behind the key `NAME/holder`. Returns their leases.
fn contend(applications: &mut [Application], root: &Caller, call: &str, name: &str) -> Vec<String> {
    put(root, &format!("{name}/holder"));
    let mut leases = Vec::new();
    for application in applications {
        let granted = root.expect(Method::LeaseGrant, json!({"TTL": 600}));
        let lease = granted["ID"].as_str().expect("an id");
        application.send(&format!("{call} {call} {name} {lease}"));
        leases.push(lease.to_owned());
        wait_for_keys(root, name, 1 + leases.len());
    }
    leases
}

#[test]
fn a_candidate_whose_lease_has_ended_learns_that_it_does_not_lead() {
    let server = start_server("");
    let (mut applications, root) = (start_applications(&server), server.log_in("root"));
    for lease in contend(&mut applications, &root, "campaign", "app/vote") {
        root.expect(Method::LeaseRevoke, json!({"ID": lease}));
    }
    root.expect(Method::DeleteRange, json!({"key": key("app/vote/holder")}));
    for application in &mut applications {
        application.expect_error("campaign", &["not leader", "notleader"]);
    }
}

#[test]
fn waiting_calls_and_observers_learn_of_a_lost_permission() {
    let server = start_server("");
    let (mut applications, root) = (start_applications(&server), server.log_in("root"));
    contend(&mut applications, &root, "lock", "lost/lock");
    contend(&mut applications, &root, "campaign", "lost/vote");
    let leader = put(&root, "lost/vote/holder");
    // The proxy passes on no token with this call, so it cannot observe on etcd either.
    let observes = |application: &&mut Application| application.library != Library::Proxy;
    for application in applications.iter_mut().filter(observes) {
        application.send("observe early lost/vote");
        application.expect_events("early", [leader]);
    }
    revoke_lost(&root);
    for application in &mut applications {
        application.expect_error("lock", &["permission denied"]);
        application.expect_error("campaign", &["permission denied"]);
    }
    for application in applications.iter_mut().filter(observes) {
        application.expect_error("early", &["permission denied"]);
        application.send("observe late lost/vote");
        application.expect_error("late", &["permission denied"]);
    }
    wait_for_keys(&root, "lost/lock", 1);
}

/// On etcd these calls fail at their turn, because their JWTs are old by then.
#[test]
fn waiting_calls_succeed_after_a_change_of_another_user() {
    let server = start_server("--auth-token=jwt,sign-method=HS256,priv-key=key");
    let mut applications = start_applications(&server);
    let leases = contend(
        &mut applications,
        &server.log_in("root"),
        "lock",
        "app/lock",
    );
    let change = json!({"name": "another"});
    server.log_in("root").expect(Method::RoleAdd, change);
    let root = server.log_in("root");
    root.expect(Method::DeleteRange, json!({"key": key("app/lock/holder")}));
    for (application, lease) in applications.iter_mut().zip(leases) {
        assert_eq!(application.next("lock"), "end", "{:?}", application.library);
        root.expect(Method::LeaseRevoke, json!({"ID": lease}));
    }
}
