//! Tells an idle watch stream from one whose server is frozen or cut off, with the pings and the patience of
//! a call.

use std::io;
use std::time::{Duration, Instant};

use super::probe::{PATIENCE, PROBE_ID, PROBE_INTERVAL, Probe};
use crate::{ClientError, ClientOptions, raw::Connection};
use quoin_protocol::api::Error;
use quoin_protocol::wire::Reply;

/// The pings of one connection of a watch stream.
#[derive(Debug)]
pub struct Heartbeat {
    probe: Probe,
    /// Whether the stream knows other servers.
    has_choice: bool,
    patience: Duration,
    /// When bytes were last received.
    pub last_received: Instant,
    /// Whether the usual patience has been enough for this connection. Otherwise the link may be slow.
    has_progressed: bool,
}

impl Heartbeat {
    pub fn new(probe: Probe, has_choice: bool, now: Instant, options: &ClientOptions) -> Heartbeat {
        Heartbeat {
            probe,
            has_choice,
            patience: if has_choice {
                PATIENCE
            } else {
                options.connect_timeout
            },
            last_received: now,
            has_progressed: false,
        }
    }

    /// Queues a ping if the connection is idle. Returns when the next one is due, or else its reply.
    pub fn send(&mut self, connection: &mut Connection, now: Instant) -> Instant {
        let ping_at = self.last_received + PROBE_INTERVAL;
        if now >= ping_at && self.probe.begin(now) {
            connection.ping_with_leader(PROBE_ID);
        }
        let overdue_at = self.probe.overdue_at(self.last_received, self.patience);
        overdue_at.unwrap_or(ping_at)
    }

    /// Returns an error if the server has sent nothing for too long. Call this only after an
    /// attempt to read has found nothing: an application that rarely asks for messages finds the
    /// server's bytes in the socket.
    pub fn check_silence(&self, now: Instant) -> Result<(), ClientError> {
        if self
            .probe
            .is_overdue(self.last_received, self.patience, now)
        {
            return Err(ClientError::io(io::ErrorKind::TimedOut));
        }
        Ok(())
    }

    /// Processes the reply to a ping. An error ends the connection.
    pub fn record_reply(&mut self, reply: &Reply<'_>, now: Instant) -> Result<(), ClientError> {
        self.probe.is_unanswered = false;
        self.has_progressed |= self.probe.sent_at.is_some_and(|at| now < at + PATIENCE);
        let lacks_leader =
            matches!(reply, Reply::Refused(it) if it.error() == Some(Error::NoLeader));
        // The only server may get a leader again before it ends the stream.
        if lacks_leader && self.has_choice {
            return Err(ClientError::Refused(Error::NoLeader));
        }
        Ok(())
    }

    /// Records a message of the stream.
    pub fn record_message(&mut self, message: &Reply<'_>) {
        self.has_progressed |= matches!(
            message,
            Reply::WatchEvents {
                fragment: false,
                ..
            } | Reply::WatchProgress { .. }
        );
    }

    /// Returns the pings of the connection that replaces this one.
    pub fn successor(&self) -> Probe {
        self.probe.successor(self.has_progressed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Lets a server answer one ping after `round_trip`, and then fall silent. Returns how long the stream
    /// stays after that, and the pings of its next connection.
    fn silence(probe: Probe, has_choice: bool, round_trip: Duration) -> (Duration, Probe) {
        let options = ClientOptions::default();
        let mut connection = Connection::new(options.buffers.clone());
        let opened_at = Instant::now();
        let mut heartbeat = Heartbeat::new(probe, has_choice, opened_at, &options);
        let ping_at = heartbeat.send(&mut connection, opened_at);
        heartbeat.send(&mut connection, ping_at);
        let answered_at = ping_at + round_trip;
        heartbeat.last_received = answered_at;
        let recorded = heartbeat.record_reply(&Reply::Ping, answered_at);
        recorded.expect("the server has a leader");
        let mut now = answered_at;
        while heartbeat.check_silence(now).is_ok() {
            now = heartbeat.send(&mut connection, now);
        }
        assert_eq!(connection.in_flight(), 2);
        (now - answered_at, heartbeat.successor())
    }

    #[test]
    fn a_stream_has_the_patience_of_a_call_which_grows_only_on_a_slow_link() {
        let mut probe = Probe::default();
        for (has_choice, round_trip_ms, expected_ms) in [
            (false, 1, 5250),
            (true, 1, 750),
            (true, 600, 750),
            (true, 1, 1250),
            (true, 1, 750),
        ] {
            let (stayed, next) = silence(probe, has_choice, Duration::from_millis(round_trip_ms));
            assert_eq!(stayed, Duration::from_millis(expected_ms));
            probe = next;
        }
    }
}
