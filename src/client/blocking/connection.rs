//! One connection of the blocking client, and the thread that reads it.

use std::fmt;
use std::io::{self, Read};
use std::net::Shutdown;
use std::sync::mpsc::{Receiver as ResultReceiver, RecvTimeoutError, SyncSender, sync_channel};
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use crate::shared::{
    Call, ClientResponse, Pool, PooledConnection, ReceivedReply, Requests, ResponseBody, Waiter,
    cannot_negotiate, content,
};
use crate::{ClientError, ClientOptions, raw::Receiver};
use quoin_protocol::api::Response;
use quoin_transport::sync::lock;
use quoin_transport::{BlockingStream, Connector, Protocol};

/// Queued requests are sent once they have this many bytes, even if no thread waits for a response.
const GATHERED_BYTES: usize = 16 << 10;

/// An open connection and the thread that reads it.
#[derive(Debug)]
pub struct Connection {
    shared: Arc<Shared>,
    reader: Option<JoinHandle<()>>,
}

struct Shared {
    stream: BlockingStream,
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

/// A submitted request; see [`crate::BlockingClient::submit`]. If this is dropped, the
/// request may still take effect.
#[derive(Debug)]
#[must_use = "the answer comes from `wait`"]
pub struct PendingRequest {
    id: u64,
    connection: Arc<Connection>,
    results: ResultReceiver<Result<ReceivedReply, ClientError>>,
    write: bool,
    queued_at: Instant,
    deadline: Instant,
}

impl PendingRequest {
    /// Waits for the response, at most until the deadline, which counts from the submission.
    pub fn wait(self) -> Result<ClientResponse<Response>, ClientError> {
        self.wait_for_reply()?
            .convert(content!(ResponseBody::Response))
    }

    /// Sends this request, and those submitted before it, now.
    pub fn flush(&self) {
        self.connection.flush();
    }

    fn wait_for_reply(self) -> Result<ClientResponse<ResponseBody>, ClientError> {
        self.connection.flush();
        let shared = &self.connection.shared;
        let left = self.deadline.saturating_duration_since(Instant::now());
        match self.results.recv_timeout(left) {
            Ok(reply) => reply?.result(self.write),
            // This should not happen: each waiter receives its result before its channel is
            // dropped.
            Err(RecvTimeoutError::Disconnected) => {
                let aborted = ClientError::io(io::ErrorKind::ConnectionAborted);
                Err(shared.requests.unanswered(aborted, self.write))
            }
            Err(RecvTimeoutError::Timeout) => {
                // The cancellation is sent together with the next request.
                lock(&shared.requests.pending).cancel(self.id);
                let now = Instant::now();
                if shared.requests.record_timeout(self.queued_at, now) {
                    shared.fail(ClientError::io(io::ErrorKind::TimedOut));
                }
                Err(shared
                    .requests
                    .unanswered(ClientError::Deadline, self.write))
            }
        }
    }
}

/// Connects, exchanges preambles, and negotiates the features of the protocol.
pub fn handshake(
    address: &str,
    options: &ClientOptions,
    connector: &Connector,
    limit: Instant,
) -> Result<(BlockingStream, Receiver), ClientError> {
    match greet(address, options, connector, limit, true) {
        Err(error) if cannot_negotiate(&error) => greet(address, options, connector, limit, false),
        greeted => greeted,
    }
}

fn greet(
    address: &str,
    options: &ClientOptions,
    connector: &Connector,
    limit: Instant,
    negotiates: bool,
) -> Result<(BlockingStream, Receiver), ClientError> {
    let stream = BlockingStream::open(address, connector, Protocol::Native, limit)?;
    // This also applies after the handshake: a peer that accepts no byte for this long is
    // considered gone.
    stream
        .socket()
        .set_write_timeout(Some(options.connect_timeout))?;
    let (mut receiver, first_bytes) = Receiver::opening(&options.buffers, negotiates);
    stream.send(&first_bytes)?;
    while !receiver.handshake_done()? {
        match stream.read_until(receiver.space(), limit)? {
            0 => return Err(ClientError::io(io::ErrorKind::UnexpectedEof)),
            bytes => receiver.received(bytes),
        }
    }
    Ok((stream, receiver))
}

impl Connection {
    pub fn open<S>(
        address: &Arc<str>,
        pool: &Pool<S>,
        limit: Instant,
    ) -> Result<Connection, ClientError> {
        let (options, connector, account) = (&pool.options, &pool.connector, pool.account.as_ref());
        let (stream, receiver) = handshake(address, options, connector, limit)?;
        stream.socket().set_read_timeout(None)?;
        let shared = Arc::new(Shared {
            stream,
            requests: Requests::new(address, &receiver, account, Instant::now(), options),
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

    /// Sends a request and waits for the reply.
    pub fn call(
        self: Arc<Self>,
        call: &Call<'_>,
        deadline: Instant,
    ) -> Result<ClientResponse<ResponseBody>, ClientError> {
        self.submit(call, deadline)?.wait_for_reply()
    }

    /// Queues a request. If the maximum number of requests is in flight, waits for a reply first.
    pub fn submit(
        self: Arc<Self>,
        call: &Call<'_>,
        deadline: Instant,
    ) -> Result<PendingRequest, ClientError> {
        let queued_at = Instant::now();
        let (result_sender, results) = sync_channel(1);
        let requests = &self.shared.requests;
        let mut pending = lock(&requests.pending);
        // This also ends after a failure, because then nothing is in flight.
        while pending.in_flight() >= requests.in_flight_max {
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
            let waited = self.shared.capacity_freed.wait_timeout(pending, left);
            pending = waited.unwrap_or_else(PoisonError::into_inner).0;
        }
        let id = pending.push(call, queued_at, deadline, result_sender)?;
        let gathered = pending.queued() >= GATHERED_BYTES;
        drop(pending);
        if gathered {
            self.flush();
        }
        Ok(PendingRequest {
            id,
            connection: self,
            results,
            write: call.is_write(),
            queued_at,
            deadline,
        })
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

    /// Makes sure that everything queued is sent, by this thread or by the one that is writing now.
    fn flush(&self) {
        let shared = &self.shared;
        loop {
            let Ok(mut batch) = shared.writing.try_lock() else {
                // The thread that holds the lock checks the queue again after releasing it.
                return;
            };
            while shared.requests.take_batch(&mut batch, Instant::now()) {
                if let Err(error) = shared.stream.send(&batch) {
                    return shared.fail(error.into());
                }
            }
            drop(batch);
            // While this thread held the lock, others may have left requests for it to send.
            if lock(&shared.requests.pending).queued() == 0 {
                return;
            }
        }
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
        self.shared
            .fail(ClientError::io(io::ErrorKind::ConnectionAborted));
        if let Some(reader) = self.reader.take() {
            // The thread ends because the socket has just been shut down.
            let _ = reader.join();
        }
    }
}

impl Shared {
    fn fail(&self, error: ClientError) {
        self.requests.fail(error);
        // An error only means that the peer closed first.
        let _ = self.stream.socket().shutdown(Shutdown::Both);
        self.capacity_freed.notify_all();
    }

    fn read(&self, mut receiver: Receiver) {
        let error = loop {
            match (&self.stream).read(receiver.space()) {
                Ok(0) => break ClientError::io(io::ErrorKind::UnexpectedEof),
                Ok(bytes) => receiver.received(bytes),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                Err(error) => break error.into(),
            }
            let received = self.requests.receive(&mut receiver, Instant::now());
            self.capacity_freed.notify_all();
            if let Err(error) = received {
                break error;
            }
        };
        self.fail(error);
    }
}
