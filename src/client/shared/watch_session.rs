//! A watch stream without its socket and its clock.
//!
//! Each stream has a connection of its own. The application pulls events from the stream. Events
//! that it has not asked for stay in the socket, so a slow consumer costs one receive buffer and
//! delays nobody else, not even on the server. That is why a stream does not share a connection
//! with requests: their replies would wait behind unread events.
//!
//! A broken connection is reopened, and each watch continues after the last revision that was
//! delivered completely: no event is lost or repeated. If the next events have been compacted, the
//! watch ends with [`crate::WatchEnd::Compacted`].
//!
//! A server that is cut off from the leader has no events to send. So the stream requires a leader,
//! and changes to the next server when it is refused or ended. It also checks its server from time to
//! time; see `heartbeat` and `leader_check`.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::dialer::{Dial, Dialer, Opened};
use super::heartbeat::Heartbeat;
use super::login::{Account, ConnectionLogin};
use super::probe::Probe;
use super::time_after::time_after;
use super::watches::Watches;
use crate::{ClientError, ClientOptions, raw};
use quoin_transport::Connector;

/// How often a stream looks for the token that another connection is about to receive.
const TOKEN_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// A stream checks that its server has a leader once in each deadline, but not more often than this. Its pings
/// notice most failures sooner.
const CHECK_INTERVAL_MIN: Duration = Duration::from_secs(1);

/// The watches of a stream, and its connection over a socket `S`.
#[derive(Debug)]
pub struct WatchSession<S> {
    pub options: ClientOptions,
    pub connector: Connector,
    account: Option<Arc<Account>>,
    pub watches: Watches,
    pub dialer: Dialer,
    /// Whether there is more than one server.
    has_choice: bool,
    /// The pings of the next connection.
    probe: Probe,
    pub connection: Option<WatchConnection<S>>,
    /// Why a connection was last lost, or else why none was opened, unless the application has taken the error.
    pub failure: Option<ClientError>,
}

#[derive(Debug)]
pub struct WatchConnection<S> {
    /// The server's address.
    address: Arc<str>,
    pub socket: S,
    pub buffers: raw::Connection,
    /// When the stream last checked whether the server has a leader.
    last_check: Instant,
    pub heartbeat: Heartbeat,
    /// Whether a reply has been received on this connection.
    served: bool,
}

impl<S> WatchSession<S> {
    pub fn new(
        addresses: &Arc<[Arc<str>]>,
        options: ClientOptions,
        connector: Connector,
        account: Option<Arc<Account>>,
    ) -> WatchSession<S> {
        WatchSession {
            options,
            connector,
            account,
            watches: Watches::default(),
            dialer: Dialer::new(addresses),
            has_choice: addresses.len() > 1,
            probe: Probe::default(),
            connection: None,
            failure: None,
        }
    }

    /// Records the result of an attempt to connect. After a success, all watches are requested again. Returns
    /// an error only if further attempts are pointless.
    pub fn record_attempt(
        &mut self,
        dial: &Dial,
        opened: Opened<S>,
        now: Instant,
    ) -> Result<(), ClientError> {
        let (socket, receiver) = match self.dialer.record_attempt(dial, opened, now, &self.options)
        {
            None => return Ok(()),
            Some(Ok(opened)) => opened,
            Some(Err(error)) => {
                self.failure.get_or_insert_with(|| error.clone());
                let is_hopeless = self.dialer.is_hopeless();
                return if is_hopeless { Err(error) } else { Ok(()) };
            }
        };
        let login = self.account.as_ref().map(ConnectionLogin::new);
        let probe = std::mem::take(&mut self.probe);
        self.connection = Some(WatchConnection {
            address: Arc::clone(&dial.address),
            socket,
            buffers: raw::Connection::greeted(receiver),
            last_check: now,
            heartbeat: Heartbeat::new(probe, self.has_choice, now, &self.options),
            served: false,
        });
        self.watches.connected(login);
        Ok(())
    }

