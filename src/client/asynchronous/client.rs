//! The client for tokio programs.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use tokio::sync::Notify;
use tokio::time::timeout_at;

use super::connection::Connection;
use super::watch::WatchStream;
use crate::shared::{
    Call, ClientResponse, Dialer, Pool, RangePages, ResponseBody, Slot, Step, client_methods,
    content, time_after,
};
use crate::{ClientError, ClientOptions, Security};
use quoin_protocol::api;
use quoin_transport::sync::lock;

/// A client for tokio programs. Clones share its connections, and any number of tasks may use it at
/// once. Requests of tasks that run at about the same time are sent in one write. Calls that run at
/// the same time may take effect in any order, even if the same task has started them.
///
/// The client opens connections when they are first needed and reopens broken ones, with growing
/// pauses. A read whose connection broke is sent again (see [`ClientOptions::retry_reads`]). A
/// write that may have been sent is never repeated; its call returns
/// [`ClientError::OutcomeUnknown`]. A call whose future is dropped is cancelled, but may still take
/// effect.
#[derive(Debug, Clone)]
pub struct Client {
    pool: Arc<Pool<SharedSlot>>,
    deadline: Duration,
    requires_leader: bool,
}

impl Client {
    client_methods!(Client, WatchStream, [async] [.await]);

    pub(crate) fn deadline(&self) -> Duration {
        self.deadline
    }
}

/// A slot, and the notification for tasks that wait while another task opens the connection or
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

/// Held by the task that opens a connection. If its future is dropped, another task may try the next
/// server.
struct Opening<'s>(&'s SharedSlot);

impl Drop for Opening<'_> {
    fn drop(&mut self) {
        lock(&self.0.slot).opening = false;
        self.0.opened.notify_waiters();
    }
}

impl Pool<SharedSlot> {
    /// Returns a connection for a call that appears to work, and opens one if necessary. For
    /// `refused` see [`Slot::next_step`].
    async fn connection(
        self: &Arc<Self>,
        call: &Call<'_>,
        refused: bool,
        deadline: Instant,
    ) -> Result<Arc<Connection>, ClientError> {
        let shared = self.next_slot();
        loop {
            // Created before the slot is examined, so that no notification is missed.
            let opened = shared.opened.notified();
            let now = Instant::now();
            let step = lock(&shared.slot).next_step(call, refused, deadline, now, &self.options)?;
            let (address, limit) = match step {
                Step::Use(connection) => return Ok(connection),
                Step::UseAndSearch(connection, search) => {
                    let (pool, slot) = (Arc::clone(self), Arc::clone(shared));
                    let used = connection.clone();
                    tokio::spawn(Client::search_leader(pool, slot, used, search));
                    return Ok(connection);
                }
                Step::WaitUntil(time) => {
                    // Whatever ended the wait, the loop checks again.
                    let _ = timeout_at(time.into(), opened).await;
                    continue;
                }
                Step::Connect(address, limit) => (address, limit),
            };
            let _opening = Opening(shared);
            let opened = Connection::open(&address, self, limit)
                .await
                .map_err(|error| error.at(&address));
            let mut slot = lock(&shared.slot);
            if let Some(connection) = slot.record_attempt(opened, Instant::now(), &self.options)? {
                return Ok(connection);
            }
        }
    }
}
