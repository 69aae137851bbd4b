//! Runs the commands of an entry: checks their permissions and sessions, executes them, and records them.

use super::access;
use super::audit;
use super::command::{Action, Command};
use super::counts::Counts;
use super::damage::Damage;
use super::entry::{Entry, ResponseBudget};
use super::execute::execute;
use super::failure::Failure;
use super::look_ahead::prefetch;
use super::member;
use super::open_txn::OpenTxn;
use super::outcome::Outcome;
use super::progress::{Completion, charge_copy};
use super::store::StoreTxn;
use super::users::change_users;
use crate::audit::ChangeRecorder;
use crate::auth::PermissionCache;
use quoin_storage::tree::{FoundKeys, LOOKUP_BATCH_KEYS};
use std::collections::BTreeMap;

/// The parts of a `StateMachine` that entries use while a transaction borrows its store.
pub struct EntryRunner<'m> {
    pub found: &'m mut BTreeMap<u64, FoundKeys>,
    pub counts: &'m mut Counts,
    pub permissions: &'m mut PermissionCache,
    pub audit: Option<&'m mut ChangeRecorder>,
    pub damage: &'m Damage,
}

impl EntryRunner<'_> {
    /// Passes to the transaction what other threads have looked up for the entries up to `index`.
    #[inline]
    pub fn offer_look_ups(&mut self, txn: &mut impl StoreTxn, index: u64) {
        while let Some(found) = self.found.first_entry()
            && *found.key() <= index
        {
            txn.offer(found.remove());
        }
    }

    /// Runs the remaining commands of an entry.
    #[inline]
    pub fn run_commands<W: Copy>(
        &mut self,
        txn: &mut impl StoreTxn,
        open: &mut OpenTxn<W>,
        entry: &Entry<'_, W>,
        budget: &mut impl ResponseBudget<W>,
        steps: &mut u64,
    ) -> Result<Completion, Failure> {
        while let Some(command) = entry.commands.get(open.completed_commands) {
            if *steps == 0 {
                return Ok(Completion::Paused);
            }
            if open.execution.unfinished.is_none()
                && open.completed_commands.is_multiple_of(LOOKUP_BATCH_KEYS)
            {
                prefetch(txn, &entry.commands[open.completed_commands..]);
            }
            if self.damage.has_failed(open.command()) {
                open.fail(command);
                continue;
            }
            // After damage, the earlier commands of the transaction run again. Only their first
            // execution is recorded and counted.
            let is_first_execution = !self.damage.is_repeated(open.command());
            let recorder = if is_first_execution {
                self.audit.as_deref_mut()
            } else {
                None
            };
            let budget = budget.budget_for(command.waiter);
            let outcome = run_command(
                txn,
                open,
                command,
                self.permissions,
                recorder,
                budget,
                steps,
            )?;
            let Some(outcome) = outcome else {
                return Ok(Completion::Paused);
            };
            if is_first_execution && let Action::Store(request, kind) = &command.action {
                self.counts.record(request, *kind, &outcome);
            }
            open.complete(command, outcome);
        }
        Ok(Completion::Complete)
    }

    /// Applies an entry's change of a member, if it has one.
    #[inline]
    pub fn change_roster<W>(
        &mut self,
        txn: &mut impl StoreTxn,
        entry: &Entry<'_, W>,
    ) -> Result<(), Failure> {
        let Some(change) = &entry.roster else {
            return Ok(());
        };
        if let Some(recorder) = &mut self.audit {
            if let Some(member) = &change.member {
                recorder.member(entry.index, member.id, member.record.as_deref());
            }
            if let Some(vacancy) = &change.vacancy {
                recorder.vacancy(entry.index, vacancy.id, vacancy.record.as_deref());
            }
        }
        member::change_roster(txn, change)
    }
}

/// Checks a command, begins or continues it as [`execute`] does, and records it for the audit log.
#[inline]
fn run_command<W>(
    tree: &mut impl StoreTxn,
    open: &mut OpenTxn<W>,
    command: &Command<'_, W>,
    permissions: &mut PermissionCache,
    mut recorder: Option<&mut ChangeRecorder>,
    budget: &mut usize,
    steps: &mut u64,
) -> Result<Option<Outcome>, Failure> {
    let action = &command.action;
    let mut refusal = None;
    // A command that was suspended has been checked.
    if open.execution.unfinished.is_none() {
        if let Some(recorder) = &mut recorder {
            recorder.begin(tree, &open.meta, action.request())?;
        }
        refusal = access::refusal(
            tree,
            &open.meta,
            permissions,
            action,
            &command.envelope.origin,
            budget,
        )?;
    }
    let outcome = if let Some(refusal) = refusal {
        Some(refusal.at(open.meta.revision))
    } else {
        run_action(tree, open, command, budget, steps)?
    };
    if let Some(recorder) = recorder {
        audit::record(recorder, tree, &open.meta, command, outcome.as_ref())?;
    }
    Ok(outcome)
}

/// Begins or continues a command that is permitted. Returns `None` if it needs another turn.
#[inline]
fn run_action<W>(
    tree: &mut impl StoreTxn,
    open: &mut OpenTxn<W>,
    command: &Command<'_, W>,
    budget: &mut usize,
    steps: &mut u64,
) -> Result<Option<Outcome>, Failure> {
    let OpenTxn {
        meta,
        execution,
        sessions,
        ..
    } = open;
    let envelope = &command.envelope;
    match &command.action {
        Action::Auth(change) => Ok(Some(change_users(tree, meta, change)?)),
        Action::Store(request, kind) => {
            if member::renews_history(request, &envelope.origin) {
                // Writes that were answered may be lost, so no session can say what has become of one.
                sessions.clear(tree)?;
                // Only the operator knows which servers have survived.
                member::close_vacancies(tree)?;
            }
            sessions.write(tree, meta, envelope, budget, |tree, meta, budget| {
                execute(tree, meta, request, *kind, budget, execution, steps)
            })
        }
        Action::Bump(bump) => bump.execute(tree, meta).map(Some),
        Action::Session(session_command) => {
            let budget_before = *budget;
            let outcome = sessions.execute(tree, meta, envelope, session_command, budget)?;
            charge_copy(steps, budget_before - *budget);
            Ok(Some(outcome))
        }
    }
}
