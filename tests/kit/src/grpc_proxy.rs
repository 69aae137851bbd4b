//! `etcd grpc-proxy`, and the tests whose watches pass through it.
//!
//! The proxy starts a timer of 50 ms before it queues a response of a watch. If it is preempted for that long right
//! then, it may cancel the client's stream although the queue is not full. No server can prevent that.

use crate::Process;
use crate::limits::has_passed;
use std::cell::Cell;
use std::net::SocketAddr;
use std::panic::{AssertUnwindSafe, catch_unwind};

/// What the proxy logs when its timer cancels a stream.
const TIMEOUT_MESSAGE: &str =
    "failed to put a watch response on the watcher's proxy stream channel";

/// What the client of that stream receives.
const CANCELLATION: &str = "context canceled";

thread_local! {
    /// Whether a proxy that this thread has dropped had logged [`TIMEOUT_MESSAGE`].
    static HAS_TIMED_OUT: Cell<bool> = const { Cell::new(false) };
}

/// A running `etcd grpc-proxy`. It ends when this value is dropped.
pub struct GrpcProxy {
    /// Its process.
    pub process: Process,
    /// The address on which it accepts requests.
    pub address: SocketAddr,
}

impl Drop for GrpcProxy {
    fn drop(&mut self) {
        if self.process.log().contains(TIMEOUT_MESSAGE) {
            HAS_TIMED_OUT.set(true);
        }
    }
}

/// Runs a test that starts proxies. It runs once more if a proxy's timer has cancelled a stream, and the test has
/// failed with that cancellation.
pub fn despite_proxy_stalls(test: impl Fn()) {
    HAS_TIMED_OUT.set(false);
    let result = catch_unwind(AssertUnwindSafe(&test));
    let excuse = HAS_TIMED_OUT.get().then_some("a stall of the proxy");
    if !has_passed(result, excuse, &[CANCELLATION]) {
        test();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::process::Command;

    /// Returns how often a test runs that always fails, after its proxy has logged a line.
    fn runs_of_failing_test(line: &str, failure: &str) -> u32 {
        let runs = Cell::new(0);
        let test = || {
            runs.set(runs.get() + 1);
            let script = r#"echo "$0" >&2; exec sleep 600"#;
            let proxy = GrpcProxy {
                process: Process::start(Command::new("sh").args(["-c", script, line])),
                address: crate::free_address(),
            };
            proxy.process.wait_for_log(line);
            panic!("{failure}");
        };
        assert!(catch_unwind(AssertUnwindSafe(|| despite_proxy_stalls(test))).is_err());
        runs.get()
    }

    #[test]
    fn only_the_proxys_timeout_repeats_a_test() {
        assert_eq!(runs_of_failing_test(TIMEOUT_MESSAGE, CANCELLATION), 2);
        assert_eq!(runs_of_failing_test(TIMEOUT_MESSAGE, "an event is lost"), 1);
        assert_eq!(runs_of_failing_test("another error", CANCELLATION), 1);
    }
}
