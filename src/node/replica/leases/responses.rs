//! The responses to lease requests that are not sent yet.

use quoin_node_base::messages::{FrontId, LeaseResponses};
use quoin_state::command::Incarnation;
use quoin_state::limits;
use std::collections::VecDeque;

/// The front that has sent lease requests.
#[derive(Debug, Clone, Copy)]
pub struct Requester {
    /// The incarnation of the member that the front belongs to; `None` means this member.
    pub incarnation: Option<Incarnation>,
    pub front: FrontId,
}

impl Requester {
    /// Returns a front of this member.
    pub fn own(front: FrontId) -> Requester {
        Requester {
            incarnation: None,
            front,
        }
    }
}

/// The responses for a front of another member, in one message.
#[derive(Debug)]
pub struct RemoteResponses {
    pub incarnation: Incarnation,
    pub front: FrontId,
    pub responses: LeaseResponses,
}

/// The responses of this turn.
#[derive(Debug)]
pub struct TurnResponses {
    /// The responses for this member's fronts, by the front's number.
    own: Vec<LeaseResponses>,
    others: Vec<RemoteResponses>,
}

impl TurnResponses {
    pub fn new(fronts: u16) -> TurnResponses {
        TurnResponses {
            own: (0..fronts).map(|_| LeaseResponses::default()).collect(),
            others: Vec::new(),
        }
    }

    /// Returns whether this member has the front.
    pub fn has_front(&self, front: FrontId) -> bool {
        usize::from(front.0) < self.own.len()
    }

    /// Returns the responses for a front, to which more can be added; `None` if this member does
    /// not have the front.
    pub fn of(&mut self, requester: Requester) -> Option<&mut LeaseResponses> {
        match requester.incarnation {
            None => self.own.get_mut(usize::from(requester.front.0)),
            Some(incarnation) => Some(self.of_other(incarnation, requester.front)),
        }
    }

    /// Returns a message for a front of another member that is not full.
    fn of_other(&mut self, incarnation: Incarnation, front: FrontId) -> &mut LeaseResponses {
        let open = self.others.iter().position(|other| {
            other.incarnation == incarnation
                && other.front == front
                && other.responses.len() < limits::LEASE_REPLIES_PER_MESSAGE
        });
        let at = open.unwrap_or_else(|| {
            let responses = LeaseResponses::default();
            self.others.push(RemoteResponses {
                incarnation,
                front,
                responses,
            });
            self.others.len() - 1
        });
        &mut self.others[at].responses
    }

    /// Removes and returns the responses for those of this member's fronts that have any.
    pub fn take_own(&mut self) -> impl Iterator<Item = (FrontId, LeaseResponses)> {
        let slots = self.own.iter_mut().zip(0..);
        slots
            .filter(|(slot, _)| !slot.is_empty())
            .map(|(slot, front)| (FrontId(front), std::mem::take(slot)))
    }

    /// Removes and returns the responses for other members.
    pub fn take_others(&mut self) -> impl Iterator<Item = RemoteResponses> {
        let others = std::mem::take(&mut self.others).into_iter();
        others.filter(|other| !other.responses.is_empty())
    }
}

/// The leader's responses to requests that this member has forwarded.
#[derive(Debug)]
pub struct LeaderResponses {
    /// The entry that must be applied before the front receives these responses.
    pub needed: u64,
    pub since_ns: u64,
    pub front: FrontId,
    pub responses: LeaseResponses,
}

impl LeaderResponses {
    /// The value of `needed` for responses that wait for no entry.
    pub const NO_ENTRY: u64 = 0;
}

/// On a follower: the responses that wait until this member has applied enough entries.
#[derive(Debug)]
pub struct ForwardedResponses {
    queue: VecDeque<LeaderResponses>,
    /// How long clients wait for them.
    request_limit_ns: u64,
}

impl ForwardedResponses {
    pub fn new(request_limit_ns: u64) -> ForwardedResponses {
        ForwardedResponses {
            queue: VecDeque::new(),
            request_limit_ns,
        }
    }

    #[cfg(test)]
    pub fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    /// Adds responses that are sent before all others.
    pub fn push_front(&mut self, responses: LeaderResponses) {
        debug_assert_eq!(
            responses.needed,
            LeaderResponses::NO_ENTRY,
            "it would delay the others"
        );
        self.queue.push_front(responses);
    }

    /// Adds responses that are sent after all others.
    pub fn push_back(&mut self, responses: LeaderResponses) {
        self.queue.push_back(responses);
    }

    /// Removes and returns the next responses, if their entry is `applied`. Drops those for which no
    /// client waits any more, because a member that cannot catch up must not collect them.
    pub fn pop_ready(&mut self, applied: u64, now_ns: u64) -> Option<LeaderResponses> {
        while now_ns >= self.queue.front()?.since_ns + self.request_limit_ns {
            self.queue.pop_front();
        }
        if self.queue.front()?.needed > applied {
            return None;
        }
        self.queue.pop_front()
    }
}
