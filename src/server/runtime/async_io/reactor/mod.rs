//! Wakes the tasks of a glommio executor: for sockets, for timers, and for other threads.
//!
//! The reactor is a task that is always ready, so it runs once in each round of the executor. It
//! submits what the other tasks have queued, and sleeps on its ring when none of them is ready.
//! glommio therefore never sleeps itself; see docs/internals/decisions/network.md.
//!
//! Short messages over TCP arrive by one multishot receive for each connection, in shared buffers. A
//! connection with several unread buffers stops receiving, which slows its client down. The first writes of a
//! round use `send`, so that a light load needs no second poll of a task, and no response waits for the end of
//! the round. Further short writes are copied, and submitted together; each counts as unsent until the socket
//! has accepted it.
//!
//! Everything else uses `recv` and `send` when the ring reports that the socket is ready: long messages, full
//! sockets, Unix sockets, and all reads while buffers are scarce, before Linux 6.1, or if the kernel refuses
//! the buffers.

pub mod sockets;
#[cfg(test)]
mod tests;
pub mod timers;
pub mod wakers;

use crate::runtime::async_io::ring::{Completion, Ring};
use sockets::Sockets;
use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::io;
use std::os::fd::AsFd;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Poll, Waker};
use std::time::{Duration, Instant};
use wakers::Mailbox;

/// The token of the poll for wake-ups from other threads.
const MAILBOX: u32 = u32::MAX;
/// Some kernels serve only 20 sockets in one call. After this many completions, more may wait.
const FULL_BATCH: usize = 20;
/// The calls in a row with which the reactor collects completions before the tasks run.
const BATCHES_MAX: usize = 16;
/// A reactor that never sleeps offers its core to other threads after this many empty polls.
pub const POLLS_PER_YIELD: u32 = 8;

pub struct Reactor {
    sockets: Rc<RefCell<Sockets>>,
    mailbox: Arc<Mailbox>,
    /// How long tasks may run before the sockets are polled.
    preempt: Duration,
    polled_at: Cell<Instant>,
    /// Whether the reactor never sleeps.
    pub polls: bool,
    empty_polls: Cell<u32>,
}

impl Reactor {
    /// Creates the reactor of the calling thread.
    pub fn install(mut ring: Ring, preempt: Duration) -> io::Result<Reactor> {
        let mailbox = Mailbox::install()?;
        ring.poll(MAILBOX, mailbox.as_fd(), libc::POLLIN, true);
        Ok(Reactor {
            sockets: Sockets::install(ring),
            mailbox,
            preempt,
            polled_at: Cell::new(Instant::now()),
            polls: false,
            empty_polls: Cell::new(0),
        })
    }

    /// Starts `main` as a task, and wakes all tasks until it has completed.
    pub async fn run(&self, main: impl Future<Output = ()> + 'static) {
        let has_ended = Rc::new(Cell::new(false));
        let end = Rc::clone(&has_ended);
        let main = wakers::spawn(async move {
            main.await;
            end.set(true);
        });
        let mut completions = Vec::new();
        let mut woken = Vec::new();
        poll_fn(|cx| {
            if has_ended.get() {
                return Poll::Ready(());
            }
            self.poll(&mut completions, &mut woken);
            woken.drain(..).for_each(Waker::wake);
            self.mailbox.deliver();
            wakers::wake_yielded();
            // The tasks that are ready so far run before this one does again.
            wakers::take_has_ready();
            cx.waker().wake_by_ref();
            Poll::Pending
        })
        .await;
        main.await;
    }

    /// Enters the ring if that is due, and adds the tasks that can continue to `woken`.
    fn poll(&self, completions: &mut Vec<Completion>, woken: &mut Vec<Waker>) {
        let mut sockets = self.sockets.borrow_mut();
        let is_idle = !wakers::take_has_ready();
        let ring = &mut sockets.ring;
        let is_due = ring.has_work() || wakers::has_yielded() && ring.has_arrivals();
        if !is_idle && !is_due && self.polled_at.get().elapsed() < self.preempt {
            return;
        }
        let mut collected = if is_idle && !self.polls && self.mailbox.begin_sleep() {
            let collected = ring.enter(timers::time_to_next());
            self.mailbox.end_sleep();
            collected
        } else {
            ring.enter(Some(Duration::ZERO))
        };
        for _ in 1..BATCHES_MAX {
            if collected < FULL_BATCH {
                break;
            }
            collected = ring.enter(Some(Duration::ZERO));
        }
        ring.take_completions(completions);
        if self.polls && is_idle && completions.is_empty() {
            // The log thread, or the kernel's thread that completes its write, may need this core.
            // Offering it takes longer than a poll, and a request would wait for that.
            self.empty_polls
                .set((self.empty_polls.get() + 1) % POLLS_PER_YIELD);
            if self.empty_polls.get() == 0 {
                std::thread::yield_now();
            }
        }
        sockets.direct_writes = 0;
        for completion in completions.drain(..) {
            match completion.token {
                MAILBOX if completion.is_last => {
                    sockets
                        .ring
                        .poll(MAILBOX, self.mailbox.as_fd(), libc::POLLIN, true);
                }
                MAILBOX => {}
                _ => woken.extend(sockets.complete(completion)),
            }
        }
        let now = Instant::now();
        self.polled_at.set(now);
        timers::expire(now, woken);
    }
}
