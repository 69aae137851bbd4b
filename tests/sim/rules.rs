//! Tests single rules of the replica, each on a whole node.

mod followers;

use super::MS;
use super::node::{Node, Settings, Stopped, incarnation};
use super::values::value;
use quoin_etcd::cluster::MemberRequest;
use quoin_node_base::membership::Membership;
use quoin_node_base::messages::{FrontId, FrontInput, FrontMessage, RaftStatus, Reply};
use quoin_node_base::waiters::WaiterId;
use quoin_protocol::api::{DeleteRangeRequest, Error, PutRequest, Request};
use quoin_replica::CheckpointConfig;
use quoin_replica::messages::{ReplicaInput, ReplicaOutput};
use quoin_state::apply::OutcomeKind;
use quoin_state::command::{BatchBuilder, CommandKind};
use quoin_state::limits::{APPLY_STEPS_PER_TURN, LOG_QUEUE_REQUESTS};
use quoin_storage::disk::sim::SimDisk;
use quoin_storage::tree::TreeOptions;

pub fn settings(boot: u64) -> Settings {
    Settings {
        incarnation: incarnation(boot),
        fronts: super::node::FRONTS,
        real_fronts: Vec::new(),
        shared_front: None,
        inbox_capacity: usize::MAX,
        voters: vec![1],
        bootstrap: true,
        forced: None,
        segment_bytes: 1 << 20,
        log_bytes_kept: 0,
        checkpoint: CheckpointConfig::default(),
        in_flight_bytes: 4000,
        uncommitted_bytes: 64 << 20,
        per_turn: 1000,
        steps_per_turn: APPLY_STEPS_PER_TURN,
        checks_at_start: false,
        priority: 0,
        quota_bytes: None,
        tree: TreeOptions {
            address_space_bytes: 1 << 30,
            dirty_bytes_max: 64 << 20,
            reserve_file_bytes: 0,
            write_buffer_bytes: 64 << 10,
            ..TreeOptions::default()
        },
    }
}

fn start(disk: &SimDisk, settings: &Settings) -> Node {
    Node::start(disk, settings, 1, 0).expect("the node starts")
}

/// Adds a write to a batch.
pub fn push(builder: &mut BatchBuilder, waiter: u64, request: &Request<'_>) {
    let pushed = builder.push_request(waiter, request, None);
    pushed.expect("no bound is set");
}

/// Returns a batch of puts from front 0.
fn puts(boot: u64, sequence: u64, waiters: std::ops::Range<u64>) -> ReplicaInput {
    let mut builder = BatchBuilder::new(incarnation(boot), 0, usize::MAX, u32::MAX);
    for _ in 1..sequence {
        let pushed = builder.push(0, CommandKind::Put, b"");
        pushed.expect("no bound is set");
        builder.take().expect("something was pushed");
    }
    for waiter in waiters {
        let key = waiter.to_be_bytes();
        let value = value(waiter as usize);
        let put = PutRequest::new(&key, &value);
        push(&mut builder, waiter, &Request::Put(put));
    }
    proposal(builder)
}

/// Returns the message with which front 0 proposes the commands in `builder`.
pub fn proposal(mut builder: BatchBuilder) -> ReplicaInput {
    let built = builder.take().expect("something was pushed");
    FrontMessage::Propose(built).into()
}

/// Processes everything that can happen without time passing.
fn settle(node: &mut Node, now_ns: u64) -> Vec<ReplicaOutput> {
    let mut out = Vec::new();
    for _ in 0..1000 {
        out.extend(node.turn(now_ns).expect("nothing fails"));
        let mut busy = node.log_step(100).expect("nothing fails");
        busy |= node.checkpoint_step().expect("nothing fails");
        if !busy && !node.is_busy() && !node.next.now {
            return out;
        }
    }
    panic!("the node never comes to rest");
}

fn replies(out: Vec<ReplicaOutput>) -> Vec<Reply> {
    let mut all = Vec::new();
    for output in out {
        if let ReplicaOutput::Front(_, FrontInput::Replies(replies)) = output {
            all.extend(replies.list);
        }
    }
    all
}

