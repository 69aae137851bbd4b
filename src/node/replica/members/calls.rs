//! The requests to change the members that wait on this member.
//!
//! The member that has received a request sends it to the leader, which decides once, and answers when
//! it has applied the change itself. If it applies an entry of a later term first, the request is
//! lost, and goes to the next leader. So a request takes effect at most once, as writes do.

use crate::cluster::context::CallId;
use crate::messages::ReplicaOutput;
use quoin_etcd::cluster::{MemberRefusal, MemberRequest};
use quoin_node_base::messages::{FrontId, FrontInput};
use quoin_node_base::waiters::WaiterId;
use quoin_state::command::Incarnation;
use quoin_state::limits;
use std::collections::{BTreeMap, VecDeque};

/// The maximum number of incarnations of members whose requests a leader accepts in one term.
const INCARNATIONS_MAX: usize = 1 << 12;

/// A request that this member has received.
#[derive(Debug)]
struct OwnCall {
    id: CallId,
    waiter: Option<(FrontId, WaiterId)>,
    request: MemberRequest,
    deadline_ns: u64,
    /// The term in which it was last sent to the leader; 0 if it never was.
    term: u64,
    /// Whether the connection on which it was sent has ended since.
    may_be_lost: bool,
    /// The result, and the entry that has to be applied before it is reported.
    result: Option<(u64, Result<u64, MemberRefusal>)>,
}

/// The requests that this member has received, until they are answered.
#[derive(Debug)]
pub struct OwnCalls {
    last: CallId,
    calls: Vec<OwnCall>,
}

impl OwnCalls {
    pub fn new(incarnation: Incarnation) -> OwnCalls {
        OwnCalls {
            last: CallId {
                incarnation,
                number: 0,
            },
            calls: Vec::new(),
        }
    }

    pub fn is_empty(&self) -> bool {
        self.calls.is_empty()
    }

    /// Accepts a request, unless too many are waiting.
    pub fn add(
        &mut self,
        waiter: Option<(FrontId, WaiterId)>,
        request: MemberRequest,
        deadline_ns: u64,
    ) -> Result<(), MemberRefusal> {
        if self.calls.len() >= limits::MEMBER_CALLS {
            return Err(MemberRefusal::Busy);
        }
        self.last.number += 1;
        self.calls.push(OwnCall {
            id: self.last,
            waiter,
            request,
            deadline_ns,
            term: 0,
            may_be_lost: false,
            result: None,
        });
        Ok(())
    }

    /// Returns the requests to send to the leader of `term`. This member has applied an entry of
    /// that term.
    pub fn take_unsent(&mut self, term: u64) -> Vec<(CallId, MemberRequest)> {
        let calls = self.calls.iter_mut();
        let unanswered = calls.filter(|call| call.result.is_none());
        let unsent = unanswered.filter(|call| call.term < term || call.may_be_lost);
        let send = |call: &mut OwnCall| {
            call.term = term;
            call.may_be_lost = false;
            (call.id, call.request.clone())
        };
        unsent.map(send).collect()
    }

    /// Makes [`OwnCalls::take_unsent`] return all unanswered requests, after a connection has ended.
    pub fn send_again(&mut self) {
        for call in &mut self.calls {
            call.may_be_lost = true;
        }
    }

    /// Records that the entry `index` carries out a request, and changes `member`.
    pub fn committed(&mut self, id: CallId, index: u64, member: u64) {
        if let Some(call) = self.calls.iter_mut().find(|call| call.id == id) {
            call.result = Some((index, Ok(member)));
        }
    }

    /// Records that the leader of `term` has refused a request. A late refusal from an earlier term
    /// says nothing about the copy that was sent since.
    pub fn refused(&mut self, id: CallId, term: u64, refusal: MemberRefusal) {
        let mut calls = self.calls.iter_mut();
        if let Some(call) = calls.find(|call| (call.id, call.term) == (id, term)) {
            call.result.get_or_insert((0, Err(refusal)));
        }
    }

    /// Refuses the requests that no leader has received.
    pub fn refuse_unsent(&mut self) {
        for call in self.calls.iter_mut().filter(|call| call.term == 0) {
            call.result = Some((0, Err(MemberRefusal::NoLeader)));
        }
    }

    /// Answers the requests that have ended, and forgets those whose clients have been told that
    /// their time is up.
    pub fn answer(&mut self, applied: u64, now_ns: u64, out: &mut Vec<ReplicaOutput>) {
        self.calls.retain(|call| {
            let result = call.result.filter(|(index, _)| *index <= applied);
            if let (Some((front, waiter)), Some((_, result))) = (call.waiter, result) {
                out.push(ReplicaOutput::Front(
                    front,
                    FrontInput::MembersChanged(waiter, result),
                ));
            }
            result.is_none() && now_ns < call.deadline_ns
        });
    }
}

/// A request that the leader has accepted.
#[derive(Debug, Clone)]
pub struct LeaderCall {
    pub id: CallId,
    pub request: MemberRequest,
    pub arrived_ns: u64,
}

/// The requests about which this member has to decide in the term in which it leads.
#[derive(Debug, Default)]
pub struct LeaderCalls {
    queue: VecDeque<LeaderCall>,
    /// The number of the newest request of each incarnation.
    newest: BTreeMap<(u64, u64), u64>,
}

impl LeaderCalls {
    /// Accepts a request. A copy is ignored, and so is a request that a later one has overtaken.
    pub fn add(&mut self, call: LeaderCall) -> Result<(), MemberRefusal> {
        let id = call.id;
        let incarnation = (id.incarnation.member, id.incarnation.boot);
        if self.newest.len() >= INCARNATIONS_MAX && !self.newest.contains_key(&incarnation) {
            return Err(MemberRefusal::Busy);
        }
        let newest = self.newest.entry(incarnation).or_default();
        if id.number <= *newest {
            return Ok(());
        }
        *newest = id.number;
        if self.queue.len() >= limits::MEMBER_CALLS {
            return Err(MemberRefusal::Busy);
        }
        self.queue.push_back(call);
        Ok(())
    }

    /// Returns the oldest request for which a client may still wait, at most for `limit_ns`.
    pub fn first(&mut self, limit_ns: u64, now_ns: u64) -> Option<LeaderCall> {
        self.queue
            .retain(|call| now_ns < call.arrived_ns + limit_ns);
        self.queue.front().cloned()
    }

    /// Removes the request that [`LeaderCalls::first`] has returned.
    pub fn remove_first(&mut self) {
        self.queue.pop_front();
    }
}
