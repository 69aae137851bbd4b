//! The memory in which a front encodes events.

use super::large_revision::LargeRevision;
use super::messages::take_part;
use crate::watch::EventBatch;
use quoin_etcd::watch::{append_event, block_bytes_max, encoded_bytes};
use quoin_protocol::wire::EventBlock;
use quoin_state::limits;
use std::ops::Range;

/// A buffer for encoded events that has grown beyond this is freed after the turn.
const BUFFER_BYTES_KEPT: usize = 4 * limits::WATCH_BYTES_PER_TURN;

/// Encoded events. They are kept between turns to reuse the memory, or because a large revision is
/// not complete.
#[derive(Debug, Default)]
pub struct EventBuffers {
    pub native_block: EventBlock,
    /// The events encoded for etcd's API.
    pub etcd_block: Vec<u8>,
    /// The messages into which that block is divided.
    pub etcd_messages: Vec<EtcdMessage>,
    pub large_revision: Option<LargeRevision>,
}

/// A response of etcd's API, or a fragment of one, that any number of watches can get.
#[derive(Debug)]
pub struct EtcdMessage {
    /// The revision for its header.
    pub revision: i64,
    /// Its events in [`EventBuffers::etcd_block`].
    pub events: Range<usize>,
    /// Whether further fragments follow.
    pub more: bool,
}

impl EventBuffers {
    /// Encodes a batch. If it allows fragments, each is shorter than `fragment_bytes`, or has one event.
    pub fn fill_etcd_block(&mut self, batch: &EventBatch<'_>, fragment_bytes: usize) {
        self.etcd_block.clear();
        self.etcd_messages.clear();
        let limit = batch.fragment.then(|| block_bytes_max(fragment_bytes));
        for (revision, mut rest) in batch.etcd_responses() {
            while !rest.is_empty() {
                let start = self.etcd_block.len();
                for event in take_part(&mut rest, limit, encoded_bytes) {
                    append_event(event, &mut self.etcd_block);
                }
                self.etcd_messages.push(EtcdMessage {
                    revision,
                    events: start..self.etcd_block.len(),
                    more: !rest.is_empty(),
                });
            }
        }
    }

    /// Frees memory that is seldom needed.
    pub fn shrink(&mut self) {
        self.native_block.shrink(BUFFER_BYTES_KEPT);
        if self.etcd_block.capacity() > BUFFER_BYTES_KEPT {
            self.etcd_block = Vec::new();
        }
    }
}
