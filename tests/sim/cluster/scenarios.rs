//! Single events in a healthy cluster, with what must follow from each.

use super::clients::send_batch;
use super::history::{LEASED, Operation, Outcome};
use super::member::{FIRST_BATCH, Member, SEGMENT_BYTES};
use super::{Cluster, MS, SECOND};
use quoin_node_base::messages::{FrontId, FrontMessage, LeaseRequests, Renewal};
use quoin_node_base::waiters::WaiterId;
use quoin_protocol::api::{
    AlarmKind, LeaseGrantRequest, PutRequest, Request, RequestOp, TxnRequest,
};
use quoin_state::apply::alarms;

/// Returns a cluster without faults that has a leader, and the position of the leader.
pub fn healthy(seed: u64) -> (Cluster, usize) {
    recovered(Cluster::new(seed))
}

/// Ends all faults of a cluster, and waits until it has a leader. Returns the cluster, and the
/// position of the leader.
pub fn recovered(mut cluster: Cluster) -> (Cluster, usize) {
    cluster.recover();
    let ended_ns = cluster.now_ns + SECOND;
    wait_for(&mut cluster, "the last calls of the clients end", |it| {
        let mut calls = it.clients.operations().iter();
        // A call to a member that has crashed never ends.
        calls.all(|call| call.ended.is_some()) || it.now_ns >= ended_ns
    });
    let leader = cluster.leader().expect("a healthy cluster has a leader");
    (cluster, leader)
}

/// Returns a cluster of three members that clients have written to, and the position of the leader.
fn written() -> (Cluster, usize) {
    let mut cluster = Cluster::new(3);
    assert_eq!(cluster.members.len(), 3);
    cluster
        .faults
        .end(&mut cluster.members, &mut cluster.network);
    wait_for(&mut cluster, "ten seconds pass", |cluster| {
        cluster.now_ns > 10 * SECOND
    });
    recovered(cluster)
}

/// Returns a cluster in which the store of one follower was altered, and the positions of the
/// leader and of that follower.
fn altered(checks_at_start: bool, alter: fn(&mut Member)) -> (Cluster, usize, usize) {
    let (mut cluster, leader) = written();
    let follower = (leader + 1) % cluster.members.len();
    cluster.members[follower].checks_at_start = checks_at_start;
    alter(&mut cluster.members[follower]);
    (cluster, leader, follower)
}

/// Returns a cluster of three in which one member is down and a value of another one was altered,
/// and the position of the altered member. Only that member can lead: its log has the newest entry.
fn altered_without_majority(checks_at_start: bool) -> (Cluster, usize) {
    let (mut cluster, leader) = written();
    let [healthy, down] = [1, 2].map(|offset| (leader + offset) % cluster.members.len());
    let until_ns = cluster.now_ns + SECOND;
    cluster.members[healthy].checks_at_start = false;
    cluster.members[healthy].end_process(false, until_ns);
    cluster.members[down].end_process(false, u64::MAX);
    put(&mut cluster, leader, 1, 100 * MS);
    cluster.members[leader].checks_at_start = checks_at_start;
    cluster.members[leader].alter_value();
    (cluster, leader)
}

/// Lets time pass until a condition holds; returns how long that took.
pub fn wait_for(cluster: &mut Cluster, what: &str, holds: impl Fn(&Cluster) -> bool) -> u64 {
    let begun_ns = cluster.now_ns;
    while !holds(cluster) {
        cluster.step();
        assert!(cluster.now_ns < begun_ns + 60 * SECOND, "never: {what}");
    }
    cluster.now_ns - begun_ns
}

pub fn pass_time(cluster: &mut Cluster, ns: u64) {
    let until_ns = cluster.now_ns + ns;
    wait_for(cluster, "time passes", |cluster| cluster.now_ns >= until_ns);
}

/// Waits until another member leads. Returns its position, and how long that took.
pub fn next_leader(cluster: &mut Cluster, old: usize) -> (usize, u64) {
    let has_other = |cluster: &Cluster| cluster.leader().is_some_and(|leader| leader != old);
    let took_ns = wait_for(cluster, "another leader", has_other);
    (cluster.leader().expect("it was just elected"), took_ns)
}

/// Begins twenty calls through a member, and returns the number of the first.
pub fn begin_calls(cluster: &mut Cluster, at: usize) -> usize {
    let first = cluster.clients.operations().len();
    for _ in 0..20 {
        let member = &mut cluster.members[at];
        cluster.clients.begin(0, member, &mut cluster.rng);
    }
    first
}

/// Checks that all calls from number `first` on were refused.
pub fn assert_refused(cluster: &Cluster, first: usize) {
    let calls = &cluster.clients.operations()[first..];
    let is_refused = |call: &Operation| call.outcome == Outcome::Refused;
    assert!(calls.iter().all(is_refused), "{calls:?}");
}

