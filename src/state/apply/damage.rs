//! Lets commands that meet damage fail, so that a server that runs alone goes on with the others.
//!
//! A command that is in the log normally takes effect whenever it is applied. A failure for damage
//! might not recur after a crash, and later writes would then get other revisions. So the transaction
//! is repeated without the command, and is published only when a checkpoint has made it durable.

use super::failure::Failure;
use std::collections::BTreeSet;

/// A command in the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct CommandId {
    /// The index of its entry.
    pub index: u64,
    /// Its position in the entry.
    pub at: usize,
}

/// The damage that the applier has met, and survived.
#[derive(Debug, Default)]
pub struct Damage {
    /// If set, commands of the entries after this index may fail, and so may the purge. Nobody else
    /// may apply these entries, and none of them may have been applied before a restart.
    pub survivable_after: Option<u64>,
    /// The newest damage, until the caller takes it to report it.
    pub found: Option<Failure>,
    /// The commands that have met damage, until their transaction is published.
    failed: BTreeSet<CommandId>,
}

impl Damage {
    /// Records the failure of a command; returns it if the server has to stop.
    pub(super) fn fail_command(&mut self, id: CommandId, failure: Failure) -> Result<(), Failure> {
        if self.survivable_after.is_none_or(|index| id.index <= index) {
            return Err(failure);
        }
        self.survive(failure)?;
        assert!(
            self.failed.insert(id),
            "{id:?} was executed after it failed"
        );
        Ok(())
    }

    /// Records a failure of work that may be left undone; returns it if the server has to stop.
    pub fn survive(&mut self, failure: Failure) -> Result<(), Failure> {
        if !failure.is_damage() || self.survivable_after.is_none() {
            return Err(failure);
        }
        self.found = Some(failure);
        Ok(())
    }

    /// Returns whether the open transaction leaves out a command.
    pub(super) fn has_failed_commands(&self) -> bool {
        !self.failed.is_empty()
    }

    /// Returns whether a command has met damage.
    #[inline]
    pub(super) fn has_failed(&self, id: CommandId) -> bool {
        self.failed.contains(&id)
    }

    /// Returns whether a transaction that was dropped has executed, counted and audited a command.
    #[inline]
    pub(super) fn is_repeated(&self, id: CommandId) -> bool {
        self.failed.last().is_some_and(|last| id <= *last)
    }

    /// Forgets the commands of the entries up to this index.
    pub(super) fn applied(&mut self, index: u64) {
        self.failed.retain(|id| id.index > index);
    }
}

/// Replaces an estimate that has met damage by `harmless`. The command that is being estimated meets
/// the same damage, and is handled then.
pub(super) fn or_if_damaged<T>(estimate: Result<T, Failure>, harmless: T) -> Result<T, Failure> {
    match estimate {
        Err(failure) if failure.is_damage() => Ok(harmless),
        other => other,
    }
}
