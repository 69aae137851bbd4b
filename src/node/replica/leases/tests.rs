//! Tests of the leader's leases.

use super::*;
use crate::barrier_queue::ConfirmedBarrier;
use crate::config::ReplicaConfig;
use quoin_etcd::ids::ClusterId;
use quoin_node_base::messages::{FrontId, LeaseTtlRequest};

const FRONT: FrontId = FrontId(1);
const INCARNATION: Incarnation = Incarnation { member: 2, boot: 1 };
const LIMIT_NS: u64 = 7_000_000_000;

fn requests(keep: &[(u64, i64)], times: &[u64], lists: &[u64]) -> LeaseRequests {
    let request = |waiter: &u64| LeaseTtlRequest {
        waiter: WaiterId(*waiter),
        id: 7,
    };
    LeaseRequests {
        front: FRONT,
        keep_alives: keep
            .iter()
            .map(|&(waiter, id)| Renewal {
                waiter: WaiterId(waiter),
                id,
            })
            .collect(),
        times: times.iter().map(request).collect(),
        lists: lists.iter().copied().map(WaiterId).collect(),
    }
}

/// Returns a lessor with lease 7. `logged_remaining` is as in [`Lessor::add`].
fn lessor(ttl: i64, logged_remaining: i64) -> Lessor<RenewalWaiter> {
    let mut lessor = Lessor::new(LIMIT_NS, 0);
    let lease = GrantedLease {
        id: 7,
        granted_at: 1,
    };
    lessor.add(lease, ttl, logged_remaining, 0);
    lessor
}

/// Sends the replies of a turn, and returns them.
fn responses(leases: &mut Leases, applied: u64, now_ns: u64) -> Option<LeaseResponses> {
    let mut out = Vec::new();
    leases.send(applied, now_ns, &mut out);
    let sent = out.pop()?;
    assert!(out.is_empty(), "{out:?}");
    match sent {
        ReplicaOutput::Front(FRONT, FrontInput::Leases(responses)) => Some(responses),
        other => panic!("{other:?}"),
    }
}

/// Sends the replies of a turn. Returns the refused waiters, and the number of answered ones.
fn sent(leases: &mut Leases, applied: u64, now_ns: u64) -> (Vec<u64>, usize) {
    let responses = responses(leases, applied, now_ns).unwrap_or_default();
    let refused = responses.refused.iter().map(|waiter| waiter.0).collect();
    let answered = responses.renewed.len() + responses.times.len() + responses.lists.len();
    (refused, answered)
}

#[test]
fn a_member_that_does_not_lead_leaves_the_list_to_its_front() {
    let mut leases = Leases::new(3, LIMIT_NS);
    let mut requests = requests(&[(1, 7)], &[], &[3, 4]);
    leases.list(&mut requests, 5);
    assert!(requests.lists.is_empty() && requests.keep_alives.len() == 1);
    let responses = responses(&mut leases, 0, 0).expect("it replies");
    assert_eq!(responses.lists, [WaiterId(3), WaiterId(4)]);
    assert_eq!((responses.revision, responses.deadlines), (5, None));
}

#[test]
fn every_request_is_answered_or_refused() {
    let mut leases = Leases::new(3, LIMIT_NS);
    leases.refuse(requests(&[(1, 7)], &[2], &[3]));
    assert_eq!(sent(&mut leases, 0, 0), (vec![1, 2, 3], 0));

    // The logged remaining time is cleared before a renewal is acknowledged.
    leases.lessor = Some(lessor(100, 50));
    leases.answer(None, requests(&[(1, 7), (2, 8)], &[3], &[4]), 5, 0);
    assert_eq!(sent(&mut leases, 0, 0), (vec![], 3));
    assert_eq!(sent(&mut leases, 0, 0), (vec![], 0));
}

