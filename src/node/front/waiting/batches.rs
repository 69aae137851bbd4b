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
    /// See [`Batches::mark_urgent`].
    is_urgent: bool,
    /// When [`Batches::review`] first saw the open batch.
    opened_ns: Option<u64>,
    /// Until when the open batch waits for further writes, if it does.
    held_until_ns: Option<u64>,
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
            is_urgent: false,
            opened_ns: None,
            held_until_ns: None,
        }
    }

    /// Returns whether [`Batches::take`] has a batch.
    pub fn has_ready(&self) -> bool {
        !self.full.is_empty() || !self.open.is_empty() && self.held_until_ns.is_none()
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

    /// Ends the wait of the open batch, and keeps the next [`Batches::review`] from holding it back again.
    pub fn mark_urgent(&mut self) {
        self.is_urgent = true;
        self.release();
    }

    /// Decides whether the open batch waits for further writes, as in Nagle's algorithm. It does if `may_wait`, and if
    /// it has less than half of the front's `unanswered` writes, so fewer than the batches before it.
    pub fn review(&mut self, may_wait: bool, unanswered: usize, now_ns: u64) {
        let is_urgent = std::mem::take(&mut self.is_urgent);
        if self.open.is_empty() {
            return;
        }
        let until_ns = *self.opened_ns.get_or_insert(now_ns) + limits::BATCH_HOLD_NS;
        let is_small = 2 * self.open.count() < unanswered;
        let waits = may_wait && is_small && !is_urgent && now_ns < until_ns;
        self.held_until_ns = waits.then_some(until_ns);
    }

    /// Returns until when the open batch waits for further writes, if it does.
    pub fn held_until_ns(&self) -> Option<u64> {
        self.held_until_ns
    }

    /// Ends the wait of the open batch.
    pub fn release(&mut self) {
        self.held_until_ns = None;
    }

    fn close(&mut self) -> Option<EncodedBatch> {
        let mut batch = self.open.take()?;
        (self.opened_ns, self.held_until_ns) = (None, None);
        batch.may_change_much = std::mem::take(&mut self.may_change_much);
        Some(batch)
    }

    /// Returns the oldest batch, unless that waits for further writes.
    pub fn take(&mut self) -> Option<EncodedBatch> {
        if !self.has_ready() {
            return None;
        }
        let Some(full) = self.full.pop_front() else {
            return self.close();
        };
        self.full_bytes -= full.bytes.len();
        Some(full)
    }
}