fn refusals(replies: &[Reply], with: Error) -> usize {
    let refused =
        |reply: &&Reply| matches!(reply.outcome.kind, OutcomeKind::Failed(error) if error == with);
    replies.iter().filter(refused).count()
}

/// Returns the statuses that the replica has sent, each with its front.
fn statuses(out: Vec<ReplicaOutput>) -> Vec<(FrontId, RaftStatus)> {
    let statuses = out.into_iter().filter_map(|output| match output {
        ReplicaOutput::Front(front, FrontInput::RaftStatus(status)) => Some((front, status)),
        _ => None,
    });
    statuses.collect()
}

#[test]
fn fronts_learn_of_term_and_local_reads_and_hear_nothing_twice() {
    let disk = SimDisk::new(1);
    let mut node = start(&disk, &settings(1));
    let mut status = RaftStatus {
        term: 2,
        leader: 1,
        ..RaftStatus::default()
    };
    let both = |status| [(FrontId(0), status), (FrontId(1), status)];
    let first = node.turn(0).expect("nothing fails");
    assert_eq!(statuses(first), both(status), "a sole voter leads at once");
    status.local_reads = true;
    let later = statuses(settle(&mut node, 0));
    assert_eq!(later, both(status), "once an entry of its term is applied");
    assert!(settle(&mut node, 50 * MS).is_empty());
}

#[test]
fn the_first_writes_of_a_backlog_are_answered_before_the_rest_is_applied() {
    let disk = SimDisk::new(1);
    let mut settings = settings(1);
    // With this much memory, no turn waits for the flush.
    (settings.in_flight_bytes, settings.tree.write_buffer_bytes) = (usize::MAX, 16 << 20);
    let mut node = start(&disk, &settings);
    settle(&mut node, 0);
    for sequence in 1..=16 {
        node.send(puts(1, sequence, 30 * sequence..30 * (sequence + 1)));
    }
    node.turn(0).expect("nothing fails");
    node.log_step(100).expect("nothing fails");
    let answered = [(); 7].map(|()| replies(node.turn(0).expect("nothing fails")).len());
    // A quarter of the entries in each turn, but at least two: one has too few commands.
    assert_eq!(answered, [120, 90, 60, 60, 60, 60, 30]);
}

#[test]
fn new_writes_go_to_the_log_before_committed_ones_are_applied() {
    let disk = SimDisk::new(1);
    let mut node = start(&disk, &settings(1));
    settle(&mut node, 0);
    node.send(puts(1, 1, 1..4));
    node.turn(0).expect("nothing fails");
    node.log_step(10).expect("nothing fails");
    node.send(puts(1, 2, 4..5));
    let revision = node.published().1.revision;
    let out = node.turn(0).expect("nothing fails");
    assert_eq!(node.appends_waiting(), 1);
    assert_eq!(node.mail.revision_at_append, revision);
    assert_eq!(replies(out).len(), 3);
}

#[test]
fn writes_that_change_no_page_wait_for_a_stalled_checkpoint_before_the_log_grows_long() {
    const LOG_BYTES: usize = 100_000;
    for key_bytes in [1, 3_000] {
        let disk = SimDisk::new(1);
        let mut settings = settings(1);
        settings.checkpoint.log_bytes = LOG_BYTES as u64;
        let mut node = start(&disk, &settings);
        settle(&mut node, 0);
        let now_ns = settings.checkpoint.interval_ns;
        let key = vec![1; key_bytes];
        let delete = Request::DeleteRange(DeleteRangeRequest {
            key: &key,
            ..Default::default()
        });
        let mut builder = BatchBuilder::new(incarnation(1), 0, usize::MAX, u32::MAX);
        let is_answered = |waiter: &u64| {
            push(&mut builder, *waiter, &delete);
            node.send(FrontMessage::Propose(
                builder.take().expect("something was pushed"),
            ));
            node.turn(now_ns).expect("nothing fails");
            node.log_step(10).expect("nothing fails");
            !replies(node.turn(now_ns).expect("nothing fails")).is_empty()
        };
        let answered = (1..1_000).take_while(is_answered).count();
        let bytes = answered * key_bytes.max(1_024);
        assert!(
            (LOG_BYTES..3 * LOG_BYTES).contains(&bytes),
            "{answered} writes"
        );
        assert_eq!(replies(settle(&mut node, now_ns)).len(), 1);
    }
}

