//! One connection of the blocking client, and the thread that reads it.

use std::fmt;
use std::io::{self, Read};
use std::net::Shutdown;
use std::sync::mpsc::{Receiver as ResultReceiver, RecvTimeoutError, SyncSender, sync_channel};
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use super::dial::block_on;
use crate::asynchronous::dial::connect;
use crate::shared::{
    Call, ClientResponse, Pool, PooledConnection, ReceivedReply, Requests, ResponseBody, TICK,
    Unanswered, Waiter,
};
use crate::{ClientError, raw::Receiver};
use quoin_transport::BlockingStream;
use quoin_transport::sync::lock;

/// Queued requests are sent once they have this many bytes, even if no thread waits for a response.
const GATHERED_BYTES: usize = 16 << 10;

/// An open connection and the thread that reads it.
#[derive(Debug)]
pub struct Connection {
    shared: Arc<Shared>,
    reader: Option<JoinHandle<()>>,
}

struct Shared {
    stream: Arc<BlockingStream>,
    requests: Requests<WaitingThread>,
    /// Notified when the number of requests in flight falls.
    capacity_freed: Condvar,
    /// Held by the thread that writes; other threads leave their requests to it. Guards the buffer
    /// that is being written.
    writing: Mutex<Vec<u8>>,
}

impl fmt::Debug for Shared {
    /// Leaves out the buffer, which may contain a password.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Shared")
            .field("stream", &self.stream)
            .field("requests", &self.requests)
            .finish_non_exhaustive()
    }
}

type WaitingThread = SyncSender<Result<ReceivedReply, ClientError>>;

impl Waiter for WaitingThread {
    fn resolve(self, result: Result<ReceivedReply, ClientError>) {
        // The channel has space for this one message.
        let _ = self.send(result);
    }
}

/// A request that is queued or sent.
#[derive(Debug)]
pub struct Sent {
    pub request: Unanswered,
    pub connection: Arc<Connection>,
    results: ResultReceiver<Result<ReceivedReply, ClientError>>,
}

impl Sent {
    /// Sends what is queued, and waits for the result, but not beyond the limit.
    pub fn result_by(
        &self,
        limit: Instant,
    ) -> Option<Result<ClientResponse<ResponseBody>, ClientError>> {
        self.connection.flush();
        match self
            .results
            .recv_timeout(limit.saturating_duration_since(Instant::now()))
        {
            Ok(reply) => Some(reply.and_then(|reply| reply.result(self.request.write))),
            // This should not happen: each waiter receives its result before its channel is
            // dropped.
            Err(RecvTimeoutError::Disconnected) => Some(Err(
                self.give_up(ClientError::io(io::ErrorKind::ConnectionAborted))
            )),
            Err(RecvTimeoutError::Timeout) => None,
        }
    }

    /// See [`Requests::give_up`]. The cancellation is sent together with the next request.
    pub fn give_up(&self, cause: ClientError) -> ClientError {
        self.connection
            .shared
            .requests
            .give_up(&self.request, cause)
    }

