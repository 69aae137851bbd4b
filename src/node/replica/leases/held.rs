//! The lease requests that wait on the leader until a quorum has confirmed that it still leads.

use crate::barrier_queue::BarrierToken;
use quoin_node_base::messages::{LeaseRequests, Renewal};
use quoin_state::command::Incarnation;
use std::collections::VecDeque;

/// The requests of one message.
#[derive(Debug)]
pub struct HeldMessage {
    /// A barrier with this token, or a later one, covers the requests.
    token: BarrierToken,
    since_ns: u64,
    /// The incarnation of the member that has sent them; `None` means this member.
    pub incarnation: Option<Incarnation>,
    pub requests: LeaseRequests,
}

/// The requests of all members that wait for a read barrier, in the order of their arrival. Each
/// message gets the next token.
#[derive(Debug)]
pub struct HeldRequests {
    messages: VecDeque<HeldMessage>,
    /// The token of the newest message.
    newest: BarrierToken,
    /// The token of the newest barrier that was requested.
    covered: BarrierToken,
    /// The token up to which [`HeldRequests::take_renewals`] has examined the messages.
    examined: BarrierToken,
    /// How long clients wait for the responses.
    request_limit_ns: u64,
}

impl HeldRequests {
    pub fn new(request_limit_ns: u64) -> HeldRequests {
        HeldRequests {
            messages: VecDeque::new(),
            newest: BarrierToken::default(),
            covered: BarrierToken::default(),
            examined: BarrierToken::default(),
            request_limit_ns,
        }
    }

    /// Adds requests, and drops those for which no client waits any more.
    pub fn push(&mut self, incarnation: Option<Incarnation>, requests: LeaseRequests, now_ns: u64) {
        while let Some(oldest) = self.messages.front()
            && now_ns >= oldest.since_ns + self.request_limit_ns
        {
            self.messages.pop_front();
        }
        self.newest.0 += 1;
        self.messages.push_back(HeldMessage {
            token: self.newest,
            since_ns: now_ns,
            incarnation,
            requests,
        });
    }

    /// Returns the token of a barrier that the caller has to request; `None` if the barriers so far
    /// cover all messages.
    pub fn cover(&mut self) -> Option<BarrierToken> {
        debug_assert!(self.covered <= self.newest, "only messages get barriers");
        if self.messages.is_empty() || self.covered == self.newest {
            return None;
        }
        self.covered = self.newest;
        Some(self.covered)
    }

    /// Removes the oldest message, if the barrier `token` covers it.
    pub fn pop_covered(&mut self, token: BarrierToken) -> Option<HeldMessage> {
        if self.messages.front()?.token > token {
            return None;
        }
        self.messages.pop_front()
    }

    /// Returns whether the barrier `token` covers messages that [`HeldRequests::take_renewals`] has
    /// not examined.
    pub fn has_unexamined(&self, token: BarrierToken) -> bool {
        self.examined < token
    }

    /// Removes and returns the renewals that `is_wanted` accepts, from the messages that the barrier
    /// `token` covers and that were not examined before.
    pub fn take_renewals(
        &mut self,
        token: BarrierToken,
        is_wanted: impl Fn(&Renewal) -> bool,
    ) -> Vec<HeldMessage> {
        let first = self
            .messages
            .partition_point(|held| held.token <= self.examined);
        self.examined = token;
        let unexamined = self.messages.range_mut(first..);
        let mut taken = Vec::new();
        for held in unexamined.take_while(|held| held.token <= token) {
            let mut requests = LeaseRequests::new(held.requests.front);
            let wanted = held.requests.keep_alives.extract_if(.., |it| is_wanted(it));
            requests.keep_alives.extend(wanted);
            taken.push(HeldMessage { requests, ..*held });
        }
        taken
    }

    /// Drops all requests. Tokens are not reused, because their barriers may still be released.
    pub fn clear(&mut self) {
        self.messages.clear();
    }
}
