//! What the state machine gets from its caller: entries, and the memory for their responses.

use super::command::Command;
use super::member::RosterChange;

/// One committed log entry.
#[derive(Debug, Clone)]
pub struct Entry<'e, W> {
    /// The index of the entry in the log.
    pub index: u64,
    /// The term of the leader that wrote it.
    pub term: u64,
    /// The length of the entry's data.
    pub bytes: usize,
    /// The voters after this entry, if it changes them, in the encoding of consensus.
    pub conf_state: Option<Vec<u8>>,
    /// The record of the member that this entry changes.
    pub roster: Option<RosterChange>,
    /// The commands, in order.
    pub commands: Vec<Command<'e, W>>,
}

/// The memory budgets for the pairs in responses to commands.
///
/// They are local to a member and not replicated: a response that does not fit is replaced by
/// `ResponseTooLarge`, but its write is applied all the same.
pub trait ResponseBudget<W> {
    /// Returns the remaining budget that this waiter shares with others; each response is
    /// subtracted from it.
    fn budget_for(&mut self, waiter: W) -> &mut usize;
}

/// A single budget for all waiters.
impl<W> ResponseBudget<W> for usize {
    fn budget_for(&mut self, _: W) -> &mut usize {
        self
    }
}
