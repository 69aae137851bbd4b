//! Tests of the shared budgets.

use super::*;

const GIB: u64 = 1 << 30;

/// Returns the shared budgets of the smallest server, of some others, and of the largest.
fn all_budgets() -> Vec<SharedBudget> {
    let mut budgets = vec![REQUEST_BYTES];
    for bytes in [0, GIB / 2, GIB + 12_345, u64::MAX] {
        let front = MemoryPlan::new(bytes, 1).front;
        budgets.extend([
            front.calls,
            front.long_call_bytes,
            front.input_bytes,
            front.output_bytes,
        ]);
    }
    budgets
}

#[test]
fn the_fronts_share_the_memory_and_never_get_more_than_the_largest_budgets() {
    let output = |bytes, fronts| MemoryPlan::new(bytes, fronts).front.output_bytes.total;
    assert_eq!(output(GIB / 2, 1), 104 * MIB);
    assert_eq!(output(4 * GIB, 1), OUTPUT_BYTES_PER_FRONT);
    assert_eq!(output(u64::MAX, 128), OUTPUT_BYTES_PER_FRONT);
    for bytes in [GIB / 4, GIB / 2, GIB, 3 * GIB, 16 * GIB, 100 * GIB] {
        for fronts in 1..=usize::from(MemoryPlan::fronts_max(bytes)) {
            let all = (fronts * output(bytes, fronts)) as u64;
            assert!(all <= bytes / 2, "{fronts} fronts in {bytes} bytes");
        }
    }
}

#[test]
fn the_largest_response_does_not_depend_on_the_default_number_of_fronts() {
    for bytes in [2 * GIB, 3 * GIB, 24 * GIB, 200 * GIB] {
        for fronts in 1..=usize::from(MemoryPlan::fronts_max(bytes)) {
            let front = MemoryPlan::new(bytes, fronts).front;
            assert_eq!(front.response_bytes_max, RESPONSE_BYTES_MAX);
            assert!(front.output_bytes.budget(0, 0) > RESPONSE_BYTES_MAX);
        }
    }
}

#[test]
fn the_smallest_budgets_hold_the_largest_request_and_its_value() {
    let plan = MemoryPlan::new(0, 128);
    let output = plan.front.output_bytes;
    assert!(output.budget(0, 0) >= LONGEST);
    assert!(plan.dirty_bytes_pause > 2 * PURGE_BYTES_PER_CHECKPOINT);
    assert!(plan.dirty_bytes_checkpoint < plan.dirty_bytes_pause);
}

#[test]
fn who_wants_much_leaves_some_and_who_holds_little_is_always_given_more() {
    for share in all_budgets() {
        let SharedBudget {
            total,
            kept,
            reserved,
            connections,
        } = share;
        assert_eq!(share.budget(0, 0), total - kept);
        let (used, set_aside) = (total - kept, reserved * connections);
        let part = (kept - set_aside) / SHARE_DIVISOR;
        assert_eq!(share.budget(used, 0), part);
        assert_eq!(share.budget(used, part - 1), 1);
        assert_eq!(share.budget(used, part), 0);
        for used in [total - set_aside, total] {
            assert_eq!(share.budget(used, 0), reserved);
            assert_eq!(share.budget(used, reserved), 0);
        }
    }
}

#[test]
fn connections_that_take_all_they_can_never_take_more_than_there_is() {
    for share in all_budgets() {
        let mut held = vec![0; share.connections];
        let mut used = 0;
        for _ in 0..3 {
            for held in &mut held {
                let budget = share.budget(used, *held);
                *held += budget;
                used += budget;
                assert!(used <= share.total, "{used} of {share:?}");
            }
        }
        assert!(held.iter().all(|held| *held >= share.reserved));
    }
}
