//! The two Rust clients behind a `quoin_client`, and the values that need its background thread.

use std::sync::{Arc, OnceLock};

use quoin_client::recipes::BlockingRecipes;
use quoin_client::{BlockingClient, ClientOptions, Security};
use tokio::runtime::Handle;

use crate::error::{Fallible, quoin_error};
use crate::fork::ProcessBound;
use crate::options::Settings;
use crate::thread_exit::with_thread_locals;

/// Dropping this waits for the background thread, so no task on that thread may own it.
pub struct Client(ProcessBound<Parts>);

struct Parts {
    blocking: BlockingClient,
    background: OnceLock<Background>,
    endpoints: String,
    options: ClientOptions,
    security: Security,
}

/// The thread that serves the sockets, timers, renewals and caches of the asynchronous client.
pub struct Background {
    pub recipes: BlockingRecipes,
    pub runtime: Handle,
    pub options: ClientOptions,
}

impl Client {
    /// Creates a client, which has no thread and no connection yet.
    pub fn new(endpoints: &str, settings: Settings) -> Fallible<Client> {
        let (options, security) = settings.resolve(endpoints)?;
        Ok(Client(ProcessBound::new(Parts {
            blocking: BlockingClient::with_security([endpoints], options.clone(), &security),
            background: OnceLock::new(),
            endpoints: endpoints.to_owned(),
            options,
            security,
        })))
    }

    pub fn blocking(&self) -> Fallible<&BlockingClient> {
        Ok(&self.0.get()?.blocking)
    }

    /// Returns the background thread, which the first call starts.
    pub fn background(&self) -> Fallible<&Background> {
        let parts = self.0.get()?;
        if let Some(background) = parts.background.get() {
            return Ok(background);
        }
        let started = parts.start_background()?;
        // If another caller was faster, the second thread ends here.
        Ok(parts.background.get_or_init(|| started))
    }
}

impl Parts {
    fn start_background(&self) -> Fallible<Background> {
        let options = self.options.clone();
        let recipes =
            BlockingRecipes::with_security([&self.endpoints], options.clone(), &self.security)
                .map_err(|error| quoin_error::of_system("start the background thread", error))?;
        Ok(Background {
            runtime: with_thread_locals(|| recipes.wait(async { Handle::current() })),
            recipes,
            options,
        })
    }
}

/// A watch, a hold or a cache, and the client that it keeps alive.
pub struct Attached<T> {
    /// Comes first, because the client waits only for the release of what was dropped before it.
    value: ProcessBound<T>,
    client: Arc<Client>,
}

impl<T> Attached<T> {
    pub fn new(value: T, client: &Arc<Client>) -> Arc<Attached<T>> {
        Arc::new(Attached {
            value: ProcessBound::new(value),
            client: Arc::clone(client),
        })
    }

    pub fn get(&self) -> Fallible<&T> {
        self.value.get()
    }

    pub fn client(&self) -> &Arc<Client> {
        &self.client
    }
}