/// Between two replies of a turn, the lease of the first may be revoked.
#[test]
fn the_header_of_a_renewal_names_no_later_revision() {
    let mut leases = Leases::new(3, LIMIT_NS);
    leases.lessor = Some(lessor(100, 100));
    for (revisions, expected) in [([5, 6], 5), ([8, 9], 8)] {
        leases.refuse(requests(&[(2, 7)], &[], &[]));
        for revision in revisions {
            leases.answer(None, requests(&[(1, 7)], &[], &[]), revision, 0);
        }
        let responses = responses(&mut leases, 0, 0).expect("it replies");
        assert_eq!((responses.renewed.len(), responses.revision), (2, expected));
    }
}

#[test]
fn a_renewed_lease_lives_on_while_no_quorum_confirms_the_leader() {
    const STEP_NS: u64 = 100_000_000;
    let mut leases = Leases::new(3, LIMIT_NS);
    leases.lessor = Some(lessor(3, 3));
    // The lease is renewed one step before it would expire.
    let expired = (0..100_u64).find(|step| {
        let now_ns = step * STEP_NS;
        if *step == 29 {
            leases.hold(None, requests(&[(1, 7)], &[], &[]), now_ns);
        }
        let lessor = leases.lessor.as_mut().expect("this member leads");
        lessor.expire_due(now_ns);
        !lessor.take_proposals().expire.is_empty()
    });
    assert_eq!(expired, Some(29 + 30));
}

#[test]
fn no_barrier_is_requested_before_the_deadlines_are_known() {
    let mut reads = ReadBarriers::new(INCARNATION, 100, 1000);
    let mut leases = Leases::new(3, LIMIT_NS);
    leases.hold(None, requests(&[(1, 7)], &[], &[]), 0);
    leases.request_barrier(&mut reads);
    assert!(reads.is_empty());
    leases.lessor = Some(Lessor::new(LIMIT_NS, 0));
    leases.request_barrier(&mut reads);
    assert!(!reads.is_empty());
}

/// During a long command, thousands of reads may wait for it.
#[test]
fn leases_are_renewed_however_many_reads_are_waiting() {
    let mut reads = ReadBarriers::new(INCARNATION, 1, 1000);
    assert!(reads.push(Barrier::of_front(FRONT, 1)) && !reads.push(Barrier::of_front(FRONT, 2)));
    let mut leases = Leases::new(3, LIMIT_NS);
    leases.lessor = Some(Lessor::new(LIMIT_NS, 0));
    leases.hold(None, requests(&[(1, 7)], &[], &[]), 0);
    leases.request_barrier(&mut reads);
    let context = reads.request(0).expect("barriers are waiting");
    reads.confirmed(context, 5);
    let expected = ConfirmedBarrier {
        token: BarrierToken(1),
        index: 5,
    };
    assert_eq!(reads.newest_confirmed(BarrierOwner::Leases), Some(expected));
}

#[test]
fn renewals_of_leases_that_live_need_not_wait_for_a_long_command() {
    let mut leases = Leases::new(3, LIMIT_NS);
    let mut lessor = Lessor::new(LIMIT_NS, 0);
    for (id, logged_remaining) in [(7, 100), (8, 100), (9, 50)] {
        let lease = GrantedLease { id, granted_at: 1 };
        lessor.add(lease, 100, logged_remaining, 0);
    }
    leases.lessor = Some(lessor);
    leases.hold(None, requests(&[(1, 7), (2, 8)], &[3], &[]), 0);
    leases.hold(None, requests(&[(4, 7), (5, 9), (6, 10)], &[], &[]), 0);
    leases.hold(None, requests(&[(7, 7)], &[], &[]), 0);
    let revoked = BTreeSet::from([8]);
    assert!(leases.has_unexamined(BarrierToken(2)));
    leases.renew_held(BarrierToken(2), &revoked, 5, 0);
    assert!(!leases.has_unexamined(BarrierToken(2)) && leases.has_unexamined(BarrierToken(3)));
    // No quorum has confirmed the last renewal, and the others depend on the log.
    assert_eq!(sent(&mut leases, 0, 0), (vec![], 2));
    leases.answer_held(BarrierToken(2), 5, 0);
    // The renewal of the lease whose remaining time is in the log waits for another entry.
    assert_eq!(sent(&mut leases, 0, 0), (vec![], 3));
}

