//! Finds out how much memory the server may use, and chooses the budgets for it.

use crate::runtime::machine::address_space;
use crate::runtime::machine::cgroup::{self, CgroupLimits};
use crate::runtime::machine::os;
use quoin_state::limits::{self, MemoryPlan};
use std::sync::OnceLock;

/// Returns the bytes of memory, and what limits them. They are read once, so that all parts of the
/// server follow the same plan.
fn limit() -> (u64, &'static str) {
    static LIMIT: OnceLock<(u64, &str)> = OnceLock::new();
    *LIMIT.get_or_init(|| {
        let limits = [
            (cgroup::machine_memory_bytes(), "the machine's memory"),
            (CgroupLimits::read().memory_bytes, "the cgroup's limit"),
            (
                os::address_space_limit().map(address_space::memory_within),
                "a third of the address space",
            ),
        ];
        let known = limits
            .into_iter()
            .filter_map(|(bytes, source)| Some((bytes?, source)));
        let lowest = known.min_by_key(|(bytes, _)| *bytes);
        lowest.unwrap_or((4 << 30, "assumed, because /proc cannot be read"))
    })
}

/// Returns the budgets of a server with this number of fronts.
pub fn plan(fronts: usize) -> MemoryPlan {
    MemoryPlan::new(limit().0, fronts)
}

/// Returns the most fronts that the server starts unless the operator chooses their number.
pub fn fronts_max() -> u16 {
    MemoryPlan::fronts_max(limit().0)
}

/// Returns how much of the tree file may be locked. With more, the kernel could have to end the
/// process to find memory for requests.
pub fn lockable_bytes() -> u64 {
    // This raises the kernel's own limit as far as possible. A lock that fails is reported.
    let _ = os::locked_memory_limit();
    limit().0 / 2
}

/// Returns the size of the longest stop record with which the server can start again.
pub fn stop_record_bytes_max() -> usize {
    (limit().0 / 4) as usize
}

/// Logs the memory and the budgets.
pub fn log_plan(plan: &MemoryPlan) {
    let (bytes, source) = limit();
    let front = &plan.front;
    crate::log_info!(
        "budgets for {} MiB of memory ({source}): {} MiB of dirty pages, and for each front ({} \
         in all) {} connections, {} calls, {} watches, {} MiB of partial requests and {} MiB of \
         unsent responses",
        bytes >> 20,
        plan.dirty_bytes_pause >> 20,
        front.fronts,
        front.connections,
        front.calls.total,
        front.scale(limits::WATCHES_PER_FRONT),
        (front.input_bytes.total + front.scale_late(limits::OVERDRAFT_BYTES)) >> 20,
        front.output_bytes.total >> 20,
    );
    if plan.is_too_small {
        crate::log_warn!(
            "{} MiB of memory ({source}) is too little for the smallest budgets, so the server may run \
             out of memory under load; allow 256 MiB for each front, or lower --fronts",
            bytes >> 20
        );
    }
}
