//! The time limits of a wait for a claim. The call's own time limit begins when the wait ends.

use std::time::{Duration, Instant};

use super::time_after::time_after;
use quoin_protocol::api::{ClaimWaitRequest, Request};

/// The server's timer may end a wait a little late, which a short time limit must not turn into an error.
const TIMEOUT_MIN: Duration = Duration::from_secs(1);

/// Returns the deadline of a wait that begins `now`, for a client whose calls have this `timeout`.
pub fn deadline_of_wait(wait: ClaimWaitRequest<'_>, timeout: Duration, now: Instant) -> Instant {
    time_after(now, timeout.max(TIMEOUT_MIN)) + Duration::from_millis(wait.wait_ms.into())
}

/// Returns the request for what is left of a wait with this `deadline`.
pub fn rest_of_wait(
    wait: ClaimWaitRequest<'_>,
    timeout: Duration,
    deadline: Instant,
    now: Instant,
) -> Request<'_> {
    let passed = deadline_of_wait(wait, timeout, now).saturating_duration_since(deadline);
    let passed_ms = u32::try_from(passed.as_millis()).unwrap_or(u32::MAX);
    let rest_ms = wait.wait_ms.saturating_sub(passed_ms);
    Request::ClaimWait(ClaimWaitRequest::new(wait.prefixes, rest_ms))
}

#[cfg(test)]
mod tests {
    use super::*;
    use quoin_protocol::api::ClaimPrefixes;

    #[test]
    fn a_wait_that_is_sent_again_ends_at_the_same_time() {
        let wait = |wait_ms| ClaimWaitRequest::new(ClaimPrefixes::new(b"q/", b"m/"), wait_ms);
        let began = Instant::now();
        for timeout in [Duration::ZERO, Duration::from_secs(10), Duration::MAX] {
            let deadline = deadline_of_wait(wait(5000), timeout, began);
            assert!(deadline >= began + Duration::from_secs(6));
            for (passed_ms, rest_ms) in [(0, 5000), (1200, 3800), (5500, 0)] {
                let now = began + Duration::from_millis(passed_ms);
                let rest = rest_of_wait(wait(5000), timeout, deadline, now);
                assert_eq!(rest, Request::ClaimWait(wait(rest_ms)));
            }
        }
    }
}
