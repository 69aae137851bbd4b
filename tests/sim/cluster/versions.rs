//! A change of the members never lowers the cluster version.

use super::Cluster;
use super::clients::send_batch;
use super::full_disk::make_leader;
use super::scenarios::wait_for;
use quoin_etcd::cluster::MemberRequest;
use quoin_node_base::cluster_version::{MINIMUM, SUPPORTED};
use quoin_node_base::messages::FrontMessage;
use quoin_node_base::roster::Roster;

fn first_roster(cluster: &Cluster) -> Roster {
    cluster.members[0].roster().unwrap_or_default()
}

/// Returns a cluster of three whose first member leads, and is the only one that has not published the newest version.
fn almost_upgraded() -> Cluster {
    let mut cluster = Cluster::new(3);
    cluster
        .faults
        .end(&mut cluster.members, &mut cluster.network);
    cluster.clients.pause();
    // A start may upgrade a member.
    wait_for(&mut cluster, "the first member runs", |cluster| {
        cluster.members[0].is_up()
    });
    cluster.members[0].supported_version = MINIMUM;
    wait_for(&mut cluster, "all publish their versions", |cluster| {
        let members = first_roster(cluster).members;
        let versions = members.iter().map(|member| member.supported_version);
        versions.eq([MINIMUM, SUPPORTED, SUPPORTED])
    });
    make_leader(&mut cluster, 0);
    wait_for(&mut cluster, "it has applied its term", |cluster| {
        let replica = cluster.members[0].replica();
        replica.led_term() == Some(replica.state_machine().meta().applied_term)
    });
    assert_eq!(first_roster(&cluster).version, MINIMUM);
    cluster
}

#[test]
fn an_addition_keeps_the_version_that_the_entry_before_it_has_raised() {
    for is_decided_first in [false, true] {
        let mut cluster = almost_upgraded();
        let request = MemberRequest::Add {
            peer_urls: vec!["http://new:1".to_owned()],
            is_learner: true,
        };
        let waiter = None;
        cluster.members[0].send(FrontMessage::ChangeMembers { waiter, request });
        if is_decided_first {
            // The leader decides in this turn, and proposes the change after the writes of the next.
            cluster.step();
        }
        let leader = &mut cluster.members[0];
        leader.supported_version = SUPPORTED;
        leader.publish();
        send_batch(leader);
        wait_for(&mut cluster, "the member is added", |cluster| {
            first_roster(cluster).members.len() == 4
        });
        let version = first_roster(&cluster).version;
        assert_eq!(version, SUPPORTED, "{is_decided_first}");
    }
}
