//! The bytes of a connection between members, with or without TLS: on a thread, which blocks, and on
//! the replica's worker, which never does.

use crate::config::Side;
use crate::runtime::async_io::socket::{AcceptedStream, AsyncStream};
use crate::runtime::tls::{Admission, Alpn, HelloFilter, TlsContext, explain};
use quoin_state::limits;
use quoin_transport::sync::lock;
use rustls::Connection;
use socket2::SockRef;
use std::future::poll_fn;
use std::io::{self, BufRead, ErrorKind, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::os::fd::{AsFd as _, OwnedFd};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

/// The bytes that a worker reads, or encrypts, at a time.
const PIECE_BYTES: usize = 64 * limits::KIB;

/// A connection between members. One thread uses it at a time.
pub struct PeerStream {
    socket: TcpStream,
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

    /// Lets a write fail if it makes no progress for `limit`.
    pub fn limit_sending(&self, limit: Duration) -> io::Result<()> {
        self.socket.set_write_timeout(Some(limit))
    }

    /// Lets a read fail after `limit` without a byte.
    pub fn limit_receiving(&self, limit: Duration) -> io::Result<()> {
        self.socket.set_read_timeout(Some(limit))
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

    /// Sends all of `bytes`.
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

    /// Gives the connection to the executor of this thread.
    pub fn bind(self) -> io::Result<WorkerStream> {
        let cipher = self.session.map(|(connection, admission)| Cipher {
            connection: connection
                .into_inner()
                .unwrap_or_else(PoisonError::into_inner),
            admission,
            decrypted: Vec::new(),
            records: Vec::new(),
            sent: 0,
            encrypted: 0,
        });
        Ok(WorkerStream {
            socket: AcceptedStream::from(OwnedFd::from(self.socket)).bind()?,
            duplicate: None,
            session: Some(Box::new(Session { cipher })),
            received: Vec::new(),
        })
    }
}

/// A connection that belongs to a worker.
pub struct WorkerStream {
    socket: AsyncStream,
    /// The same socket, for other threads, which may still use it when the worker has closed its own.
    duplicate: Option<Arc<OwnedFd>>,
    /// `None` while the stream is lent.
    session: Option<Box<Session>>,
    /// The buffer for reads from the socket.
    received: Vec<u8>,
}

/// A [`WorkerStream`] while another thread writes to it.
pub struct LentStream {
    socket: Arc<OwnedFd>,
    session: Box<Session>,
}

const NOT_LENT: &str = "a stream is not used while it is lent";

/// What a write needs besides the socket.
struct Session {
    cipher: Option<Cipher>,
}

/// The TLS session of a worker's connection. It works on buffers, so that one system call moves many
/// records.
struct Cipher {
    connection: Connection,
    admission: Arc<Admission>,
    /// The result of the last read.
    decrypted: Vec<u8>,
    /// The records for the socket.
    records: Vec<u8>,
    /// How many bytes of the records the socket has accepted.
    sent: usize,
    /// How many of the caller's bytes the records contain.
    encrypted: usize,
}

impl WorkerStream {
    /// Makes the kernel drop the unsent bytes when the connection is closed. It would otherwise try to
    /// deliver them for minutes.
    pub fn discard_unsent(&self) -> io::Result<()> {
        SockRef::from(&self.socket).set_linger(Some(Duration::ZERO))
    }

    /// Returns the next bytes, which may be none. The end of the stream is an error.
    pub fn poll_read(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<&[u8]>> {
        let session = self.session.as_mut().expect(NOT_LENT);
        if let Some(cipher) = &session.cipher {
            cipher.admission.watch(cx)?;
        }
        let received = if self.received.is_empty() {
            // This is the first read. The thread that read the introduction may have left further
            // bytes in the TLS session. They are returned without a wait for the socket, on which
            // nothing more may arrive.
            self.received = vec![0; PIECE_BYTES];
            &[]
        } else {
            match ready!(self.socket.poll_read(cx, &mut self.received))? {
                0 => return Poll::Ready(Err(closed())),
                count => &self.received[..count],
            }
        };
        Poll::Ready(match &mut session.cipher {
            Some(cipher) => cipher.decrypt(received),
            None => Ok(received),
        })
    }

    /// Writes some of `bytes`; returns their number. After `Pending`, the bytes of the next call must
    /// begin with the same ones.
    pub fn poll_write(&mut self, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let session = self.session.as_mut().expect(NOT_LENT);
        session.write(bytes, |bytes| self.socket.poll_write(cx, bytes))
    }

    /// Lends the stream to another thread. No write may be pending, and the stream must not be read or written
    /// before [`WorkerStream::take_back`].
    pub fn lend(&mut self) -> io::Result<LentStream> {
        let socket = match &self.duplicate {
            Some(socket) => socket,
            None => self
                .duplicate
                .insert(Arc::new(self.socket.as_fd().try_clone_to_owned()?)),
        };
        Ok(LentStream {
            socket: Arc::clone(socket),
            session: self.session.take().expect(NOT_LENT),
        })
    }

    /// Ends a loan.
    pub fn take_back(&mut self, lent: LentStream) {
        self.session = Some(lent.session);
    }

    /// Writes all of `bytes`.
    pub async fn write_all(&mut self, mut bytes: &[u8]) -> io::Result<()> {
        while !bytes.is_empty() {
            let count = poll_fn(|cx| self.poll_write(cx, bytes)).await?;
            bytes = &bytes[count..];
        }
        Ok(())
    }
}

impl LentStream {
    /// Like [`WorkerStream::poll_write`], but wakes no task. After `Pending`, the worker has to continue.
    pub fn try_write(&mut self, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let socket = SockRef::from(&self.socket);
        let flags = libc::MSG_DONTWAIT | libc::MSG_NOSIGNAL;
        self.session
            .write(bytes, |bytes| match socket.send_with_flags(bytes, flags) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => Poll::Pending,
                sent => Poll::Ready(sent),
            })
    }
}

impl Session {
    /// See [`WorkerStream::poll_write`].
    fn write(
        &mut self,
        bytes: &[u8],
        mut write_socket: impl FnMut(&[u8]) -> Poll<io::Result<usize>>,
    ) -> Poll<io::Result<usize>> {
        let Some(cipher) = &mut self.cipher else {
            return write_socket(bytes);
        };
        if cipher.encrypted == 0 {
            cipher.encrypt(&bytes[..bytes.len().min(PIECE_BYTES)])?;
        }
        while cipher.sent < cipher.records.len() {
            cipher.sent += ready!(write_socket(&cipher.records[cipher.sent..]))?;
        }
        Poll::Ready(Ok(std::mem::take(&mut cipher.encrypted)))
    }
}

impl Cipher {
    /// Replaces the records by those with some of `bytes`.
    fn encrypt(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.admission.check_open()?;
        self.records.clear();
        self.sent = 0;
        self.encrypted = self.connection.writer().write(bytes)?;
        send(&mut self.connection, &mut self.records)
    }

    /// Returns the bytes of all records that are complete with `received`.
    fn decrypt(&mut self, mut received: &[u8]) -> io::Result<&[u8]> {
        self.decrypted.clear();
        loop {
            let mut reader = self.connection.reader();
            while let Ok(decrypted @ [_, ..]) = reader.fill_buf() {
                self.decrypted.extend_from_slice(decrypted);
                let count = decrypted.len();
                reader.consume(count);
            }
            if received.is_empty() {
                return Ok(&self.decrypted);
            }
            // rustls accepts no more bytes after the other side's `close_notify`. Without this
            // check, the loop would never end.
            if self.connection.read_tls(&mut received)? == 0 {
                return Err(closed());
            }
            self.connection.process_new_packets().map_err(explained)?;
        }
    }
}

fn closed() -> io::Error {
    io::Error::new(ErrorKind::UnexpectedEof, "that member has closed it")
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
                // Members close their connections without TLS's `close_notify`, so this is a normal
                // end. Truncation is still detected, because each frame states its length.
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
