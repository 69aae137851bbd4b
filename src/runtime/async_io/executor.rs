//! Starts executors: threads that run tasks, each usually pinned to a core.

use super::{BACKEND, IoBackend};
use crate::runtime::os::{self, ThreadId};
use glommio::{LocalExecutor, LocalExecutorBuilder, Placement};
use std::io;
use std::pin::Pin;
use std::sync::mpsc;
use std::thread::{self, JoinHandle};
use std::time::Duration;
use tokio::runtime::{Builder, LocalOptions, LocalRuntime};

/// How many tasks an executor runs before it polls its sockets, if the server uses epoll. The limit
/// is not a time because tokio counts tasks. A poll takes about as long as a short task.
const TASKS_PER_POLL: u32 = 16;
/// Entries of an executor's submission queue. This number also determines the size of the hash
/// table in which the kernel looks up a request to cancel, and the executor cancels a timer each
/// time it goes to sleep. With the usual 128 entries the table has only eight buckets, which are
/// slow to search when thousands of connections each have a pending request.
const RING_DEPTH: usize = 2_048;

/// Memory that an executor registers with io_uring for disk access. The executors do not access the
/// disk, so they need little.
const REGISTERED_BYTES: usize = 64 * 1024;

/// How to run the thread of an executor.
#[derive(Debug, Clone, Copy)]
pub struct ExecutorSettings {
    pub name: &'static str,
    /// The core to which the executor is pinned, if any.
    pub core: Option<usize>,
    /// How long the executor runs ready tasks before it polls its sockets and the messages of other
    /// threads. The epoll executor counts the tasks instead.
    pub preempt: Duration,
}

/// Creates the first task of an executor, on its thread.
type Main = Box<dyn FnOnce() -> Pin<Box<dyn Future<Output = ()>>> + Send>;

/// An executor that has all its resources, and waits for its first task. If it is dropped, its
/// thread ends.
pub struct IdleExecutor {
    executor: Executor,
    main: mpsc::SyncSender<Main>,
}

impl IdleExecutor {
    /// Starts a thread, and creates an executor on it.
    pub fn new(backend: IoBackend, settings: ExecutorSettings) -> io::Result<IdleExecutor> {
        let (report, created) = mpsc::sync_channel(1);
        let (main, first_task) = mpsc::sync_channel::<Main>(1);
        let thread = thread::Builder::new().name(settings.name.to_owned());
        let thread = thread.spawn(move || {
            // `new` waits for the report.
            let runtime = match Runtime::new(backend, &settings) {
                Ok(runtime) => runtime,
                Err(error) => return report.send(Err(error)).map_err(io::Error::other),
            };
            let _ = report.send(Ok(os::current_thread()));
            first_task.recv().map_or(Ok(()), |main| runtime.run(main))
        })?;
        let id = created.recv().map_err(io::Error::other)??;
        let executor = Executor { thread, id };
        Ok(IdleExecutor { executor, main })
    }

    /// Runs the future returned by `main`, and every task that it spawns.
    pub fn run<F: Future<Output = ()> + 'static>(
        self,
        main: impl FnOnce() -> F + Send + 'static,
    ) -> Executor {
        // The thread waits for this message.
        let _ = self.main.send(Box::new(move || Box::pin(main())));
        self.executor
    }
}

/// A running executor.
pub struct Executor {
    thread: JoinHandle<io::Result<()>>,
    id: ThreadId,
}

impl Executor {
    /// Returns the id of the thread, so that the caller can interrupt it if it sleeps although a
    /// task is ready to run.
    ///
    /// glommio 0.9 may go to sleep with tasks ready to run: when its preemption timer fires just
    /// before they would run, `run_task_queues` reports that nothing was run. The executor then
    /// sleeps until a socket has activity. Before its first task it has no sockets, so it would
    /// sleep for ever. Waking a task that is already ready does not help, but an interrupt ends the
    /// sleep.
    pub fn thread(&self) -> ThreadId {
        self.id
    }

    /// Waits until the executor ends, and returns why it did.
    pub fn join(self) -> String {
        match self.thread.join() {
            Ok(Ok(())) => "its event loop returned".to_owned(),
            Ok(Err(error)) => error.to_string(),
            Err(_) => "its thread panicked".to_owned(),
        }
    }
}

/// The executor of the calling thread.
enum Runtime {
    IoUring(LocalExecutor),
    Epoll(LocalRuntime),
}

impl Runtime {
    /// Pins the calling thread first, so that the executor's memory is close to its core.
    fn new(backend: IoBackend, settings: &ExecutorSettings) -> io::Result<Runtime> {
        let all_cores = os::allowed_cores().unwrap_or_default();
        if let Some(core) = settings.core
            && let Err(error) = os::pin_thread(&[core])
        {
            let name = settings.name;
            crate::log_warn!("the thread {name} cannot be pinned to core {core}: {error}");
        }
        BACKEND.set(backend);
        match backend {
            IoBackend::IoUring => new_glommio(settings).map(Runtime::IoUring),
            IoBackend::Epoll => new_tokio(all_cores).map(Runtime::Epoll),
        }
    }

