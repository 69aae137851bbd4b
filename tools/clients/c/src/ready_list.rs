//! The tasks of a loop that were woken, and the descriptor that announces them.

use std::collections::VecDeque;
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::task::Wake;

use quoin_transport::sync::lock;
use rustix::event::{EventfdFlags, eventfd};

/// Any thread adds to the list. A batch of wakes costs one write and one read of the descriptor.
pub struct ReadyList {
    descriptor: OwnedFd,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    indexes: Vec<usize>,
    /// Whether the descriptor is readable, or a thread is about to make it so.
    is_announced: bool,
}

impl ReadyList {
    pub fn new() -> io::Result<Arc<ReadyList>> {
        Ok(Arc::new(ReadyList {
            descriptor: eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)?,
            state: Mutex::default(),
        }))
    }

    pub fn descriptor(&self) -> BorrowedFd<'_> {
        self.descriptor.as_fd()
    }

    /// Moves the list to the end of `woken`. The descriptor stays readable.
    pub fn take(&self, woken: &mut VecDeque<usize>) {
        woken.extend(lock(&self.state).indexes.drain(..));
    }

    /// Makes the descriptor unreadable, unless a task was woken since [`ReadyList::take`].
    pub fn settle(&self) {
        let mut state = lock(&self.state);
        if state.is_announced && state.indexes.is_empty() {
            // If the write is still to come, this fails, and the write causes one more poll.
            state.is_announced = rustix::io::read(&self.descriptor, &mut [0_u8; 8]).is_err();
        }
    }

    fn push(&self, index: usize) {
        let mut state = lock(&self.state);
        state.indexes.push(index);
        let was_announced = std::mem::replace(&mut state.is_announced, true);
        // The thread that the write wakes needs the lock at once.
        drop(state);
        if !was_announced {
            // The counter is at most 1, so this fails only if the application has closed the descriptor.
            let _ = rustix::io::write(&self.descriptor, &1_u64.to_ne_bytes());
        }
    }
}

/// Wakes the task that has an index. Successive tasks with that index share it, because a needless poll is harmless.
pub struct Signal {
    list: Arc<ReadyList>,
    index: usize,
    /// Keeps the index from being listed twice.
    is_listed: AtomicBool,
}

impl Signal {
    pub fn new(list: &Arc<ReadyList>, index: usize) -> Arc<Signal> {
        Arc::new(Signal {
            list: Arc::clone(list),
            index,
            is_listed: AtomicBool::new(false),
        })
    }

    /// Lets the next wake list the index again. Call it before the task is polled.
    pub fn rearm(&self) {
        // A swap, so that the poll sees what the wakers have written that found the index listed.
        self.is_listed.swap(false, Ordering::AcqRel);
    }
}

impl Wake for Signal {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if !self.is_listed.swap(true, Ordering::AcqRel) {
            self.list.push(self.index);
        }
    }
}
