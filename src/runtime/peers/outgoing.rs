//! Sends messages to one other member.

use super::connection::{LocalMember, connect};
use super::senders::{IdleConnection, QueuedMessage, encode};
use super::stream::PeerStream;
use crate::api::Error;
use crate::node::messages::{PeerBody, PeerMessage, RefusedWrites, ReplicaInput};
use crate::runtime::config::Url;
use crate::runtime::observability::logger;
use crate::runtime::observability::metrics::PeerMetrics;
use crate::runtime::threads::messages::WorkerInput;
use crate::runtime::threads::queue::{Receiver, Sender};
use crate::sync::lock;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// The pause after a failed attempt to connect.
const RETRY_AFTER: Duration = Duration::from_millis(200);

/// How often the connection is checked while there is nothing to send: it should already be open
/// when this member needs votes.
const CHECK_EVERY: Duration = Duration::from_secs(1);

/// The connection to another member; see the module.
pub struct OutgoingPeer {
    pub local: LocalMember,
    /// The other member.
    pub to: u64,
    /// Where the other member can be reached.
    pub urls: Vec<Url>,
    pub messages: Receiver<QueuedMessage>,
    /// Receives the connection while there is nothing to send.
    pub idle: IdleConnection,
    pub replica: Sender<WorkerInput>,
    pub metrics: Arc<PeerMetrics>,
}

impl OutgoingPeer {
    /// Runs for the life of the process.
    pub fn run(self) {
        let (mut waiting, mut bytes) = (Vec::new(), Vec::new());
        let mut connection: Option<Arc<PeerStream>> = None;
        let mut retry_at = Instant::now();
        let mut was_reachable = true;
        loop {
            let timeout = match &connection {
                Some(_) => CHECK_EVERY,
                None => retry_at.saturating_duration_since(Instant::now()),
            };
            self.wait(connection.as_ref(), timeout, &mut waiting);
            connection = connection.filter(|stream| stream.is_open());
            self.metrics.set_connected(connection.is_some());
            // The replica may have sent a part of the first message. A new connection begins with a
            // whole one.
            let first = connection.as_ref().and(waiting.first());
            let sent_bytes = first.map_or(0, |first| first.sent_bytes);
            if connection.is_none() && Instant::now() >= retry_at {
                connection = self.connect(&mut was_reachable).map(Arc::new);
                retry_at = Instant::now() + RETRY_AFTER;
            }
            let takes_part = self.local.directories.takes_part();
            let Some(stream) = connection.as_deref().filter(|_| takes_part) else {
                let failures = waiting.len() as u64;
                self.metrics.failures.fetch_add(failures, Ordering::Relaxed);
                for queued in waiting.drain(..) {
                    self.refuse(*queued.message);
                }
                continue;
            };
            bytes.clear();
            for queued in waiting.drain(..) {
                encode(&queued.message, &self.metrics, &mut bytes);
            }
            let unsent = &bytes[sent_bytes..];
            self.metrics
                .sent_bytes
                .fetch_add(unsent.len() as u64, Ordering::Relaxed);
            if let Err(error) = stream.write_all(unsent) {
                crate::log_warn!("the connection to member {:x} broke: {error}", self.to);
                connection = None;
            }
        }
    }

    /// Waits for messages, for at most `timeout`. Until one arrives, the replica may send short
    /// messages itself.
    fn wait(
        &self,
        connection: Option<&Arc<PeerStream>>,
        timeout: Duration,
        waiting: &mut Vec<QueuedMessage>,
    ) {
        let takes_part = self.local.directories.takes_part();
        {
            let mut idle = lock(&self.idle);
            if self.messages.take(waiting) {
                return;
            }
            *idle = connection.filter(|_| takes_part).cloned();
        }
        if !self.messages.wait_take(waiting, Some(timeout)) {
            // The connection is checked next, and may be replaced. The replica may have sent a part
            // of a message until now; its rest belongs to this connection.
            let mut idle = lock(&self.idle);
            *idle = None;
            self.messages.take(waiting);
        }
    }

    /// Tries to connect to the other member. Of several failures in a row, only the first is logged.
    fn connect(&self, was_reachable: &mut bool) -> Option<PeerStream> {
        match connect(&self.urls, &self.local, self.to) {
            Ok(stream) => {
                self.metrics.set_connected(true);
                *was_reachable = true;
                crate::log_info!("connected to member {:x}", self.to);
                Some(stream)
            }
            Err(failure) if failure.is_lost_data_of(self.local.id) => {
                logger::fatal(format_args!("{failure}"))
            }
            Err(failure) => {
                if std::mem::take(was_reachable) {
                    let urls = self.urls.iter().map(ToString::to_string);
                    crate::log_warn!(
                        "member {:x} cannot be reached at {}: {failure}",
                        self.to,
                        urls.collect::<Vec<_>>().join(" or ")
                    );
                }
                None
            }
        }
    }

    /// Answers clients whose writes were never sent. All other messages are sent again anyway.
    fn refuse(&self, message: PeerMessage) {
        if let PeerBody::Writes(writes) = message.body {
            let refused = PeerMessage {
                // From this member itself, because the writes have not reached the leader.
                to: message.from,
                body: PeerBody::WritesRefused(RefusedWrites {
                    id: writes.id,
                    error: Error::NoLeader,
                }),
                ..message
            };
            let input = ReplicaInput::Peer(Box::new(refused));
            // If the replica is busy, the clients are answered when their time is up.
            let _ = self.replica.try_send(WorkerInput::Replica(input));
        }
    }
}