#[test]
fn answers_wait_for_the_disk() {
    let disk = SimDisk::new(1);
    let mut node = start(&disk, &settings(1));
    settle(&mut node, 0);
    node.send(puts(1, 1, 1..4));
    for _ in 0..5 {
        let out = node.turn(0).expect("nothing fails");
        assert!(out.is_empty(), "nothing is durable yet");
    }
    node.log_step(10).expect("nothing fails");
    let replies = replies(node.turn(0).expect("nothing fails"));
    let revisions: Vec<_> = replies
        .iter()
        .map(|reply| match reply.outcome.kind {
            OutcomeKind::HeaderOnly => (reply.waiter.0, reply.outcome.revision),
            ref other => panic!("{other:?}"),
        })
        .collect();
    assert_eq!(revisions, [(1, 2), (2, 3), (3, 4)]);
}

#[test]
fn what_arrives_before_the_first_turn_is_served() {
    let disk = SimDisk::new(1);
    let mut node = start(&disk, &settings(1));
    node.send(puts(1, 1, 1..4));
    let replies = replies(settle(&mut node, 0));
    assert_eq!(replies.len(), 3);
    assert!(
        replies
            .iter()
            .all(|reply| matches!(reply.outcome.kind, OutcomeKind::HeaderOnly)),
        "{replies:?}"
    );
}

#[test]
fn too_much_in_flight_is_refused_and_capacity_returns() {
    let disk = SimDisk::new(1);
    let mut node = start(&disk, &settings(1));
    settle(&mut node, 0);
    for sequence in 1..=100 {
        node.send(puts(1, sequence, sequence * 10..sequence * 10 + 2));
    }
    let all = replies(settle(&mut node, 0));
    let waiters: Vec<_> = all.iter().map(|reply| reply.waiter.0).collect();
    assert_eq!(all.len(), 200, "everybody is answered: {waiters:?}");
    let refused = refusals(&all, Error::TooManyRequests);
    assert!((100..200).contains(&refused), "{refused}");
    node.send(puts(1, 101, 1..3));
    assert_eq!(
        refusals(&replies(settle(&mut node, 0)), Error::TooManyRequests),
        0
    );
}

#[test]
fn while_an_append_is_held_back_writes_are_refused() {
    let disk = SimDisk::new(1);
    let mut node = start(&disk, &settings(1));
    settle(&mut node, 0);
    node.send(ReplicaInput::LogFull(true));
    node.send(puts(1, 1, 1..4));
    assert_eq!(refusals(&replies(settle(&mut node, 0)), Error::NoSpace), 3);
    node.send(ReplicaInput::LogFull(false));
    node.send(puts(1, 2, 4..5));
    assert_eq!(refusals(&replies(settle(&mut node, 0)), Error::NoSpace), 0);
}

#[test]
fn a_log_that_is_behind_is_given_no_more_appends_and_the_writes_gather() {
    let disk = SimDisk::new(1);
    let mut settings = settings(1);
    settings.in_flight_bytes = 4 << 20;
    let mut node = start(&disk, &settings);
    settle(&mut node, 0);
    let count = LOG_QUEUE_REQUESTS as u64 + 300;
    for at in 1..=count {
        node.send(puts(1, at, at..at + 1));
        node.turn(0).expect("nothing fails");
    }
    assert!(node.appends_waiting() <= LOG_QUEUE_REQUESTS);
    let answers = replies(settle(&mut node, 0));
    assert_eq!(answers.len() as u64, count);
    let served = |reply: &Reply| matches!(reply.outcome.kind, OutcomeKind::HeaderOnly);
    assert!(answers.iter().all(served));
}

