//! Executors, tasks, timers and sockets, over io_uring or epoll.
//!
//! A server chooses one [`IoBackend`] at its start: io_uring, with glommio and a `reactor`, or
//! epoll through tokio where io_uring is forbidden. An [`executor`] runs the tasks of one thread,
//! and everything that its tasks use from this module belongs to the same backend. No other module
//! depends on the choice.

pub mod executor;
mod reactor;
#[expect(unsafe_code, reason = "io_uring")]
mod ring;
pub mod socket;
pub mod task;
pub mod timer;

use crate::config::IoBackend;
use std::cell::Cell;

pub use ring::missing_feature;

/// A channel through which another thread sends one value to a task. Works with both backends.
pub use tokio::sync::oneshot;

thread_local! {
    /// The backend of this thread's executor.
    static BACKEND: Cell<IoBackend> = const { Cell::new(IoBackend::IoUring) };
}

/// Returns the backend of this thread's executor.
fn backend() -> IoBackend {
    BACKEND.get()
}
