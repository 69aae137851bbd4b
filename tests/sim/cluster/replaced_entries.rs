//! A leader has read entries from its disk that another leader has replaced since.

use super::clients::send_batch;
use super::elections::isolate;
use super::history::LEASED;
use super::scenarios::{healthy, next_leader, pass_time, wait_for};
use super::{Cluster, MS};
use quoin_node_base::messages::FrontMessage;

/// Writes more entries than members keep in memory, and lets all members that the leader can reach
/// apply them.
fn write_entries(cluster: &mut Cluster, leader: usize) {
    for _ in 0..40 {
        let member = &mut cluster.members[leader];
        member.put(LEASED, 0);
        send_batch(member);
    }
    pass_time(cluster, 500 * MS);
}

#[test]
fn a_leader_does_not_send_old_entries_that_were_replaced() {
    for seed in 0..5 {
        let (mut cluster, old) = healthy(seed);
        cluster.clients.pause();
        let behind = (old + 1) % cluster.members.len();
        isolate(&mut cluster, behind);
        write_entries(&mut cluster, old);

        // Only the leader has this entry.
        isolate(&mut cluster, old);
        cluster.members[old].put(LEASED, 1);
        pass_time(&mut cluster, 100 * MS);

        // The leader learns what the other member lacks, and has to read it from its disk, which
        // hangs.
        cluster.members[old].hang_disk();
        cluster.network.join();
        for other in (0..cluster.members.len()).filter(|at| ![old, behind].contains(at)) {
            isolate(&mut cluster, other);
        }
        pass_time(&mut cluster, 300 * MS);

        // The next leader replaces the entry, just after the old one has read it.
        cluster.network.join();
        isolate(&mut cluster, old);
        let (next, _) = next_leader(&mut cluster, old);
        cluster.network.join();
        isolate(&mut cluster, behind);
        cluster.members[old].heal();
        write_entries(&mut cluster, next);

        // The old leader leads again before it drops what it has read.
        let to = cluster.members[old].id;
        cluster.members[next].send(FrontMessage::TransferLeader { to });
        wait_for(&mut cluster, "the old leader leads again", |cluster| {
            cluster.leader() == Some(old)
        });
        cluster.network.join();
        wait_for(&mut cluster, "all members agree", Cluster::agree);
    }
}