/// Sends puts to a member, with a pause after each, so that each needs a log entry of its own.
pub fn put(cluster: &mut Cluster, to: usize, count: usize, pause_ns: u64) {
    for number in 0..count {
        cluster.members[to].put(LEASED, number);
        pass_time(cluster, pause_ns);
    }
}

/// Sends a transaction that changes 200 keys to a member.
pub fn put_many(member: &mut Member) {
    let keys: Vec<_> = (0..200).map(|number| vec![LEASED, number]).collect();
    put_keys(member, &keys);
}

/// Sends a transaction that puts these keys to a member.
pub fn put_keys(member: &mut Member, keys: &[Vec<u8>]) {
    let puts = keys
        .iter()
        .map(|key| RequestOp::Put(PutRequest::new(key, &[0; 8])));
    member.write(&Request::Txn(TxnRequest {
        success: puts.collect(),
        ..TxnRequest::default()
    }));
}

/// Stops a follower for 20 seconds.
fn stop_follower(cluster: &mut Cluster, leader: usize) {
    let follower = (leader + 1) % cluster.members.len();
    let until_ns = cluster.now_ns + 20 * SECOND;
    cluster.members[follower].stop(until_ns);
    let stopped = |cluster: &Cluster| !cluster.members[follower].is_up();
    wait_for(cluster, "it has stopped", stopped);
}

#[test]
fn a_leader_that_stops_hands_over_at_once() {
    for seed in 0..20 {
        let (mut cluster, old) = healthy(seed);
        let until_ns = cluster.now_ns + 5 * SECOND;
        cluster.members[old].stop(until_ns);
        let (_, took_ns) = next_leader(&mut cluster, old);
        // No member would campaign by itself before an election timeout of a second has passed.
        assert!(took_ns < 500 * MS, "seed {seed}: {} ms", took_ns / MS);
        let stopped = |cluster: &Cluster| !cluster.members[old].is_up();
        wait_for(&mut cluster, "it has stopped", stopped);
        assert!(cluster.now_ns < until_ns, "seed {seed}: it took too long");
    }
}

/// A member that stops while it leads hands its role to another member.
#[test]
fn members_that_stop_together_change_the_leader_only_a_few_times() {
    for seed in 0..20 {
        let (mut cluster, leader) = healthy(seed);
        let led_term = |cluster: &Cluster, at: usize| cluster.members[at].replica().led_term();
        let before = led_term(&cluster, leader).expect("it leads");
        let until_ns = cluster.now_ns + 5 * SECOND;
        for member in &mut cluster.members {
            member.stop(until_ns);
        }
        let stopped = |cluster: &Cluster| cluster.members.iter().all(|member| !member.is_up());
        wait_for(&mut cluster, "all have stopped", stopped);
        let leads = |cluster: &Cluster| cluster.leader().is_some();
        wait_for(&mut cluster, "a member leads again", leads);
        let leader = cluster.leader().expect("it was just elected");
        let after = led_term(&cluster, leader).expect("it leads");
        assert!(
            after < before + 10,
            "seed {seed}: from term {before} to {after}"
        );
    }
}

#[test]
fn a_follower_can_forward_thousands_of_batches_at_once() {
    let (mut cluster, leader) = healthy(1);
    cluster.clients.pause();
    let follower = (leader + 1) % cluster.members.len();
    let before = cluster.members[follower].revision();
    for _ in 0..5_000 {
        let member = &mut cluster.members[follower];
        member.put(LEASED, 1);
        send_batch(member);
    }
    wait_for(&mut cluster, "all writes are applied", |cluster| {
        cluster.members[follower].revision() >= before + 5_000
    });
}

#[test]
fn a_member_that_was_away_is_ready_when_it_has_caught_up() {
    for seed in 0..5 {
        let (mut cluster, leader) = healthy(seed);
        let follower = (leader + 1) % cluster.members.len();
        stop_follower(&mut cluster, leader);
        put(&mut cluster, leader, 150, 10 * MS);
        let newest = cluster.members[leader].revision();
        wait_for(&mut cluster, "it is ready", |cluster| {
            let member = &cluster.members[follower];
            member.is_up() && member.is_ready
        });
        assert!(
            cluster.members[follower].revision() >= newest,
            "seed {seed}"
        );
        let front = cluster.members[follower].front();
        assert!(!cluster.clients.behind.contains(&front), "seed {seed}");
    }
}

pub const LEASE: i64 = 9;

/// Asks a member for a lease of three seconds.
pub fn grant_lease(member: &mut Member, id: i64) {
    member.write(&Request::LeaseGrant(LeaseGrantRequest { ttl: 3, id }));
}

