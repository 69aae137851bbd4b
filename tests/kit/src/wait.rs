//! Waits for events, all with the same generous limit.

use std::fmt::Debug;
use std::thread;
use std::time::{Duration, Instant};

/// The time limit of every wait. It only ends a test that hangs: on a busy disk, the start of a
/// server can take half a minute.
pub const PATIENCE: Duration = Duration::from_secs(120);

/// The result of one attempt: an `Option`, or a `Result` whose last error appears in the panic.
pub trait Attempt {
    /// What a successful attempt returns.
    type Value;

    /// Returns the value, or the text that ends the message of the panic.
    fn into_result(self) -> Result<Self::Value, String>;
}

impl<T> Attempt for Option<T> {
    type Value = T;

    fn into_result(self) -> Result<T, String> {
        self.ok_or_else(String::new)
    }
}

impl<T, E: Debug> Attempt for Result<T, E> {
    type Value = T;

    fn into_result(self) -> Result<T, String> {
        self.map_err(|error| format!("; the last error was {error:?}"))
    }
}

pub(crate) const IN_VAIN: &str = "in vain for";

/// Fails the test, because it has waited in vain.
#[track_caller]
pub(crate) fn give_up(what: &str, last_error: &str) -> ! {
    panic!("waited {PATIENCE:?} {IN_VAIN}: {what}{last_error}")
}

/// Returns the pause before the next attempt, which grows with the wait; fails after the limit.
#[track_caller]
fn next_pause(since: Instant, what: &str, last_error: &str) -> Duration {
    let waited = since.elapsed();
    if waited > PATIENCE {
        give_up(what, last_error);
    }
    waited.clamp(Duration::from_millis(2), Duration::from_millis(20))
}

/// Repeats `attempt` until it returns `Some` or `Ok`, and returns the value. `what` names the event.
#[track_caller]
pub fn wait_for<A: Attempt>(what: &str, mut attempt: impl FnMut() -> A) -> A::Value {
    let since = Instant::now();
    loop {
        match attempt().into_result() {
            Ok(value) => return value,
            Err(error) => thread::sleep(next_pause(since, what, &error)),
        }
    }
}

/// Waits until a condition holds. `what` names it.
#[track_caller]
pub fn wait_until(what: &str, mut holds: impl FnMut() -> bool) {
    wait_for(what, || holds().then_some(()));
}

/// Like [`wait_until`], but without pauses: for a step that waits by itself, or whose rate matters.
#[track_caller]
pub fn repeat_until(what: &str, mut step: impl FnMut() -> bool) {
    let since = Instant::now();
    while !step() {
        if since.elapsed() > PATIENCE {
            give_up(what, "");
        }
    }
}

/// Repeats a call until it succeeds, for example until the cluster has a leader.
#[track_caller]
pub fn retry<T, E: Debug>(call: impl FnMut() -> Result<T, E>) -> T {
    wait_for("a call succeeds", call)
}

/// Like [`wait_for`], on tokio. It also ends an attempt that hangs.
pub async fn wait_for_async<A: Attempt>(
    what: &str,
    mut attempt: impl AsyncFnMut() -> A,
) -> A::Value {
    let since = Instant::now();
    loop {
        let pause = match in_time(what, attempt()).await.into_result() {
            Ok(value) => return value,
            Err(error) => next_pause(since, what, &error),
        };
        tokio::time::sleep(pause).await;
    }
}

/// Like [`wait_until`], on tokio.
pub async fn wait_until_async(what: &str, mut holds: impl AsyncFnMut() -> bool) {
    wait_for_async(what, async || holds().await.then_some(())).await;
}

/// Awaits a future, and fails the test if it takes longer than [`PATIENCE`].
pub async fn in_time<T>(what: &str, future: impl Future<Output = T>) -> T {
    let output = tokio::time::timeout(PATIENCE, future).await;
    output.unwrap_or_else(|_| give_up(what, ""))
}
