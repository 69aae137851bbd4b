//! What it costs to move a watch to another position, or to remove it.

use crate::watch::groups::interest::Interest;

/// The cost of moving or removing a watch, in steps of some 100 ns.
struct MoveCost {
    steps: usize,
    /// This many bytes of the watch's keys cost another step.
    key_bytes_per_step: usize,
}

const SINGLE_KEY_COST: MoveCost = MoveCost {
    steps: 4,
    key_bytes_per_step: 1024,
};

/// A watch of an interval requires a search in a tree by key.
const INTERVAL_COST: MoveCost = MoveCost {
    steps: 64,
    key_bytes_per_step: 64,
};

/// Returns the cost for a watch with this interest, in steps of some 100 ns.
pub fn steps(interest: &Interest) -> usize {
    let cost = if interest.is_interval() {
        INTERVAL_COST
    } else {
        SINGLE_KEY_COST
    };
    cost.steps + interest.bytes() / cost.key_bytes_per_step
}