/// Sends a renewal of [`LEASE`] to a member.
pub fn renew(member: &mut Member, waiter: u64) {
    member.send(FrontMessage::Leases(LeaseRequests {
        keep_alives: vec![Renewal {
            waiter: WaiterId(waiter),
            id: LEASE,
        }],
        ..LeaseRequests::new(FrontId(0))
    }));
}

/// Returns how many leases the leader has.
pub fn leases(cluster: &Cluster) -> u64 {
    let leader = cluster.leader().map(|at| &cluster.members[at]);
    let node = leader.and_then(|leader| leader.node.as_ref());
    node.map_or(0, |node| node.replica().counts().leases)
}

#[test]
fn a_lease_lives_as_long_as_it_is_renewed_on_a_follower() {
    let (mut cluster, leader) = healthy(1);
    let follower = (leader + 1) % cluster.members.len();
    grant_lease(&mut cluster.members[follower], LEASE);
    wait_for(&mut cluster, "the lease is granted", |cluster| {
        leases(cluster) == 1
    });
    for second in 1..=10 {
        renew(&mut cluster.members[follower], second);
        pass_time(&mut cluster, SECOND);
        assert_eq!(cluster.clients.renewed.len() as u64, second);
        assert_eq!(leases(&cluster), 1);
    }
    let took_ns = wait_for(&mut cluster, "the lease expires", |cluster| {
        leases(cluster) == 0
    });
    assert!(took_ns < 4 * SECOND, "{} ms", took_ns / MS);
}

/// Returns the members for which an alarm is raised, according to the store of a member.
pub fn alarmed(member: &Member, kind: AlarmKind) -> Vec<u64> {
    let node = member.node.as_ref().expect("it runs");
    let alarms = alarms(&node.reader.pin(), Some(kind)).expect("readable alarms");
    alarms.iter().map(|alarm| alarm.member_id).collect()
}

#[test]
fn the_leader_raises_the_alarm_for_a_member_whose_data_differs() {
    let (mut cluster, leader, follower) = altered(false, Member::alter_value);
    let corrupt = |cluster: &Cluster| alarmed(&cluster.members[leader], AlarmKind::Corrupt);
    wait_for(&mut cluster, "the alarm is raised", |cluster| {
        !corrupt(cluster).is_empty()
    });
    assert_eq!(corrupt(&cluster), [cluster.members[follower].id]);
}

#[test]
fn the_leader_raises_the_alarm_for_a_member_whose_leases_differ() {
    let (mut cluster, leader, follower) = altered(false, Member::alter_leases);
    let corrupt = |cluster: &Cluster| alarmed(&cluster.members[leader], AlarmKind::Corrupt);
    let until_ns = cluster.now_ns + 60 * SECOND;
    while corrupt(&cluster).is_empty() {
        assert!(cluster.now_ns < until_ns, "no alarm is raised");
        // Leases can be compared only after the same entry, and another one follows at once.
        cluster.members[leader].put(LEASED, 0);
        cluster.step();
    }
    assert_eq!(corrupt(&cluster), [cluster.members[follower].id]);
}

#[test]
fn the_alarm_names_no_member_if_no_majority_has_the_same_data() {
    let (mut cluster, altered) = altered_without_majority(false);
    let corrupt = |cluster: &Cluster| alarmed(&cluster.members[altered], AlarmKind::Corrupt);
    wait_for(&mut cluster, "the altered member leads", |cluster| {
        cluster.leader() == Some(altered)
    });
    wait_for(&mut cluster, "the alarm is raised", |cluster| {
        !corrupt(cluster).is_empty()
    });
    assert_eq!(corrupt(&cluster), [0]);
}

#[test]
fn a_member_whose_data_differs_stops_after_its_start() {
    for alter in [Member::alter_value, Member::alter_compacted] {
        let (mut cluster, _, follower) = altered(true, alter);
        wait_for(&mut cluster, "it stops", |cluster| {
            cluster.members[follower].stopped.contains("data differs")
        });
    }
}

#[test]
fn a_member_stops_after_its_start_if_no_majority_has_the_same_data() {
    let (mut cluster, altered) = altered_without_majority(true);
    wait_for(&mut cluster, "it stops", |cluster| {
        cluster.members[altered].stopped.contains("no majority")
    });
}

#[test]
fn a_comparison_ends_although_the_history_grows_faster_than_it_is_hashed() {
    let (mut cluster, leader) = healthy(1);
    cluster.clients.pause();
    // After these six seconds, every member has written a checkpoint, so it knows the cluster
    // version at its next start.
    pass_time(&mut cluster, 6 * SECOND);
    let follower = (leader + 1) % cluster.members.len();
    cluster.members[follower].end_process(false, 0);
    let until_ns = cluster.now_ns + 10 * SECOND;
    while cluster.members[follower].comparisons() == 0 {
        assert!(cluster.now_ns < until_ns, "the comparison does not end");
        // Each step adds 200 changes to the history. The comparison takes several steps for each
        // part of 100 changes.
        put_many(&mut cluster.members[leader]);
        cluster.step();
    }
}

