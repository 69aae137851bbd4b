//! The wakers of tasks. They show the reactor whether a task is ready, and end its sleep when another
//! thread wakes a task; glommio's own wakers do neither.

use crate::runtime::machine::os;
use slab::Slab;
use std::cell::{Cell, RefCell};
use std::fs::File;
use std::future::poll_fn;
use std::io::{self, Write};
use std::os::fd::{AsFd, BorrowedFd};

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Wake, Waker};

thread_local! {
    /// Whether a task has become ready since the last call of [`take_has_ready`].
    static HAS_READY: Cell<bool> = const { Cell::new(false) };
    /// The tasks that continue after the reactor's next poll.
    static YIELDED: RefCell<Vec<Waker>> = const { RefCell::new(Vec::new()) };
    static MAILBOX: RefCell<Option<Arc<Mailbox>>> = const { RefCell::new(None) };
    /// glommio's waker of each task. They never leave this thread, because glommio would pass them
    /// back only when it polls for I/O itself.
    static TASKS: RefCell<Slab<Waker>> = const { RefCell::new(Slab::new()) };
}

/// Stores the waker of the current task, which `slot` often contains already.
pub fn store_waker(slot: &mut Option<Waker>, waker: &Waker) {
    // `clone_from` copies nothing if both wake the same task.
    slot.get_or_insert_with(|| waker.clone()).clone_from(waker);
}

/// Records that the executor has a task to run, or to drop.
pub fn set_has_ready() {
    HAS_READY.set(true);
}

/// Whether a task has become ready since the last call.
pub(super) fn take_has_ready() -> bool {
    HAS_READY.take()
}

/// Wakes a task in the next round, after the tasks for which something has arrived.
pub fn wake_after_poll(waker: &Waker) {
    set_has_ready();
    YIELDED.with_borrow_mut(|yielded| yielded.push(waker.clone()));
}

/// Whether a task waits for a poll.
pub(super) fn has_yielded() -> bool {
    YIELDED.with_borrow(|yielded| !yielded.is_empty())
}

/// Wakes the tasks that have waited for a poll.
pub(super) fn wake_yielded() {
    YIELDED.with_borrow_mut(|yielded| yielded.drain(..).for_each(Waker::wake));
}

/// Starts a task on the executor of this thread.
pub fn spawn(task: impl Future<Output = ()> + 'static) -> glommio::Task<()> {
    set_has_ready();
    // Without the box, the task would have space for its future twice.
    let mut task = Box::pin(task);
    glommio::spawn_local(async move {
        let own = poll_fn(|cx| Poll::Ready(cx.waker().clone())).await;
        let entry = Entry(TASKS.with_borrow_mut(|tasks| tasks.insert(own)));
        let mailbox = MAILBOX.with_borrow(Clone::clone);
        let mailbox = mailbox.expect("the executor has a reactor");
        let key = entry.0;
        let waker = Waker::from(Arc::new(TaskWaker { key, mailbox }));
        poll_fn(|_| task.as_mut().poll(&mut Context::from_waker(&waker))).await;
    })
}

/// A task's key in `TASKS`, for as long as the task exists.
struct Entry(usize);

impl Drop for Entry {
    fn drop(&mut self) {
        // This fails if the thread is ending.
        let _ = TASKS.try_with(|tasks| tasks.borrow_mut().remove(self.0));
    }
}

/// If its task has ended, this may wake another one, which does no harm.
struct TaskWaker {
    key: usize,
    mailbox: Arc<Mailbox>,
}

impl Wake for TaskWaker {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        let is_own = |own: &Arc<Mailbox>| Arc::ptr_eq(own, &self.mailbox);
        match MAILBOX.try_with(|own| own.borrow().as_ref().is_some_and(is_own)) {
            Ok(true) => wake_here(self.key),
            Ok(false) | Err(_) => self.mailbox.post(self.key),
        }
    }
}

fn wake_here(key: usize) {
    set_has_ready();
    // This fails if the thread is ending.
    let _ = TASKS.try_with(|tasks| tasks.borrow().get(key).map(Waker::wake_by_ref));
}

/// The wake-ups that other threads have for the tasks of one executor.
pub(super) struct Mailbox {
    posted: Mutex<Posted>,
    /// An eventfd that the reactor polls. Each write ends a sleep, so it is never read.
    event: File,
}

#[derive(Default)]
struct Posted {
    /// The tasks to wake. Other threads use up a waker when they wake it, so this list is no longer
    /// than the number of things that tasks wait for.
    keys: Vec<usize>,
    is_sleeping: bool,
}

impl Mailbox {
    /// Creates the mailbox of the calling thread.
    pub fn install() -> io::Result<Arc<Mailbox>> {
        let posted = Mutex::default();
        let event = os::event_file()?;
        let mailbox = Arc::new(Mailbox { posted, event });
        MAILBOX.set(Some(Arc::clone(&mailbox)));
        Ok(mailbox)
    }

    fn lock(&self) -> MutexGuard<'_, Posted> {
        // No panic can occur in the middle of a change under this lock.
        self.posted.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn post(&self, key: usize) {
        let mut posted = self.lock();
        posted.keys.push(key);
        let is_sleeping = std::mem::take(&mut posted.is_sleeping);
        drop(posted);
        if is_sleeping {
            let written = (&self.event).write_all(&1u64.to_ne_bytes());
            written.expect("an eventfd accepts 2^64 - 2 wake-ups");
        }
    }

    /// Returns whether the reactor may sleep. If so, the next wake-up makes the descriptor readable.
    pub fn begin_sleep(&self) -> bool {
        let mut posted = self.lock();
        posted.is_sleeping = posted.keys.is_empty();
        posted.is_sleeping
    }

    /// Spares other threads the system call.
    pub fn end_sleep(&self) {
        self.lock().is_sleeping = false;
    }

    /// Wakes the tasks. Must be called on their thread.
    pub fn deliver(&self) {
        self.lock().keys.drain(..).for_each(wake_here);
    }
}

impl AsFd for Mailbox {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.event.as_fd()
    }
}
