//! The thread that runs long functions for the tasks of an executor.

use crate::runtime::machine::os;
use std::cell::RefCell;
use std::io;
use std::sync::mpsc;
use std::thread;

type Job = Box<dyn FnOnce() + Send>;

thread_local! {
    /// The queue of this executor's helper. A task waits for its job, so the number of tasks bounds
    /// the jobs that have anything to do.
    static JOBS: RefCell<Option<mpsc::Sender<Job>>> = const { RefCell::new(None) };
}

/// Starts the helper of the calling thread on `cores`. It runs jobs in their order, and ends after
/// the calling thread does.
pub(super) fn start(cores: Vec<usize>) -> io::Result<()> {
    let (sender, jobs) = mpsc::channel::<Job>();
    let thread = thread::Builder::new().name("quoin-blocking".to_owned());
    thread.spawn(move || {
        // If the kernel refuses, the jobs delay the executor's tasks, which is the only harm.
        let _ = os::pin_thread(&cores);
        jobs.into_iter().for_each(|job| job());
    })?;
    JOBS.set(Some(sender));
    Ok(())
}

/// Runs `job` on the helper thread of this executor, and waits until it has ended.
pub async fn run(job: impl FnOnce() + Send + 'static) {
    let (end, has_ended) = tokio::sync::oneshot::channel();
    let job = Box::new(move || {
        job();
        // This fails if the future has been dropped.
        let _ = end.send(());
    });
    let is_sent = JOBS.with_borrow(|jobs| jobs.as_ref().is_some_and(|jobs| jobs.send(job).is_ok()));
    let has_run = is_sent && has_ended.await.is_ok();
    assert!(has_run, "the helper thread lives as long as its executor");
}
