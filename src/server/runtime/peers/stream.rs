//! The bytes of a connection between members, with or without TLS.

use crate::config::Side;
use crate::runtime::tls::{Admission, Alpn, HelloFilter, TlsContext, explain};
use quoin_transport::sync::lock;
use rustls::Connection;
use socket2::{SockRef, TcpKeepalive};
use std::io::{self, ErrorKind, Read, Write};
use std::mem::MaybeUninit;
use std::net::{Shutdown, TcpStream};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

/// A connection between members. One thread uses it at a time.
pub struct PeerStream {
    pub socket: TcpStream,
    session: Option<(Mutex<Connection>, Arc<Admission>)>,
}

impl PeerStream {
    /// Uses a socket without TLS.
    pub fn plain(socket: TcpStream) -> PeerStream {
        PeerStream {
            socket,
            session: None,
        }
    }

    /// Completes a handshake before the deadline: as a client if this member has dialled `host`, and
    /// otherwise as a server.
    pub fn secure(
        socket: TcpStream,
        tls: &TlsContext,
        host: Option<&str>,
        deadline: Instant,
    ) -> io::Result<PeerStream> {
        let credentials = tls.credentials();
        let begun = match host {
            Some(host) => credentials.connect(host).map(Connection::from),
            None => credentials.accept(Alpn::Http1).map(Connection::from),
        };
        let mut connection = begun.map_err(explained)?;
        let mut timed = Timed(&socket, Some(deadline));
        let mut hello = HelloFilter::default();
        loop {
            send(&mut connection, &mut &socket)?;
            if !connection.is_handshaking() {
                break;
            }
            if hello.read_tls(&mut connection, &mut timed)? == 0 {
                return Err(io::Error::new(
                    ErrorKind::UnexpectedEof,
                    "it has closed the connection during the handshake; check that it listens with https://",
                ));
            }
            if let Err(error) = connection.process_new_packets() {
                // Closing a socket with unread input would reset it, and the alert could be lost.
                let _ = send(&mut connection, &mut &socket);
                let _ = socket.shutdown(Shutdown::Write);
                let _ = io::copy(&mut timed, &mut io::sink());
                return Err(explained(error));
            }
        }
        let admission = tls.admit(&connection, host, &credentials, Arc::default());
        let session = Some((Mutex::new(connection), admission.map_err(explained)?));
        Ok(PeerStream { socket, session })
    }

    /// Lets the connection break if what this member sends makes no progress for `limit`. Without
    /// that, the kernel would send lost packets again at ever longer intervals, and after a long
    /// partition the other member would stay unreachable for up to two minutes.
    pub fn limit_sending(&self, limit: Duration) -> io::Result<()> {
        let socket = SockRef::from(&self.socket);
        if !socket.local_addr()?.is_unix() {
            socket.set_tcp_user_timeout(Some(limit))?;
        }
        socket.set_write_timeout(Some(limit))
    }

    /// Prepares the connection for receiving only. A read fails after `limit` without a byte.
    pub fn limit_receiving(&self, limit: Option<Duration>) -> io::Result<()> {
        let socket = SockRef::from(&self.socket);
        if !socket.local_addr()?.is_unix() {
            // Nothing else shows that the sender's machine has vanished.
            let pause = Duration::from_secs(5);
            socket.set_tcp_keepalive(&TcpKeepalive::new().with_time(pause).with_interval(pause))?;
        }
        socket.set_read_timeout(limit)
    }

    /// Returns what the other member was admitted with, if the connection has TLS.
    pub fn admission(&self) -> Option<&Admission> {
        self.session.as_ref().map(|(_, admission)| &**admission)
    }

    /// Returns a reader. With a deadline, all of its reads together end by then; the socket keeps
    /// the timeout of the last one.
    pub fn reader(&self, deadline: Option<Instant>) -> impl Read {
        Reader(self, deadline)
    }