    /// Gives up the connection, if there is one; returns the error with the server's address.
    pub fn record_failure(&mut self, error: ClientError, now: Instant) -> ClientError {
        let Some(connection) = self.connection.take() else {
            return error;
        };
        self.probe = connection.heartbeat.successor();
        let error = error.at(&connection.address);
        self.dialer
            .record_disconnect(connection.served, &error, now, &self.options);
        self.failure = Some(error.clone());
        error
    }
}

impl<S> WatchConnection<S> {
    /// Interprets what has been received, until there is a message to deliver.
    pub fn interpret(
        &mut self,
        watches: &mut Watches,
        now: Instant,
        options: &ClientOptions,
    ) -> Result<(), ClientError> {
        let bytes_max = options.buffers.reply_bytes_max;
        self.served |= watches.take(&mut self.buffers, &mut self.heartbeat, bytes_max, now)?;
        Ok(())
    }

    /// Interprets what has been received, and queues the requests that can be sent now. Returns the
    /// time until which to wait for more bytes, or `None` if there is a message to deliver.
    pub fn exchange(
        &mut self,
        watches: &mut Watches,
        now: Instant,
        options: &ClientOptions,
    ) -> Result<Option<Instant>, ClientError> {
        self.interpret(watches, now, options)?;
        if watches.has_message() {
            return Ok(None);
        }
        let waits_for_token = watches.waits_for_token(now);
        if self.buffers.to_send().is_empty() && !waits_for_token {
            watches.send(&mut self.buffers, now)?;
        }
        let next_beat = self.heartbeat.send(&mut self.buffers, now);
        let check_interval = watches
            .check
            .interval(options.deadline.max(CHECK_INTERVAL_MIN));
        if now.saturating_duration_since(self.last_check) >= check_interval {
            self.last_check = now;
            watches.check.send(&mut self.buffers)?;
            watches.request_own_progress(&mut self.buffers)?;
        }
        if waits_for_token {
            return Ok(Some(now + TOKEN_POLL_INTERVAL));
        }
        let next_check = time_after(self.last_check, check_interval);
        Ok(Some(next_check.min(next_beat)))
    }

    /// Records the result of reading from the socket.
    pub fn record_read(
        &mut self,
        read: io::Result<usize>,
        now: Instant,
    ) -> Result<(), ClientError> {
        use io::ErrorKind::{Interrupted, TimedOut, UnexpectedEof, WouldBlock};
        match read {
            Ok(0) => Err(ClientError::io(UnexpectedEof)),
            Ok(bytes) => {
                self.buffers.received(bytes);
                self.heartbeat.last_received = now;
                Ok(())
            }
            Err(error) if matches!(error.kind(), WouldBlock | TimedOut) => {
                self.heartbeat.check_silence(now)
            }
            Err(error) if error.kind() == Interrupted => Ok(()),
            Err(error) => Err(error.into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stream_that_is_read_rarely_leaves_its_server_only_if_nothing_has_arrived() {
        let options = ClientOptions::default();
        let address: Arc<str> = "server:1".into();
        for has_answered in [true, false] {
            let mut now = Instant::now();
            let mut session = WatchSession::new(
                &[address.clone()].into(),
                options.clone(),
                Connector::default(),
                None,
            );
            let dial = session.dialer.begin_attempt(now, &options);
            let opened = Ok(((), raw::Receiver::new(&options.buffers)));
            let opened = session.record_attempt(&dial.expect("there is one"), opened, now);
            opened.expect("it is open");
            let connection = session.connection.as_mut().expect("it is open");
            let mut read = |has_arrived: bool| {
                now += 2 * options.deadline;
                let exchanged = connection.exchange(&mut session.watches, now, &options);
                exchanged.expect("bytes may wait in the socket");
                let read = if has_arrived {
                    Ok(connection.buffers.space().len())
                } else {
                    Err(io::ErrorKind::WouldBlock.into())
                };
                connection.record_read(read, now)
            };
            // This sends the first request that the server has to answer.
            read(false).expect("the server has time to answer");
            assert_eq!(read(has_answered).is_ok(), has_answered);
        }
    }
}
