//! Fits the budgets into the memory that a server may use.
//!
//! Only budgets that slow clients down, or refuse a request before it enters the log, depend on the
//! memory. The result of a logged command never does.

use super::MIB;
use super::connections::{
    CALLS, CONNECTIONS_PER_FRONT, INPUT_BYTES, LONG_CALL_BYTES, OUTPUT_BYTES, RESPONSE_BYTES_MAX,
};
use super::replication::{RESPONSE_BYTES_IN_TRANSIT, RESPONSE_BYTES_KEPT};
use super::requests::{FRONTS_MAX, LOCK_CALLS};
use super::shared::SharedBudget;
use super::storage::{DIRTY_BYTES_CHECKPOINT, DIRTY_BYTES_PAUSE, HINT_BYTES, WRITE_BUFFER_BYTES};

/// The memory that a front with the largest budgets takes when they are all used.
pub const FRONT_MEMORY_BYTES: u64 = 3 << 30;
/// The memory that the replica takes with its largest budgets, including its log entries and dirty
/// pages. It gets at most a quarter of the server's memory, and its budgets shrink if that is less.
pub const REPLICA_MEMORY_BYTES: u64 = 512 << 20;
/// Unless the operator chooses the number of fronts, a server starts at most one for each this many
/// bytes of its memory.
pub const FRONT_MEMORY_BYTES_DEFAULT_MIN: u64 = 1 << 30;

/// A front's budgets are the largest ones, multiplied by `parts / PARTS`, where `parts` is in
/// proportion to the front's memory.
const PARTS: usize = 256;
/// The fewest parts that a front gets, however little memory there is. With smaller budgets, the
/// largest request or its value would not fit.
const PARTS_MIN: usize = PARTS / 16;

/// The budgets of a server.
#[derive(Debug, Clone, Copy)]
pub struct MemoryPlan {
    /// The budgets of each front.
    pub front: FrontMemory,
    /// See [`DIRTY_BYTES_CHECKPOINT`].
    pub dirty_bytes_checkpoint: u64,
    /// See [`DIRTY_BYTES_PAUSE`].
    pub dirty_bytes_pause: u64,
    /// See [`WRITE_BUFFER_BYTES`].
    pub write_buffer_bytes: u64,
    /// See [`HINT_BYTES`].
    pub hint_bytes: u64,
    /// Whether even the smallest budgets are too large for the memory.
    pub is_too_small: bool,
}

impl MemoryPlan {
    /// Divides `bytes` of memory between the replica and `fronts` fronts.
    pub fn new(bytes: u64, fronts: usize) -> MemoryPlan {
        let fronts = fronts.max(1);
        let replica_bytes = (bytes / 4).min(REPLICA_MEMORY_BYTES);
        let front_bytes = ((bytes - replica_bytes) / fronts as u64).min(FRONT_MEMORY_BYTES);
        let parts = (front_bytes * PARTS as u64 / FRONT_MEMORY_BYTES) as usize;
        // The applier pauses at this many bytes of dirty pages. The purge alone may keep 48 MiB
        // dirty: its `PURGE_BYTES_PER_CHECKPOINT` of 24 MiB in the running checkpoint, and as much
        // for the next one. The minimum of 56 MiB leaves 8 MiB beyond that for clients' writes,
        // which the purge could otherwise stall by itself.
        let pause = (replica_bytes / 2).clamp(56 * MIB as u64, DIRTY_BYTES_PAUSE);
        let mut front = FrontMemory::new(parts.max(PARTS_MIN), fronts);
        // A response can take three times its size in memory, because its buffer grows by doubling,
        // and it is copied once. So it may have at most a third of the front's memory.
        let response_bytes = (bytes / 8)
            .min(front_bytes / 3)
            .min(RESPONSE_BYTES_MAX as u64);
        front.allow_response(response_bytes as usize);
        MemoryPlan {
            front,
            dirty_bytes_checkpoint: pause * DIRTY_BYTES_CHECKPOINT / DIRTY_BYTES_PAUSE,
            dirty_bytes_pause: pause,
            write_buffer_bytes: WRITE_BUFFER_BYTES * replica_bytes / REPLICA_MEMORY_BYTES,
            hint_bytes: HINT_BYTES * replica_bytes / REPLICA_MEMORY_BYTES,
            is_too_small: parts < PARTS_MIN,
        }
    }

