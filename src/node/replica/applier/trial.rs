//! Tries commands on the store without keeping their changes.

use super::reply_target::TreeStateMachine;
use crate::fatal::Fatal;
use bytes::Bytes;
use quoin_state::apply::{
    Action, Envelope, ExecutionState, Failure, Outcome, Sessions, Store, change_users, execute,
};
use quoin_state::command::Batch;
use quoin_storage::mvcc::Meta;
use quoin_storage::tree::TreeWrite;

/// How many commands fit in the space that is left.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct FittingCommands {
    /// The number of whole batches.
    pub batches: usize,
    /// The number of commands at the start of the next batch that fit as well.
    pub commands: usize,
}

/// Returns how many of these batches can be applied, one after the other, if their changes may
/// create `new_bytes` of new pages. It applies them in a transaction that is not committed.
///
/// A command that takes more than `steps_max` steps does not fit. When all batches together have
/// taken that many steps, the remaining ones are left for later: they can be tried when the earlier
/// ones are applied.
pub fn count_fitting<'b>(
    machine: &mut TreeStateMachine,
    new_bytes: u64,
    steps_max: u64,
    batches: impl Iterator<Item = &'b Bytes>,
) -> Result<FittingCommands, Fatal> {
    assert!(
        !machine.is_paused(),
        "a trial would drop a command's changes"
    );
    let mut meta = machine.meta().clone();
    let mut txn = machine.store_mut().begin_with_limit(new_bytes);
    let mut fit = FittingCommands::default();
    let mut steps = 0;
    for batch in batches {
        // A command that cannot be decoded is reported when it is applied.
        let commands = Batch::decode(batch).ok();
        for command in commands.iter().flat_map(Batch::commands) {
            if let Ok(action) = Action::decode(&command)
                && let Some(Ok(envelope)) =
                    commands.map(|batch| Envelope::decode(batch.id(), &command))
            {
                let mut left = steps_max;
                match run(&mut txn, &mut meta, &action, &envelope, &mut left) {
                    Ok(Some(_)) => steps += steps_max - left,
                    // `None`: the command takes too many steps for a trial. `Refused`: there is not
                    // enough space for it.
                    Ok(None) | Err(Failure::Refused(_)) => return Ok(fit),
                    Err(failure) if failure.is_damage() => return Ok(fit),
                    Err(failure) => return Err(Fatal::Store(failure)),
                }
            }
            fit.commands += 1;
        }
        fit = FittingCommands {
            batches: fit.batches + 1,
            commands: 0,
        };
        if steps >= steps_max {
            break;
        }
    }
    Ok(fit)
}

fn run(
    tree: &mut impl TreeWrite,
    meta: &mut Meta,
    action: &Action<'_>,
    envelope: &Envelope<'_>,
    steps: &mut u64,
) -> Result<Option<Outcome>, Failure> {
    let mut sessions = Sessions::default();
    let outcome = match action {
        Action::Store(request, kind) => {
            sessions.write(tree, meta, envelope, &mut 0, |tree, meta, budget| {
                let state = &mut ExecutionState::default();
                execute(tree, meta, request, *kind, budget, state, steps)
            })?
        }
        Action::Auth(change) => Some(change_users(tree, meta, change)?),
        Action::Bump(bump) => Some(bump.execute(tree, meta)?),
        Action::Session(command) => Some(sessions.execute(tree, meta, envelope, command, &mut 0)?),
    };
    sessions.store(tree)?;
    Ok(outcome)
}

#[cfg(test)]
mod tests;
