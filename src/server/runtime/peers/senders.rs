//! Sends the replica's messages to the other members: short ones at once, all others through the
//! threads of the connections.

use super::stream::PeerStream;
use crate::config::Url;
use crate::runtime::channels::queue::{self, QueueBounds, Receiver, Sender};
use crate::runtime::observability::metrics::PeerMetrics;
use quoin_node::messages::{PeerBody, PeerMessage};
use quoin_node::peer::member_frame::Lane;
use quoin_state::limits;
use quoin_transport::sync::lock;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

/// A message with more bytes of data than this is left to the thread of the connection. To copy it
/// into the socket would take the replica longer than to wake the thread.
pub const DIRECT_BYTES_MAX: usize = 4 << 10;

/// A connection that its thread does not use, because it has nothing to send. Invariant: while
/// messages wait for the thread, this is `None`.
pub type IdleConnection = Mutex<Option<Arc<PeerStream>>>;

/// A message that the thread of a connection has to send.
pub struct QueuedMessage {
    pub message: Box<PeerMessage>,
    /// How many bytes of the frame the replica has already sent. Only the first message that waits
    /// can have such bytes.
    pub sent_bytes: usize,
}

/// One of the two connections to another member.
pub struct LaneSender {
    metrics: Arc<PeerMetrics>,
    /// The queue to the thread of the connection.
    messages: Sender<QueuedMessage>,
    /// The connection, unless its thread uses it.
    pub idle: IdleConnection,
    /// A connection that the other member has opened for this one to send on.
    pub offered: Mutex<Option<PeerStream>>,
    /// The number of connections on which this member receives the other one's messages of this lane.
    pub incoming: AtomicUsize,
}

/// What the threads of the connections to one other member share.
pub struct Link {
    /// The counters for the other member, and its id.
    pub metrics: Arc<PeerMetrics>,
    /// Where the other member can be reached.
    pub urls: Mutex<Vec<Url>>,
    /// The URLs that it has named when it last connected; this member may have missed their change.
    pub announced: Mutex<Vec<Url>>,
    pub lanes: [LaneSender; 2],
    /// Whether the other member no longer belongs to the cluster, so that the threads end.
    pub is_closed: AtomicBool,
}

impl Link {
    /// Returns a link, and the other ends of the queues of its lanes.
    pub fn new(member: u64, urls: Vec<Url>) -> (Arc<Link>, Vec<Receiver<QueuedMessage>>) {
        let (metrics, mut receivers) = (PeerMetrics::new(member), Vec::new());
        let lanes = Lane::ALL.map(|_| {
            let (messages, receiver) = queue::bounded(QueueBounds {
                requests: limits::PEER_QUEUE_MESSAGES,
                bytes: limits::PEER_QUEUE_BYTES,
                // Not used: only the replica sends, and only if there is room for another request.
                replies: 1,
            });
            receivers.push(receiver);
            LaneSender {
                metrics: Arc::clone(&metrics),
                messages,
                idle: IdleConnection::default(),
                offered: Mutex::default(),
                incoming: AtomicUsize::new(0),
            }
        });
        let link = Link {
            metrics,
            urls: Mutex::new(urls),
            announced: Mutex::default(),
            lanes,
            is_closed: AtomicBool::new(false),
        };
        (Arc::new(link), receivers)
    }

    /// Returns the id of the other member.
    pub fn member(&self) -> u64 {
        self.metrics.member
    }

    /// Returns where the other member can be reached.
    pub fn urls(&self) -> Vec<Url> {
        lock(&self.urls).clone()
    }
}

/// Sends messages to the other members.
#[derive(Clone, Default)]
pub struct PeerSenders(pub Arc<Mutex<Vec<Arc<Link>>>>);

impl PeerSenders {
    /// Returns the link to a member.
    pub fn link(&self, member: u64) -> Option<Arc<Link>> {
        let links = lock(&self.0);
        links.iter().find(|link| link.member() == member).cloned()
    }

    /// Sends a message to its member, or drops it if too many messages for that member are waiting.
    pub fn send(&self, message: Box<PeerMessage>) {
        if let Some(link) = self.link(message.to) {
            link.lanes[Lane::of(&message.body) as usize].send(message);
        }
    }
}

impl LaneSender {
    fn send(&self, message: Box<PeerMessage>) {
        // This stays locked until the message is in the queue. Otherwise the thread could release
        // the connection before that, and the next message could overtake this one.
        let mut idle = lock(&self.idle);
        let sent = match idle.as_deref() {
            Some(stream) => self.send_at_once(stream, &message),
            None => Err(0),
        };
        let Err(sent_bytes) = sent else {
            return;
        };
        *idle = None;
        // If a part of the message is sent, the queue is empty, so the rest is never dropped.
        if self.messages.has_capacity() {
            let bytes = message.body.data_bytes();
            let queued = QueuedMessage {
                message,
                sent_bytes,
            };
            self.messages.send_sized(queued, bytes);
        } else {
            self.metrics.failures.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Sends a short message without waiting. If the thread of the connection has to send it, or the
    /// rest of it, returns how many bytes are already sent.
    fn send_at_once(&self, stream: &PeerStream, message: &PeerMessage) -> Result<(), usize> {
        if message.body.data_bytes() > DIRECT_BYTES_MAX || !stream.is_open() {
            return Err(0);
        }
        let mut bytes = Vec::new();
        encode(message, &self.metrics, &mut bytes);
        let result = stream.send_now(&bytes);
        let sent = result.err().unwrap_or(bytes.len());
        self.metrics
            .sent_bytes
            .fetch_add(sent as u64, Ordering::Relaxed);
        result
    }
}

/// Appends a message to `bytes`, and records heartbeats.
pub fn encode(message: &PeerMessage, metrics: &PeerMetrics, bytes: &mut Vec<u8>) {
    if matches!(&message.body, PeerBody::Raft(message) if message.is_heartbeat()) {
        metrics.heartbeat_sent();
    }
    message.encode(bytes);
}
