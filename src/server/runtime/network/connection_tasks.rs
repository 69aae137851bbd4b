//! Wakes the tasks of a front's connections: when the front has something for them, at the next
//! clock tick, at a time of their choice, or to continue work that did not fit a turn.

use crate::runtime::async_io::task::store_waker;
use crate::runtime::network::wake_timers::WakeTimers;
use quoin_node::front::ConnectionId;
use quoin_state::limits;
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::task::{Context, Waker};

/// The wakers of the tasks; see the module.
#[derive(Default)]
pub struct ConnectionTasks {
    /// The wakers, by slot.
    wakers: RefCell<Vec<Option<Waker>>>,
    /// The connection whose task has run last, and how often that has changed.
    last: Cell<Option<ConnectionId>>,
    switches: Cell<u64>,
    ticks: Cell<u64>,
    /// The tasks to wake at the next tick.
    waiting_for_tick: RefCell<Vec<ConnectionId>>,
    timers: RefCell<WakeTimers>,
    /// The connections that have more work than fits a turn, first those that wait the longest. Only
    /// a few of them continue in each turn, so other connections need not wait for all of them.
    busy: RefCell<VecDeque<usize>>,
    /// For each slot, whether it is in `busy`.
    is_busy: RefCell<Vec<bool>>,
}

impl ConnectionTasks {
    /// Stores the waker of a connection's task, which calls this whenever it runs.
    pub fn register(&self, id: ConnectionId, cx: &Context<'_>) {
        if self.last.replace(Some(id)) != Some(id) {
            self.switches.set(self.switches.get() + 1);
        }
        let mut wakers = self.wakers.borrow_mut();
        if wakers.len() <= id.slot() {
            wakers.resize_with(id.slot() + 1, || None);
        }
        store_waker(&mut wakers[id.slot()], cx.waker());
    }

    /// Returns how often the task of one connection has run after that of another.
    pub fn switches(&self) -> u64 {
        self.switches.get()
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

    /// Wakes a connection's task when it may continue its work.
    pub fn wake_in_turn(&self, id: ConnectionId) {
        let mut is_busy = self.is_busy.borrow_mut();
        if is_busy.len() <= id.slot() {
            is_busy.resize(id.slot() + 1, false);
        }
        if !std::mem::replace(&mut is_busy[id.slot()], true) {
            self.busy.borrow_mut().push_back(id.slot());
        }
    }

    /// Whether a connection waits to continue its work. The result may be wrong once for a new
    /// connection in the slot of a closed one; the new connection then waits for a moment.
    pub fn waits_for_turn(&self, id: ConnectionId) -> bool {
        self.is_busy.borrow().get(id.slot()) == Some(&true)
    }

    /// Lets the next busy connections continue; returns whether others still wait.
    pub fn wake_busy(&self) -> bool {
        let mut busy = self.busy.borrow_mut();
        let count = busy.len().min(limits::BUSY_CONNECTIONS_PER_TURN);
        for slot in busy.drain(..count) {
            self.is_busy.borrow_mut()[slot] = false;
            self.wake(slot);
        }
        !busy.is_empty()
    }

    /// Wakes a connection's task at the next tick.
    pub fn wake_at_next_tick(&self, id: ConnectionId) {
        self.waiting_for_tick.borrow_mut().push(id);
    }

    /// Wakes a connection's task at `at_ns` or up to one tick later. Replaces the time set before.
    pub fn wake_at(&self, id: ConnectionId, at_ns: u64) {
        self.timers.borrow_mut().set(id.slot(), at_ns);
    }

    /// The number of clock ticks so far, about one every [`limits::TICK_MS`] unless the worker is idle.
    ///
    /// [`limits::TICK_MS`]: quoin_state::limits::TICK_MS
    pub fn tick_count(&self) -> u64 {
        self.ticks.get()
    }

    /// Returns when the first task needs a tick; `u64::MAX` if none does.
    pub fn next_due_ns(&self) -> u64 {
        self.timers.borrow().next_ns()
    }

    /// Handles a clock tick: wakes the tasks that are due.
    pub fn tick(&self, now_ns: u64) {
        self.ticks.set(self.ticks.get().wrapping_add(1));
        for id in self.waiting_for_tick.borrow_mut().drain(..) {
            self.wake(id.slot());
        }
        let mut timers = self.timers.borrow_mut();
        while let Some(slot) = timers.take_due(now_ns) {
            self.wake(slot);
        }
    }
}
