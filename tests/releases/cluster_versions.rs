//! The cluster versions of old stores, and of old peers.

use crate::cluster::ReleaseCluster;
use crate::contents::describe;
use crate::fixtures::Fixtures;
use crate::programs::Programs;
use crate::server::{open_tcp, read_all};
use quoin_etcd::ids::{ClusterId, MemberId};
use quoin_node_base::cluster_version::{MINIMUM, SUPPORTED};
use quoin_replica::peer::frame::Hello;
use quoin_testkit::{Cluster, retry, wait_until};
use serde_json::json;
use std::io::Write as _;

/// Upgrades a release's cluster whose members were all stopped. Two of them come first, so that the stores still have
/// what the old release of the third has published.
pub fn upgrade_together(fixtures: &Fixtures, dir: &std::path::Path) -> ReleaseCluster {
    let mut cluster = ReleaseCluster::new(&Programs::today(), dir, &[]);
    cluster.start_members([0, 1]);
    retry(|| cluster.client(0).get("config"));
    assert_eq!(describe(&cluster.client(0)), fixtures.read("cluster.txt"));
    wait_for_version(&cluster, MINIMUM);
    let urls = json!({"ID": cluster.ids[0], "peerURLs": [cluster.peer_url(0)]});
    cluster.change_members("update", &urls);
    cluster.start_members([2]);
    wait_for_version(&cluster, SUPPORTED);
    cluster
}

fn wait_for_version(cluster: &Cluster, version: u8) {
    let sample = format!("quoin_cluster_version {version}");
    wait_until(&sample, || {
        cluster.running().all(|at| cluster.shows(at, &sample))
    });
}

#[test]
fn a_peer_below_the_minimum_is_refused_and_the_log_names_the_way() {
    let cluster = Cluster::direct(3).started();
    let id = ClusterId(cluster.client(0).ping().expect("a reply").cluster_id);
    let as_member = (id, MemberId(cluster.ids[1]), MemberId(cluster.ids[0]));
    let as_new_server = (ClusterId(0), MemberId::NONE, MemberId::NONE);
    for (supported_version, (id, from, to)) in [(6, as_member), (5, as_new_server)] {
        let hello = Hello {
            cluster: id,
            from,
            to,
            supported_version,
            cluster_version: supported_version,
            directory: None,
        };
        let mut bytes = Vec::new();
        hello.encode(&mut bytes);
        let mut stream = open_tcp(cluster.addresses[0].peers);
        stream.write_all(&bytes).expect("the member listens");
        // This returns only if the member closes the connection.
        read_all(&mut stream);
        cluster.member(0).wait_for_log(&format!(
            "only cluster version {supported_version}, and this release needs 7: upgrade all members \
             to 0.10.0 first, or stop them all and upgrade them together"
        ));
    }
    cluster.put(0, "key", "value");
}
