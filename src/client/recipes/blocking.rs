//! The recipes for threaded applications.

use std::io;
use std::thread::{self, JoinHandle};

use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;
use tokio::time::timeout;

use super::session::revocations_ended;
use crate::{Client, ClientOptions, Security};

/// Runs recipes for threads without an async runtime. One background thread keeps leases alive and
/// caches up to date. Any number of threads may share this.
///
/// Dropping this waits until everything that was dropped before it, such as a lock, is released, at
/// most for [`ClientOptions::deadline`].
///
/// ```no_run
/// # mod quoin { pub use {quoin_client as client, quoin_protocol::api}; }
/// # fn locked() -> Result<(), Box<dyn std::error::Error>> {
/// use quoin::client::ClientOptions;
/// use quoin::client::recipes::{BlockingRecipes, Lock};
/// let recipes = BlockingRecipes::new(["localhost:2379"], ClientOptions::default())?;
/// let lock = Lock::new(recipes.client(), "jobs/nightly", 10);
/// let guard = recipes.wait(lock.acquire())?;
/// recipes.wait(guard.release())?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct BlockingRecipes {
    /// Comes first, because it closes its session when it is dropped, and the thread's end closes the sockets.
    client: Client,
    background: Background,
}

/// The background thread, which ends when this is dropped.
#[derive(Debug)]
struct Background {
    runtime: Handle,
    /// Dropping this ends the background thread.
    stop: Option<oneshot::Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

impl BlockingRecipes {
    /// Starts the background thread. For the arguments see [`Client::new`].
    pub fn new<E: AsRef<str>>(
        endpoints: impl IntoIterator<Item = E>,
        options: ClientOptions,
    ) -> io::Result<BlockingRecipes> {
        BlockingRecipes::with_security(endpoints, options, &Security::default())
    }

    /// Starts the background thread. For the arguments see [`Client::with_security`].
    pub fn with_security<E: AsRef<str>>(
        endpoints: impl IntoIterator<Item = E>,
        options: ClientOptions,
        security: &Security,
    ) -> io::Result<BlockingRecipes> {
        let runtime = Builder::new_current_thread()
            .enable_io()
            .enable_time()
            .build()?;
        let handle = runtime.handle().clone();
        let (stop, stopped) = oneshot::channel::<()>();
        let time_limit = options.deadline;
        let run = move || {
            runtime.block_on(async {
                // The thread runs until the sender is dropped, which arrives here as an error.
                let _ = stopped.await;
                let released = revocations_ended(Handle::current().id());
                // A lock that is not released in time ends with its lease.
                let _ = timeout(time_limit, released).await;
            });
        };
        let thread = thread::Builder::new()
            .name("quoin-recipes".to_owned())
            .spawn(run)?;
        Ok(BlockingRecipes {
            client: Client::with_security(endpoints, options, security),
            background: Background {
                runtime: handle,
                stop: Some(stop),
                thread: Some(thread),
            },
        })
    }

    /// The client from which recipes are created.
    pub fn client(&self) -> &Client {
        &self.client
    }

    /// Waits for a future to complete. Panics if called from inside an async runtime, where it
    /// would block other tasks.
    pub fn wait<F: Future>(&self, work: F) -> F::Output {
        self.background.runtime.block_on(work)
    }
}

impl Drop for Background {
    fn drop(&mut self) {
        let stop = self.stop.take();
        // The thread stops only after the tasks that are ready now have run: they may drop
        // sessions, whose leases must then be revoked.
        self.runtime.spawn(async move { drop(stop) });
        if let Some(thread) = self.thread.take() {
            // The thread runs nothing that can panic.
            let _ = thread.join();
        }
    }
}