#[test]
fn no_message_to_another_member_has_too_many_replies() {
    let mut leases = Leases::new(3, LIMIT_NS);
    leases.lessor = Some(Lessor::new(LIMIT_NS, 0));
    let renewals: Vec<_> = (0..limits::LEASE_REPLIES_PER_MESSAGE as u64)
        .map(|waiter| (waiter, 7))
        .collect();
    for _ in 0..3 {
        leases.answer(Some(INCARNATION), requests(&renewals, &[], &[]), 5, 0);
    }
    let messages = leases.responses.take_others();
    let replies: Vec<_> = messages.map(|message| message.responses.len()).collect();
    assert_eq!(replies, [renewals.len(); 3]);
}

#[test]
fn unanswered_requests_are_sent_again_after_pauses_that_double() {
    const SECOND: u64 = 1_000_000_000;
    // Clients wait for 7 or 15 seconds.
    for (election_ticks, expected_repeats) in [(10, &[10, 30][..]), (50, &[10, 30, 70][..])] {
        let mut config = ReplicaConfig::single_member(ClusterId(1), INCARNATION, 3);
        config.core.election_ticks = election_ticks;
        config.read_retry_ns = SECOND;
        let mut leases = Leases::new(3, config.request_limit_ns());
        let requests = requests(&[(1, 7), (2, 8)], &[3], &[4]);
        assert!(leases.unanswered.keep(&requests, 0));
        let expected = format!("{:?}", [&requests]);
        let repeats = (0..160_u64).filter(|tenths| {
            let now_ns = tenths * SECOND / 10;
            let found = leases.unanswered.overdue(&config, now_ns);
            assert!(found.is_empty() || format!("{found:?}") == expected);
            !found.is_empty()
        });
        assert_eq!(repeats.collect::<Vec<_>>(), expected_repeats);
        assert!(leases.unanswered.all().is_empty(), "no client waits");
    }
}

/// Returns responses of a leader that has applied this entry, and revision 9.
fn forwarded(applied: u64, renewed: &[u64], times: &[u64]) -> ForwardedLeaseResponses {
    let renewed = renewed.iter().map(|&waiter| RenewalReply {
        waiter: WaiterId(waiter),
        id: 7,
        ttl: 60,
    });
    let times = requests(&[], times, &[]).times.into_iter();
    ForwardedLeaseResponses {
        incarnation: INCARNATION,
        front: FRONT,
        applied,
        responses: LeaseResponses {
            revision: 9,
            renewed: renewed.collect(),
            times: times
                .map(|request| LeaseTtlReply { request, ttl: 60 })
                .collect(),
            ..LeaseResponses::default()
        },
    }
}

#[test]
fn responses_wait_for_an_entry_only_as_long_as_clients_wait_for_them() {
    let mut leases = Leases::new(3, LIMIT_NS);
    leases.answered_by_leader(forwarded(10, &[], &[1]), 5, 0);
    assert_eq!(sent(&mut leases, 9, LIMIT_NS - 1), (vec![], 0));
    assert_eq!(sent(&mut leases, 10, LIMIT_NS - 1), (vec![], 1));
    leases.answered_by_leader(forwarded(20, &[], &[1]), 5, 0);
    assert_eq!(sent(&mut leases, 10, LIMIT_NS), (vec![], 0));
    assert!(leases.forwarded.is_empty());
}

#[test]
fn renewals_do_not_wait_until_this_member_has_applied_what_the_leader_has() {
    for (own_revision, expected) in [(5, 5), (12, 9)] {
        let mut leases = Leases::new(3, LIMIT_NS);
        leases.answered_by_leader(forwarded(10, &[], &[1]), own_revision, 0);
        leases.answered_by_leader(forwarded(10, &[2, 3], &[4]), own_revision, 0);
        let responses = responses(&mut leases, 8, 0).expect("it replies");
        assert_eq!((responses.renewed.len(), responses.len()), (2, 2));
        assert_eq!(responses.revision, expected);
    }
}