#[test]
fn a_leader_counts_how_often_it_sends_heartbeats_late() {
    let (mut cluster, leader) = healthy(1);
    let late = |cluster: &Cluster| cluster.members[leader].replica().counts().late_heartbeats;
    let before = late(&cluster);
    pass_time(&mut cluster, SECOND);
    assert_eq!(late(&cluster), before);
    // The others would elect another leader after a second.
    let until_ns = cluster.now_ns + 500 * MS;
    cluster.members[leader].pause(until_ns);
    pass_time(&mut cluster, SECOND);
    assert_eq!(late(&cluster), before + 1);
}

#[test]
fn a_member_that_cannot_apply_entries_knows_that_they_are_committed() {
    let (mut cluster, leader) = healthy(1);
    let follower = (leader + 1) % cluster.members.len();
    cluster.members[follower].hang_disk();
    put(&mut cluster, leader, 2, 100 * MS);
    wait_for(&mut cluster, "the follower is behind", |cluster| {
        let counts = cluster.members[follower].replica().counts();
        counts.commit_index > counts.applied_index
    });
}

#[test]
fn the_log_for_other_members_takes_the_configured_space() {
    let mut cluster = Cluster::new(1);
    for member in &mut cluster.members {
        // The log keeps old entries for other members, in total as large as one segment. Because
        // the puts are small, the files with these entries may be four times as large.
        member.log_bytes_kept = SEGMENT_BYTES;
    }
    let (mut cluster, leader) = recovered(cluster);
    // Each put takes a block of the log, so all together fill 16 segments.
    put(&mut cluster, leader, 1_000, 10 * MS);
    // After these six seconds, every member has written a checkpoint.
    pass_time(&mut cluster, 6 * SECOND);
    for member in &cluster.members {
        // There are four segments for other members, the one that is being written, and up to two
        // spare ones.
        let segments = member.segments().len();
        assert!((5..=7).contains(&segments), "{segments} segments");
    }
}

#[test]
fn a_member_that_was_away_during_many_small_writes_catches_up() {
    let mut cluster = Cluster::new(1);
    for member in &mut cluster.members {
        member.log_bytes_kept = 3 * SEGMENT_BYTES;
    }
    let (mut cluster, leader) = recovered(cluster);
    cluster.clients.pause();
    stop_follower(&mut cluster, leader);
    // These puts fill ten segments, although their data would fit in two.
    put(&mut cluster, leader, 600, 10 * MS);
    wait_for(&mut cluster, "all members agree", Cluster::agree);
}

#[test]
fn members_that_have_just_started_help_one_that_was_away() {
    let (mut cluster, leader) = healthy(1);
    cluster.clients.pause();
    stop_follower(&mut cluster, leader);
    put(&mut cluster, leader, 100, 10 * MS);
    // After these six seconds, the others have written checkpoints that contain the puts. So after
    // their restart, the entries are only on their disks.
    pass_time(&mut cluster, 6 * SECOND);
    for member in cluster.members.iter_mut().filter(|member| member.is_up()) {
        member.end_process(false, 0);
    }
    wait_for(&mut cluster, "all members agree", Cluster::agree);
}

#[test]
fn a_member_with_a_full_disk_reuses_the_log_that_it_keeps_for_others() {
    let (mut cluster, leader) = healthy(1);
    cluster.members[0].has_full_disk = true;
    // The first member writes a checkpoint after each put. So when its log needs another segment,
    // the newest checkpoint contains everything.
    put(&mut cluster, leader, 150, 1_200 * MS);
    wait_for(&mut cluster, "all members agree", Cluster::agree);
}

#[test]
fn a_leader_with_a_full_disk_keeps_the_newest_entries_for_others() {
    let (mut cluster, leader) = healthy(1);
    // These puts fill three segments, and every member writes a checkpoint that contains them.
    put(&mut cluster, leader, 200, 10 * MS);
    pass_time(&mut cluster, 6 * SECOND);
    stop_follower(&mut cluster, leader);
    cluster.members[leader].has_full_disk = true;
    put(&mut cluster, leader, 150, 10 * MS);
    wait_for(&mut cluster, "all members agree", Cluster::agree);
}

#[test]
fn a_leader_with_a_damaged_log_hands_over_to_a_member_that_can_help_others() {
    let (mut cluster, leader) = healthy(1);
    stop_follower(&mut cluster, leader);
    put(&mut cluster, leader, 150, 10 * MS);
    let damaged = &cluster.members[leader];
    for segment in damaged.segments() {
        damaged.disk.flip_bit(&segment, FIRST_BATCH, 0);
    }
    wait_for(&mut cluster, "all members agree", Cluster::agree);
    assert_ne!(cluster.leader(), Some(leader));
}
