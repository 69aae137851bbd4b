//! Watching for tokio applications.

use std::io;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::sync::Arc;
use std::time::Instant;

use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::time::timeout_at;

use super::dial;
use crate::shared::{
    Account, Dial, Opened, WatchConnection, WatchId, WatchMessage, WatchSession, Watches,
    time_after,
};
use crate::{ClientError, ClientOptions, Prefix};
use quoin_protocol::api::WatchCreate;
use quoin_transport::{AsyncStream, Connector};

/// A stream of watches, on a connection of its own. See [`crate`] for an example.
///
/// The work happens inside [`WatchStream::next`]: it creates the watches, and reads from the socket no
/// more than it needs. The future that it returns may be dropped at any await, as in a `select!`, without
/// losing events. An attempt to connect goes on in the background until the stream is dropped.
///
/// The stream fails over like a call: when its server has not responded for 0.75 s, or has had no leader
/// for an election timeout. For that, an idle stream pings its server four times a second. With a single
/// endpoint, it reconnects after [`ClientOptions::connect_timeout`] of silence, or three election timeouts
/// without a leader. New streams wait for a server that has a leader.
///
/// Once in every [`ClientOptions::deadline`], but at most once a second, the stream asks for the progress of its
/// watches, so that idle ones need no older revision to resume.
///
/// A watch continues when the client's token expires. If its user loses the permission to read its keys, or
/// gets another password, it ends with a reason that [`crate::WatchEnd::auth_error`] returns.
#[derive(Debug)]
pub struct WatchStream {
    session: WatchSession<AsyncStream>,
    /// The channel for the results of attempts to connect.
    report: UnboundedSender<(Dial, Opened<AsyncStream>)>,
    results: UnboundedReceiver<(Dial, Opened<AsyncStream>)>,
}

// Applications may pass a stream to `catch_unwind`. The compiler does not derive these traits, because a
// stream keeps the `io::Error`s of failed attempts; these never change, so a panic cannot harm them.
impl UnwindSafe for WatchStream {}
impl RefUnwindSafe for WatchStream {}

impl WatchStream {
    pub(crate) fn new(
        addresses: &Arc<[Arc<str>]>,
        options: ClientOptions,
        connector: Connector,
        account: Option<Arc<Account>>,
    ) -> WatchStream {
        let (report, results) = unbounded_channel();
        WatchStream {
            session: WatchSession::new(addresses, options, connector, account),
            report,
            results,
        }
    }

    /// Adds a watch. The stream sets `watch_id` and `fragment` itself.
    pub fn watch(&mut self, create: &WatchCreate<'_>) -> WatchId {
        self.session.watches.add(create)
    }

    /// Adds a watch of all keys that begin with `prefix`. It receives the changes after the revision of
    /// its [`WatchMessage::Created`].
    pub fn watch_prefix(&mut self, prefix: impl AsRef<[u8]>) -> WatchId {
        self.watch_prefix_from(prefix, 0)
    }

    /// Like [`WatchStream::watch_prefix`], with the changes from `start_revision` on. To miss nothing after
    /// a read, pass the revision of its header plus one.
    pub fn watch_prefix_from(&mut self, prefix: impl AsRef<[u8]>, start_revision: i64) -> WatchId {
        self.watch(&Prefix::new(prefix).watch_request(start_revision))
    }

    /// Cancels a watch; [`WatchMessage::Ended`] is the last message about it.
    pub fn cancel(&mut self, watch: WatchId) {
        self.session.watches.cancel(watch);
    }

    /// Asks for the progress of the watches. The server answers with [`WatchMessage::Progress`] if
    /// all of them are up to date, and not at all otherwise.
    pub fn request_progress(&mut self) {
        self.session.watches.request_progress();
    }

    /// Returns the next message. A broken connection is reopened. An error means that this did not
    /// succeed within [`ClientOptions::deadline`], or that the server broke the protocol. The
    /// stream stays usable after an error and continues where it was.
    pub async fn next(&mut self) -> Result<WatchMessage, ClientError> {
        loop {
            let session = &mut self.session;
            if let Some(message) = session.watches.next_message() {
                return Ok(message);
            }
            let Some(connection) = &mut session.connection else {
                self.connect().await?;
                continue;
            };
            if let Err(error) = exchange(connection, &mut session.watches, &session.options).await {
                let error = session.record_failure(error, Instant::now());
                if error.is_lasting() {
                    return Err(error);
                }
            }
        }
    }

    /// Returns a number that differs for each connection of this stream; `None` while it has none.
    pub(crate) fn connection_number(&self) -> Option<u64> {
        let number = self.session.watches.connections;
        self.session.connection.is_some().then_some(number)
    }

    /// Opens the connection unless it is open.
    pub(crate) async fn open(&mut self) -> Result<(), ClientError> {
        match self.session.connection {
            Some(_) => Ok(()),
            None => self.connect().await,
        }
    }

    async fn connect(&mut self) -> Result<(), ClientError> {
        let session = &mut self.session;
        let deadline = time_after(Instant::now(), session.options.deadline);
        loop {
            while let Ok((dial, opened)) = self.results.try_recv() {
                session.record_attempt(&dial, opened, Instant::now())?;
            }
            if session.connection.is_some() {
                return Ok(());
            }
            let now = Instant::now();
            if deadline <= now {
                return Err(session.dialer.error(now));
            }
            let due_at = session.dialer.due_at(None, now, &session.options);
            if due_at <= now {
                let dial = session.dialer.begin_attempt(now, &session.options)?;
                let report = self.report.clone();
                // The stream may be dropped before the result.
                let report = move |dial, opened| drop(report.send((dial, opened)));
                dial::spawn(dial, &session.options, &session.connector, report);
                continue;
            }
            let result = timeout_at(due_at.min(deadline).into(), self.results.recv());
            if let Ok(Some((dial, opened))) = result.await {
                session.record_attempt(&dial, opened, Instant::now())?;
            }
        }
    }
}

/// Sends and receives once.
async fn exchange(
    connection: &mut WatchConnection<AsyncStream>,
    watches: &mut Watches,
    options: &ClientOptions,
) -> Result<(), ClientError> {
    let Some(time) = connection.exchange(watches, Instant::now(), options)? else {
        return Ok(());
    };
    let (socket, buffers) = (&connection.socket, &mut connection.buffers);
    let ready = socket.ready(!buffers.to_send().is_empty());
    let Ok(ready) = timeout_at(time.into(), ready).await else {
        return connection.heartbeat.check_silence(Instant::now());
    };
    let ready = ready?;
    if ready.is_writable() {
        match socket.try_write(buffers.to_send()) {
            Ok(bytes) => buffers.sent(bytes),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            Err(error) => return Err(error.into()),
        }
    }
    if ready.is_readable() {
        let read = socket.try_read(buffers.space());
        connection.record_read(read, Instant::now())?;
    }
    Ok(())
}
