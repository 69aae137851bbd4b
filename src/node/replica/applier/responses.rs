//! The responses to the fronts' writes. Each front has a memory budget for them. A response uses
//! this budget from its creation until its front has received it, however busy the front is.

use super::reply_target::ReplyTarget;
use crate::messages::ReplicaOutput;
use quoin_node_base::messages::{FrontId, FrontInput, Replies, Reply};
use quoin_node_base::waiters::WaiterId;
use quoin_protocol::api::Error;
use quoin_state::apply::{Outcome, OutcomeKind, ResponseBudget};
use quoin_state::limits;

/// Like [`limits::RESPONSE_BYTES_IN_TRANSIT`], for the responses of one turn that nobody waits for: the writes came
/// through another member, or are replayed. Only the metrics read these responses.
const UNCLAIMED_RESPONSE_BYTES: usize = limits::RESPONSE_BYTES_KEPT + 16 * limits::MIB;

/// The responses and budgets of all fronts.
#[derive(Debug)]
pub struct Responses {
    fronts: Vec<FrontResponses>,
    /// The size of each budget.
    budget: usize,
    /// The budget for responses that nobody waits for; they are dropped within the turn.
    unclaimed: usize,
}

#[derive(Debug)]
struct FrontResponses {
    /// The responses of this turn.
    replies: Vec<Reply>,
    /// The bytes that are left of the budget.
    left: usize,
    /// The value of `left` when responses were last sent. Invariant: `left <= left_at_last_send <=
    /// budget`.
    left_at_last_send: usize,
}

impl Responses {
    /// Creates a budget of `budget` bytes for each front.
    pub fn new(fronts: u16, budget: usize) -> Responses {
        let front = |_| FrontResponses {
            replies: Vec::new(),
            left: budget,
            left_at_last_send: budget,
        };
        Responses {
            fronts: (0..fronts).map(front).collect(),
            budget,
            unclaimed: UNCLAIMED_RESPONSE_BYTES,
        }
    }

    /// Begins a turn with the full budget for unclaimed responses: those of the last turn were
    /// dropped.
    pub fn begin_turn(&mut self) {
        self.unclaimed = UNCLAIMED_RESPONSE_BYTES;
    }

    /// Adds outcomes to the responses of their fronts; drops those that nobody waits for.
    pub fn add(&mut self, outcomes: impl Iterator<Item = (ReplyTarget, Outcome)>) {
        for (ReplyTarget { front, waiter }, outcome) in outcomes {
            if let Some(front) = front {
                self.push(front, Reply { waiter, outcome });
            }
        }
    }

    /// Replies to one command with an error.
    pub fn refuse(&mut self, front: FrontId, waiter: u64, revision: i64, error: Error) {
        let reply = Reply {
            waiter: WaiterId(waiter),
            outcome: OutcomeKind::Failed(error).at(revision),
        };
        self.push(front, reply);
    }

    fn push(&mut self, front: FrontId, reply: Reply) {
        if let Some(front) = self.fronts.get_mut(usize::from(front.0)) {
            front.replies.push(reply);
        }
    }

    /// Sends the responses of this turn. While a command `is_paused`, the bytes counted so far
    /// belong to unfinished responses, so they are reported in a later turn.
    pub fn send(&mut self, is_paused: bool, out: &mut Vec<ReplicaOutput>) {
        for (number, front) in (0..).zip(&mut self.fronts) {
            if front.replies.is_empty() {
                continue;
            }
            // The next turn will probably have about as many.
            let next = Vec::with_capacity(front.replies.len().next_power_of_two());
            let replies = Replies {
                list: std::mem::replace(&mut front.replies, next),
                response_bytes: if is_paused {
                    0
                } else {
                    front.take_sent_bytes()
                },
                ..Replies::default()
            };
            let input = FrontInput::Replies(replies);
            out.push(ReplicaOutput::Front(FrontId(number), input));
        }
    }

    /// Returns `bytes` to a front's budget after the front has received the responses.
    pub fn received(&mut self, front: FrontId, bytes: usize) {
        let Some(budget) = self.fronts.get_mut(usize::from(front.0)) else {
            return;
        };
        budget.left += bytes;
        budget.left_at_last_send += bytes;
        assert!(
            budget.left_at_last_send <= self.budget,
            "a front has received more responses than it was sent"
        );
    }
}

impl FrontResponses {
    /// Returns the bytes of the responses made since the last call.
    fn take_sent_bytes(&mut self) -> usize {
        assert!(
            self.left <= self.left_at_last_send,
            "a front's budget has grown without a report from the front"
        );
        let bytes = self.left_at_last_send - self.left;
        self.left_at_last_send = self.left;
        bytes
    }
}

impl ResponseBudget<ReplyTarget> for Responses {
    #[inline]
    fn budget_for(&mut self, target: ReplyTarget) -> &mut usize {
        let front = target
            .front
            .and_then(|front| self.fronts.get_mut(usize::from(front.0)));
        match front {
            Some(front) => &mut front.left,
            None => &mut self.unclaimed,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_under_way_is_bounded_by_front_and_comes_back_when_it_is_taken() {
        let all = limits::MIB;
        let mut responses = Responses::new(2, all);
        let sent =
            |responses: &mut Responses, front: usize| responses.fronts[front].take_sent_bytes();
        *responses.budget_for(ReplyTarget::of(0)) -= 1_000;
        *responses.budget_for(ReplyTarget::of(1)) -= 10;
        *responses.budget_for(ReplyTarget::of(7)) -= 500;
        assert_eq!(
            (sent(&mut responses, 0), sent(&mut responses, 1)),
            (1_000, 10)
        );
        *responses.budget_for(ReplyTarget::of(0)) -= 50;
        responses.received(FrontId(0), 1_000);
        assert_eq!(*responses.budget_for(ReplyTarget::of(0)), all - 50);
        assert_eq!((sent(&mut responses, 0), sent(&mut responses, 1)), (50, 0));
        responses.begin_turn();
        assert_eq!(
            *responses.budget_for(ReplyTarget::of(7)),
            UNCLAIMED_RESPONSE_BYTES
        );
    }

    #[test]
    #[should_panic(expected = "more responses than it was sent")]
    fn no_front_takes_what_it_was_not_sent() {
        let mut responses = Responses::new(1, limits::MIB);
        *responses.budget_for(ReplyTarget::of(0)) -= 1_000;
        responses.received(FrontId(0), 1);
    }
}