    fn run(self, main: Main) -> io::Result<()> {
        match self {
            Runtime::IoUring(executor) => executor.run(main()),
            // Run the future as a task, so that it takes turns with the others. If `block_on` ran
            // the future itself, it would be polled less often.
            Runtime::Epoll(runtime) => runtime.block_on(runtime.spawn_local(main()))?,
        }
        Ok(())
    }
}

fn new_glommio(settings: &ExecutorSettings) -> io::Result<LocalExecutor> {
    // To pin the thread itself, glommio would read the topology of the cores from /sys, and fail or
    // panic if a container hides or renumbers it.
    let builder = LocalExecutorBuilder::new(Placement::Unbound)
        .io_memory(REGISTERED_BYTES)
        .ring_depth(RING_DEPTH)
        .preempt_timer(settings.preempt);
    Ok(builder.make()?)
}

/// Creates an executor whose helper thread, which runs blocking work, may use `all_cores`.
fn new_tokio(all_cores: Vec<usize>) -> io::Result<LocalRuntime> {
    Builder::new_current_thread()
        .enable_io()
        .enable_time()
        .event_interval(TASKS_PER_POLL)
        // Run tasks that were woken by other threads before all others. The log thread wakes the
        // event loop when a write is durable; by default it would wait for 31 tasks, and longer if
        // clients keep sending.
        .global_queue_interval(1)
        .max_blocking_threads(1)
        .thread_name("quoin-blocking")
        .on_thread_start(move || {
            // By default this thread would run on the executor's core and delay its tasks, so allow
            // it all cores. If the kernel refuses, that delay is the only harm.
            let _ = os::pin_thread(&all_cores);
        })
        .build_local(LocalOptions::default())
}

/// Runs a future on a new executor, and returns its result.
#[cfg(test)]
pub fn run_test<F>(backend: IoBackend, main: impl FnOnce() -> F + Send + 'static) -> F::Output
where
    F: Future<Output: Send> + 'static,
{
    os::accept_interrupts().unwrap();
    let settings = ExecutorSettings {
        name: "test",
        core: Some(os::allowed_cores().unwrap()[0]),
        preempt: Duration::from_millis(2),
    };
    let (sender, result) = mpsc::channel();
    let main = move || async move { sender.send(main().await).unwrap() };
    let executor = IdleExecutor::new(backend, settings).unwrap().run(main);
    // `Executor::thread` explains the interrupts.
    let result = (0..10_000).find_map(|_| {
        os::interrupt(executor.thread());
        result.recv_timeout(Duration::from_millis(1)).ok()
    });
    result.expect("the future completes within seconds")
}

#[cfg(test)]
mod tests {
    use super::{ExecutorSettings, IdleExecutor, IoBackend};
    use crate::runtime::os;
    use std::sync::mpsc::{self, RecvTimeoutError};
    use std::time::Duration;

    /// Starts executors that are preempted before they have run their first task, as on a busy
    /// machine, and interrupts each until that task runs.
    ///
    /// The time until the preemption shrinks only until executors fall asleep. With a time that is
    /// much too short for this machine, they would be preempted after nearly every interrupt, too.
    #[test]
    fn an_executor_that_sleeps_with_a_ready_task_can_be_interrupted() {
        os::accept_interrupts().unwrap();
        let (mut preempt, mut sleepers) = (Duration::from_micros(200), 0);
        while sleepers < 20 && preempt >= Duration::from_micros(1) {
            let settings = ExecutorSettings {
                name: "test",
                core: Some(os::allowed_cores().unwrap()[0]),
                preempt,
            };
            let (sender, started) = mpsc::channel();
            let main = move || async move { sender.send(()).unwrap() };
            let executor = IdleExecutor::new(IoBackend::IoUring, settings)
                .unwrap()
                .run(main);
            let waits = |ms| {
                started.recv_timeout(Duration::from_millis(ms)) == Err(RecvTimeoutError::Timeout)
            };
            if waits(100) {
                sleepers += 1;
                while waits(1) {
                    os::interrupt(executor.thread());
                }
            } else {
                preempt = preempt * 19 / 20;
            }
            // The executor may also fall asleep just after its task has ended.
            while !executor.thread.is_finished() {
                os::interrupt(executor.thread());
                std::thread::yield_now();
            }
        }
        assert!(
            sleepers > 0,
            "no executor has fallen asleep; perhaps none needs interrupts any more"
        );
    }
}
