//! Serves the calls of a thread that is ending.
//!
//! The handlers of `atexit`, the destructors of static objects in C++ and those of `pthread_key_create` run after the
//! thread-local values of Rust have been dropped. Without these, tokio panics when a thread enters its runtime.

use std::panic::resume_unwind;
use std::thread;

use tokio::runtime::Handle;

/// Runs `work`, which enters a runtime. If this thread can no longer do so, it waits for a new one that can.
pub fn with_thread_locals<T: Send>(work: impl FnOnce() -> T + Send) -> T {
    if Handle::try_current().is_err_and(|error| error.is_thread_local_destroyed()) {
        let joined = thread::scope(|scope| scope.spawn(work).join());
        return joined.unwrap_or_else(|panic| resume_unwind(panic));
    }
    work()
}