    /// Returns the most fronts that a server with `bytes` of memory starts by default.
    pub fn fronts_max(bytes: u64) -> u16 {
        (bytes / FRONT_MEMORY_BYTES_DEFAULT_MIN).clamp(1, FRONTS_MAX.into()) as u16
    }
}

/// The budgets of one front. By default, they are the largest ones, for a single front.
#[derive(Debug, Clone, Copy)]
pub struct FrontMemory {
    parts: usize,
    /// The number of fronts of the server.
    pub fronts: usize,
    /// See [`CONNECTIONS_PER_FRONT`].
    pub connections: usize,
    /// See [`CALLS`].
    pub calls: SharedBudget,
    /// See [`LOCK_CALLS`].
    pub lock_calls: SharedBudget,
    /// See [`LONG_CALL_BYTES`].
    pub long_call_bytes: SharedBudget,
    /// See [`INPUT_BYTES`].
    pub input_bytes: SharedBudget,
    /// See [`OUTPUT_BYTES`].
    pub output_bytes: SharedBudget,
    /// See [`RESPONSE_BYTES_MAX`].
    pub response_bytes_max: usize,
}

impl Default for FrontMemory {
    fn default() -> FrontMemory {
        FrontMemory::new(PARTS, 1)
    }
}

impl FrontMemory {
    fn new(parts: usize, fronts: usize) -> FrontMemory {
        // The number of connections shrinks in the same proportion as the budgets. So the part that
        // is `reserved` for each connection need not shrink, and all these parts still fit into
        // `kept`.
        let connections = CONNECTIONS_PER_FRONT / PARTS * parts;
        let scale = |budget: SharedBudget| SharedBudget {
            total: budget.total / PARTS * parts,
            kept: budget.kept / PARTS * parts,
            reserved: budget.reserved,
            connections,
        };
        FrontMemory {
            parts,
            fronts,
            connections,
            calls: scale(CALLS),
            lock_calls: scale(LOCK_CALLS),
            long_call_bytes: scale(LONG_CALL_BYTES),
            input_bytes: scale(INPUT_BYTES),
            output_bytes: scale(OUTPUT_BYTES),
            response_bytes_max: RESPONSE_BYTES_MAX / PARTS * parts,
        }
    }

    /// Raises the limit on a single response to `bytes`, and the budget for responses with it.
    fn allow_response(&mut self, bytes: usize) {
        if bytes > self.response_bytes_max {
            self.response_bytes_max = bytes;
            self.output_bytes.total = self.output_bytes.kept + bytes / 4 * 5;
        }
    }

    /// Lowers [`RESPONSE_BYTES_IN_TRANSIT`] so that large responses take no more than the front can send.
    pub fn response_bytes_in_transit(&self) -> usize {
        RESPONSE_BYTES_IN_TRANSIT.min(self.output_bytes.total + RESPONSE_BYTES_KEPT)
    }

    /// Returns the most streams of one HTTP/2 connection. Its client holds back further calls, so that they wait instead
    /// of being refused, and leave a part of the front's calls to other connections.
    pub fn streams_max(&self) -> u32 {
        (self.calls.total - self.calls.kept / 2) as u32
    }

    /// Lowers a limit in proportion to the memory.
    pub fn scale(&self, largest: usize) -> usize {
        largest / PARTS * self.parts
    }

    /// Like [`FrontMemory::scale`], for a small limit that throughput depends on: it is lowered only
    /// if the front has less than a quarter of [`FRONT_MEMORY_BYTES`].
    pub fn scale_late(&self, largest: usize) -> usize {
        largest.min(4 * self.scale(largest))
    }
}
