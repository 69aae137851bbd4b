//! The lease requests of this member's fronts that are not answered yet.
//!
//! Only the leader can answer them, and it may fail. So this member keeps each request until the
//! answer arrives, and sends it again after a while, or when there is another leader. A renewal
//! that arrives twice does no harm: at worst the lease lives a little longer. If there is no leader
//! for too long, the request is refused, so that the client goes on to another member.

use crate::messages::{FrontId, LeaseRequests, LeaseResponses, LeaseTtlRequest};
use crate::propose::waiters::WaiterId;
use crate::replica::config::ReplicaConfig;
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

/// The unanswered requests; see the module.
#[derive(Debug, Default)]
pub struct UnansweredRequests {
    /// Each request with the time of its arrival.
    requests: BTreeMap<(FrontId, WaiterId), (u64, LeaseRequest)>,
    /// When overdue requests were last looked for.
    checked_ns: u64,
}

impl UnansweredRequests {
    /// Keeps requests until they are answered. Returns `false` if too many are waiting.
    pub fn keep(&mut self, requests: &LeaseRequests, now_ns: u64) -> bool {
        let front = requests.front;
        let renewals = requests.keep_alives.iter();
        let renewals = renewals.map(|(waiter, id)| (*waiter, LeaseRequest::KeepAlive(*id)));
        let times = requests.times.iter();
        let times = times.map(|time| (time.waiter, LeaseRequest::TimeToLive(time.id)));
        let lists = requests.lists.iter();
        let lists = lists.map(|waiter| (*waiter, LeaseRequest::List));
        let count = renewals.len() + times.len() + lists.len();
        if self.requests.len() + count > limits::REQUESTS.total {
            return false;
        }
        let all = renewals.chain(times).chain(lists);
        let all = all.map(|(waiter, request)| ((front, waiter), (now_ns, request)));
        self.requests.extend(all);
        true
    }

    /// Forgets the requests of a front that these responses answer or refuse.
    pub fn answered(&mut self, front: FrontId, responses: &LeaseResponses) {
        if self.requests.is_empty() {
            return;
        }
        let renewed = responses.renewed.iter().map(|(waiter, ..)| *waiter);
        let times = responses.times.iter().map(|(request, _)| request.waiter);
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
        let (retry_ns, limit_ns) = (config.read_retry_ns, config.request_limit_ns());
        if self.requests.is_empty() || now_ns < self.checked_ns + retry_ns {
            return Vec::new();
        }
        let checked_ns = std::mem::replace(&mut self.checked_ns, now_ns);
        self.requests
            .retain(|_, (since_ns, _)| now_ns < *since_ns + limit_ns);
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
        for (&(front, waiter), (since_ns, request)) in &self.requests {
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
                LeaseRequest::KeepAlive(id) => of_front.keep_alives.push((waiter, *id)),
                LeaseRequest::TimeToLive(id) => of_front.times.push(LeaseTtlRequest {
                    waiter,
                    id: *id,
                    body: Vec::new(),
                }),
                LeaseRequest::List => of_front.lists.push(waiter),
            }
        }
        found
    }
}
