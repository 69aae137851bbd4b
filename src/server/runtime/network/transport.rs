//! The stream of bytes below every protocol: an accepted connection over TCP or a Unix socket, with
//! or without TLS.
//!
//! Nothing else reads from or writes to the sockets of clients.

use crate::runtime::network::accept::Accepted;
use crate::runtime::network::balancer::ConnectionPermit;
use crate::runtime::network::client_socket::ClientSocket;
use crate::runtime::network::listen::ListenerKind;
use crate::runtime::network::tls::session::TlsSession;
use quoin_state::limits;
use socket2::{SockAddr, SockRef};
use std::io;
use std::net::SocketAddr;
use std::task::{Context, Poll};

/// Unsent bytes that the kernel buffers for one socket. Data for a slow client thus waits in the
/// server, where it is counted.
const SOCKET_UNSENT_BYTES: u32 = 8 * limits::KIB as u32;

/// A connection to a client. Dropping the value closes it.
pub struct Transport {
    socket: ClientSocket,
    session: Option<Box<TlsSession>>,
    /// Bytes that were read to find out whether the client uses TLS, and that are read again.
    unread: Vec<u8>,
    /// The client's address; `None` for a Unix socket.
    pub peer: Option<SocketAddr>,
    /// The kind of listener that accepted the connection.
    pub listener_kind: ListenerKind,
    /// The maximum number of connections of the front.
    pub per_front: usize,
    _permit: ConnectionPermit,
}

impl Transport {
    /// Binds an accepted connection to the executor of this thread. Fails with `NotConnected` if its client has reset it
    /// already: the client's address is then lost, and it must not pass for one on a Unix socket.
    pub fn new(accepted: Accepted) -> io::Result<Transport> {
        let stream = accepted.stream.bind()?;
        // Errors are ignored here: the connection works without these settings, and Unix sockets do
        // not have them.
        let socket = SockRef::from(&stream);
        // The responses of a turn already leave in one write, so Nagle's algorithm would only delay
        // them.
        let _ = socket.set_tcp_nodelay(true);
        // Otherwise the socket would buffer megabytes for a client that reads nothing.
        let _ = socket.set_tcp_notsent_lowat(SOCKET_UNSENT_BYTES);
        let peer = tcp_address(&socket.peer_addr()?);
        if is_local(peer, tcp_address(&socket.local_addr()?)) {
            // A congestion control that paces packets, such as BBR, would start a timer for nearly
            // every packet and wait for it, although the path between two processes of one machine
            // cannot be congested. Reno does not pace, every kernel has it, and every user may
            // choose it.
            let _ = socket.set_tcp_congestion(b"reno");
        }
        Ok(Transport {
            socket: ClientSocket::new(stream),
            session: None,
            unread: Vec::new(),
            peer,
            listener_kind: accepted.listener_kind,
            per_front: accepted.per_front,
            _permit: accepted.permit,
        })
    }

    /// Encrypts everything from here on.
    pub fn encrypt(&mut self, session: TlsSession) {
        self.session = Some(Box::new(session));
    }

    /// Whether the connection uses TLS.
    pub fn is_encrypted(&self) -> bool {
        self.session.is_some()
    }

    /// Puts the first bytes of a connection without TLS back.
    pub fn unread(&mut self, bytes: Vec<u8>) {
        self.unread = bytes;
    }

    /// Reads into `bytes`; returns how many were read, and 0 at the end of the stream.
    pub fn poll_read(&mut self, cx: &mut Context<'_>, bytes: &mut [u8]) -> Poll<io::Result<usize>> {
        match &mut self.session {
            Some(session) => session.poll_read(&mut self.socket, cx, bytes),
            None if self.unread.is_empty() => self.socket.stream.poll_read(cx, bytes),
            None => {
                let count = self.unread.len().min(bytes.len());
                bytes[..count].copy_from_slice(&self.unread[..count]);
                self.unread = self.unread.split_off(count);
                Poll::Ready(Ok(count))
            }
        }
    }

    /// Writes as many of `bytes` as the socket accepts; returns their number. After `Pending`, the
    /// bytes of the next call must begin with the same ones.
    pub fn poll_write(&mut self, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        match &mut self.session {
            Some(session) => session.poll_write(&mut self.socket, cx, bytes),
            None => self.socket.poll_write(cx, bytes),
        }
    }

    /// Whether the client has received anything since the last call.
    pub fn has_read(&mut self) -> bool {
        self.socket.has_read()
    }

    /// Closes the sending half, so that the client receives everything that was written and then
    /// the end of the stream. Completes at once. If it fails, the client is gone, and the next read
    /// reports it.
    pub fn poll_close_write(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if let Some(session) = &mut self.session {
            session.close_write(&mut self.socket, cx);
        }
        self.socket.stream.poll_close_write(cx)
    }
}

/// Returns the address of a TCP socket; `None` for a Unix socket.
fn tcp_address(address: &SockAddr) -> Option<SocketAddr> {
    let mut address = address.as_socket()?;
    // A socket for both families reports an IPv4 address as an IPv6 address.
    address.set_ip(address.ip().to_canonical());
    Some(address)
}

/// Whether the client is on this machine.
fn is_local(peer: Option<SocketAddr>, own: Option<SocketAddr>) -> bool {
    match (peer, own) {
        (Some(peer), Some(own)) => peer.ip().is_loopback() || peer.ip() == own.ip(),
        _ => false,
    }
}
