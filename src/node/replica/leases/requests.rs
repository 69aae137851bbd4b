//! The lease requests of this member's fronts that are not answered yet.
//!
//! Only the leader can answer them, and it may fail. So this member keeps each request until the
//! answer arrives, and sends it again after a while, or when there is another leader. A renewal
//! that arrives twice does no harm: at worst the lease lives a little longer. If there is no leader
//! for too long, the request is refused, so that the client goes on to another member.

use crate::config::ReplicaConfig;
use quoin_node_base::messages::{FrontId, LeaseRequests, LeaseResponses, LeaseTtlRequest, Renewal};
use quoin_node_base::waiters::WaiterId;
use quoin_state::limits;
use std::collections::BTreeMap;

#[derive(Debug)]
enum LeaseRequest {
    /// The renewal of the lease with this id.
    KeepAlive(i64),
    /// The request for the remaining time of the lease with this id.
    TimeToLive(i64),
    List,
}

#[derive(Debug)]
struct Unanswered {
    /// The time of its arrival.
    since_ns: u64,
    request: LeaseRequest,
}

/// The unanswered requests.
#[derive(Debug, Default)]
pub struct UnansweredRequests {
    requests: BTreeMap<(FrontId, WaiterId), Unanswered>,
    /// When overdue requests were last looked for.
    checked_ns: u64,
}

impl UnansweredRequests {
    /// Keeps requests until they are answered. Returns `false` if too many are waiting.
    pub fn keep(&mut self, requests: &LeaseRequests, now_ns: u64) -> bool {
        if self.requests.len() + requests.len() > limits::REQUESTS.total {
            return false;
        }
        let mut keep = |waiter, request| {
            let unanswered = Unanswered {
                since_ns: now_ns,
                request,
            };
            self.requests.insert((requests.front, waiter), unanswered);
        };
        for renewal in &requests.keep_alives {
            keep(renewal.waiter, LeaseRequest::KeepAlive(renewal.id));
        }
        for time in &requests.times {
            keep(time.waiter, LeaseRequest::TimeToLive(time.id));
        }
        for &waiter in &requests.lists {
            keep(waiter, LeaseRequest::List);
        }
        true
    }

    /// Forgets the requests of a front that these responses answer or refuse.
    pub fn answered(&mut self, front: FrontId, responses: &LeaseResponses) {
        if self.requests.is_empty() {
            return;
        }
        let renewed = responses.renewed.iter().map(|reply| reply.waiter);
        let times = responses.times.iter().map(|reply| reply.request.waiter);
        let lists = responses.lists.iter().copied();
        let refused = responses.refused.iter().copied();
        for waiter in renewed.chain(times).chain(lists).chain(refused) {
            self.requests.remove(&(front, waiter));
        }
    }

    /// Returns the requests to send again: each one after `read_retry_ns`, and then after pauses
    /// that double, so that a stalled leader does not receive many copies. Forgets those that no
    /// client waits for any more.
    pub fn overdue(&mut self, config: &ReplicaConfig, now_ns: u64) -> Vec<LeaseRequests> {
        let retry_ns = config.read_retry_ns;
        let limit_ns = config.request_limit_ns();
        if self.requests.is_empty() || now_ns < self.checked_ns + retry_ns {
            return Vec::new();
        }
        let checked_ns = std::mem::replace(&mut self.checked_ns, now_ns);
        self.requests
            .retain(|_, it| now_ns < it.since_ns + limit_ns);
        // Returns how often a request that arrived at `since_ns` should have been sent again by
        // `at_ns`.
        let repeats = |since_ns: u64, at_ns: u64| {
            let pauses = at_ns.saturating_sub(since_ns) / retry_ns;
            (pauses + 1).ilog2()
        };
        self.by_front(|since_ns| repeats(since_ns, now_ns) > repeats(since_ns, checked_ns))
    }

    /// Returns all requests, by front.
    pub fn all(&self) -> Vec<LeaseRequests> {
        self.by_front(|_| true)
    }

    /// Returns the requests whose times of arrival `is_wanted` accepts, by front.
    fn by_front(&self, is_wanted: impl Fn(u64) -> bool) -> Vec<LeaseRequests> {
        let mut found: Vec<LeaseRequests> = Vec::new();
        for (&(front, waiter), Unanswered { since_ns, request }) in &self.requests {
            if !is_wanted(*since_ns) {
                continue;
            }
            if found.last().is_none_or(|last| last.front != front) {
                found.push(LeaseRequests::new(front));
            }
            let Some(of_front) = found.last_mut() else {
                continue;
            };
            match request {
                LeaseRequest::KeepAlive(id) => {
                    of_front.keep_alives.push(Renewal { waiter, id: *id })
                }
                LeaseRequest::TimeToLive(id) => {
                    of_front.times.push(LeaseTtlRequest { waiter, id: *id })
                }
                LeaseRequest::List => of_front.lists.push(waiter),
            }
        }
        found
    }
}
