//! A connection for threads.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::os::fd::AsFd as _;
use std::time::{Duration, Instant};

use socket2::{Domain, SockAddr, Socket, Type};

use super::connector::{Connector, Protocol, Session};
use super::endpoint::{Endpoint, Location, first_part};
use super::send_queue::{self, SendQueue};

/// An open connection. One thread may read while another one writes. Flush it after writing.
#[derive(Debug)]
pub struct BlockingStream {
    pub(crate) socket: TcpStream,
    pub(crate) session: Option<Box<dyn Session>>,
}

impl BlockingStream {
    /// Connects, and completes the handshake if the endpoint has TLS, all before `limit`.
    pub fn open(
        endpoint: &str,
        connector: &Connector,
        protocol: Protocol,
        limit: Instant,
    ) -> io::Result<BlockingStream> {
        let endpoint = Endpoint::parse(endpoint)?;
        let session = connector.begin(&endpoint, protocol)?;
        let socket = match endpoint.location {
            Location::Tcp(address) => connect(address, limit)?,
            Location::Unix(path) => connect_unix(path, limit)?,
        };
        BlockingStream::over(socket, session, limit)
    }

    /// Completes the handshake of the session, if there is one, before `limit`.
    pub fn over(
        socket: TcpStream,
        session: Option<Box<dyn Session>>,
        limit: Instant,
    ) -> io::Result<BlockingStream> {
        if let Some(session) = &session {
            session.handshake(&mut Timed(&socket, limit))?;
            socket.set_read_timeout(None)?;
            socket.set_write_timeout(None)?;
        }
        Ok(BlockingStream { socket, session })
    }

    /// Returns the socket, to set its options or to shut it down. Despite its type it may be a Unix
    /// socket.
    pub fn socket(&self) -> &TcpStream {
        &self.socket
    }

    /// Whether the connection has TLS.
    pub fn is_encrypted(&self) -> bool {
        self.session.is_some()
    }

    /// Reads, but waits no longer than until `limit`. The socket keeps a timeout.
    pub fn read_until(&self, into: &mut [u8], limit: Instant) -> io::Result<usize> {
        let mut socket = Timed(&self.socket, limit);
        match &self.session {
            Some(session) => session.read(&mut socket, into),
            None => socket.read(into),
        }
    }

    /// Writes and flushes.
    pub fn send(&self, bytes: &[u8]) -> io::Result<()> {
        let mut stream = self;
        stream.write_all(bytes)?;
        stream.flush()
    }
}

impl SendQueue for BlockingStream {
    fn unacknowledged_bytes(&self) -> usize {
        send_queue::unacknowledged_bytes(self.socket.as_fd())
    }
}

impl From<TcpStream> for BlockingStream {
    fn from(socket: TcpStream) -> BlockingStream {
        let session = None;
        BlockingStream { socket, session }
    }
}

impl Read for &BlockingStream {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        match &self.session {
            Some(session) => session.read(&mut &self.socket, into),
            None => (&self.socket).read(into),
        }
    }
}

impl Write for &BlockingStream {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match &self.session {
            Some(session) => session.write(&mut &self.socket, bytes),
            None => (&self.socket).write(bytes),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        let session = self.session.as_ref();
        session.map_or(Ok(()), |session| session.flush(&mut &self.socket))
    }
}

/// Connects to a Unix socket before `limit`; the standard library would wait for as long as the
/// server accepts nobody. The result is no TCP socket, despite its type.
pub fn connect_unix(path: &str, limit: Instant) -> io::Result<TcpStream> {
    let socket = Socket::new(Domain::UNIX, Type::STREAM, None)?;
    // A timeout of less than a microsecond would mean none.
    socket.set_write_timeout(Some(remaining(limit)?.max(Duration::from_millis(1))))?;
    match socket.connect(&SockAddr::unix(path)?) {
        Err(error) if error.kind() == ErrorKind::WouldBlock => Err(ErrorKind::TimedOut.into()),
        connected => connected.map(|()| socket.into()),
    }
}

/// Connects to the first address of a name that accepts the connection.
fn connect(address: &str, limit: Instant) -> io::Result<TcpStream> {
    let mut last = io::Error::new(ErrorKind::NotFound, "the name has no address");
    let addresses: Vec<_> = address.to_socket_addrs()?.collect();
    for (tried, address) in addresses.iter().enumerate() {
        let part = first_part(Instant::now(), limit, addresses.len() - tried);
        match TcpStream::connect_timeout(address, remaining(part)?) {
            Ok(socket) => return socket.set_nodelay(true).map(|()| socket),
            Err(error) => last = error,
        }
    }
    Err(last)
}

fn remaining(limit: Instant) -> io::Result<Duration> {
    let left = limit.saturating_duration_since(Instant::now());
    if left.is_zero() {
        Err(ErrorKind::TimedOut.into())
    } else {
        Ok(left)
    }
}

/// A socket whose reads and writes together end at one limit.
struct Timed<'s>(&'s TcpStream, Instant);

impl Timed<'_> {
    fn repeat(&self, attempt: &mut dyn FnMut(Duration) -> io::Result<usize>) -> io::Result<usize> {
        use ErrorKind::{Interrupted, WouldBlock};
        loop {
            match attempt(remaining(self.1)?) {
                Err(error) if matches!(error.kind(), Interrupted | WouldBlock) => {}
                result => return result,
            }
        }
    }
}

impl Read for Timed<'_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let mut socket = self.0;
        self.repeat(&mut |left| {
            socket.set_read_timeout(Some(left))?;
            socket.read(into)
        })
    }
}

impl Write for Timed<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let mut socket = self.0;
        self.repeat(&mut |left| {
            socket.set_write_timeout(Some(left))?;
            socket.write(bytes)
        })
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
