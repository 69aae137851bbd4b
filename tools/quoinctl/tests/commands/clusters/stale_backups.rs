//! A member that is cut off gives a backup only to a client that allows stale data.

use crate::workplace::{Workplace, assert_says};
use quoin_testkit::programs::program;
use quoin_testkit::{Cluster, free_address};

const REFUSAL: [&str; 2] = ["may lack acknowledged writes", "--allow-stale"];

/// Runs scripts at the same time, which must all be refused.
#[track_caller]
fn assert_all_refused(place: &Workplace, scripts: &[String]) {
    for (script, output) in scripts.iter().zip(place.attempt_all(scripts)) {
        assert!(!output.status.success(), "{script}: {output:?}");
        assert_says(&String::from_utf8_lossy(&output.stderr), &REFUSAL);
    }
    assert_eq!(place.run("ls"), "");
}

#[test]
fn a_member_that_is_cut_off_refuses_every_client() {
    let Some(etcdctl) = program("etcdctl") else {
        return;
    };
    let mut place = Workplace::new();
    let cluster = Cluster::new(3).started();
    let address = cluster.addresses[0].clients;
    place.exports = format!("export QUOINCTL_ENDPOINTS={address}");
    let gateway = |body: &str| {
        format!("curl -sS --fail-with-body -d '{body}' http://{address}/v3/maintenance/snapshot")
    };
    let scripts = [
        "quoinctl snapshot save own.db".to_owned(),
        "quoinctl snapshot export exported.db".to_owned(),
        format!(
            "{} --endpoints {address} snapshot save etcd.db",
            etcdctl.display()
        ),
        gateway("{}") + " >&2",
    ];
    cluster.put(0, "key", "old");
    cluster.make_leader(0);

    // At first the member still takes itself for the leader.
    cluster.cut(&[(0, 1), (1, 0), (0, 2), (2, 0)]);
    assert_all_refused(&place, &scripts);
    cluster.isolate(0);
    cluster.put(1, "key", "new");
    assert_all_refused(&place, &scripts);

    for command in ["save", "export"] {
        place.ctl(&format!("snapshot {command} --allow-stale stale.db"));
        let status = place.ctl("snapshot status stale.db -w json");
        assert_says(&status, &[r#""revision":2,"#]);
    }
    assert_says(&place.run(&gateway(r#"{"allow_stale":true}"#)), &["blob"]);

    cluster.heal();
    place.wait_for("quoinctl snapshot save current.db", "saved");
    let status = place.ctl("snapshot status current.db -w json");
    assert!(!status.contains(r#""revision":2,"#), "{status}");
}

#[test]
fn quoinctl_refuses_a_member_of_etcd_that_is_cut_off() {
    let Some(etcd) = program("etcd") else {
        return;
    };
    let mut place = Workplace::new();
    let [clients, peers] = [(); 2].map(|()| [free_address(), free_address()]);
    for (at, (client, peer)) in clients.iter().zip(peers).enumerate() {
        place.start(&format!(
            "{} --name m{at} --initial-cluster m0=http://{},m1=http://{} \
             --listen-client-urls http://{client} --advertise-client-urls http://{client} \
             --listen-peer-urls http://{peer} --initial-advertise-peer-urls http://{peer}",
            etcd.display(),
            peers[0],
            peers[1]
        ));
    }
    place.exports = format!("export QUOINCTL_ENDPOINTS={}", clients[0]);
    place.wait_for("quoinctl snapshot save current.db", "saved");
    place.kill(1);
    place.refusal("quoinctl snapshot save stale.db", &REFUSAL);
    place.run("test ! -e stale.db; quoinctl snapshot save --allow-stale stale.db");
}
