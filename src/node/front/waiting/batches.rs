//! The batches of writes that a front has yet to pass to the replica.

use crate::config::FrontConfig;
use quoin_state::command::{BatchBuilder, BatchFull, EncodedBatch, Incarnation};
use quoin_state::limits;
use std::collections::VecDeque;

/// The open batch, and the full ones before it.
pub struct Batches {
    open: BatchBuilder,
    /// See [`EncodedBatch::may_change_much`].
    may_change_much: bool,
    full: VecDeque<EncodedBatch>,
    full_bytes: usize,
}

impl Batches {
    pub fn new(config: &FrontConfig) -> Batches {
        let incarnation = Incarnation {
            member: config.member_id,
            boot: config.boot,
        };
        let commands_max = limits::BATCH_COMMANDS_MAX as u32;
        Batches {
            open: BatchBuilder::new(
                incarnation,
                config.front.0,
                limits::BATCH_BYTES_MAX,
                commands_max,
            ),
            may_change_much: false,
            full: VecDeque::new(),
            full_bytes: 0,
        }
    }

    pub fn is_empty(&self) -> bool {
        self.open.is_empty() && self.full.is_empty()
    }

    pub fn bytes(&self) -> usize {
        self.full_bytes + self.open.len()
    }

    /// Returns the sequence number of the open batch.
    pub fn sequence(&self) -> u64 {
        self.open.sequence()
    }

    /// Lets `push` add a command to the open batch, or to a new one if that is full.
    #[inline]
    pub fn push(
        &mut self,
        may_change_much: bool,
        push: impl Fn(&mut BatchBuilder) -> Result<(), BatchFull>,
    ) {
        if push(&mut self.open).is_err() {
            if let Some(full) = self.close() {
                self.full_bytes += full.bytes.len();
                self.full.push_back(full);
            }
            push(&mut self.open).expect("an empty batch accepts any command");
        }
        self.may_change_much |= may_change_much;
    }

    fn close(&mut self) -> Option<EncodedBatch> {
        let mut batch = self.open.take()?;
        batch.may_change_much = std::mem::take(&mut self.may_change_much);
        Some(batch)
    }

    /// Returns the oldest batch.
    pub fn take(&mut self) -> Option<EncodedBatch> {
        let Some(full) = self.full.pop_front() else {
            return self.close();
        };
        self.full_bytes -= full.bytes.len();
        Some(full)
    }
}
