//! The disks of some members are full.

use super::clients::send_batch;
use super::history::LEASED;
use super::hung_disk::put;
use super::member::Member;
use super::scenarios::{
    alarmed, healthy, next_leader, pass_time, put_keys, recovered, renew, wait_for,
};
use super::{Cluster, MS, SECOND};
use quoin_node_base::messages::FrontMessage;
use quoin_protocol::api::{
    AlarmAction, AlarmKind, AlarmRequest, DeleteRangeRequest, Error, Request,
};
use quoin_replica::messages::ReplicaInput;

const MIB: u64 = 1 << 20;

/// Restarts a member on a full disk: only `left` bytes are free, less than the tree needs as its
/// reserve.
pub fn fill_disk(member: &mut Member, left: u64) {
    member.disk.set_capacity(member.disk.used_bytes() + left);
    member.reserve_bytes = 16 * MIB;
    member.end_process(false, 0);
}

pub fn make_leader(cluster: &mut Cluster, next: usize) {
    wait_for(
        cluster,
        "there is a leader, and it has caught up",
        |cluster| cluster.leader().is_some() && cluster.agree(),
    );
    let leader = cluster.leader().expect("there is a leader");
    let to = cluster.members[next].id;
    cluster.members[leader].send(FrontMessage::TransferLeader { to });
    wait_for(cluster, "it leads", |cluster| {
        cluster.leader() == Some(next)
    });
}

fn delete(member: &mut Member) {
    let delete = DeleteRangeRequest::new(&[LEASED], b"");
    member.write(&Request::DeleteRange(delete));
}

/// Sends a transaction that puts a hundred long keys to a member.
fn put_long_keys(member: &mut Member, number: u8) {
    let key = |sub| [&[LEASED, number, sub][..], &[b'k'; 300]].concat();
    let keys: Vec<Vec<u8>> = (0..100).map(key).collect();
    put_keys(member, &keys);
}

/// Returns a cluster and the position of its leader. To delete all its keys takes more space than the
/// reserve of any member.
pub fn with_many_keys(seed: u64) -> (Cluster, usize) {
    let mut cluster = Cluster::new(seed);
    for member in &mut cluster.members {
        member.reserve_bytes = MIB;
    }
    let (mut cluster, leader) = recovered(cluster);
    cluster.clients.pause();
    for number in 0..30 {
        put_long_keys(&mut cluster.members[leader], number);
        pass_time(&mut cluster, 100 * MS);
    }
    // After these six seconds, every member has written a checkpoint.
    pass_time(&mut cluster, 6 * SECOND);
    (cluster, leader)
}

/// Deletes all keys that begin with [`LEASED`], such as those of [`with_many_keys`].
pub fn delete_many(member: &mut Member) {
    member.write(&Request::DeleteRange(DeleteRangeRequest::new(
        &[LEASED],
        &[LEASED + 1],
    )));
}

/// Disarms the alarm that names the member `alarmed`.
pub fn disarm(member: &mut Member, alarmed: u64) {
    member.write(&Request::Alarm(AlarmRequest {
        action: AlarmAction::Deactivate,
        member_id: alarmed,
        alarm: Some(AlarmKind::NoSpace),
    }));
}

/// Sends a write to a member, and waits until the member has applied it.
fn write(cluster: &mut Cluster, to: usize, send: fn(&mut Member)) {
    let before = cluster.members[to].revision();
    send(&mut cluster.members[to]);
    wait_for(cluster, "the write is applied", |cluster| {
        cluster.members[to].revision() > before
    });
}

#[test]
fn puts_go_on_through_the_others_when_the_disk_of_the_leader_is_full() {
    for seed in 0..10 {
        let (mut cluster, full) = healthy(seed);
        fill_disk(&mut cluster.members[full], 2 * MIB);
        for _ in 0..2 {
            make_leader(&mut cluster, full);
            put(&mut cluster.members[full]);
            let (_, took_ns) = next_leader(&mut cluster, full);
            assert!(took_ns < SECOND, "seed {seed}: {took_ns} ns");
            // After this second, all members follow the new leader.
            pass_time(&mut cluster, SECOND);
            for other in (0..cluster.members.len()).filter(|at| *at != full) {
                write(&mut cluster, other, put);
                let alarmed = alarmed(&cluster.members[other], AlarmKind::NoSpace);
                assert!(alarmed.is_empty(), "seed {seed}: {alarmed:?}");
            }
        }
    }
}

