//! The client for tokio applications.

use std::future::poll_fn;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use tokio::sync::Notify;
use tokio::time::timeout_at;

use super::connection::{Connection, Sent};
use super::dial;
use super::shared_watches::{SharedWatches, WatchOutcome};
use super::watch::WatchStream;
use crate::shared::{
    Call, ClientResponse, Dial, Dialer, PROBE_INTERVAL, Pool, PooledConnection, RangePages,
    ResponseBody, Slot, Step, TICK, client_methods, content, time_after,
};
use crate::{ClientError, ClientOptions, Security};
use quoin_protocol::api;
use quoin_transport::sync::lock;

/// A client for tokio applications. Clones share its connections, and any number of tasks may use it at
/// once. Requests of tasks that run at about the same time are sent in one write. Calls that run at
/// the same time may take effect in any order, even if the same task has started them.
///
/// The client opens connections when they are first needed and reopens broken ones, with growing
/// pauses. It does that in the background, so a call that gives up leaves the connection to the next.
/// A read whose connection broke is sent again (see [`ClientOptions::retry_reads`]). So is a
/// write, which takes effect once; see [`ClientError::OutcomeUnknown`] for the exceptions.
/// A call whose future is dropped is cancelled, but may still take
/// effect.
#[derive(Debug, Clone)]
pub struct Client {
    pool: Arc<Pool<SharedSlot>>,
    deadline: Duration,
    requires_leader: bool,
    watches: Arc<SharedWatches>,
}

impl Client {
    client_methods!(Client, WatchStream, [async] [.await], watches);

    /// Like [`Client::request`], for the C library. It sets `was_queued` when a connection has taken the request.
    /// If the future is dropped before that, the request has no effect.
    #[doc(hidden)]
    pub async fn request_with_flag(
        &self,
        request: &api::Request<'_>,
        was_queued: Option<&AtomicBool>,
    ) -> Result<ClientResponse<api::Response>, ClientError> {
        let response = self
            .send_with_flag(self.call_for(request), was_queued)
            .await?;
        response.convert(content!(ResponseBody::Response))
    }

    fn send(
        &self,
        call: Call<'_>,
    ) -> impl Future<Output = Result<ClientResponse<ResponseBody>, ClientError>> {
        self.send_with_flag(call, None)
    }

    /// Makes a call. Most calls find an open connection, and succeed soon. All that the others need is boxed,
    /// because the futures of thousands of calls should fit into the CPU's cache.
    async fn send_with_flag(
        &self,
        call: Call<'_>,
        was_queued: Option<&AtomicBool>,
    ) -> Result<ClientResponse<ResponseBody>, ClientError> {
        let mut first = self.try_queue(&call);
        if let Some((_, Ok(sent))) = &mut first {
            if let Some(was_queued) = was_queued {
                was_queued.store(true, Ordering::Relaxed);
            }
            if let Some(response) = poll_fn(|cx| sent.poll_prompt_success(cx)).await {
                return Ok(response);
            }
        }
        let deadline = match &first {
            Some((_, Ok(sent))) => sent.request.deadline,
            _ => call.deadline(self.deadline, Instant::now()),
        };
        Box::pin(self.complete(call, first, deadline, was_queued)).await
    }

    /// Queues a call on an open connection, unless it needs more than that.
    fn try_queue(&self, call: &Call<'_>) -> Option<(&Arc<SharedSlot>, Result<Sent, ClientError>)> {
        // Lists, renewals and waits have slots of their own, and a grant may need a confirmation.
        if call.lists(|_| true)
            || matches!(
                call.request(),
                Some(
                    api::Request::LeaseKeepAlive(_)
                        | api::Request::ClaimWait(_)
                        | api::Request::LeaseGrant(_)
                )
            )
        {
            return None;
        }
        self.pool.try_next_slot(|slot| {
            let now = Instant::now();
            let connection = lock(&slot.slot).usable(self.pool.has_single_attempt(call), now)?;
            Some((slot, connection.try_submit(call, now, self.deadline)?))
        })
    }

