//! Tests in which a time limit of the product has to pass, such as a deadline or the TTL of a lease.

use crate::PATIENCE;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

/// Runs a test with a short time limit, within which some of its steps must also fit. If the test
/// fails, the machine may have been too slow for these, so it runs again with four times the limit.
/// Only a failure with the longest limit counts.
pub fn with_growing_limit(milliseconds: u64, test: impl Fn(Duration)) {
    let mut limit = Duration::from_millis(milliseconds);
    while 8 * limit < PATIENCE {
        if catch_unwind(AssertUnwindSafe(|| test(limit))).is_ok() {
            return;
        }
        limit *= 4;
    }
    test(limit);
}
