//! Work in the background of a measurement.

use std::sync::atomic::{AtomicBool, Ordering};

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
