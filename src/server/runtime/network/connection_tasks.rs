//! Wakes the tasks of a front's connections: when the front has something for them, or at a time of
//! their choice.

use crate::runtime::async_io::task::store_waker;
use crate::runtime::network::wake_timers::WakeTimers;
use quoin_front::ConnectionId;
use std::cell::RefCell;
use std::task::{Context, Waker};

/// The wakers of the tasks.
#[derive(Default)]
pub struct ConnectionTasks {
    /// The wakers, by slot.
    wakers: RefCell<Vec<Option<Waker>>>,
    timers: RefCell<WakeTimers>,
}

impl ConnectionTasks {
    /// Stores the waker of a connection's task, which calls this whenever it runs.
    pub fn register(&self, id: ConnectionId, cx: &Context<'_>) {
        let mut wakers = self.wakers.borrow_mut();
        if wakers.len() <= id.slot() {
            wakers.resize_with(id.slot() + 1, || None);
        }
        store_waker(&mut wakers[id.slot()], cx.waker());
    }

    /// Removes the task of a closed connection.
    pub fn remove(&self, id: ConnectionId) {
        if let Some(slot) = self.wakers.borrow_mut().get_mut(id.slot()) {
            *slot = None;
        }
        self.timers.borrow_mut().clear(id.slot());
    }

    /// Wakes the task of a connection. If another connection has the slot by now, its task is
    /// woken, which does no harm.
    pub fn wake(&self, slot: usize) {
        if let Some(Some(waker)) = self.wakers.borrow().get(slot) {
            waker.wake_by_ref();
        }
    }

    /// Wakes a connection's task at `at_ns` or up to one tick later. Replaces the time set before.
    pub fn wake_at(&self, id: ConnectionId, at_ns: u64) {
        self.timers.borrow_mut().set(id.slot(), at_ns);
    }

    /// Returns when the first task needs a tick; `u64::MAX` if none does.
    pub fn next_due_ns(&self) -> u64 {
        self.timers.borrow().next_ns()
    }

    /// Handles a clock tick: wakes the tasks that are due.
    pub fn tick(&self, now_ns: u64) {
        let mut timers = self.timers.borrow_mut();
        while let Some(slot) = timers.take_due(now_ns) {
            self.wake(slot);
        }
    }
}
