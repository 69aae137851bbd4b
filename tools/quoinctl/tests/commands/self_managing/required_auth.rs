//! Clusters with `--require-auth-setup`.

use super::site::Site;
use crate::workplace::assert_says;
use quoin_testkit::gateway::Gateway;
use quoin_testkit::{Cluster, Process, raw, wait_until};
use std::fs;

const FLAG: &str = "--require-auth-setup";

fn start_new(size: usize, machines: usize) -> Site {
    let cluster = Cluster::direct(machines).with_flags(&[FLAG, "--bcrypt-cost=4"]);
    let mut site = Site::new(cluster, size);
    site.start_ready(0..size);
    fs::write(site.cluster.dir().join("password"), "secret").unwrap();
    site
}

fn gateway(site: &Site, at: usize) -> Gateway {
    Gateway::new(site.cluster.addresses[at].clients)
}

#[test]
fn a_new_cluster_refuses_keys_in_every_protocol() {
    let site = start_new(1, 1);
    site.process(0).wait_for_log("run 'quoinctl auth setup'");
    // Neither of these enables authentication.
    site.ctl("auth disable");
    site.ctl("role add app");
    for command in [
        "put k v",
        "get k",
        "del k",
        "watch k",
        "lease grant 9",
        "lease keep-alive 1",
        "lock k",
    ] {
        let said = String::from_utf8(site.attempt(command).stderr).unwrap();
        assert_says(&said, &[FLAG, "quoinctl auth setup"]);
    }
    let anonymous = gateway(&site, 0);
    for (path, body) in [
        ("/v3/kv/range", r#"{"key":"aw==","serializable":true}"#),
        ("/v3/kv/txn", "{}"),
        ("/v3/lease/leases", "{}"),
        ("/v3/watch", r#"{"create_request":{"key":"aw=="}}"#),
        ("/v3/election/campaign", r#"{"name":"aw=="}"#),
        ("/quoin/prefixes", ""),
    ] {
        assert_says(&anonymous.send(path, body).1, &[FLAG]);
    }
    raw::run(async {
        let (connection, _task) = raw::connect(anonymous.address).await;
        for (path, message) in [
            ("/etcdserverpb.KV/Put", &b"\x0a\x01k"[..]),
            ("/etcdserverpb.Watch/Watch", b"\x0a\x03\x0a\x01k"),
            ("/etcdserverpb.Lease/LeaseKeepAlive", b"\x08\x01"),
            ("/v3lockpb.Lock/Lock", b"\x0a\x01k"),
            ("/v3electionpb.Election/Observe", b"\x0a\x01k"),
        ] {
            let response = raw::call(&connection, path, raw::framed(message)).await;
            assert_eq!(response.status.as_deref(), Some("14"), "{path}");
        }
    });
    for path in ["/health", "/livez", "/readyz"] {
        assert_eq!(anonymous.send(path, "").0, 200, "{path}");
    }
    site.ctl("endpoint health");
    assert_says(&site.ctl("recover"), &["No recovery is needed"]);
}

#[test]
fn the_archiver_waits_for_the_setup() {
    let site = start_new(1, 1);
    let mut archiver = Process::start(
        &mut site.command("--user root:secret archive run archive --interval 200ms"),
    );
    archiver.wait_for_log(FLAG);
    site.ctl("auth setup --root-password-file password");
    site.ctl("--user root:secret put key value");
    wait_until("the archive has a snapshot", || {
        site.attempt("archive status archive").status.success()
    });
    assert!(archiver.terminate().success());
}

#[test]
fn disabling_authentication_does_not_make_a_cluster_without_keys_new_again() {
    let mut site = start_new(1, 3);
    site.want(2);
    site.start_ready(1..2);
    (0..2).for_each(|at| assert_eq!(gateway(&site, at).put(), 503));
    site.ctl("auth setup --root-password-file password");
    (0..2).for_each(|at| assert_ne!(gateway(&site, at).put(), 200));
    site.ctl("--user root:secret auth disable");
    (0..2).for_each(|at| site.kill(at));
    site.start_ready(0..2);
    site.want(3);
    site.start_ready(2..3);
    for at in 0..3 {
        wait_until("the member serves keys", || {
            gateway(&site, at)
                .send("/v3/kv/range", r#"{"key":"aw=="}"#)
                .0
                == 200
        });
    }
}

#[test]
fn a_cluster_that_has_had_a_key_keeps_serving() {
    let mut site = Site::bootstrapped(3, 3);
    site.ctl("del key");
    for at in 0..3 {
        site.stop(at);
        site.start_with(at, &[FLAG]);
        site.wait_ready(at);
        site.cluster.put(at, "key", "value");
    }
}
