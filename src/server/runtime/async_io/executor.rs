//! Starts executors: threads that run tasks, each usually pinned to a core.

use super::reactor::{POLLS_PER_YIELD, Reactor};
use super::{BACKEND, IoBackend};
use crate::runtime::async_io::ring::Ring;
use crate::runtime::machine::cores::{ThreadRole, pinning};
use glommio::{LocalExecutor, LocalExecutorBuilder, Placement};
use std::io;
use std::pin::Pin;
use std::sync::mpsc;
use std::thread;
use std::time::Duration;
use tokio::runtime::{Builder, LocalOptions, LocalRuntime};

/// How many tasks an executor runs before it polls its sockets, if the server uses epoll. The limit
/// is not a time because tokio counts tasks. A poll takes about as long as a short task.
const TASKS_PER_POLL: u32 = 16;
/// Entries of glommio's own rings, which carry no I/O: the reactor has a ring of its own.
const RING_DEPTH: usize = 16;
/// The time after which glommio would interrupt its tasks to poll its own rings. It must never do
/// that, because it may then go to sleep although a task is ready.
const NEVER: Duration = Duration::from_secs(100 * 365 * 24 * 3_600);

/// Memory that an executor registers with io_uring for disk access. The executors do not access the
/// disk, so they need little.
const REGISTERED_BYTES: usize = 64 * 1024;

/// How to run the thread of an executor.
#[derive(Debug, Clone)]
pub struct ExecutorSettings {
    pub name: &'static str,
    pub role: ThreadRole,
    /// How long the executor runs ready tasks before it polls its sockets and the messages of other
    /// threads. The epoll executor counts the tasks instead.
    pub preempt: Duration,
    /// Whether the thread polls instead of sleeping when no task is ready.
    pub polls: bool,
}

/// Creates the first task of an executor, on its thread.
type Main = Box<dyn FnOnce() -> Pin<Box<dyn Future<Output = ()>>> + Send>;

/// An executor that has all its resources, and waits for its first task. If it is dropped, its
/// thread ends.
pub struct IdleExecutor {
    main: mpsc::SyncSender<Main>,
}

impl IdleExecutor {
    /// Starts a thread, and creates an executor on it.
    pub fn new(backend: IoBackend, settings: ExecutorSettings) -> io::Result<IdleExecutor> {
        let (report, created) = mpsc::sync_channel(1);
        let (main, first_task) = mpsc::sync_channel::<Main>(1);
        let thread = thread::Builder::new().name(settings.name.to_owned());
        thread.spawn(move || {
            // The thread is pinned first, so that the executor's memory is close to its core.
            let _role = pinning::assume(settings.role);
            // `new` waits for the report.
            let runtime = match Runtime::new(backend, &settings) {
                Ok(runtime) => runtime,
                Err(error) => return drop(report.send(Err(error))),
            };
            let _ = report.send(Ok(()));
            if let Ok(main) = first_task.recv() {
                runtime.run(main);
            }
        })?;
        created.recv().map_err(io::Error::other)??;
        Ok(IdleExecutor { main })
    }

    /// Runs the future returned by `main`, and every task that it spawns.
    pub fn run<F: Future<Output = ()> + 'static>(self, main: impl FnOnce() -> F + Send + 'static) {
        // The thread waits for this message.
        let _ = self.main.send(Box::new(move || Box::pin(main())));
    }
}

/// The executor of the calling thread.
enum Runtime {
    IoUring(LocalExecutor, Reactor),
    Epoll(LocalRuntime),
}

impl Runtime {
    fn new(backend: IoBackend, settings: &ExecutorSettings) -> io::Result<Runtime> {
        BACKEND.set(backend);
        match backend {
            IoBackend::IoUring => {
                let executor = new_glommio()?;
                let mut reactor = Reactor::install(Ring::new()?, settings.preempt)?;
                reactor.polls = settings.polls;
                Ok(Runtime::IoUring(executor, reactor))
            }
            IoBackend::Epoll => {
                let runtime = new_tokio()?;
                if settings.polls {
                    runtime.spawn_local(stay_awake());
                }
                Ok(Runtime::Epoll(runtime))
            }
        }
    }

    fn run(self, main: Main) {
        match self {
            Runtime::IoUring(executor, reactor) => executor.run(reactor.run(main())),
            // Run the future as a task, so that it takes turns with the others. If `block_on` ran
            // the future itself, it would be polled less often.
            Runtime::Epoll(runtime) => {
                let ended = runtime.block_on(runtime.spawn_local(main()));
                ended.expect("nobody cancels this task, and a panic ends the process");
            }
        }
    }
}

/// Keeps the epoll executor awake: it never sleeps while a task has yielded.
async fn stay_awake() {
    loop {
        for _ in 0..POLLS_PER_YIELD {
            tokio::task::yield_now().await;
        }
        thread::yield_now();
    }
}

pub(super) fn new_glommio() -> io::Result<LocalExecutor> {
    // To pin the thread itself, glommio would read the topology of the cores from /sys, and fail or
    // panic if a container hides or renumbers it.
    let builder = LocalExecutorBuilder::new(Placement::Unbound)
        .io_memory(REGISTERED_BYTES)
        .ring_depth(RING_DEPTH)
        .preempt_timer(NEVER);
    Ok(builder.make()?)
}

fn new_tokio() -> io::Result<LocalRuntime> {
    Builder::new_current_thread()
        .enable_io()
        .enable_time()
        .event_interval(TASKS_PER_POLL)
        // Run tasks that were woken by other threads before all others. The log thread wakes the
        // event loop when a write is durable; by default it would wait for 31 tasks, and longer if
        // clients keep sending.
        .global_queue_interval(1)
        .build_local(LocalOptions::default())
}

/// Runs a future on a new executor, and returns its result.
#[cfg(test)]
pub fn run_test<F>(backend: IoBackend, main: impl FnOnce() -> F + Send + 'static) -> F::Output
where
    F: Future<Output: Send> + 'static,
{
    let settings = ExecutorSettings {
        name: "test",
        role: ThreadRole::Other,
        preempt: Duration::from_millis(2),
        polls: false,
    };
    let (sender, result) = mpsc::channel();
    let helpers = crate::runtime::machine::pool::Pool::start("test", ThreadRole::Other, 1, || ());
    let main = move || async move {
        super::task::set_helpers(helpers.unwrap());
        sender.send(main().await).unwrap();
    };
    IdleExecutor::new(backend, settings).unwrap().run(main);
    let result = result.recv_timeout(Duration::from_secs(120));
    result.expect("the future completes")
}