#[test]
fn a_put_through_a_follower_waits_until_a_member_with_space_leads() {
    for seed in 0..10 {
        let (mut cluster, full) = healthy(seed);
        cluster.clients.pause();
        fill_disk(&mut cluster.members[full], 2 * MIB);
        make_leader(&mut cluster, full);
        let follower = (full + 1) % cluster.members.len();
        write(&mut cluster, follower, put);
    }
}

#[test]
fn a_delete_that_needs_more_than_the_reserve_is_refused_through_any_member() {
    for seed in 0..3 {
        for offset in 0..2 {
            let (mut cluster, leader) = with_many_keys(seed);
            // There is space for puts, but not for the larger reserve that the delete needs.
            let disk = &cluster.members[leader].disk;
            disk.set_capacity(disk.used_bytes() + MIB);

            cluster.clients.errors.clear();
            let at = (leader + offset) % cluster.members.len();
            delete_many(&mut cluster.members[at]);
            let took_ns = wait_for(&mut cluster, "the delete is refused", |cluster| {
                !cluster.clients.errors.is_empty()
            });
            assert!(took_ns < 2 * SECOND, "seed {seed}: {} ms", took_ns / MS);
            assert_eq!(cluster.clients.errors, [Error::NoSpace], "seed {seed}");
        }
    }
}

#[test]
fn puts_go_on_through_a_follower_whose_disk_is_full() {
    for seed in 0..10 {
        let (mut cluster, leader) = healthy(seed);
        let full = (leader + 1) % cluster.members.len();
        fill_disk(&mut cluster.members[full], 2 * MIB);
        make_leader(&mut cluster, leader);
        for _ in 0..5 {
            write(&mut cluster, full, put);
        }
        let counts = cluster.members[full].replica().counts();
        assert!(counts.disk_full, "seed {seed}");
    }
}

#[test]
fn the_alarm_is_raised_when_no_majority_has_space_and_deletes_go_on() {
    for seed in 0..10 {
        let (mut cluster, leader) = healthy(seed);
        write(&mut cluster, leader, put);
        let size = cluster.members.len();
        // With odd seeds, the leader's own disk has space.
        let full = if seed % 2 == 0 { size } else { size / 2 + 1 };
        for offset in 1..=full {
            fill_disk(&mut cluster.members[(leader + offset) % size], 2 * MIB);
        }
        make_leader(&mut cluster, leader);
        for _ in 0..20 {
            put(&mut cluster.members[leader]);
            pass_time(&mut cluster, 100 * MS);
        }
        let alarmed = alarmed(&cluster.members[leader], AlarmKind::NoSpace);
        assert_eq!(alarmed.len(), 1, "seed {seed}: {alarmed:?}");
        assert!(full == size || alarmed != [cluster.members[leader].id]);
        write(&mut cluster, leader, delete);
    }
}

#[test]
fn a_follower_can_forward_a_delete_together_with_a_put_while_the_alarm_is_raised() {
    for seed in 0..10 {
        let (mut cluster, leader) = healthy(seed);
        cluster.clients.pause();
        write(&mut cluster, leader, put);
        for member in &mut cluster.members {
            fill_disk(member, 2 * MIB);
        }
        make_leader(&mut cluster, leader);
        let follower = (leader + 1) % cluster.members.len();
        wait_for(&mut cluster, "the alarm is raised", |cluster| {
            !alarmed(&cluster.members[follower], AlarmKind::NoSpace).is_empty()
        });
        write(&mut cluster, follower, |member| {
            put(member);
            delete(member);
        });
    }
}

/// Returns a cluster whose disks are all full, and the position of its leader, which has raised the alarm.
fn with_alarm(seed: u64) -> (Cluster, usize) {
    let (mut cluster, leader) = healthy(seed);
    cluster.clients.pause();
    for member in &mut cluster.members {
        fill_disk(member, 2 * MIB);
    }
    make_leader(&mut cluster, leader);
    wait_for(&mut cluster, "the alarm is raised", |cluster| {
        !alarmed(&cluster.members[leader], AlarmKind::NoSpace).is_empty()
    });
    (cluster, leader)
}

/// Disarms the alarm, and returns whether it is raised again a few seconds later.
fn is_raised_after_disarming(cluster: &mut Cluster, leader: usize) -> bool {
    let named = alarmed(&cluster.members[leader], AlarmKind::NoSpace)[0];
    disarm(&mut cluster.members[leader], named);
    wait_for(cluster, "the alarm is disarmed", |cluster| {
        alarmed(&cluster.members[leader], AlarmKind::NoSpace).is_empty()
    });
    pass_time(cluster, 5 * SECOND);
    !alarmed(&cluster.members[leader], AlarmKind::NoSpace).is_empty()
}

