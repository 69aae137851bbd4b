//! Runs a request, on the caller's thread or as the task of a loop, and decides the effect of its failure.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use quoin_client::ClientOptions;
use tokio::time::timeout;

use crate::client::Client;
use crate::error::quoin_code::{QUOIN_CANCELLED, QUOIN_DEADLINE_EXCEEDED};
use crate::error::{Fallible, catch_panic, quoin_error};
use crate::operation::Plain;
use crate::recipe::Recipe;
use crate::request::{Action, Request};
use crate::result::quoin_result;
use crate::thread_exit::with_thread_locals;

pub type Outcome = Fallible<quoin_result>;

/// Whether a write may have an effect if it is dropped now. A read has none of these.
type BegunFlag = Option<Arc<AtomicBool>>;

/// Runs a request, and waits for its outcome.
pub fn call(client: &Arc<Client>, request: Request) -> Outcome {
    let is_write = request.is_write();
    let Request { action, deadline } = request;
    catch_request(is_write, move || match action {
        Action::Plain(plain) => {
            let usual = client.blocking()?;
            let with_deadline = deadline.map(|deadline| usual.with_deadline(deadline));
            let blocking = with_deadline.as_ref().unwrap_or(usual);
            quoin_result::of_response(blocking.request(&plain.to_request()), is_write)
        }
        Action::Recipe(recipe) => with_thread_locals(move || {
            let run = run_recipe(Arc::clone(client), recipe, deadline, None);
            client.background()?.recipes.wait(run)
        }),
    })
}

/// A panic may come at any time, so it leaves the outcome of a write unknown.
fn catch_request<T>(is_write: bool, run: impl FnOnce() -> Fallible<T>) -> Fallible<T> {
    catch_panic(run).unwrap_or_else(|panic| Err(panic.unknown_if(is_write)))
}

/// A submitted request.
pub struct Task {
    future: Pin<Box<dyn Future<Output = Outcome> + Send>>,
    /// Outlives the future, so that the loop decides where the client ends.
    client: Arc<Client>,
    has_begun: BegunFlag,
}

impl Task {
    /// Creates the task, and starts the client's background thread if it has none yet.
    pub fn new(client: &Arc<Client>, request: Request) -> Fallible<Task> {
        client.background()?;
        let has_begun: BegunFlag = request.is_write().then(Arc::default);
        let (owner, flag) = (Arc::clone(client), has_begun.clone());
        // The future of a recipe is many times larger, so the two do not share a type.
        let future: Pin<Box<dyn Future<Output = Outcome> + Send>> = match request.action {
            Action::Plain(plain) => Box::pin(run_plain(owner, plain, request.deadline, flag)),
            Action::Recipe(recipe) => Box::pin(run_recipe(owner, recipe, request.deadline, flag)),
        };
        Ok(Task {
            future,
            client: Arc::clone(client),
            has_begun,
        })
    }

    /// Creates a task that sends nothing. `has_begun` is `None` for a read.
    #[cfg(test)]
    pub fn of_future(
        client: Arc<Client>,
        has_begun: Option<bool>,
        future: impl Future<Output = Outcome> + Send + 'static,
    ) -> Task {
        Task {
            future: Box::pin(future),
            client,
            has_begun: has_begun.map(|it| Arc::new(AtomicBool::new(it))),
        }
    }

    pub fn poll(&mut self, waker: &Waker) -> Poll<Outcome> {
        let polled = catch_request(self.has_begun.is_some(), || {
            let runtime = &self.client.background()?.runtime;
            let future = self.future.as_mut();
            Ok(with_thread_locals(move || {
                // The timers, sockets and tasks that the future creates belong to the background thread.
                let _runtime = runtime.enter();
                future.poll(&mut Context::from_waker(waker))
            }))
        });
        polled.unwrap_or_else(|error| Poll::Ready(Err(error)))
    }

    /// Returns the error of the request if it is dropped now.
    pub fn cancellation(&self) -> quoin_error {
        let has_begun = self.has_begun.as_ref();
        quoin_error::new(QUOIN_CANCELLED, "the request was cancelled")
            .unknown_if(has_begun.is_some_and(|it| it.load(Ordering::Relaxed)))
    }

    /// Drops the request. Returns the client if nothing else owns it.
    pub fn end(self) -> Option<Client> {
        let Task { future, client, .. } = self;
        // The outcome is decided, and the loop must go on. The panic hook has printed the message.
        let _ = catch_panic(move || drop(future));
        Arc::into_inner(client)
    }
}

/// The Rust client keeps the deadline, because it can tell whether the request was sent.
async fn run_plain(
    owner: Arc<Client>,
    plain: Plain,
    deadline: Option<Duration>,
    has_begun: BegunFlag,
) -> Outcome {
    let usual = owner.background()?.recipes.client();
    let with_deadline = deadline.map(|deadline| usual.with_deadline(deadline));
    let client = with_deadline.as_ref().unwrap_or(usual);
    let request = plain.to_request();
    let response = client
        .request_with_flag(&request, has_begun.as_deref())
        .await;
    quoin_result::of_response(response, has_begun.is_some())
}

/// The deadline is a timer around the recipe, because a handle keeps the client with which it was created.
async fn run_recipe(
    owner: Arc<Client>,
    recipe: Recipe,
    deadline: Option<Duration>,
    has_begun: BegunFlag,
) -> Outcome {
    let has_begun = has_begun.unwrap_or_default();
    let limit = match deadline {
        Some(deadline) => deadline,
        None if recipe.is_wait() => Duration::MAX,
        None => default_limit(&owner.background()?.options),
    };
    let outcome = timeout(limit, recipe.run(&owner, &has_begun)).await;
    let outcome = outcome.unwrap_or_else(|_| {
        let message = format!("the request has not completed within {limit:?}");
        Err(quoin_error::new(QUOIN_DEADLINE_EXCEEDED, message))
    });
    outcome.map_err(|error| error.unknown_if(has_begun.load(Ordering::Relaxed)))
}

/// Some recipes would wait for a leader forever. A step that fails usually does so before this limit, even if it is
/// repeated, and its error names the cause.
fn default_limit(options: &ClientOptions) -> Duration {
    let step = options.deadline.saturating_mul(2);
    step.saturating_add(options.connect_timeout)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::quoin_code::QUOIN_INTERNAL;
    use crate::error::quoin_effect::{QUOIN_NO_EFFECT, QUOIN_OUTCOME_UNKNOWN};

    #[test]
    fn a_panic_leaves_only_the_outcome_of_a_write_unknown() {
        for (is_write, effect) in [(false, QUOIN_NO_EFFECT), (true, QUOIN_OUTCOME_UNKNOWN)] {
            let outcome = catch_request::<()>(is_write, || panic!("the reason {is_write}"));
            let error = outcome.unwrap_err();
            assert_eq!((error.code, error.effect), (QUOIN_INTERNAL, effect));
            assert!(error.message.to_string_lossy().contains("the reason"));
        }
    }
}