#[test]
fn a_stall_is_made_up_for_by_one_tick() {
    // An unnecessary tick can cause an election, but not with the single member of this test. So
    // the test derives the number of ticks from the next wake-up time that the replica returns.
    let disk = SimDisk::new(1);
    let mut node = start(&disk, &settings(1));
    settle(&mut node, 0);
    node.turn(10_000 * MS).expect("nothing fails");
    assert_eq!(
        node.next.at_ns,
        10_000 * MS,
        "one is made up for, in the next turn"
    );
    node.turn(10_000 * MS).expect("nothing fails");
    assert_eq!(node.next.at_ns, 10_100 * MS, "and no more");
}

#[test]
fn a_drained_node_has_answered_everybody_and_starts_with_nothing_to_replay() {
    let disk = SimDisk::new(1);
    let mut node = start(&disk, &settings(1));
    settle(&mut node, 0);
    node.send(puts(1, 1, 1..4));
    node.send(ReplicaInput::Drain);
    node.send(puts(1, 2, 4..6));
    let mut out = settle(&mut node, 0);
    let drained = out
        .iter()
        .filter(|o| matches!(o, ReplicaOutput::Drained))
        .count();
    assert_eq!(drained, 1);
    assert!(
        matches!(out.pop(), Some(ReplicaOutput::Drained)),
        "nothing follows"
    );
    let all = replies(out);
    assert_eq!((all.len(), refusals(&all, Error::Stopped)), (5, 2));
    drop(node);
    let mut node = start(&disk.crash(), &settings(2));
    assert_eq!(node.replayed, 0);
    settle(&mut node, 0);
    assert_eq!(node.replica().state_machine().meta().revision, 4);
}

#[test]
fn writes_for_which_nobody_waits_are_dropped_until_they_are_proposed() {
    let disk = SimDisk::new(1);
    let mut node = start(&disk, &settings(1));
    settle(&mut node, 0);
    let withdraw = |front, waiters: &[u64]| FrontMessage::Withdraw {
        front: FrontId(front),
        waiters: waiters.iter().copied().map(WaiterId).collect(),
    };
    node.send(puts(1, 1, 1..4));
    node.send(puts(1, 2, 4..6));
    node.send(withdraw(1, &[1]));
    node.send(withdraw(0, &[2, 4, 5, 99]));
    let all = replies(settle(&mut node, 0));
    assert_eq!((all.len(), refusals(&all, Error::Cancelled)), (5, 3));
    assert_eq!(node.replica().state_machine().meta().revision, 3);

    node.send(puts(1, 3, 6..8));
    let mut out = node.turn(0).expect("nothing fails");
    node.send(withdraw(0, &[6, 7]));
    out.extend(settle(&mut node, 0));
    let all = replies(out);
    assert_eq!((all.len(), refusals(&all, Error::Cancelled)), (2, 0));
    assert_eq!(node.replica().state_machine().meta().revision, 5);
}

#[test]
fn reads_that_ask_are_answered_once_with_their_token() {
    let disk = SimDisk::new(1);
    let mut node = start(&disk, &settings(1));
    settle(&mut node, 0);
    for token in [7, 8] {
        let front = FrontId(1);
        node.send(FrontMessage::ReadBarrier { front, token });
    }
    let mut tokens = Vec::new();
    for output in settle(&mut node, 0) {
        if let ReplicaOutput::Front(FrontId(1), FrontInput::ReadReady { token, ok }) = output {
            tokens.push((token, ok));
        }
    }
    assert_eq!(tokens, [(7, true), (8, true)]);
}

