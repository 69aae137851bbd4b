//! The timers of this thread's executor.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::task::{Poll, Waker};
use std::time::{Duration, Instant};

/// When a timer ends, and a number that distinguishes it from others.
type Key = (Instant, u64);

thread_local! {
    /// The timers that have not ended.
    static WAITING: RefCell<BTreeMap<Key, Waker>> = const { RefCell::new(BTreeMap::new()) };
    static CREATED: Cell<u64> = const { Cell::new(0) };
}

/// Returns the time until the next timer ends, if there is one.
pub(super) fn time_to_next() -> Option<Duration> {
    let (end, _) = WAITING.with_borrow(|waiting| waiting.keys().next().copied())?;
    Some(end.saturating_duration_since(Instant::now()))
}

/// Ends the timers that are due, and adds their tasks to `woken`.
pub(super) fn expire(now: Instant, woken: &mut Vec<Waker>) {
    WAITING.with_borrow_mut(|waiting| {
        while let Some(first) = waiting.first_entry()
            && first.key().0 <= now
        {
            woken.push(first.remove());
        }
    });
}

/// Removes a timer when it is dropped.
struct Timer(Key);

impl Drop for Timer {
    fn drop(&mut self) {
        // This fails if the thread is ending.
        let _ = WAITING.try_with(|waiting| waiting.borrow_mut().remove(&self.0));
    }
}

/// Waits for at least `duration`, and until the reactor has polled its sockets.
pub async fn sleep(duration: Duration) {
    let Some(end) = Instant::now().checked_add(duration) else {
        return std::future::pending().await;
    };
    let timer = Timer((end, CREATED.replace(CREATED.get() + 1)));
    WAITING.with_borrow_mut(|waiting| waiting.insert(timer.0, Waker::noop().clone()));
    poll_fn(|cx| {
        WAITING.with_borrow_mut(|waiting| {
            let Some(waker) = waiting.get_mut(&timer.0) else {
                return Poll::Ready(());
            };
            waker.clone_from(cx.waker());
            Poll::Pending
        })
    })
    .await;
}
