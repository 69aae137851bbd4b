//! Divides a limit of the address space (`ulimit -v`) into thirds: for the map of the tree file, for that
//! of a received snapshot, and for memory. An allocation beyond the limit aborts the process.
//!
//! The budgets are planned for a whole third. Stacks and bursts beyond that borrow from the snapshot's
//! third, which a member uses only while it applies no writes.

use super::cores::ThreadCounts;
use quoin_state::limits::MIB;
use quoin_storage::disk::MAP_BYTES_MIN;

const SHARES: u64 = 3;

/// The code and the data of the program and its libraries.
const PROGRAM_BYTES: u64 = 32 * MIB as u64;
/// Rust's default for the stack of a thread.
const STACK_BYTES: u64 = 2 * MIB as u64;
/// What the allocator reserves for an arena. On a machine with many cores, each thread has its own.
const ARENA_BYTES: u64 = 4 * MIB as u64;
/// The memory with which a front, and the replica beside it, get their smallest budgets.
const FRONT_BYTES: u64 = 256 * MIB as u64;

/// The threads that every server has, whatever its cores, including four of the allocator.
const FIXED_THREADS: usize = 18;
/// The threads that come and go with other members, DNS queries and optional features. They allocate little.
const OCCASIONAL_THREADS: u64 = 24;

/// Returns the memory for which a server with this limit plans its budgets.
pub fn memory_within(limit: u64) -> u64 {
    limit / SHARES
}

/// Returns the smallest limit under which a server with these threads can serve.
pub fn needed_bytes(counts: ThreadCounts) -> u64 {
    // The executor of each worker has a second thread. There are four pools of helpers: for long
    // messages and ranges, for TLS, and two for passwords.
    let threads = FIXED_THREADS
        + 2 * (counts.fronts + 1)
        + 4 * counts.helpers
        + counts.jobs
        + counts.senders
        + counts.loaders();
    let memory = PROGRAM_BYTES
        + threads as u64 * (STACK_BYTES + ARENA_BYTES)
        + OCCASIONAL_THREADS * STACK_BYTES
        + counts.fronts.max(1) as u64 * FRONT_BYTES;
    SHARES * memory.max(MAP_BYTES_MIN)
}
