//! Watching for tokio applications.

use std::io;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::sync::Arc;
use std::time::Instant;

use tokio::time::{sleep_until, timeout_at};

use super::connection::handshake;
use crate::shared::{
    Account, WatchConnection, WatchId, WatchMessage, WatchSession, Watches, time_after,
};
use crate::{ClientError, ClientOptions, Prefix};
use quoin_protocol::api::WatchCreate;
use quoin_transport::{AsyncStream, Connector};

/// A stream of watches, on a connection of its own. See [`crate`] for an example.
///
/// All work happens inside [`WatchStream::next`]: it opens the connection, creates the watches, and
/// reads from the socket no more than it needs. The future that it returns may be dropped at any
/// await, as in a `select!`, without losing events.
///
/// The stream requires a leader: it changes to the next server when its own has had none for three
/// election timeouts, and new streams wait for a server that has one. It also checks its server once in
/// every [`ClientOptions::deadline`], to detect a dead connection.
///
/// A watch continues when the client's token expires. If its user loses the permission to read its keys, or
/// gets another password, it ends with a reason that [`crate::WatchEnd::auth_error`] returns.
#[derive(Debug)]
pub struct WatchStream {
    session: WatchSession<AsyncStream>,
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
        WatchStream {
            session: WatchSession::new(addresses, options, connector, account),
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
            if let Some(pause) = session.dialer.pause() {
                sleep_until(pause.min(deadline).into()).await;
                if pause >= deadline {
                    return Err(session.dialer.error(Instant::now()));
                }
            }
            let (address, limit) =
                session
                    .dialer
                    .begin_attempt(deadline, Instant::now(), &session.options)?;
            let opened = timeout_at(
                limit.into(),
                handshake(&address, &session.options, &session.connector, limit),
            )
            .await
            .unwrap_or_else(|_| Err(ClientError::io(io::ErrorKind::TimedOut)));
            match session.record_attempt(address, opened, Instant::now()) {
                Err(_) if !session.dialer.is_hopeless() => {}
                result => return result,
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
        // The next exchange sends a request that the server has to answer.
        return connection.check_silence(Instant::now(), options);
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
        connection.record_read(read, Instant::now(), options)?;
    }
    Ok(())
}
