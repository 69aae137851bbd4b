//! Timers, and waking a task that has more to do.

use super::reactor::{timers, wakers};
use super::{IoBackend, backend};
use std::pin::{Pin, pin};
use std::task::Context;
use std::time::Duration;

/// Waits for at least `duration`.
pub async fn sleep(duration: Duration) {
    match backend() {
        IoBackend::IoUring => timers::sleep(duration).await,
        IoBackend::Epoll => tokio::time::sleep(duration).await,
    }
}

/// Wakes a task again after the executor has polled its sockets and the messages of other threads.
#[derive(Default)]
pub struct WakeAfterPoll(Option<Pin<Box<dyn Future<Output = ()>>>>);

impl WakeAfterPoll {
    /// Wakes the current task after the next poll, but not before `delay` has passed. With epoll, a
    /// delay takes up to two milliseconds longer. Replaces an earlier request.
    pub fn request(&mut self, cx: &mut Context<'_>, delay: Duration) {
        if delay.is_zero() {
            self.cancel();
            return match backend() {
                IoBackend::IoUring => wakers::wake_after_poll(cx.waker()),
                IoBackend::Epoll => wake_after_epoll(cx),
            };
        }
        let timer = self.0.insert(Box::pin(sleep(delay)));
        if timer.as_mut().poll(cx).is_ready() {
            cx.waker().wake_by_ref();
        }
    }

    /// Withdraws the request. After one without a delay, the task is still woken once.
    pub fn cancel(&mut self) {
        self.0 = None;
    }
}

/// Wakes a task after the next call of `epoll_wait`.
fn wake_after_epoll(cx: &Context<'_>) {
    // The first poll of this future requests the wake-up. After that, the future can be dropped.
    let mut cx = Context::from_waker(cx.waker());
    let polled = pin!(tokio::task::yield_now()).poll(&mut cx);
    debug_assert!(polled.is_pending(), "it yields once");
}

#[cfg(test)]
mod tests {
    use super::{IoBackend, WakeAfterPoll};
    use crate::runtime::async_io::executor::run_test;
    use std::future::poll_fn;
    use std::task::Poll;
    use std::time::{Duration, Instant};

    /// Requests to be woken after `delay`, and returns how long that took.
    async fn wake_after(delay: Duration) -> Duration {
        let (begun, mut request) = (Instant::now(), None);
        poll_fn(|cx| {
            if request.is_some() {
                return Poll::Ready(begun.elapsed());
            }
            let request = request.insert(WakeAfterPoll::default());
            request.request(cx, delay);
            Poll::Pending
        })
        .await
    }

    #[test]
    fn a_task_is_woken_after_the_delay() {
        for backend in [IoBackend::IoUring, IoBackend::Epoll] {
            for delay in [Duration::ZERO, Duration::from_micros(300)] {
                let took = run_test(backend, move || wake_after(delay));
                assert!(took >= delay, "{backend:?}: {took:?}");
            }
        }
    }
}
