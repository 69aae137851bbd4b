//! A TCP proxy in front of a member, with the faults of proxies and of the firewalls between them. It
//! does not look at the bytes, so it carries TLS, too.

use quoin_testkit::server::runtime;
use std::future::pending;
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;
use tokio::sync::{oneshot, watch};

/// What happens to the connections that are open. Later ones work.
#[derive(Debug, Clone, Copy)]
pub enum Fault {
    /// Nothing passes any more, and neither end is told.
    Forget,
    /// They are closed.
    Close,
    /// The next bytes for the member are lost, and only then is their connection closed. That is how
    /// a proxy's limit on idle connections looks to a sender that writes at the wrong moment.
    CloseAtNextBytes,
}

/// The proxy ends when this value is dropped.
pub struct Sidecar {
    pub address: SocketAddr,
    faults: watch::Sender<Fault>,
    refusals: Arc<AtomicUsize>,
    _running: oneshot::Sender<()>,
}

impl Sidecar {
    /// Starts a proxy for the member at this address.
    pub fn start(member: SocketAddr) -> Sidecar {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let (running, ended) = oneshot::channel();
        let sidecar = Sidecar {
            address: listener.local_addr().expect("it is bound"),
            faults: watch::Sender::new(Fault::Forget),
            refusals: Arc::default(),
            _running: running,
        };
        let accepting = accept(
            listener,
            member,
            sidecar.faults.clone(),
            Arc::clone(&sidecar.refusals),
        );
        thread::spawn(move || {
            runtime().block_on(async {
                tokio::spawn(accepting);
                // This returns when the `Sidecar` is dropped.
                let _ = ended.await;
            });
        });
        sidecar
    }

    /// Lets a fault happen.
    pub fn inflict(&self, fault: Fault) {
        self.faults.send_replace(fault);
    }

    /// Closes the next connection at once.
    pub fn refuse_one(&self) {
        self.refusals.store(1, Ordering::Relaxed);
    }

    /// Closes all further connections at once.
    pub fn refuse_all(&self) {
        self.refusals.store(usize::MAX, Ordering::Relaxed);
    }
}

async fn accept(
    listener: TcpListener,
    member: SocketAddr,
    faults: watch::Sender<Fault>,
    refusals: Arc<AtomicUsize>,
) {
    listener.set_nonblocking(true).expect("a socket");
    let listener = tokio::net::TcpListener::from_std(listener).expect("a socket");
    loop {
        let (caller, _) = listener.accept().await.expect("a connection");
        let one_fewer = |count: usize| count.checked_sub(1);
        let refused = refusals.try_update(Ordering::Relaxed, Ordering::Relaxed, one_fewer);
        if refused.is_err() {
            tokio::spawn(carry(caller, member, faults.subscribe()));
        }
    }
}

async fn carry(
    mut caller: TcpStream,
    member: SocketAddr,
    mut faults: watch::Receiver<Fault>,
) -> io::Result<()> {
    let mut member = TcpStream::connect(member).await?;
    caller.set_nodelay(true)?;
    member.set_nodelay(true)?;
    tokio::select! {
        biased;
        _ = faults.changed() => {}
        ended = tokio::io::copy_bidirectional(&mut caller, &mut member) => return ended.map(drop),
    }
    let fault = *faults.borrow();
    match fault {
        Fault::Close => Ok(()),
        Fault::Forget => {
            let mut sinks = [tokio::io::sink(), tokio::io::sink()];
            let [for_caller, for_member] = &mut sinks;
            let _ = tokio::join!(
                tokio::io::copy(&mut caller, for_caller),
                tokio::io::copy(&mut member, for_member)
            );
            pending().await
        }
        Fault::CloseAtNextBytes => caller.read(&mut [0; 1]).await.map(drop),
    }
}
