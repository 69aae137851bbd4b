//! Tasks of the current thread's executor.

use super::reactor::wakers;
use super::{IoBackend, backend, oneshot};
use crate::runtime::machine::pool::Pool;
use std::cell::RefCell;
use std::future::poll_fn;
use std::sync::{Arc, Mutex};
use std::task::Poll;
use tokio::task::AbortHandle;

pub use super::reactor::wakers::store_waker;

/// Passes a function to another thread.
type Helpers = Box<dyn Fn(Box<dyn FnOnce() + Send>)>;

thread_local! {
    static HELPERS: RefCell<Option<Helpers>> = const { RefCell::new(None) };
}

/// Sets the threads on which [`run_blocking`] runs the functions of this thread's executor.
pub fn set_helpers<S: 'static>(pool: Arc<Pool<S>>) {
    HELPERS.set(Some(Box::new(move |job| pool.run(|_| job()))));
}

/// Starts a task that runs until it completes.
pub fn spawn(task: impl Future<Output = ()> + 'static) {
    match backend() {
        IoBackend::IoUring => drop(wakers::spawn(task).detach()),
        IoBackend::Epoll => drop(tokio::task::spawn_local(task)),
    }
}

/// Starts a task that is cancelled when the returned value is dropped.
pub fn spawn_cancellable(task: impl Future<Output = ()> + 'static) -> Task {
    Task(match backend() {
        IoBackend::IoUring => Inner::IoUring(wakers::spawn(task)),
        IoBackend::Epoll => Inner::Epoll(tokio::task::spawn_local(task).abort_handle()),
    })
}

/// A running task. Dropping the value cancels it.
pub struct Task(#[expect(dead_code, reason = "only dropped")] Inner);

enum Inner {
    IoUring(#[expect(dead_code, reason = "only dropped")] glommio::Task<()>),
    Epoll(AbortHandle),
}

impl Drop for Inner {
    fn drop(&mut self) {
        match self {
            // A task of glommio is cancelled by dropping it, and then freed by the executor.
            Inner::IoUring(_) => wakers::set_has_ready(),
            Inner::Epoll(task) => task.abort(),
        }
    }
}

/// Yields to every task that is ready to run.
pub async fn yield_now() {
    let mut passed = false;
    poll_fn(|cx| {
        if std::mem::replace(&mut passed, true) {
            return Poll::Ready(());
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

/// Runs `run`, which may take long, on another thread, and returns its result. Dropping the
/// returned future withdraws a function that has not begun, and frees its memory at once.
pub async fn run_blocking<R: Send + 'static>(run: impl FnOnce() -> R + Send + 'static) -> R {
    // Only this future keeps the function alive until the other thread begins to run it.
    let function = Arc::new(Mutex::new(Some(run)));
    let waiting = Arc::downgrade(&function);
    let (sender, result) = oneshot::channel();
    let job = move || {
        let run = waiting
            .upgrade()
            .and_then(|function| function.lock().ok()?.take());
        if let Some(run) = run {
            // This fails if the future has been dropped.
            let _ = sender.send(run());
        }
    };
    // A task waits for its job, so the number of tasks bounds the jobs that have anything to do.
    HELPERS
        .with_borrow(|helpers| helpers.as_ref().expect("each worker has helpers")(Box::new(job)));
    let result = result.await;
    result.expect("the function has run, because its future still exists")
}

#[cfg(test)]
mod tests {
    use super::{IoBackend, run_blocking};
    use crate::runtime::async_io::executor::run_test;
    use std::future::poll_fn;
    use std::pin::Pin;
    use std::sync::{Arc, mpsc};
    use std::task::Poll;

    /// Polls a future once, which passes its function to the other thread.
    async fn begin(mut future: Pin<&mut impl Future>) {
        poll_fn(|cx| Poll::Ready(future.as_mut().poll(cx).is_ready())).await;
    }

    /// Drops the futures of a running and of a waiting function. Returns how many references are
    /// left to the data of the waiting function, and then, once the running function has ended, to
    /// its result.
    async fn leave_two_functions() -> [usize; 2] {
        let (data, returned) = (Arc::new(()), Arc::new(()));
        let (begun, has_begun) = mpsc::channel();
        let (end, may_end) = mpsc::channel::<()>();
        let result = Arc::clone(&returned);
        let mut running = Box::pin(run_blocking(move || {
            begun.send(()).unwrap();
            may_end.recv().unwrap();
            result
        }));
        begin(running.as_mut()).await;
        has_begun.recv().unwrap();
        let kept = Arc::clone(&data);
        let mut waiting = Box::pin(run_blocking(move || drop(kept)));
        begin(waiting.as_mut()).await;
        drop((running, waiting));
        let of_waiting = Arc::strong_count(&data);
        end.send(()).unwrap();
        // One thread runs all functions in their order, so the first one has ended after this.
        run_blocking(|| ()).await;
        [of_waiting, Arc::strong_count(&returned)]
    }

    #[test]
    fn a_function_whose_future_is_dropped_leaves_nothing_in_memory() {
        for backend in [IoBackend::IoUring, IoBackend::Epoll] {
            let left = run_test(backend, leave_two_functions);
            assert_eq!(left, [1, 1], "{backend:?}");
        }
    }
}
