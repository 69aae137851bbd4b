//! The client for threaded programs.

use std::sync::{Arc, Condvar, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use super::connection::{Connection, PendingRequest};
use super::watch::BlockingWatchStream;
use crate::shared::{
    Call, ClientResponse, Dialer, Pool, PooledConnection, RangePages, ResponseBody, Slot, Step,
    client_methods, content, time_after,
};
use crate::{ClientError, ClientOptions, Security};
use quoin_protocol::api;
use quoin_transport::sync::lock;

/// A client for threaded programs; it needs no async runtime. Clones share its connections, and any
/// number of threads may use it at once. Each connection has one thread that reads replies.
///
/// [`BlockingClient::submit`] keeps many requests in flight from a single thread. Connections,
/// pauses, retries and unknown outcomes work as in [`crate::Client`].
#[derive(Debug, Clone)]
pub struct BlockingClient {
    pool: Arc<Pool<SharedSlot>>,
    deadline: Duration,
    requires_leader: bool,
}

impl BlockingClient {
    client_methods!(BlockingClient, BlockingWatchStream, [] []);

    /// Queues a request and returns at once, unless the connection has reached its limit of
    /// requests in flight, or the client is changing to the leader. Queued requests are sent when
    /// enough have accumulated, when a thread waits for one of them, or before the client changes
    /// to the leader. A submitted request is never sent again: if the server stops before it
    /// executes the request, [`PendingRequest::wait`] returns [`ClientError::NotSent`].
    ///
    /// A client with a password checks its token before the first request after a pause, which takes a round
    /// trip. A token that is in use can still end, for example a JWT. The requests in flight then fail with
    /// an error that [needs a login](api::AuthError::needs_login), and the client logs in before the next one.
    ///
    /// If the client leaves a server that fails, a request may take effect before those that were
    /// submitted earlier and are still in flight.
    pub fn submit(&self, request: &api::Request<'_>) -> Result<PendingRequest, ClientError> {
        let call = self.call_for(request);
        let deadline = time_after(Instant::now(), self.deadline);
        loop {
            // A submitted request has only one attempt, so it avoids a server that has refused
            // others for lack of a leader.
            let connection = self.pool.connection(&call, true, deadline)?;
            self.renew_idle_token(&connection, deadline);
            match connection.submit(&call, deadline) {
                Err(error) if self.pool.may_retry(&call, &error) && Instant::now() < deadline => {}
                result => return result,
            }
        }
    }

    /// Replaces the token if it has expired while nothing was submitted. A submitted request cannot be
    /// repeated instead, because it would take effect after later ones.
    fn renew_idle_token(&self, connection: &Arc<Connection>, deadline: Instant) {
        let mut pending = lock(&connection.requests().pending);
        if !pending
            .login
            .as_mut()
            .is_some_and(|login| login.record_use(Instant::now()))
        {
            return;
        }
        drop(pending);
        // Every user may list the alarms. After any other error, the submitted request reports its own.
        let alarms = api::Request::Alarm(api::AlarmRequest::default());
        let mut logins = 0;
        while let Err(error) = Arc::clone(connection).call(&Call::Request(&alarms), deadline)
            && self.pool.may_log_in(&error, logins)
        {
            logins += 1;
        }
    }
}

/// A slot, and the condition variable on which threads wait while another thread opens the
/// connection or changes to the leader.
#[derive(Debug)]
struct SharedSlot {
    slot: Mutex<Slot<Connection>>,
    opened: Condvar,
}

impl From<Dialer> for SharedSlot {
    fn from(dialer: Dialer) -> SharedSlot {
        SharedSlot {
            slot: Mutex::new(Slot::new(dialer)),
            opened: Condvar::new(),
        }
    }
}

impl SharedSlot {
    /// See [`Slot::change_to`].
    fn change_to(&self, leader: &Arc<Connection>) {
        lock(&self.slot).change_to(leader, Instant::now());
        self.opened.notify_all();
    }
}

impl Pool<SharedSlot> {
    /// Returns a connection for a call that appears to work, and opens one if necessary. For
    /// `refused` see [`Slot::next_step`].
    fn connection(
        self: &Arc<Self>,
        call: &Call<'_>,
        refused: bool,
        deadline: Instant,
    ) -> Result<Arc<Connection>, ClientError> {
        let shared = self.next_slot();
        loop {
            let mut slot = lock(&shared.slot);
            let now = Instant::now();
            let step = slot.next_step(call, refused, deadline, now, &self.options)?;
            let (address, limit) = match step {
                Step::Use(connection) => return Ok(connection),
                Step::UseAndSearch(connection, search) => {
                    let (pool, slot) = (Arc::clone(self), Arc::clone(shared));
                    let used = connection.clone();
                    let run = || BlockingClient::search_leader(pool, slot, used, search);
                    // If no thread can be started, the client keeps its connection.
                    let _ = thread::Builder::new().spawn(run);
                    return Ok(connection);
                }
                Step::WaitUntil(time) => {
                    // Whatever ended the wait, the loop checks again.
                    drop(shared.opened.wait_timeout(slot, time - now));
                    continue;
                }
                Step::Connect(address, limit) => (address, limit),
            };
            drop(slot);
            let opened =
                Connection::open(&address, self, limit).map_err(|error| error.at(&address));
            let mut slot = lock(&shared.slot);
            slot.opening = false;
            shared.opened.notify_all();
            if let Some(connection) = slot.record_attempt(opened, Instant::now(), &self.options)? {
                return Ok(connection);
            }
        }
    }
}
