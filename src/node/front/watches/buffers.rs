//! The memory in which a front encodes events.

use super::large_revision::LargeRevision;
use quoin_protocol::api::Event;
use quoin_protocol::wire::EventBlock;
use quoin_state::limits;

/// A buffer for encoded events that has grown beyond this is freed after the turn.
const BUFFER_BYTES_KEPT: usize = 4 * limits::WATCH_BYTES_PER_TURN;

/// Encoded events. They are kept between turns to reuse the memory, or because a large revision is
/// not complete.
#[derive(Debug, Default)]
pub struct EventBuffers {
    pub native_block: EventBlock,
    /// The events encoded for etcd's API.
    pub etcd_block: Vec<u8>,
    pub large_revision: Option<LargeRevision>,
}

impl EventBuffers {
    pub fn fill_etcd_block(&mut self, events: &[Event<'_>]) {
        quoin_etcd::watch::encode_event_block(events.iter().copied(), &mut self.etcd_block);
    }

    /// Frees memory that is seldom needed.
    pub fn shrink(&mut self) {
        self.native_block.shrink(BUFFER_BYTES_KEPT);
        if self.etcd_block.capacity() > BUFFER_BYTES_KEPT {
            self.etcd_block = Vec::new();
        }
    }
}
