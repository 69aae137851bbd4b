//! Watching for threaded applications.

use std::io::Read;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use super::dial;
use crate::shared::{
    Account, Dial, Opened, WatchConnection, WatchId, WatchMessage, WatchSession, Watches,
    time_after,
};
use crate::{ClientError, ClientOptions, Prefix};
use quoin_protocol::api::WatchCreate;
use quoin_transport::sync::lock;
use quoin_transport::{BlockingStream, Connector};

/// A stream of watches, on a connection of its own, for threaded applications; see
/// [`crate::WatchStream`].
#[derive(Debug)]
pub struct BlockingWatchStream {
    session: WatchSession<BlockingStream>,
    /// The channel for the results of attempts to connect. The mutex only makes the stream `Sync`.
    report: Sender<(Dial, Opened<BlockingStream>)>,
    results: Mutex<Receiver<(Dial, Opened<BlockingStream>)>>,
}

// For the same reason as for `WatchStream`.
impl UnwindSafe for BlockingWatchStream {}
impl RefUnwindSafe for BlockingWatchStream {}

impl BlockingWatchStream {
    pub(crate) fn new(
        addresses: &Arc<[Arc<str>]>,
        options: ClientOptions,
        connector: Connector,
        account: Option<Arc<Account>>,
    ) -> Self {
        let (report, results) = channel();
        BlockingWatchStream {
            session: WatchSession::new(addresses, options, connector, account),
            report,
            results: Mutex::new(results),
        }
    }

    /// See [`crate::WatchStream::watch`].
    pub fn watch(&mut self, create: &WatchCreate<'_>) -> WatchId {
        self.session.watches.add(create)
    }

    /// See [`crate::WatchStream::watch_prefix`].
    pub fn watch_prefix(&mut self, prefix: impl AsRef<[u8]>) -> WatchId {
        self.watch_prefix_from(prefix, 0)
    }

    /// See [`crate::WatchStream::watch_prefix_from`].
    pub fn watch_prefix_from(&mut self, prefix: impl AsRef<[u8]>, start_revision: i64) -> WatchId {
        self.watch(&Prefix::new(prefix).watch_request(start_revision))
    }

    /// See [`crate::WatchStream::cancel`].
    pub fn cancel(&mut self, watch: WatchId) {
        self.session.watches.cancel(watch);
    }

    /// See [`crate::WatchStream::request_progress`].
    pub fn request_progress(&mut self) {
        self.session.watches.request_progress();
    }

    /// Returns why the stream has last lost a connection since the previous call, or else why it has
    /// failed to open one. The stream keeps trying; with this, an application can give up
    /// instead, for example if the servers have no leader.
    pub fn take_failure(&mut self) -> Option<ClientError> {
        self.session.failure.take()
    }

    /// Returns the next message, or `None` if none arrived within `patience`. For errors see
    /// [`crate::WatchStream::next`].
    pub fn next(&mut self, patience: Duration) -> Result<Option<WatchMessage>, ClientError> {
        let until = time_after(Instant::now(), patience);
        loop {
            let session = &mut self.session;
            if let Some(message) = session.watches.next_message() {
                return Ok(Some(message));
            }
            let step = match &mut session.connection {
                None => connect(session, &self.report, &lock(&self.results), until),
                Some(connection) => {
                    exchange(connection, &mut session.watches, &session.options, until)
                }
            };
            if let Err(error) = step {
                let error = session.record_failure(error, Instant::now());
                if error.is_lasting() {
                    return Err(error);
                }
            }
            if Instant::now() >= until && !session.watches.has_message() {
                return Ok(None);
            }
        }
    }
}

/// Takes one step towards a connection: begins an attempt if one is due, or else waits for a result.
fn connect(
    session: &mut WatchSession<BlockingStream>,
    report: &Sender<(Dial, Opened<BlockingStream>)>,
    results: &Receiver<(Dial, Opened<BlockingStream>)>,
    until: Instant,
) -> Result<(), ClientError> {
    for (dial, opened) in results.try_iter() {
        session.record_attempt(&dial, opened, Instant::now())?;
    }
    if session.connection.is_some() {
        return Ok(());
    }
    let now = Instant::now();
    let due_at = session.dialer.due_at(None, now, &session.options);
    if due_at <= now {
        let dial = session.dialer.begin_attempt(now, &session.options)?;
        let report = report.clone();
        // The stream may be dropped before the result.
        let report = move |dial, opened| drop(report.send((dial, opened)));
        let spawned = dial::spawn(dial, &session.options, &session.connector, report);
        return spawned.map_err(ClientError::from);
    }
    match results.recv_timeout(due_at.min(until).saturating_duration_since(now)) {
        Ok((dial, opened)) => session.record_attempt(&dial, opened, Instant::now()),
        Err(_) => Ok(()),
    }
}

/// Sends what is waiting, and receives once.
fn exchange(
    connection: &mut WatchConnection<BlockingStream>,
    watches: &mut Watches,
    options: &ClientOptions,
    until: Instant,
) -> Result<(), ClientError> {
    let now = Instant::now();
    let Some(time) = connection.exchange(watches, now, options)? else {
        return Ok(());
    };
    let (mut stream, buffers) = (&connection.socket, &mut connection.buffers);
    stream.send(buffers.to_send())?;
    buffers.sent(buffers.to_send().len());
    // The socket does not accept a timeout of zero.
    let wait = time.min(until).saturating_duration_since(now);
    stream
        .socket()
        .set_read_timeout(Some(wait.max(Duration::from_millis(1))))?;
    let read = stream.read(buffers.space());
    connection.record_read(read, Instant::now())?;
    // The application may not wait for another exchange.
    connection.interpret(watches, Instant::now(), options)
}
