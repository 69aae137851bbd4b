//! Lets one thread end a connection that another one serves.

use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Waker;

/// A connection checks this before each read and write.
#[derive(Debug, Default)]
pub struct Closer {
    is_closed: AtomicBool,
    /// The connection's task, unless a thread serves it.
    task: Option<Waker>,
}

impl Closer {
    /// Creates the closer of a connection that this task serves.
    pub fn waking(task: Waker) -> Closer {
        Closer {
            is_closed: AtomicBool::new(false),
            task: Some(task),
        }
    }

    /// Asks the connection to end; returns whether this is the first such request.
    pub fn close(&self) -> bool {
        let was_closed = self.is_closed.swap(true, Ordering::AcqRel);
        if let Some(task) = &self.task {
            task.wake_by_ref();
        }
        !was_closed
    }

    /// Whether the connection has to end.
    pub fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::Acquire)
    }
}
