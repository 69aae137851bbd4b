//! Tests in which a time limit of the product has to pass, such as a deadline or the TTL of a lease.

use crate::PATIENCE;
use std::io::{self, Write as _};
use std::os::unix::fs::FileExt as _;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::thread;
use std::time::{Duration, Instant};

/// About this many steps, each of which waits for a core or the disk, have to fit into a limit.
const STEPS: u32 = 20;

/// Runs a test with a short time limit, within which some of its steps must also fit. It runs again
/// with four times the limit if it fails while the machine stalls.
pub fn with_growing_limit(milliseconds: u64, test: impl Fn(Duration)) {
    let mut limit = Duration::from_millis(milliseconds);
    while 8 * limit < PATIENCE {
        if passes(limit, || test(limit)) {
            return;
        }
        limit *= 4;
    }
    test(limit);
}

/// Runs a test whose steps must fit into a fixed time limit, such as an election timeout. It runs
/// again, twice at most, if it fails while the machine stalls.
pub fn within_fixed_limit(limit: Duration, test: impl Fn()) {
    if !passes(limit, &test) && !passes(limit, &test) {
        test();
    }
}

/// Runs a test once. Its failure counts, unless another thread has measured meanwhile that the
/// machine stalled for too long for this limit; then this reports the stall, and returns false.
fn passes(limit: Duration, test: impl FnOnce()) -> bool {
    let (running, ended) = channel();
    let witness = thread::spawn(move || longest_stall(limit / STEPS, &ended));
    let result = catch_unwind(AssertUnwindSafe(test));
    drop(running);
    let stall = witness.join().expect("the disk works");
    let excuse = (stall >= limit / STEPS).then(|| format!("a stall of {stall:?}"));
    has_passed(result, excuse.as_deref())
}

/// Returns whether a test has passed. If it has failed, this reports the `excuse` for repeating it; without one, the
/// test's panic continues.
pub(crate) fn has_passed(result: thread::Result<()>, excuse: Option<&str>) -> bool {
    let Err(panic) = result else { return true };
    let Some(excuse) = excuse else {
        resume_unwind(panic)
    };
    let current = thread::current();
    let name = current.name().unwrap_or("a test");
    // The harness hides what a passing test prints through the macros, but not this.
    writeln!(io::stderr(), "repeated after {excuse}: {name}").expect("standard error");
    false
}

/// Pauses and syncs a file in turns until `ended` is closed; returns the longest delay of a round.
fn longest_stall(pause: Duration, ended: &Receiver<()>) -> Duration {
    let file = tempfile::tempfile().expect("a temporary file");
    let mut longest = Duration::ZERO;
    loop {
        let begun = Instant::now();
        let goes_on = ended.recv_timeout(pause) == Err(RecvTimeoutError::Timeout);
        let synced = file.write_all_at(b"x", 0).and_then(|()| file.sync_data());
        synced.expect("the disk works");
        longest = longest.max(begun.elapsed().saturating_sub(pause));
        if !goes_on {
            return longest;
        }
    }
}
