//! One connection of the asynchronous client, and the tasks that serve it.

use std::future::poll_fn;
use std::io;
use std::sync::{Arc, Mutex, Weak};
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use tokio::io::{AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::Notify;
use tokio::task::JoinHandle;
use tokio::time::timeout_at;

use super::call_table::{CallEntry, CallTable, OutcomeSlot};
use super::dial::connect;
use super::shared_stream::SharedStream;
use crate::shared::{
    Call, ClientResponse, Pool, PooledConnection, Requests, ResponseBody, Unanswered, time_after,
};
use crate::{ClientError, raw::Receiver};
use quoin_transport::AsyncStream;
use quoin_transport::sync::lock;

/// An open connection and the tasks that serve it.
#[derive(Debug)]
pub struct Connection {
    shared: Arc<Shared>,
    /// The tasks own it, so that it is closed when they end.
    stream: Weak<Mutex<AsyncStream>>,
    tasks: [JoinHandle<()>; 3],
}

#[derive(Debug)]
struct Shared {
    requests: Requests<CallEntry>,
    calls: Arc<CallTable>,
    /// Notified when there is something to write.
    wake_writer: Notify,
    /// Notified when replies have arrived or the connection has failed.
    replied: Notify,
}

async fn send(stream: &mut (impl AsyncWrite + Unpin), bytes: &[u8]) -> io::Result<()> {
    stream.write_all(bytes).await?;
    stream.flush().await
}

impl Connection {
    /// Opens a connection in the current task.
    pub async fn open<S>(
        address: &Arc<str>,
        pool: &Pool<S>,
        limit: Instant,
    ) -> Result<Connection, ClientError> {
        let opened = connect(address, limit, &pool.options, &pool.connector).await?;
        Ok(Connection::new(address, opened, pool))
    }

    /// Starts the tasks of a connection that has just been opened.
    pub fn new<S>(
        address: &Arc<str>,
        (stream, receiver): (AsyncStream, Receiver),
        pool: &Pool<S>,
    ) -> Connection {
        let input = SharedStream::new(stream);
        let output = input.clone();
        let stream = input.downgrade();
        let requests = Requests::new(
            address,
            stream.clone(),
            &receiver,
            pool.account.as_ref(),
            Instant::now(),
            &pool.options,
        );
        let (calls, timer) = CallTable::new(requests.in_flight_max);
        let shared = Arc::new(Shared {
            requests,
            calls,
            wake_writer: Notify::new(),
            replied: Notify::new(),
        });
        let tasks = [
            tokio::spawn(read(FailOnDrop(shared.clone()), input, receiver)),
            tokio::spawn(write(FailOnDrop(shared.clone()), output)),
            tokio::spawn(timer),
        ];
        Connection {
            shared,
            stream,
            tasks,
        }
    }

    /// Sends a request, other than a wait for a claim, and waits for the reply on this connection.
    pub async fn call(
        self: Arc<Self>,
        call: &Call<'_>,
        deadline: Instant,
    ) -> Result<ClientResponse<ResponseBody>, ClientError> {
        let mut sent = self.submit(call, Duration::ZERO, deadline).await?;
        sent.result_by(deadline)
            .await
            .unwrap_or_else(|| Err(sent.time_out(ClientError::Deadline)))
    }

    /// Queues a request. If the maximum number of requests is in flight, waits for a reply first. For
    /// `timeout` see [`Call::with_rest_of_wait`].
    pub async fn submit(
        self: Arc<Self>,
        call: &Call<'_>,
        timeout: Duration,
        deadline: Instant,
    ) -> Result<Sent, ClientError> {
        let Shared {
            requests, calls, ..
        } = &*self.shared;
        let not_sent = |cause: ClientError| cause.at(&requests.address).not_sent();
        let permit = match calls.permits.try_acquire() {
            Ok(permit) => permit,
            Err(_) => timeout_at(deadline.into(), calls.permits.acquire())
                .await
                .map_err(|_| not_sent(ClientError::Deadline))?
                .map_err(|_| not_sent(ClientError::io(io::ErrorKind::ConnectionAborted)))?,
        };
        let now = Instant::now();
        let entry = calls.add(permit, now);
        call.with_rest_of_wait(timeout, deadline, now, |call| {
            self.push(call, now, deadline, entry)
        })
    }

    /// Queues a request without waiting. Returns `None` if the connection has as many requests in flight as it may, or if
    /// its shared timer does not serve this `timeout`.
    pub fn try_submit(
        self: Arc<Self>,
        call: &Call<'_>,
        now: Instant,
        timeout: Duration,
    ) -> Option<Result<Sent, ClientError>> {
        let calls = &self.shared.calls;
        if !calls.has_timer_for(timeout) {
            return None;
        }
        let entry = calls.add(calls.permits.try_acquire().ok()?, now);
        Some(self.push(call, now, time_after(now, timeout), entry))
    }

    fn push(
        self: Arc<Self>,
        call: &Call<'_>,
        now: Instant,
        deadline: Instant,
        (waiter, outcome): (CallEntry, OutcomeSlot),
    ) -> Result<Sent, ClientError> {
        let requests = &self.shared.requests;
        let request = Requests::push(&mut lock(&requests.pending), call, now, deadline, waiter)?;
        self.shared.wake_writer.notify_one();
        Ok(Sent {
            request,
            connection: self,
            outcome,
            has_ended: false,
        })
    }

    /// See [`Requests::check_server`].
    pub fn check_server(&self, since: Instant, has_choice: bool) -> bool {
        let is_silent = self
            .shared
            .requests
            .check_server(since, has_choice, Instant::now());
        self.flush();
        is_silent
    }

    /// Makes the writer send what is queued.
    pub fn flush(&self) {
        self.shared.wake_writer.notify_one();
    }

    /// Waits until all writes on this connection have their replies, but not beyond the limit.
    pub async fn wait_for_writes(&self, limit: Instant) {
        let answered = async {
            loop {
                // Created before the check, so that no notification is missed.
                let replied = self.shared.replied.notified();
                if !lock(&self.shared.requests.pending).has_writes() {
                    return;
                }
                replied.await;
            }
        };
        let _ = timeout_at(limit.into(), answered).await;
    }
}

impl PooledConnection for Connection {
    type Waiter = CallEntry;

    fn requests(&self) -> &Requests<CallEntry> {
        &self.shared.requests
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        let closing_frame = lock(&self.shared.requests.pending).closing_frame();
        if let Some(frame) = closing_frame
            && let Some(stream) = self.stream.upgrade()
        {
            // If this fails, the cluster evicts the session some day.
            let stream = lock(&stream);
            let _ = stream.try_write(&frame).and_then(|_| stream.try_write(&[]));
        }
        self.tasks.iter().for_each(JoinHandle::abort);
    }
}

impl Shared {
    fn fail(&self, error: ClientError) {
        self.requests.fail(error);
        self.calls.permits.close();
        self.wake_writer.notify_one();
        self.replied.notify_waiters();
    }
}

/// A request that is queued or sent. It is cancelled if this is dropped, as with the future of its call.
pub struct Sent {
    pub request: Unanswered,
    pub connection: Arc<Connection>,
    outcome: OutcomeSlot,
    has_ended: bool,
}

impl Sent {
    /// Waits for the result, but not beyond the limit.
    pub async fn result_by(
        &mut self,
        limit: Instant,
    ) -> Option<Result<ClientResponse<ResponseBody>, ClientError>> {
        let outcome = timeout_at(limit.into(), poll_fn(|cx| self.outcome.poll(cx)))
            .await
            .ok()?;
        self.has_ended = true;
        Some(match outcome {
            Some(reply) => reply.and_then(|reply| reply.result(self.request.write)),
            None => Err(self.give_up(ClientError::io(io::ErrorKind::ConnectionAborted))),
        })
    }

    /// Returns the response to a request of [`Connection::try_submit`]. Returns `None` if the request is late or has
    /// failed, and leaves the result to [`Sent::result_by`].
    pub fn poll_prompt_success(
        &mut self,
        cx: &Context<'_>,
    ) -> Poll<Option<ClientResponse<ResponseBody>>> {
        let response = ready!(self.outcome.poll_prompt_success(cx));
        self.has_ended = response.is_some();
        Poll::Ready(response)
    }

    /// See [`Requests::give_up`].
    pub fn give_up(&mut self, cause: ClientError) -> ClientError {
        self.has_ended = true;
        let error = self
            .connection
            .shared
            .requests
            .give_up(&self.request, cause);
        self.connection.shared.wake_writer.notify_one();
        error
    }

    /// Gives up at the deadline.
    pub fn time_out(&mut self, cause: ClientError) -> ClientError {
        let shared = &self.connection.shared;
        if shared
            .requests
            .record_timeout(&self.request, Instant::now())
        {
            shared.fail(ClientError::io(io::ErrorKind::TimedOut));
        }
        self.give_up(cause)
    }
}

impl Drop for Sent {
    fn drop(&mut self) {
        if !self.has_ended {
            self.give_up(ClientError::Deadline);
        }
    }
}

/// Marks the connection as broken when one of its tasks ends, for whatever reason.
struct FailOnDrop(Arc<Shared>);

impl Drop for FailOnDrop {
    fn drop(&mut self) {
        self.0
            .fail(ClientError::io(io::ErrorKind::ConnectionAborted));
    }
}

async fn read(guard: FailOnDrop, mut input: SharedStream, mut receiver: Receiver) {
    let shared = &guard.0;
    let error = loop {
        match input.read(receiver.space()).await {
            Ok(0) => break ClientError::io(io::ErrorKind::UnexpectedEof),
            Ok(bytes) => receiver.received(bytes),
            Err(error) => break error.into(),
        }
        match shared.requests.receive(&mut receiver, Instant::now()) {
            Ok(true) => shared.wake_writer.notify_one(),
            Ok(false) => {}
            Err(error) => break error,
        }
        shared.replied.notify_waiters();
    };
    shared.fail(error);
}

async fn write(guard: FailOnDrop, mut output: SharedStream) {
    let shared = &guard.0;
    let mut batch = Vec::new();
    let is_alone = || lock(&shared.requests.pending).in_flight() <= 1;
    let mut was_alone = false;
    while !shared.requests.is_closed() {
        shared.wake_writer.notified().await;
        // Other tasks that are ready now may add requests to the same write. That costs a lone caller a system call.
        if !(was_alone && is_alone()) {
            tokio::task::yield_now().await;
            was_alone = is_alone();
        }
        while shared.requests.take_batch(&mut batch, Instant::now()) {
            if let Err(error) = send(&mut output, &batch).await {
                return shared.fail(error.into());
            }
        }
    }
}
