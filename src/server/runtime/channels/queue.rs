//! The bounded queue between threads, with many senders and one receiver, which takes all waiting
//! items at once.
//!
//! The receiver is a thread, which blocks, or a task of an executor, which is woken. A sender wakes
//! the receiver only if it sleeps, so one wake-up serves all items that have accumulated.
//!
//! A *request* needs space in the queue; without space, the sender keeps or drops it. A *reply* must
//! not be lost and cannot wait, so it is always accepted. There can be no more replies than
//! requests, and the queue enforces this. The parent module lists the bounds of each queue.

use crate::runtime::async_io::task::store_waker;
use std::collections::VecDeque;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

struct Inner<T> {
    items: VecDeque<T>,
    bounds: QueueBounds,
    /// The total size of the items, as stated by their senders.
    bytes: usize,
    /// Whether the receiver is gone. Items are then dropped.
    closed: bool,
    /// Whether a thread sleeps on `arrived`.
    sleeping: bool,
    /// The waker of the task that sleeps, if one does.
    waker: Option<Waker>,
}

struct Shared<T> {
    inner: Mutex<Inner<T>>,
    arrived: Condvar,
}

impl<T> Shared<T> {
    fn lock(&self) -> MutexGuard<'_, Inner<T>> {
        // No panic can occur in the middle of a change under this lock.
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The sending end of a queue.
pub struct Sender<T> {
    shared: Arc<Shared<T>>,
}

/// The receiving end of a queue.
pub struct Receiver<T> {
    shared: Arc<Shared<T>>,
    polls: bool,
}

/// The queue is full; contains the rejected item.
#[derive(Debug, PartialEq, Eq)]
pub struct Full<T>(pub T);

/// The capacity of a queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct QueueBounds {
    /// Requests are rejected while the queue contains this many items.
    pub requests: usize,
    /// Requests are rejected while the items sent with [`Sender::send_sized`] have this total size.
    pub bytes: usize,
    /// The number of replies that fit into the queue in addition to the requests. If it contained
    /// more, some reply would have no request; that is a bug, and the queue stops the process.
    pub replies: usize,
}

impl QueueBounds {
    /// Returns the bounds of a queue whose items have no size.
    pub const fn items(requests: usize, replies: usize) -> QueueBounds {
        QueueBounds {
            requests,
            bytes: usize::MAX,
            replies,
        }
    }
}

impl<T> Inner<T> {
    /// Moves all items to the end of `into`; returns whether there were any.
    fn drain(&mut self, into: &mut Vec<T>) -> bool {
        let any = !self.items.is_empty();
        self.bytes = 0;
        into.extend(self.items.drain(..));
        any
    }

    fn has_capacity(&self) -> bool {
        self.items.len() < self.bounds.requests && self.bytes < self.bounds.bytes
    }
}

/// Creates a queue within these bounds.
pub fn bounded<T>(bounds: QueueBounds) -> (Sender<T>, Receiver<T>) {
    let shared = Arc::new(Shared {
        inner: Mutex::new(Inner {
            items: VecDeque::new(),
            bounds,
            bytes: 0,
            closed: false,
            sleeping: false,
            waker: None,
        }),
        arrived: Condvar::new(),
    });
    let sender = Sender {
        shared: Arc::clone(&shared),
    };
    (
        sender,
        Receiver {
            shared,
            polls: false,
        },
    )
}

impl<T> Clone for Sender<T> {
    fn clone(&self) -> Sender<T> {
        Sender {
            shared: Arc::clone(&self.shared),
        }
    }
}

impl<T> Sender<T> {
    /// Sends a request unless the queue is full. If the receiver is gone, the item is dropped.
    pub fn try_send(&self, item: T) -> Result<(), Full<T>> {
        self.try_send_sized(item, 0)
    }

    /// Like [`Sender::try_send`], for a request that occupies `bytes` of memory.
    pub fn try_send_sized(&self, item: T, bytes: usize) -> Result<(), Full<T>> {
        let inner = self.shared.lock();
        if !inner.has_capacity() && !inner.closed {
            return Err(Full(item));
        }
        self.push(inner, item, bytes);
        Ok(())
    }

    /// Sends a request, and blocks while the queue is full. A worker must not call this.
    pub fn send_waiting(&self, mut item: T) {
        while let Err(Full(rejected)) = self.try_send(item) {
            item = rejected;
            std::thread::sleep(Duration::from_millis(1));
        }
    }

    /// Whether there is space for a request. Another sender may take it first.
    pub fn has_capacity(&self) -> bool {
        let inner = self.shared.lock();
        inner.closed || inner.has_capacity()
    }

    /// Sends an item even if there is no space for requests. Call this only for replies, whose
    /// number is bounded by that of the requests, or after [`Sender::has_capacity`] has returned
    /// true.
    pub fn send(&self, item: T) {
        self.push(self.shared.lock(), item, 0);
    }

    /// Sends a reply that occupies `bytes` of memory.
    pub fn send_sized(&self, item: T, bytes: usize) {
        self.push(self.shared.lock(), item, bytes);
    }

    fn push(&self, mut inner: MutexGuard<'_, Inner<T>>, item: T, bytes: usize) {
        if inner.closed {
            return;
        }
        let QueueBounds {
            requests, replies, ..
        } = inner.bounds;
        assert!(
            inner.items.len() < requests.saturating_add(replies),
            "a queue between threads contains more replies than there were requests"
        );
        inner.items.push_back(item);
        inner.bytes += bytes;
        let waker = inner.waker.take();
        let sleeping = std::mem::take(&mut inner.sleeping);
        drop(inner);
        if sleeping {
            self.shared.arrived.notify_one();
        }
        if let Some(waker) = waker {
            waker.wake();
        }
    }
}

