//! The client for threaded applications.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use super::connection::{Connection, Sent};
use super::dial;
use super::watch::BlockingWatchStream;
use crate::shared::{
    Call, ClientResponse, Dial, Dialer, PROBE_INTERVAL, Pool, PooledConnection, RangePages,
    ResponseBody, Slot, Step, TICK, client_methods, content, time_after,
};
use crate::{ClientError, ClientOptions, Security};
use quoin_protocol::api;
use quoin_transport::sync::lock;

/// A client for threaded applications; it needs no async runtime. Clones share its connections, and any
/// number of threads may use it at once. Each connection has one thread that reads replies, and is
/// opened by another.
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
    /// to the leader. On one connection, writes take effect once and in the order of their submission, even
    /// if servers fail.
    ///
    /// A submitted read is never sent again; nor is a write without a session, such as a physical
    /// compaction. If the server stops before it executes such a request, [`PendingRequest::wait`] returns
    /// [`ClientError::NotSent`]. If the token ends, it returns an error that
    /// [needs a login](api::AuthError::needs_login), and the client logs in before the next request. To make
    /// that rare, a client with a password checks its token before the first request after a pause.
    pub fn submit(&self, request: &api::Request<'_>) -> Result<PendingRequest, ClientError> {
        let call = self.call_for(request);
        let deadline = call.deadline(self.deadline, Instant::now());
        let slot = self.slot_for(&call, deadline)?;
        let grant = match request {
            api::Request::LeaseGrant(grant) => Some(*grant),
            _ => None,
        };
        loop {
            // A submitted request may have only one attempt, so it avoids a server that has refused
            // others for lack of a leader.
            let connection = self.connection(slot, &call, true, deadline)?;
            self.renew_idle_token(&connection, deadline);
            match self.queue(slot, connection, &call, deadline) {
                Err(error) if self.pool.may_retry(&call, &error) && Instant::now() < deadline => {}
                sent => {
                    return Ok(PendingRequest {
                        sent: sent?,
                        client: self.clone(),
                        slot: Arc::clone(slot),
                        grant,
                    });
                }
            }
        }
    }

    fn send(&self, call: Call<'_>) -> Result<ClientResponse<ResponseBody>, ClientError> {
        let deadline = call.deadline(self.deadline, Instant::now());
        self.complete(call, None, deadline, None)
    }

    /// Queues a request. While the connection is full of submitted ones, no other thread may be there to
    /// notice that its server has failed.
    fn queue(
        &self,
        slot: &Arc<SharedSlot>,
        connection: Arc<Connection>,
        call: &Call<'_>,
        deadline: Instant,
    ) -> Result<Sent, ClientError> {
        Arc::clone(&connection).submit(call, self.deadline, deadline, |since| {
            connection.check_server(since, self.pool.addresses.len() > 1);
            // The call meets the same error when it needs another connection.
            let _ = self.pool.step(slot, None, call.is_write(), deadline);
        })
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

/// A submitted request; see [`BlockingClient::submit`]. If this is dropped, the request may still take
/// effect.
#[derive(Debug)]
#[must_use = "the answer comes from `wait`"]
pub struct PendingRequest {
    sent: Sent,
    client: BlockingClient,
    slot: Arc<SharedSlot>,
    /// The request, if it is a grant. That is repeated if its lease has expired before the reply.
    grant: Option<api::LeaseGrantRequest>,
}

impl PendingRequest {
    /// Waits for the response, at most until the deadline, which counts from the submission.
    pub fn wait(self) -> Result<ClientResponse<api::Response>, ClientError> {
        let deadline = self.sent.request.deadline;
        let mut response = self
            .client
            .wait(&self.slot, self.sent, Instant::now(), false)?;
        if let Some(grant) = self.grant.map(api::Request::LeaseGrant) {
            let call = self.client.call_for(&grant);
            response = self.client.confirm_grant(call, response, deadline)?;
        }
        response.convert(content!(ResponseBody::Response))
    }

    /// Sends this request, and those submitted before it, now. The first write of a connection waits for
    /// the server to open the client's session.
    pub fn flush(&self) {
        self.sent
            .connection
            .send_queued_writes(self.sent.request.deadline);
    }
}

/// A slot, and the condition variable on which threads wait while the client opens the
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
    /// Takes one step towards a connection for a call; returns it if there is one. Without a `call` it does
    /// not wait. For `refused` see [`Slot::next_step`].
    fn step(
        self: &Arc<Self>,
        shared: &Arc<SharedSlot>,
        call: Option<&Call<'_>>,
        refused: bool,
        deadline: Instant,
    ) -> Result<Option<Arc<Connection>>, ClientError> {
        let mut slot = lock(&shared.slot);
        let now = Instant::now();
        let until = match slot.next_step(call, refused, deadline, now, &self.options)? {
            Step::Use(connection) => return Ok(Some(connection)),
            Step::UseAndSearch(connection, search) => {
                let pool = Arc::clone(self);
                let slot = Arc::clone(shared);
                let used = connection.clone();
                let run = || BlockingClient::search_leader(pool, slot, used, search);
                // If no thread can be started, the client keeps its connection.
                let _ = thread::Builder::new().spawn(run);
                return Ok(Some(connection));
            }
            Step::WaitUntil(time) => time,
            Step::Connect(dial, time) => {
                let spawned = self.connect(shared, dial);
                spawned.map_err(|error| ClientError::from(error).not_sent())?;
                time
            }
        };
        if call.is_some() {
            // Whatever ends the wait, the next step checks again.
            let waited = shared.opened.wait_timeout(slot, until - now);
            let (slot, _) = waited.unwrap_or_else(PoisonError::into_inner);
            slot.check_rejection(now)?;
        }
        Ok(None)
    }

    /// Makes an attempt in the background. It does not keep the client alive, and ends with it.
    fn connect(self: &Arc<Self>, shared: &Arc<SharedSlot>, dial: Dial) -> io::Result<()> {
        let (pool, shared) = (Arc::downgrade(self), Arc::downgrade(shared));
        dial::spawn(dial, &self.options, &self.connector, move |dial, opened| {
            let (Some(pool), Some(shared)) = (pool.upgrade(), shared.upgrade()) else {
                return;
            };
            let opened = opened.and_then(|opened| Connection::new(&dial.address, opened, &pool));
            let used =
                lock(&shared.slot).record_attempt(&dial, opened, Instant::now(), &pool.options);
            if let Some(connection) = used {
                connection.flush();
            }
            shared.opened.notify_all();
        })
    }
}
