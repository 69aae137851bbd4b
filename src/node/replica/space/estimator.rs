//! Estimates how much space a batch needs for large changes, before the batch enters the log.

use crate::applier::Applier;
use crate::fatal::Fatal;
use crate::writes::in_flight::InFlightBatch;
use quoin_state::apply::{LargeChange, SpaceEstimate, large_changes};
use quoin_state::command::{Batch, BatchId, Command};

/// Keys that an estimate counts in one turn. Counting a key costs far less than deleting it.
pub const ESTIMATE_STEPS_PER_TURN: u64 = 4_096;

/// Examines one batch after the other. A delete of millions of keys takes several turns.
#[derive(Debug, Default)]
pub struct SpaceEstimator {
    /// The batch that was examined last.
    batch: Option<BatchId>,
    estimate: SpaceEstimate,
    is_complete: bool,
}

impl SpaceEstimator {
    /// Returns an upper bound on the bytes of new pages that this batch creates, without the part
    /// that is proportional to its size; `None` if another turn is needed. `longest_command` is the
    /// length of the longest command that is not applied yet, up to this batch. Reduces `steps` by
    /// the number of tree entries that were read.
    pub fn estimate(
        &mut self,
        batch: &InFlightBatch,
        longest_command: usize,
        applier: &mut Applier,
        steps: &mut u64,
        now_ns: u64,
    ) -> Result<Option<u64>, Fatal> {
        let id = Some(batch.id);
        if self.batch != id {
            *self = SpaceEstimator {
                batch: id,
                is_complete: !batch.may_change_much,
                ..SpaceEstimator::default()
            };
        }
        if !self.is_complete {
            self.is_complete =
                self.continue_with(batch, longest_command, applier, steps, now_ns)?;
        }
        Ok(self.is_complete.then_some(self.estimate.bytes))
    }

    /// Returns whether the estimate for a batch has begun and needs another turn.
    pub fn is_unfinished(&self) -> bool {
        self.batch.is_some() && !self.is_complete
    }

    fn continue_with(
        &mut self,
        batch: &InFlightBatch,
        longest_command: usize,
        applier: &mut Applier,
        steps: &mut u64,
        now_ns: u64,
    ) -> Result<bool, Fatal> {
        // A command that cannot be decoded is reported when it is applied.
        let decoded = Batch::decode(&batch.bytes).ok();
        let commands = decoded.iter().flat_map(Batch::commands);
        let requests = commands.filter_map(|command| command.request().ok());
        let changes: Vec<_> = requests
            .flat_map(|request| large_changes(&request))
            .collect();
        // Claims are frequent, and must not wait until the store can be read.
        let known: Option<u64> = changes.iter().map(LargeChange::known_bytes).sum();
        if let Some(bytes) = known {
            self.estimate.bytes = bytes;
            return Ok(true);
        }
        if applier.machine.is_paused() {
            // The store cannot be read while a long command is being applied.
            return Ok(false);
        }
        // A value is never longer than the command that contains it.
        applier.estimate_space(&changes, longest_command, &mut self.estimate, steps, now_ns)
    }
}

/// Returns whether a command may make a change that is far larger than itself.
pub fn has_large_changes(command: &Command<'_>) -> bool {
    command
        .request()
        .is_ok_and(|request| !large_changes(&request).is_empty())
}