    /// Gives up at the deadline.
    pub fn time_out(&self, cause: ClientError) -> ClientError {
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

impl Connection {
    /// Opens a connection on the current thread; see [`block_on`].
    pub fn open<S>(
        address: &Arc<str>,
        pool: &Pool<S>,
        limit: Instant,
    ) -> Result<Connection, ClientError> {
        let connecting = connect(address, limit, &pool.options, &pool.connector);
        Connection::new(address, block_on(connecting, &pool.options)?, pool)
    }

    /// Starts the thread of a connection that has just been opened.
    pub fn new<S>(
        address: &Arc<str>,
        (stream, receiver): (BlockingStream, Receiver),
        pool: &Pool<S>,
    ) -> Result<Connection, ClientError> {
        let (options, account) = (&pool.options, pool.account.as_ref());
        let stream = Arc::new(stream);
        let socket = Arc::downgrade(&stream);
        let shared = Arc::new(Shared {
            stream,
            requests: Requests::new(address, socket, &receiver, account, Instant::now(), options),
            capacity_freed: Condvar::new(),
            writing: Mutex::default(),
        });
        let reading = shared.clone();
        let reader = thread::Builder::new()
            .name("quoin-client".to_owned())
            .spawn(move || reading.read(receiver))?;
        Ok(Connection {
            shared,
            reader: Some(reader),
        })
    }

    /// Sends a request, other than a wait for a claim, and waits for the reply on this connection.
    pub fn call(
        self: Arc<Self>,
        call: &Call<'_>,
        deadline: Instant,
    ) -> Result<ClientResponse<ResponseBody>, ClientError> {
        let sent = self.submit(call, Duration::ZERO, deadline, |_| {})?;
        sent.result_by(deadline)
            .unwrap_or_else(|| Err(sent.time_out(ClientError::Deadline)))
    }

    /// Queues a request. If the maximum number of requests is in flight, waits for a reply first, and
    /// calls `check_server` now and then with the time at which it began. For `timeout` see
    /// [`Call::with_rest_of_wait`].
    pub fn submit(
        self: Arc<Self>,
        call: &Call<'_>,
        timeout: Duration,
        deadline: Instant,
        check_server: impl Fn(Instant),
    ) -> Result<Sent, ClientError> {
        let queued_at = Instant::now();
        let (result_sender, results) = sync_channel(1);
        let requests = &self.shared.requests;
        let mut pending = lock(&requests.pending);
        while pending.in_flight() >= requests.in_flight_max && pending.refusal().is_none() {
            if pending.queued() > 0 {
                drop(pending);
                self.flush();
                pending = lock(&requests.pending);
                continue;
            }
            let left = deadline.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return Err(ClientError::Deadline.at(&requests.address).not_sent());
            }
            let waited = self
                .shared
                .capacity_freed
                .wait_timeout(pending, left.min(TICK));
            if waited.unwrap_or_else(PoisonError::into_inner).1.timed_out() {
                check_server(queued_at);
            }
            pending = lock(&requests.pending);
        }
        let now = Instant::now();
        let request = call.with_rest_of_wait(timeout, deadline, now, |call| {
            Requests::push(&mut pending, call, now, deadline, result_sender)
        })?;
        let gathered = pending.queued() >= GATHERED_BYTES || pending.has_queued_writes();
        drop(pending);
        if gathered {
            self.flush();
        }
        Ok(Sent {
            request,
            connection: self,
            results,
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

    /// Sends what is queued, and waits until all writes on this connection have their replies, but
    /// not beyond the limit.
    pub fn wait_for_writes(&self, limit: Instant) {
        loop {
            self.flush();
            let pending = lock(&self.shared.requests.pending);
            let left = limit.saturating_duration_since(Instant::now());
            if !pending.has_writes() || left.is_zero() {
                return;
            }
            // A thread that chose this connection before the pause may have queued a write since the
            // flush, and may not send it, because its next write already waits.
            let wait = match pending.queued() {
                0 => left,
                _ => left.min(Duration::from_millis(1)),
            };
            drop(self.shared.capacity_freed.wait_timeout(pending, wait));
        }
    }

    /// Like [`Connection::flush`], but also sends the writes that the session holds back.
    pub fn send_queued_writes(&self, deadline: Instant) {
        self.flush();
        // A caller that waits for its result looks after a connection that takes longer.
        let left = deadline
            .saturating_duration_since(Instant::now())
            .min(Duration::from_secs(1));
        let pending = lock(&self.shared.requests.pending);
        if pending.has_queued_writes() {
            drop(
                self.shared
                    .capacity_freed
                    .wait_timeout_while(pending, left, |it| {
                        it.has_queued_writes() && it.refusal().is_none()
                    }),
            );
            self.flush();
            // Another thread may have taken them.
            drop(lock(&self.shared.writing));
            self.flush();
        }
    }

    /// Makes sure that everything queued is sent, by this thread or by the one that is writing now.
    pub fn flush(&self) {
        self.shared.flush();
    }
}

impl PooledConnection for Connection {
    type Waiter = WaitingThread;

    fn requests(&self) -> &Requests<WaitingThread> {
        &self.shared.requests
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.shared.close_session();
        self.shared
            .fail(ClientError::io(io::ErrorKind::ConnectionAborted));
        if let Some(reader) = self.reader.take() {
            // The thread ends because the socket has just been shut down.
            let _ = reader.join();
        }
    }
}

impl Shared {
    /// Closes the session if the socket accepts the frame soon. Otherwise the cluster evicts it some day.
    fn close_session(&self) {
        let frame = lock(&self.requests.pending).closing_frame();
        if let Some(frame) = frame
            && self.stream.socket().set_write_timeout(Some(TICK)).is_ok()
        {
            // With nothing in flight, another thread can only be about to release this lock.
            let _writing = lock(&self.writing);
            let _ = self.stream.send(&frame);
        }
    }

    fn flush(&self) {
        loop {
            let Ok(mut batch) = self.writing.try_lock() else {
                // The thread that holds the lock checks the queue again after releasing it.
                return;
            };
            while self.requests.take_batch(&mut batch, Instant::now()) {
                if let Err(error) = self.stream.send(&batch) {
                    return self.fail(error.into());
                }
            }
            drop(batch);
            // While this thread held the lock, others may have left requests for it to send.
            if lock(&self.requests.pending).queued() == 0 {
                return;
            }
        }
    }

    fn fail(&self, error: ClientError) {
        self.requests.fail(error);
        // An error only means that the peer closed first.
        let _ = self.stream.socket().shutdown(Shutdown::Both);
        self.capacity_freed.notify_all();
    }

    fn read(self: Arc<Self>, mut receiver: Receiver) {
        let error = loop {
            match (&*self.stream).read(receiver.space()) {
                Ok(0) => break ClientError::io(io::ErrorKind::UnexpectedEof),
                Ok(bytes) => receiver.received(bytes),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                Err(error) => break error.into(),
            }
            let received = self.requests.receive(&mut receiver, Instant::now());
            self.capacity_freed.notify_all();
            match received {
                Ok(true) => {
                    // This thread must go on reading, or the server may stop reading. Without another thread, the
                    // calls that wait send the writes a little later.
                    let shared = Arc::clone(&self);
                    let _ = thread::Builder::new().spawn(move || shared.flush());
                }
                Ok(false) => {}
                Err(error) => break error,
            }
        };
        self.fail(error);
    }
}
