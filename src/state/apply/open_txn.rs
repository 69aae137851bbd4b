//! The progress and the results of the commands that share a transaction of the tree.

use super::atomic::ClaimCursors;
use super::command::Command;
use super::damage::CommandId;
use super::entry::Entry;
use super::lease::{LeaseChange, append_changes, append_failures};
use super::outcome::{Outcome, OutcomeKind};
use super::progress::ExecutionState;
use super::sessions::Sessions;
use quoin_protocol::api::{Error, Request};
use quoin_storage::mvcc::Meta;

/// A transaction of the tree that is not published yet. It spans several turns if one of its
/// commands takes long, or has met damage.
#[derive(Debug)]
pub struct OpenTxn<W> {
    /// The state to commit, up to the last completed entry.
    pub meta: Meta,
    /// Whether all commands are executed, and only the publication is left.
    pub is_committed: bool,
    /// The number of completed commands of the next entry.
    pub completed_commands: usize,
    /// The progress of the next command, if it has begun, and the cursors of claims.
    pub execution: ExecutionState,
    pub sessions: Sessions,
    /// The results of the completed commands; see the fields of `StateMachine`.
    pub outcomes: Vec<(W, Outcome)>,
    pub purging: Vec<(W, Outcome)>,
    pub lease_changes: Vec<LeaseChange>,
}

impl<W: Copy> OpenTxn<W> {
    pub fn new(meta: Meta, cursors: ClaimCursors) -> OpenTxn<W> {
        OpenTxn {
            meta,
            is_committed: false,
            completed_commands: 0,
            execution: ExecutionState {
                unfinished: None,
                cursors,
            },
            sessions: Sessions::default(),
            outcomes: Vec::new(),
            purging: Vec::new(),
            lease_changes: Vec::new(),
        }
    }

    /// Returns the command that is being executed, or is next.
    pub fn command(&self) -> CommandId {
        CommandId {
            index: self.meta.applied_index + 1,
            at: self.completed_commands,
        }
    }

    /// Completes the next command, which has met damage.
    pub fn fail(&mut self, command: &Command<'_, W>) {
        let outcome = OutcomeKind::Failed(Error::Corrupt).at(self.meta.revision);
        self.outcomes.push((command.waiter, outcome));
        if let Some(request) = command.action.request() {
            append_failures(request, &mut self.lease_changes);
        }
        self.completed_commands += 1;
    }

    /// Completes the next command, which was executed.
    #[inline]
    pub fn complete(&mut self, command: &Command<'_, W>, outcome: Outcome) {
        let request = command.action.request();
        let is_refused = matches!(
            outcome.kind,
            OutcomeKind::Failed(_) | OutcomeKind::Denied(_) | OutcomeKind::Unchecked(_)
        );
        if let Some(request) = request
            && !is_refused
        {
            append_changes(request, self.command().index, &mut self.lease_changes);
        }
        if let Some(request) = request
            && waits_for_purge(request, &outcome)
            && self.meta.purge_pending()
        {
            self.purging.push((command.waiter, outcome));
        } else {
            self.outcomes.push((command.waiter, outcome));
        }
        self.completed_commands += 1;
    }

    /// Moves on to the next entry, after the last command of this one.
    #[inline]
    pub fn complete_entry(&mut self, entry: &Entry<'_, W>) {
        self.completed_commands = 0;
        self.meta.applied_index = entry.index;
        self.meta.applied_term = entry.term;
        if let Some(conf_state) = &entry.conf_state {
            self.meta.conf_state.clone_from(conf_state);
        }
    }
}

fn waits_for_purge(request: &Request<'_>, outcome: &Outcome) -> bool {
    let physical = matches!(request, Request::Compact(compact) if compact.physical);
    physical && matches!(outcome.kind, OutcomeKind::Done(_))
}
