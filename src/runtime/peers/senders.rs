//! Sends the replica's messages to the other members: short ones at once, all others through the
//! threads of the connections.

use super::stream::PeerStream;
use crate::node::messages::{PeerBody, PeerMessage};
use crate::runtime::observability::metrics::PeerMetrics;
use crate::runtime::threads::queue::Sender;
use crate::sync::lock;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};

/// A message with more bytes of data than this is left to the thread of the connection. To copy it
/// into the socket would take the replica longer than to wake the thread.
const DIRECT_BYTES_MAX: usize = 4 << 10;

/// A connection that its thread does not use, because it has nothing to send. Invariant: while
/// messages wait for the thread, this is `None`.
pub type IdleConnection = Arc<Mutex<Option<Arc<PeerStream>>>>;

/// A message that the thread of a connection has to send.
pub struct QueuedMessage {
    pub message: Box<PeerMessage>,
    /// How many bytes of the frame the replica has already sent. Only the first message that waits
    /// can have such bytes.
    pub sent_bytes: usize,
}

/// Sends messages to one other member.
#[derive(Clone)]
pub struct PeerSender {
    /// The counters for the other member.
    pub metrics: Arc<PeerMetrics>,
    /// The queue to the thread of the connection.
    pub messages: Sender<QueuedMessage>,
    /// The connection, unless its thread uses it.
    pub idle: IdleConnection,
}

/// Sends messages to the other members.
#[derive(Clone)]
pub struct PeerSenders(pub Vec<PeerSender>);

impl PeerSenders {
    pub fn metrics(&self) -> Vec<Arc<PeerMetrics>> {
        let metrics = self.0.iter().map(|peer| Arc::clone(&peer.metrics));
        metrics.collect()
    }

    /// Sends a message to its member, or drops it if too many messages for that member are waiting.
    pub fn send(&self, message: Box<PeerMessage>) {
        let mut peers = self.0.iter();
        if let Some(peer) = peers.find(|peer| peer.metrics.member == message.to) {
            peer.send(message);
        }
    }
}

impl PeerSender {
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::messages::{ClusterId, ForwardedWrites};
    use crate::node::peer::frame::{Frame, Hello};
    use crate::propose::MemberRun;
    use crate::propose::command::BatchId;
    use crate::runtime::config::{Address, Url};
    use crate::runtime::peers::connection::{read_frame, read_hello};
    use crate::runtime::peers::{Directories, PeerSettings, start};
    use crate::runtime::threads::queue::{self, QueueBounds};
    use quoin_storage::disk::sim::SimDisk;
    use quoin_storage::tree::{self, TreeOptions};
    use std::io::Write as _;
    use std::net::{Ipv4Addr, TcpListener, TcpStream};
    use std::thread;

    /// Starts the connection of member 1 to member 2; returns both ends.
    fn connect() -> (PeerSenders, TcpStream) {
        // The thread of the connection outlives the test, and tries to connect again. So this is an
        // address at which no other test listens.
        let listener = TcpListener::bind((Ipv4Addr::new(127, 0, 0, 2), 0)).unwrap();
        let address = listener.local_addr().unwrap();
        let disk = Arc::new(SimDisk::new(1));
        let options = TreeOptions {
            address_space_bytes: 16 << 20,
            unflushed_bytes_max: 1 << 20,
            reserve_file_bytes: 1 << 20,
            ..TreeOptions::default()
        };
        let (_writer, tree) = tree::open(disk.clone(), "tree", options).unwrap();
        let (replica, _inputs) = queue::bounded(QueueBounds::items(1, 0));
        let settings = PeerSettings {
            cluster: ClusterId(7),
            member: 1,
            members: vec![(
                2,
                vec![Url {
                    address: Address::Tcp {
                        host: address.ip().to_string(),
                        port: address.port(),
                    },
                    secure: false,
                }],
            )],
            directories: Directories::open(disk, 7, Vec::new()).unwrap(),
            listeners: Vec::new(),
            tls: None,
            checks_addresses: true,
        };
        let senders = start(settings, &tree, &replica).unwrap();
        let (mut other, _) = listener.accept().unwrap();
        let hello = read_hello(&mut other).unwrap();
        let answer = Hello {
            from: hello.to,
            to: hello.from,
            ..hello
        };
        let mut bytes = Vec::new();
        answer.encode(&mut bytes);
        other.write_all(&bytes).unwrap();
        (senders, other)
    }

    /// Returns a message of member 1 to member 2 with this number and this many bytes of data.
    fn message(number: u64, bytes: usize) -> Box<PeerMessage> {
        let id = BatchId {
            run: MemberRun { member: 1, boot: 1 },
            front: 0,
            sequence: number,
        };
        Box::new(PeerMessage {
            cluster: ClusterId(7),
            from: 1,
            to: 2,
            body: PeerBody::Writes(ForwardedWrites {
                term: 1,
                id,
                batch: vec![0; bytes].into(),
            }),
        })
    }

    #[test]
    fn messages_arrive_whole_and_in_order_even_if_the_socket_is_full() {
        let (senders, mut other) = connect();
        let idle = &senders.0[0].idle;
        while lock(idle).is_none() {
            thread::yield_now();
        }
        let mut count = 0;
        // The replica sends these messages itself, until the socket has no space for the last one.
        while lock(idle).is_some() {
            count += 1;
            senders.send(message(count, DIRECT_BYTES_MAX));
        }
        assert!(count > 1);
        // A long message, and a short one that must not overtake it.
        for bytes in [DIRECT_BYTES_MAX + 1, 0] {
            count += 1;
            senders.send(message(count, bytes));
        }
        for number in 1..=count {
            let Frame::Message(received) = read_frame(&mut other).unwrap() else {
                panic!("a second hello");
            };
            let PeerBody::Writes(writes) = received.body else {
                panic!("all messages are writes");
            };
            assert_eq!(writes.id.sequence, number);
        }
    }
}
