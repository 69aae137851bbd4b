//! Executors, tasks, timers and sockets, over io_uring or epoll.
//!
//! A server chooses one [`IoBackend`] at its start: io_uring, with glommio and a `reactor`, or
//! epoll through tokio where io_uring is forbidden. An [`executor`] runs the tasks of one thread,
//! and everything that its tasks use from this module belongs to the same backend. No other module
//! depends on the choice.

#![forbid(unsafe_code)]

pub mod executor;
mod reactor;
pub mod socket;
pub mod task;
pub mod timer;

use std::cell::Cell;

/// A lock for the tasks of one executor, which get it in the order in which they ask. Works with
/// both backends.
pub use tokio::sync::Mutex;
/// A channel through which another thread sends one value to a task. Works with both backends.
pub use tokio::sync::oneshot;

/// How a server accesses its sockets, and writes its log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum IoBackend {
    /// Through io_uring.
    IoUring,
    /// Through epoll and plain system calls, which every common container runtime allows.
    Epoll,
}

thread_local! {
    /// The backend of this thread's executor.
    static BACKEND: Cell<IoBackend> = const { Cell::new(IoBackend::IoUring) };
}

/// Returns the backend of this thread's executor.
fn backend() -> IoBackend {
    BACKEND.get()
}