impl<T> Receiver<T> {
    /// Sets whether [`Receiver::wait_take`] polls instead of sleeping.
    pub fn polling(mut self, polls: bool) -> Receiver<T> {
        self.polls = polls;
        self
    }

    /// Returns whether [`Receiver::wait_take`] polls.
    pub fn polls(&self) -> bool {
        self.polls
    }

    /// Moves all waiting items to the end of `into`; returns whether there were any.
    pub fn take(&self, into: &mut Vec<T>) -> bool {
        self.shared.lock().drain(into)
    }

    /// Like [`Receiver::take`], but if nothing waits, the task is woken when an item arrives.
    pub fn poll_take(&self, cx: &Context<'_>, into: &mut Vec<T>) -> Poll<()> {
        let mut inner = self.shared.lock();
        if inner.items.is_empty() {
            store_waker(&mut inner.waker, cx.waker());
            return Poll::Pending;
        }
        inner.drain(into);
        Poll::Ready(())
    }

    /// Blocks until an item arrives, or for at most `timeout`, and takes all of them; returns
    /// whether there were any.
    pub fn wait_take(&self, into: &mut Vec<T>, timeout: Option<Duration>) -> bool {
        if self.polls {
            let began = Instant::now();
            while !self.take(into) {
                if timeout.is_some_and(|timeout| began.elapsed() >= timeout) {
                    return false;
                }
                std::thread::yield_now();
            }
            return true;
        }
        let mut inner = self.shared.lock();
        let arrived = &self.shared.arrived;
        inner.sleeping = true;
        let is_empty = |inner: &mut Inner<T>| inner.items.is_empty();
        let mut inner = match timeout {
            None => arrived
                .wait_while(inner, is_empty)
                .unwrap_or_else(PoisonError::into_inner),
            Some(limit) => {
                let waited = arrived.wait_timeout_while(inner, limit, is_empty);
                waited.unwrap_or_else(PoisonError::into_inner).0
            }
        };
        inner.sleeping = false;
        inner.drain(into)
    }
}

impl<T> Drop for Receiver<T> {
    fn drop(&mut self) {
        let mut inner = self.shared.lock();
        inner.closed = true;
        let lost = std::mem::take(&mut inner.items);
        drop(inner);
        drop(lost);
    }
}

#[cfg(test)]
mod tests {
    use super::{Full, QueueBounds, bounded};
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::task::{Context, Poll, Wake, Waker};
    use std::time::Duration;

    struct Count(AtomicUsize);

    impl Wake for Count {
        fn wake(self: Arc<Count>) {
            self.0.fetch_add(1, Ordering::SeqCst);
        }
    }

    #[test]
    fn the_bound_holds_for_requests_and_not_for_replies() {
        let (sender, receiver) = bounded(QueueBounds::items(2, 1));
        assert_eq!(sender.try_send(1), Ok(()));
        assert_eq!(sender.try_send(2), Ok(()));
        assert_eq!(sender.try_send(3), Err(Full(3)));
        assert!(!sender.has_capacity());
        sender.send(4);
        let mut got = Vec::new();
        assert!(receiver.take(&mut got));
        assert_eq!(got, [1, 2, 4]);
        drop(receiver);
        assert_eq!(sender.try_send(5), Ok(()));
    }

    #[test]
    #[should_panic(expected = "more replies than there were requests")]
    fn more_replies_than_requests_break_an_invariant() {
        let (sender, _receiver) = bounded(QueueBounds::items(2, 1));
        (0..4).for_each(|item| sender.send(item));
    }

    #[test]
    fn bytes_leave_no_space_until_they_are_taken() {
        let (sender, receiver) = bounded(QueueBounds {
            requests: 10,
            bytes: 100,
            replies: 10,
        });
        sender.send_sized(1, 99);
        assert!(sender.has_capacity());
        sender.send_sized(2, 50);
        assert!(!sender.has_capacity());
        assert_eq!(sender.try_send(3), Err(Full(3)));
        assert!(receiver.take(&mut Vec::new()));
        assert!(sender.has_capacity());
    }

    #[test]
    fn a_sleeping_task_is_woken_once_for_all_that_gathers() {
        let (sender, receiver) = bounded(QueueBounds::items(10, 0));
        let count = Arc::new(Count(AtomicUsize::new(0)));
        let waker = Waker::from(Arc::clone(&count));
        let cx = Context::from_waker(&waker);
        let mut got = Vec::new();
        assert_eq!(receiver.poll_take(&cx, &mut got), Poll::Pending);
        for item in 0..3 {
            sender.send(item);
        }
        assert_eq!(count.0.load(Ordering::SeqCst), 1);
        assert_eq!(receiver.poll_take(&cx, &mut got), Poll::Ready(()));
        assert_eq!(got, [0, 1, 2]);
    }

    #[test]
    fn a_thread_takes_everything_in_order() {
        [false, true].into_iter().for_each(take_in_order);
    }

    fn take_in_order(polls: bool) {
        let (sender, receiver) = bounded(QueueBounds::items(0, 10_000));
        let receiver = receiver.polling(polls);
        let thread = std::thread::spawn(move || {
            let mut got = Vec::new();
            while got.len() < 10_000 {
                receiver.wait_take(&mut got, None);
            }
            assert!(!receiver.wait_take(&mut got, Some(Duration::from_millis(1))));
            got
        });
        for item in 0..10_000 {
            sender.send(item);
        }
        assert_eq!(thread.join().unwrap(), (0..10_000).collect::<Vec<_>>());
    }
}
