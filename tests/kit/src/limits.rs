//! Tests in which a time limit of the product has to pass, such as a deadline or the TTL of a lease.
//!
//! Such a test is repeated only if the machine has stalled, and the message of its panic says that time
//! has run out. So a test shows the errors that it does not expect, or uses [`assert_in_time`].

use crate::PATIENCE;
use crate::skip::report;
use crate::wait::IN_VAIN;
use std::any::Any;
use std::os::unix::fs::FileExt as _;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::thread::{self, ScopedJoinHandle};
use std::time::{Duration, Instant};

/// About this many steps, each of which waits for a core or the disk, have to fit into a limit.
const STEPS: u32 = 20;

const OUT_OF_TIME: &str = "time has run out";

/// What a failure contains if a time limit has caused it.
const TIME_ERRORS: &[&str] = &[
    OUT_OF_TIME,
    // The deadline of a call or of a connection.
    "Deadline",
    "deadline exceeded",
    "DEADLINE_EXCEEDED",
    "no answer in time",
    "TimedOut",
    "Timeout",
    "timed out",
    // The election timeout.
    "LeaderChanged",
    "leader changed",
    // The TTL of a lease.
    "Unconfirmed",
    "no renewal was confirmed",
    // The limit on idle streams.
    "this stream was idle",
];

/// How the expiry of a lease or a token shows. A lost write looks the same, so only a stall that is long enough to be the
/// cause excuses these.
const EXPIRY_ERRORS: &[&str] = &[
    "LeaseNotFound",
    "lease not found",
    "InvalidToken",
    "invalid auth token",
];

/// What precedes the expected value in a failed comparison: of `assert_eq!`, and of the conformance
/// tests' programs in Go and bash.
const EXPECTED: [&str; 3] = ["\n right: ", ", due was ", "\ndue:\n"];

/// Asserts a condition that is false if a time limit has passed too early.
#[track_caller]
pub fn assert_in_time(holds: bool, what: &str) {
    assert!(holds, "{OUT_OF_TIME}: {what}");
}

/// Joins threads, and continues a panic with its message, which the end of their scope would replace.
/// A failure for lack of time hides no other.
pub fn join_all(threads: Vec<ScopedJoinHandle<'_, ()>>) {
    let panics = threads.into_iter().filter_map(|it| it.join().err());
    if let Some(panic) = panics.min_by_key(|panic| says(&**panic, TIME_ERRORS)) {
        resume_unwind(panic);
    }
}

/// Runs a test with a short time limit, within which some of its steps must also fit. It runs again
/// with four times the limit if time runs out while the machine stalls.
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
/// again, twice at most, if time runs out while the machine stalls.
pub fn within_fixed_limit(limit: Duration, test: impl Fn()) {
    if !passes(limit, &test) && !passes(limit, &test) {
        test();
    }
}

/// Runs a test once. Its failure counts, unless time has run out, and another thread has measured that
/// the machine stalled for too long for this limit; then this reports the stall, and returns false.
fn passes(limit: Duration, test: impl FnOnce()) -> bool {
    let (running, ended) = channel();
    let witness = thread::spawn(move || longest_stall(limit / STEPS, &ended));
    let result = catch_unwind(AssertUnwindSafe(test));
    drop(running);
    let stall = witness.join().expect("the disk works");
    let excuse = (stall >= limit / STEPS).then(|| format!("a stall of {stall:?}"));
    let expiries = if stall >= limit / 2 {
        EXPIRY_ERRORS
    } else {
        &[]
    };
    has_passed(result, excuse.as_deref(), &[TIME_ERRORS, expiries].concat())
}

/// Returns whether a test has passed. If it has failed with one of the `errors` that the `excuse`
/// explains, this reports its repetition. Any other panic continues.
pub(crate) fn has_passed(
    result: thread::Result<()>,
    excuse: Option<&str>,
    errors: &[&str],
) -> bool {
    let Err(panic) = result else { return true };
    let Some(excuse) = excuse.filter(|_| says(&*panic, errors)) else {
        resume_unwind(panic)
    };
    // The kit's own tests repeat on purpose.
    if !cfg!(test) {
        let failure = message(&*panic).replace('\n', " ");
        let reason = format!("after {excuse}: {failure:.200}");
        report("repeated", "QUOIN_REPETITIONS", &reason);
    }
    false
}

fn message(panic: &(dyn Any + Send)) -> &str {
    let formatted = panic.downcast_ref::<String>().map(String::as_str);
    let literal = panic.downcast_ref::<&str>().copied();
    formatted.or(literal).unwrap_or_default()
}

/// Returns whether a panic shows one of these errors. One that the test has expected does not count, nor does the last
/// error of a wait that has ended after [`PATIENCE`], because no stall is that long.
fn says(panic: &(dyn Any + Send), errors: &[&str]) -> bool {
    let text = message(panic);
    let expected = EXPECTED.into_iter().filter_map(|it| text.find(it)).min();
    let found = &text[..expected.unwrap_or(text.len())];
    !found.contains(IN_VAIN) && errors.iter().any(|error| found.contains(error))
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

#[cfg(test)]
mod tests {
    use super::*;
    use quoin_client::ClientError;
    use std::cell::Cell;

    /// Returns how often a test runs that always fails.
    fn runs(limit: Duration, fail: impl Fn()) -> u32 {
        let runs = Cell::new(0);
        let test = || {
            runs.set(runs.get() + 1);
            fail();
        };
        assert!(catch_unwind(AssertUnwindSafe(|| within_fixed_limit(limit, test))).is_err());
        runs.get()
    }

    /// Every machine stalls for too long for a limit of zero.
    fn runs_during_stall(fail: impl Fn()) -> u32 {
        runs(Duration::ZERO, fail)
    }

    fn be_late() {
        assert_in_time(false, "the lease is renewed");
    }

    fn lose_write() {
        assert_eq!(Vec::from(["a"]), ["a", "b"], "a write is lost");
    }

    #[test]
    fn a_stall_excuses_no_failed_assertion() {
        assert_eq!(runs_during_stall(lose_write), 1);
        assert_eq!(
            runs_during_stall(|| crate::wait::give_up("an event", "; the last error was Deadline")),
            1
        );
        let miss_error = || assert_eq!(String::from("served"), "deadline exceeded");
        assert_eq!(runs_during_stall(miss_error), 1);
    }

    #[test]
    fn a_test_whose_time_has_run_out_is_repeated_only_after_a_stall() {
        assert_eq!(runs_during_stall(be_late), 3);
        assert_eq!(
            runs_during_stall(|| panic!("{:?}", ClientError::Deadline)),
            3
        );
        assert_eq!(runs_during_stall(|| panic!("{}", ClientError::Deadline)), 3);
        assert_eq!(runs(STEPS * PATIENCE, be_late), 1);
    }

    #[test]
    fn a_late_thread_does_not_hide_the_fault_of_another() {
        let beside_late_thread = |other: fn()| {
            thread::scope(|scope| join_all(vec![scope.spawn(be_late), scope.spawn(other)]));
        };
        assert_eq!(runs_during_stall(|| beside_late_thread(be_late)), 3);
        assert_eq!(runs_during_stall(|| beside_late_thread(lose_write)), 1);
    }
}
