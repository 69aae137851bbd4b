//! A value that requests use in turn, and that its handle can end while they wait.

use std::sync::{Arc, Mutex};

use quoin_transport::sync::lock;
use tokio::select;
use tokio::sync::{Mutex as AsyncMutex, OwnedMutexGuard, SetOnce};

use crate::error::quoin_code::QUOIN_CANCELLED;
use crate::error::{Fallible, quoin_error};

/// After [`Closable::close`], the value lives only until the requests that use it have noticed.
pub struct Closable<T> {
    value: Mutex<Option<Arc<AsyncMutex<T>>>>,
    closed: SetOnce<()>,
    /// The error message of the requests that come too late.
    message: &'static str,
}

impl<T> Closable<T> {
    pub fn new(value: T, message: &'static str) -> Closable<T> {
        Closable {
            value: Mutex::new(Some(Arc::new(AsyncMutex::new(value)))),
            closed: SetOnce::new(),
            message,
        }
    }

    pub fn is_closed(&self) -> bool {
        self.closed.initialized()
    }

    pub fn closed_error(&self) -> quoin_error {
        quoin_error::new(QUOIN_CANCELLED, self.message)
    }

    /// Fails all that runs in [`Closable::while_open`]. The first call returns the value.
    pub fn close(&self) -> Option<Arc<AsyncMutex<T>>> {
        // An error only means that it is closed already.
        let _ = self.closed.set(());
        lock(&self.value).take()
    }

    /// Waits for the caller's turn.
    pub async fn turn(&self) -> Fallible<OwnedMutexGuard<T>> {
        let value = lock(&self.value).clone();
        let value = value.ok_or_else(|| self.closed_error())?;
        Ok(value.lock_owned().await)
    }

    /// Runs `work`, but fails as soon as the value is closed.
    pub async fn while_open<R>(&self, work: impl Future<Output = Fallible<R>>) -> Fallible<R> {
        select! {
            biased;
            _ = self.closed.wait() => Err(self.closed_error()),
            result = work => result,
        }
    }
}