#[test]
fn an_alarm_that_is_disarmed_when_there_is_space_again_is_not_raised_again() {
    for seed in 0..20 {
        let (mut cluster, leader) = with_alarm(seed);
        for member in &cluster.members {
            member.disk.set_capacity(u64::MAX);
        }
        // Nothing is written in the meantime, and the leader may not have the newest reports yet.
        wait_for(&mut cluster, "all members have space", |cluster| {
            let is_full = |member: &Member| member.replica().counts().disk_full;
            !cluster.members.iter().any(is_full)
        });
        let is_raised = is_raised_after_disarming(&mut cluster, leader);
        assert!(!is_raised, "seed {seed}");
    }
}

#[test]
fn an_alarm_that_is_disarmed_while_the_disks_are_full_is_raised_again() {
    for seed in 0..5 {
        let (mut cluster, leader) = with_alarm(seed);
        let is_raised = is_raised_after_disarming(&mut cluster, leader);
        assert!(is_raised, "seed {seed}");
    }
}

#[test]
fn the_full_disk_of_a_silent_member_still_counts_after_the_alarm_is_disarmed() {
    let (mut cluster, leader) = healthy(1);
    cluster.clients.pause();
    let size = cluster.members.len();
    for offset in 1..=size / 2 + 1 {
        fill_disk(&mut cluster.members[(leader + offset) % size], 2 * MIB);
    }
    make_leader(&mut cluster, leader);
    wait_for(&mut cluster, "the alarm is raised", |cluster| {
        !alarmed(&cluster.members[leader], AlarmKind::NoSpace).is_empty()
    });
    let silent = cluster.members[(leader + 1) % size].id;
    cluster.network.cut(silent, cluster.members[leader].id);
    pass_time(&mut cluster, 5 * SECOND);
    assert!(is_raised_after_disarming(&mut cluster, leader));
}

#[test]
fn a_follower_with_a_full_disk_catches_up_when_it_has_space_again() {
    let (mut cluster, leader) = healthy(1);
    let full = (leader + 1) % cluster.members.len();
    fill_disk(&mut cluster.members[full], 0);
    for _ in 0..1_000 {
        write(&mut cluster, leader, put);
    }
    assert!(!cluster.agree(), "the follower still has space");
    cluster.members[full].disk.set_capacity(u64::MAX);
    wait_for(&mut cluster, "all members agree", Cluster::agree);
}

#[test]
fn a_follower_that_a_full_disk_has_stopped_leaves_its_clients_to_others() {
    let (mut cluster, leader) = healthy(1);
    let full = (leader + 1) % cluster.members.len();
    let member = &mut cluster.members[full];
    // The log reports once that it has no space, and then writes nothing more.
    member.send(ReplicaInput::LogFull(true));
    member.hang_disk();
    let front = member.front();
    write(&mut cluster, leader, put);
    pass_time(&mut cluster, 2 * SECOND);
    assert!(!cluster.clients.behind.contains(&front));
    pass_time(&mut cluster, 2 * SECOND);
    assert!(cluster.clients.behind.contains(&front));
    renew(&mut cluster.members[full], 1);
    pass_time(&mut cluster, 100 * MS);
    assert_eq!(cluster.clients.refused.len(), 1);

    let member = &mut cluster.members[full];
    member.heal();
    member.send(ReplicaInput::LogFull(false));
    wait_for(&mut cluster, "all members agree", Cluster::agree);
    pass_time(&mut cluster, 100 * MS);
    assert!(!cluster.clients.behind.contains(&front));
}

#[test]
fn a_disk_that_had_no_space_for_a_moment_raises_no_alarm_under_a_later_leader() {
    let (mut cluster, leader) = healthy(1);
    let follower = (leader + 1) % cluster.members.len();
    let member = &mut cluster.members[follower];
    member.send(ReplicaInput::LogFull(true));
    put(member);
    send_batch(member);
    member.send(ReplicaInput::LogFull(false));
    make_leader(&mut cluster, follower);
    pass_time(&mut cluster, 5 * SECOND);
    let alarmed = alarmed(&cluster.members[follower], AlarmKind::NoSpace);
    assert!(alarmed.is_empty(), "{alarmed:?}");
    assert_eq!(cluster.leader(), Some(follower));
}
