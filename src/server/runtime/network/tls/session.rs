//! Encrypts and decrypts the bytes of a client after its handshake.

use crate::runtime::network::client_socket::ClientSocket;
use crate::runtime::tls::Admission;
use rustls::ServerConnection;
use std::io::{self, ErrorKind, Read, Write};
use std::sync::Arc;
use std::task::{Context, Poll, ready};

/// After this many reads of the socket in a row, other tasks run first. rustls reads 4 to 18 KiB at
/// a time, and a record need not contain any data.
const READS_IN_A_ROW: u32 = 16;

pub struct TlsSession {
    connection: ServerConnection,
    admission: Arc<Admission>,
    /// How many of the caller's bytes are encrypted, but not yet reported as written. They are
    /// reported when the socket has accepted all of their records. So the protocols need no flush,
    /// and their budgets count everything that is unsent.
    encrypted: usize,
    reads: u32,
}

impl TlsSession {
    pub fn new(connection: ServerConnection, admission: Arc<Admission>) -> TlsSession {
        TlsSession {
            connection,
            admission,
            encrypted: 0,
            reads: 0,
        }
    }

    /// Reads into `bytes`; returns how many were read, and 0 at the end of the stream.
    pub fn poll_read(
        &mut self,
        socket: &mut ClientSocket,
        cx: &mut Context<'_>,
        bytes: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        self.admission.check_open()?;
        loop {
            match self.connection.reader().read(bytes) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                // Many clients close without a notice. Every protocol above notices a cut message.
                Err(error) if error.kind() == ErrorKind::UnexpectedEof => {
                    return Poll::Ready(Ok(0));
                }
                read => return Poll::Ready(read),
            }
            let reads = std::mem::take(&mut self.reads);
            if reads == READS_IN_A_ROW {
                cx.waker().wake_by_ref();
                return Poll::Pending;
            }
            ready!(to_poll(self.connection.read_tls(&mut Polled(socket, cx))))?;
            self.reads = reads + 1;
            if let Err(error) = self.connection.process_new_packets() {
                // Sends the alert, if the socket has capacity for it.
                let _ = self.poll_send(socket, cx);
                return Poll::Ready(Err(io::Error::new(ErrorKind::InvalidData, error)));
            }
        }
    }

    /// Writes some of `bytes`; returns their number. After `Pending`, the bytes of the next call
    /// must begin with the same ones.
    pub fn poll_write(
        &mut self,
        socket: &mut ClientSocket,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.admission.check_open()?;
        if self.encrypted == 0 {
            ready!(self.poll_send(socket, cx))?;
            // rustls accepts 64 KiB at most.
            self.encrypted = self.connection.writer().write(bytes)?;
        }
        ready!(self.poll_send(socket, cx))?;
        let written = std::mem::take(&mut self.encrypted);
        debug_assert!(written <= bytes.len(), "unsent bytes were withdrawn");
        Poll::Ready(Ok(written.min(bytes.len())))
    }

    /// Announces that nothing more is sent, if the socket has capacity for that.
    pub fn close_write(&mut self, socket: &mut ClientSocket, cx: &mut Context<'_>) {
        self.connection.send_close_notify();
        let _ = self.poll_send(socket, cx);
    }

    /// Sends all records.
    fn poll_send(
        &mut self,
        socket: &mut ClientSocket,
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<()>> {
        while self.connection.wants_write() {
            if ready!(to_poll(self.connection.write_tls(&mut Polled(socket, cx))))? == 0 {
                return Poll::Ready(Err(ErrorKind::WriteZero.into()));
            }
        }
        Poll::Ready(Ok(()))
    }
}

/// A socket as rustls uses it: `WouldBlock` stands for `Pending`.
struct Polled<'s, 'c, 'w>(&'s mut ClientSocket, &'c mut Context<'w>);

impl Read for Polled<'_, '_, '_> {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        from_poll(self.0.stream.poll_read(self.1, bytes))
    }
}

impl Write for Polled<'_, '_, '_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        from_poll(self.0.poll_write(self.1, bytes))
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn from_poll(polled: Poll<io::Result<usize>>) -> io::Result<usize> {
    match polled {
        Poll::Ready(result) => result,
        Poll::Pending => Err(ErrorKind::WouldBlock.into()),
    }
}

fn to_poll(result: io::Result<usize>) -> Poll<io::Result<usize>> {
    match result {
        Err(error) if error.kind() == ErrorKind::WouldBlock => Poll::Pending,
        result => Poll::Ready(result),
    }
}
