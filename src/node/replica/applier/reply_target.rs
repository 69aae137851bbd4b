//! The waiter for the outcome of a command.

use quoin_node_base::messages::FrontId;
use quoin_node_base::waiters::WaiterId;
use quoin_state::apply::StateMachine;
use quoin_storage::tree::Writer;

/// The state machine of a server.
pub type TreeStateMachine = StateMachine<Writer, ReplyTarget>;

/// The waiter that receives a command's outcome.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReplyTarget {
    /// The front; `None` if no front of this process waits.
    pub(super) front: Option<FrontId>,
    pub(super) waiter: WaiterId,
}

#[cfg(test)]
impl ReplyTarget {
    pub(super) fn of(front: u16) -> ReplyTarget {
        ReplyTarget {
            front: Some(FrontId(front)),
            waiter: WaiterId(0),
        }
    }
}
