//! Work in the background of a measurement.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// Sleeps until `due` and returns true, or until `ended` becomes true and returns false.
pub fn sleep_until(due: Instant, ended: &AtomicBool) -> bool {
    while !ended.load(Ordering::Relaxed) {
        let Some(left) = due.checked_duration_since(Instant::now()) else {
            return true;
        };
        std::thread::sleep(left.min(Duration::from_millis(20)));
    }
    false
}

/// Runs `background` in a thread while `body` runs; returns the results of both. `background` must
/// return soon after its flag becomes true, which happens when `body` ends.
pub fn while_running<T, U: Send>(
    background: impl FnOnce(&AtomicBool) -> Result<U, String> + Send,
    body: impl FnOnce() -> Result<T, String>,
) -> Result<(T, U), String> {
    let ended = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let thread = scope.spawn(|| background(&ended));
        let result = body();
        ended.store(true, Ordering::Relaxed);
        let observed = thread.join().map_err(|_| "a background thread panicked")?;
        Ok((result?, observed?))
    })
}
