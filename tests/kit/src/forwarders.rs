//! A network between members on the loopback address: each member reaches the others through a
//! forwarder, which can hold back everything that one member sends to another.

use crate::server::runtime;
use std::collections::BTreeSet;
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::{Notify, oneshot, watch};

/// The length of the frame with which a member opens a connection, and the offsets of the sender's
/// and the receiver's id in it (docs/reference/peer-protocol.md).
const HELLO_BYTES: usize = 40;
const IDS_AT: [usize; 2] = [24, 32];

/// The ids of a sender and a receiver.
type Pair = (u64, u64);

/// The forwarders end when this value is dropped.
pub struct Forwarders {
    /// The pairs between which nothing arrives.
    cut: watch::Sender<BTreeSet<Pair>>,
    connections: Arc<Connections>,
    _running: oneshot::Sender<()>,
}

#[derive(Default)]
struct Connections {
    /// The number of accepted connections.
    accepted: AtomicUsize,
    broken: Notify,
}

impl Forwarders {
    /// Forwards the connections that each listener accepts to the address next to it.
    pub fn new(routes: Vec<(TcpListener, SocketAddr)>) -> Forwarders {
        let (cut, cuts) = watch::channel(BTreeSet::new());
        let (running, ended) = oneshot::channel();
        let connections = Arc::new(Connections::default());
        let all = Arc::clone(&connections);
        thread::spawn(move || {
            runtime().block_on(async {
                for (listener, address) in routes {
                    tokio::spawn(accept(listener, address, cuts.clone(), Arc::clone(&all)));
                }
                // This returns when the `Forwarders` are dropped.
                let _ = ended.await;
            });
        });
        Forwarders {
            cut,
            connections,
            _running: running,
        }
    }

    /// For each pair, holds back what the first member sends to the second, until the next call.
    pub fn cut(&self, pairs: BTreeSet<Pair>) {
        self.cut.send_replace(pairs);
    }

    /// Breaks all connections.
    pub fn disconnect(&self) {
        self.connections.broken.notify_waiters();
    }

    /// Returns the number of connections accepted so far.
    pub fn accepted(&self) -> usize {
        self.connections.accepted.load(Ordering::Relaxed)
    }
}

async fn accept(
    listener: TcpListener,
    to: SocketAddr,
    cuts: watch::Receiver<BTreeSet<Pair>>,
    connections: Arc<Connections>,
) {
    listener.set_nonblocking(true).expect("a socket");
    let listener = tokio::net::TcpListener::from_std(listener).expect("a socket");
    loop {
        let (from, _) = listener.accept().await.expect("a connection");
        let (cuts, connections) = (cuts.clone(), Arc::clone(&connections));
        connections.accepted.fetch_add(1, Ordering::Relaxed);
        // A connection that breaks is closed at both ends, and its member opens another one.
        tokio::spawn(async move {
            tokio::select! {
                ended = forward(from, to, cuts) => ended,
                () = connections.broken.notified() => Ok(()),
            }
        });
    }
}

async fn forward(
    mut from: TcpStream,
    to: SocketAddr,
    mut cuts: watch::Receiver<BTreeSet<Pair>>,
) -> io::Result<()> {
    let mut hello = [0; HELLO_BYTES];
    from.read_exact(&mut hello).await?;
    let mut bytes = hello.to_vec();
    let id = |at: usize| u64::from_le_bytes(*hello[at..].first_chunk().expect("eight bytes"));
    let [sender, receiver] = IDS_AT.map(id);
    let arrives = |cut: &BTreeSet<Pair>| !cut.contains(&(sender, receiver));
    // The receiver would close a connection without a hello, and the sender would suspect that it has ended.
    if cuts.wait_for(arrives).await.is_err() {
        return Ok(());
    }
    let mut to = TcpStream::connect(to).await?;
    from.set_nodelay(true)?;
    to.set_nodelay(true)?;
    let (mut messages, mut answers) = from.split();
    let (mut answered, mut forwarded) = to.split();
    let forward = async {
        loop {
            let is_over = cuts.wait_for(arrives).await.is_err();
            forwarded.write_all(&bytes).await?;
            bytes.resize(64 << 10, 0);
            let read = messages.read(&mut bytes).await?;
            if is_over || read == 0 {
                return Ok(());
            }
            bytes.truncate(read);
        }
    };
    tokio::select! {
        ended = forward => ended,
        ended = tokio::io::copy(&mut answered, &mut answers) => ended.map(drop),
    }
}
