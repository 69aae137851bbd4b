//! Lets one thread end a connection that another one serves.

use quoin_transport::sync::lock;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Waker;

/// A connection checks this before each read and write.
#[derive(Debug, Default)]
pub struct Closer {
    is_closed: AtomicBool,
    /// The connection's task, unless a thread serves it.
    task: Mutex<Option<Waker>>,
}

impl Closer {
    /// Creates the closer of a connection that this task serves.
    pub fn waking(task: Waker) -> Closer {
        Closer {
            is_closed: AtomicBool::new(false),
            task: Mutex::new(Some(task)),
        }
    }

    /// Records that this task serves the connection from now on.
    pub fn wake_on_close(&self, task: &Waker) {
        let mut stored = lock(&self.task);
        stored.get_or_insert_with(|| task.clone()).clone_from(task);
    }

    /// Asks the connection to end; returns whether this is the first such request.
    pub fn close(&self) -> bool {
        let was_closed = self.is_closed.swap(true, Ordering::AcqRel);
        if let Some(task) = &*lock(&self.task) {
            task.wake_by_ref();
        }
        !was_closed
    }

    /// Whether the connection has to end.
    pub fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::Acquire)
    }
}
