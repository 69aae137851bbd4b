//! How much memory the responses to one client may take.

use super::clients::Client;
use quoin_state::limits;

/// Beyond [`limits::BLOCKED_BYTES_PER_CONNECTION`], a stream is reset when its window has been closed for this long.
const BLOCKED_STREAM_MS: u64 = 1_000;

impl Client<'_> {
    /// Returns how many more bytes the client's output may take now.
    pub fn response_budget(&self) -> usize {
        let unsent_bytes = self.connection.output.unsent_bytes();
        self.shared.budgets.response_bytes(unsent_bytes)
    }

    /// Returns whether there is memory for a response that cannot wait, and is refused otherwise. A short one may
    /// exceed the client's share, as long as the memory that is kept for the small responses of all connections is
    /// free.
    pub fn can_send(&self, bytes: usize) -> bool {
        let budgets = &self.shared.budgets;
        let has_spare =
            budgets.free_output_bytes() >= budgets.limits.scale(limits::WATCH_OUTPUT_LEFT);
        bytes <= self.response_budget() || bytes <= limits::CHUNK_BYTES && has_spare
    }

    /// Returns how many bytes a further response may take.
    #[inline]
    pub fn reservable_bytes(&self) -> usize {
        self.reservable_bytes_beside(0)
    }

    /// Returns by how many bytes a response may grow that holds `own` bytes.
    ///
    /// One response may take all free memory. But while the others of its connection hold much, it gets little or none,
    /// so that a slow client leaves the memory to other clients.
    #[inline]
    pub fn reservable_bytes_beside(&self, own: usize) -> usize {
        let free = self.shared.budgets.reservable_bytes(self.held_bytes());
        if self.connection.output.backlog() >= 2 * self.much() {
            0
        } else if self.connection.response_streams.buffered_bytes - own >= self.much() {
            free.min(limits::CHUNK_BYTES / 2)
        } else {
            free
        }
    }

    /// Returns whether so much is reserved for the connection's parked reads that no further one gets memory until
    /// these have been served.
    pub fn has_reserved_much(&self) -> bool {
        self.connection.in_flight.reserved_for_reads >= self.much()
    }

    /// Returns whether the client's own responses hold so much memory that its parked requests must not claim more. A
    /// claim makes other clients wait, whereas this client can free memory by reading.
    pub fn holds_much(&self) -> bool {
        let connection = &*self.connection;
        connection.output.backlog() + connection.response_streams.buffered_bytes >= self.much()
            || self.has_reserved_much()
    }

    /// Returns for how long an HTTP/2 stream may keep its own window closed. That costs memory, but no time, so there is
    /// no limit while the front has enough. The limit is short if other streams or connections wait for this memory.
    pub fn patience_with_blocked_ms(&self) -> Option<u64> {
        let budgets = &self.shared.budgets;
        let crowded_bytes = budgets.limits.scale(limits::WATCH_OUTPUT_PER_FRONT) / 4 * 3;
        let mut blocked_max = budgets.limits.scale(limits::BLOCKED_BYTES_PER_CONNECTION);
        if budgets.used().output_bytes >= crowded_bytes {
            blocked_max /= 16;
        }
        let connection = &*self.connection;
        let holds_up_reads = connection.in_flight.reads_without_memory > 0
            && connection.response_streams.buffered_bytes >= self.much();
        if holds_up_reads || connection.output.blocked_bytes() > blocked_max {
            return Some(BLOCKED_STREAM_MS);
        }
        (!budgets.tolerates_stalled_watches()).then_some(limits::STALLED_READER_DEADLINE_MS)
    }

    #[inline]
    fn held_bytes(&self) -> usize {
        let connection = &*self.connection;
        connection.output.unsent_bytes()
            + connection.response_streams.buffered_bytes
            + connection.in_flight.reserved_bytes()
    }

    /// Returns the bytes from which a connection's responses wait for its own earlier ones.
    #[inline]
    fn much(&self) -> usize {
        self.shared
            .budgets
            .limits
            .scale(limits::STREAMED_BYTES_PER_CONNECTION)
            / 2
    }
}