    async fn queue(
        &self,
        _: &SharedSlot,
        connection: Arc<Connection>,
        call: &Call<'_>,
        deadline: Instant,
    ) -> Result<Sent, ClientError> {
        connection.submit(call, self.deadline, deadline).await
    }

    pub(crate) fn deadline(&self) -> Duration {
        self.deadline
    }

    pub(crate) fn connect_timeout(&self) -> Duration {
        self.pool.options.connect_timeout
    }

    /// Waits for the first event of a watch. All such watches of a client and its clones share one connection.
    pub(crate) async fn first_event(&self, create: &api::WatchCreate<'_>) -> WatchOutcome {
        let new_stream = || self.watch_stream();
        self.watches.first_event(create, new_stream).await
    }
}

/// A slot, and the notification for tasks that wait while the client opens the connection or
/// changes to the leader.
#[derive(Debug)]
struct SharedSlot {
    slot: Mutex<Slot<Connection>>,
    opened: Notify,
}

impl From<Dialer> for SharedSlot {
    fn from(dialer: Dialer) -> SharedSlot {
        SharedSlot {
            slot: Mutex::new(Slot::new(dialer)),
            opened: Notify::new(),
        }
    }
}

impl SharedSlot {
    /// See [`Slot::change_to`].
    fn change_to(&self, leader: &Arc<Connection>) {
        lock(&self.slot).change_to(leader, Instant::now());
        self.opened.notify_waiters();
    }
}

impl Pool<SharedSlot> {
    /// Takes one step towards a connection for a call; returns it if there is one. Without a `call` it does
    /// not wait. For `refused` see [`Slot::next_step`].
    async fn step(
        self: &Arc<Self>,
        shared: &Arc<SharedSlot>,
        call: Option<&Call<'_>>,
        refused: bool,
        deadline: Instant,
    ) -> Result<Option<Arc<Connection>>, ClientError> {
        // Created before the slot is examined, so that no notification is missed.
        let opened = shared.opened.notified();
        let now = Instant::now();
        let step = lock(&shared.slot).next_step(call, refused, deadline, now, &self.options)?;
        let until = match step {
            Step::Use(connection) => return Ok(Some(connection)),
            Step::UseAndSearch(connection, search) => {
                let pool = Arc::clone(self);
                let slot = Arc::clone(shared);
                tokio::spawn(Client::search_leader(
                    pool,
                    slot,
                    connection.clone(),
                    search,
                ));
                return Ok(Some(connection));
            }
            Step::WaitUntil(time) => time,
            Step::Connect(dial, time) => {
                self.connect(shared, dial);
                time
            }
        };
        if call.is_some() {
            // Whatever ends the wait, the next step checks again.
            let _ = timeout_at(until.into(), opened).await;
            lock(&shared.slot).check_rejection(now)?;
        }
        Ok(None)
    }

    /// Makes an attempt in the background. It does not keep the client alive, and ends with it.
    fn connect(self: &Arc<Self>, shared: &Arc<SharedSlot>, dial: Dial) {
        let (pool, shared) = (Arc::downgrade(self), Arc::downgrade(shared));
        dial::spawn(dial, &self.options, &self.connector, move |dial, opened| {
            let (Some(pool), Some(shared)) = (pool.upgrade(), shared.upgrade()) else {
                return;
            };
            let opened = opened.map(|opened| Connection::new(&dial.address, opened, &pool));
            let used =
                lock(&shared.slot).record_attempt(&dial, opened, Instant::now(), &pool.options);
            if let Some(connection) = used {
                connection.flush();
            }
            shared.opened.notify_waiters();
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_future_of_a_call_is_small() {
        let client = Client::new(["127.0.0.1:1"], ClientOptions::default());
        let bytes = [
            size_of_val(&client.get("k")),
            size_of_val(&client.put("k", "v")),
        ];
        assert!(bytes.iter().all(|bytes| *bytes <= 512), "{bytes:?}");
    }
}