    /// Sends what [`PeerStream::send_now`] has left in the session, and then `bytes`.
    pub fn write_all(&self, mut bytes: &[u8]) -> io::Result<()> {
        let Some((connection, admission)) = &self.session else {
            return (&self.socket).write_all(bytes);
        };
        admission.check_open()?;
        let mut connection = lock(connection);
        loop {
            send(&mut connection, &mut &self.socket)?;
            if bytes.is_empty() {
                return Ok(());
            }
            match connection.writer().write(bytes)? {
                0 => return Err(ErrorKind::WriteZero.into()),
                count => bytes = &bytes[count..],
            }
        }
    }

    /// Sends `bytes` without waiting. If [`PeerStream::write_all`] has to follow, returns how many of
    /// them it must leave out: they are sent, or encrypted, which cannot be done twice.
    pub fn send_now(&self, bytes: &[u8]) -> Result<(), usize> {
        let mut socket = NonBlocking(&self.socket);
        // After an error, the next write finds out whether the connection is broken.
        let (taken, is_sent) = match &self.session {
            None => (socket.write(bytes).unwrap_or(0), true),
            Some((connection, _)) => {
                let mut connection = lock(connection);
                let taken = connection.writer().write(bytes).unwrap_or(0);
                (taken, send(&mut connection, &mut socket).is_ok())
            }
        };
        match is_sent && taken == bytes.len() {
            true => Ok(()),
            false => Err(taken),
        }
    }

    /// Whether an outgoing connection is still open, which a write would not show: the first write to
    /// a closed connection succeeds, and its messages are lost. The other side sends nothing after
    /// its introduction, not even session tickets, so an open connection has nothing to read.
    pub fn is_open(&self) -> bool {
        let mut byte = [MaybeUninit::uninit()];
        let flags = libc::MSG_DONTWAIT | libc::MSG_PEEK;
        let read = SockRef::from(&self.socket).recv_with_flags(&mut byte, flags);
        read.is_err_and(|error| error.kind() == ErrorKind::WouldBlock)
            && self
                .admission()
                .is_none_or(|admission| admission.check_open().is_ok())
    }
}

fn explained(error: rustls::Error) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, explain(&error, Side::Peers))
}

/// Sends all records of a session.
fn send(connection: &mut Connection, socket: &mut impl Write) -> io::Result<()> {
    while connection.wants_write() {
        match connection.write_tls(socket) {
            Ok(0) => return Err(ErrorKind::WriteZero.into()),
            Err(error) if error.kind() != ErrorKind::Interrupted => return Err(error),
            _ => {}
        }
    }
    Ok(())
}

struct Reader<'s>(&'s PeerStream, Option<Instant>);

impl Read for Reader<'_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let mut socket = Timed(&self.0.socket, self.1);
        let Some((connection, admission)) = &self.0.session else {
            return socket.read(into);
        };
        let mut connection = lock(connection);
        loop {
            admission.check_open()?;
            match connection.reader().read(into) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                // Members close without a notice. A cut frame is noticed by its length.
                Err(error) if error.kind() == ErrorKind::UnexpectedEof => return Ok(0),
                read => return read,
            }
            connection.read_tls(&mut socket)?;
            connection.process_new_packets().map_err(explained)?;
        }
    }
}

/// A socket whose reads end at a deadline, if there is one.
struct Timed<'s>(&'s TcpStream, Option<Instant>);

impl Read for Timed<'_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let why = match self.1 {
            Some(_) => "it has not introduced itself in time",
            None => "it has stopped sending",
        };
        let late = || io::Error::new(ErrorKind::TimedOut, why);
        loop {
            if let Some(deadline) = self.1 {
                let left = deadline.checked_duration_since(Instant::now());
                let left = left.filter(|left| !left.is_zero()).ok_or_else(late)?;
                self.0.set_read_timeout(Some(left))?;
            }
            match self.0.read(into) {
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Err(late()),
                read => return read,
            }
        }
    }
}

/// A socket whose writes do not wait.
struct NonBlocking<'s>(&'s TcpStream);

impl Write for NonBlocking<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        SockRef::from(self.0).send_with_flags(bytes, libc::MSG_DONTWAIT | libc::MSG_NOSIGNAL)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