#[test]
fn no_second_member_is_proposed_while_a_front_reads_locally() {
    let disk = SimDisk::new(1);
    let mut node = start(&disk, &settings(1));
    // Returns the fronts that have been switched to read barriers.
    let ended = |node: &mut Node| {
        let mut ended = Vec::new();
        for (front, status) in statuses(settle(node, 0)) {
            if status.local_reads {
                ended.retain(|other| *other != front);
                // The front confirms the earlier status, which has forbidden local reads.
                node.send(FrontMessage::LocalReadsEnded { front });
            } else {
                ended.push(front);
            }
        }
        ended
    };
    assert_eq!(ended(&mut node), []);
    let last = node.replica().state_machine().meta().applied_index;
    let request = MemberRequest::Add {
        peer_urls: vec!["http://b:1".to_owned()],
        is_learner: false,
    };
    node.send(FrontMessage::ChangeMembers {
        waiter: None,
        request,
    });
    let fronts = ended(&mut node);
    assert_eq!(fronts, [FrontId(0), FrontId(1)]);
    for front in fronts {
        let applied = node.replica().state_machine().meta().applied_index;
        assert_eq!(applied, last, "proposed before {front:?} has confirmed");
        node.send(FrontMessage::LocalReadsEnded { front });
        node.turn(0).expect("nothing fails");
    }
    let later = statuses(settle(&mut node, 0)).into_iter();
    let on = later.filter(|(_, status)| status.local_reads).count();
    let meta = node.replica().state_machine().meta();
    let membership = Membership::decode(&meta.conf_state).expect("a membership");
    assert_eq!(membership.ids().len(), 2);
    assert_eq!(
        on, 0,
        "a learner may acknowledge writes before the leader has applied them"
    );
}

/// A removed member stops when another one has applied its removal. If that one could forget the
/// removal in a power cut, it might wait for the vote of the removed member for ever.
#[test]
fn a_change_of_the_members_is_applied_only_when_its_commit_is_durable() {
    let disk = SimDisk::new(1);
    let mut node = start(&disk, &settings(1));
    let request = MemberRequest::Add {
        peer_urls: vec!["http://b:1".to_owned()],
        is_learner: true,
    };
    node.send(FrontMessage::ChangeMembers {
        waiter: None,
        request,
    });
    for _ in 0..100 {
        for (front, status) in statuses(node.turn(0).expect("nothing fails")) {
            if !status.local_reads {
                node.send(FrontMessage::LocalReadsEnded { front });
            }
        }
        let meta = node.replica().state_machine().meta();
        if Membership::decode(&meta.conf_state).is_ok_and(|stored| stored.ids().len() == 2) {
            let applied = meta.applied_index;
            drop(node);
            let mut options = settings(2);
            options.bootstrap = false;
            assert!(
                start(&disk.crash(), &options)
                    .replica()
                    .counts()
                    .commit_index
                    >= applied
            );
            return;
        }
        node.log_step(10).expect("nothing fails");
    }
    panic!("the change is never applied");
}

#[test]
fn an_empty_disk_under_an_old_identity_is_refused() {
    let mut settings = settings(1);
    settings.bootstrap = false;
    let refused = Node::start(&SimDisk::new(1), &settings, 1, 0);
    let Err(Stopped(why)) = refused else {
        panic!("the node started");
    };
    assert!(why.contains("its log and data are gone"), "{why}");
}

#[test]
fn the_log_is_cut_after_checkpoints_and_never_beyond_the_older_one() {
    let disk = SimDisk::new(1);
    let mut settings = settings(1);
    settings.segment_bytes = 16 * 4096;
    settings.in_flight_bytes = 1 << 20;
    let mut node = start(&disk, &settings);
    settle(&mut node, 0);
    let log_bytes = |disk: &SimDisk| {
        let names = quoin_storage::disk::Disk::list(disk).expect("names");
        names.iter().filter(|name| name.starts_with("log-")).count()
    };
    for round in 0..40 {
        let now = round * 6_000 * MS;
        node.send(puts(1, round + 1, round * 200..round * 200 + 200));
        settle(&mut node, now);
    }
    assert!(log_bytes(&disk) <= 8, "{} segments", log_bytes(&disk));
    // After a power cut, the rest of the log and the tree file still contain every write.
    drop(node);
    settings.incarnation = incarnation(2);
    let mut after = start(&disk.crash(), &settings);
    settle(&mut after, 0);
    assert_eq!(after.replica().state_machine().meta().revision, 8001);
}
