//! The TLS of one connection of a client.
//!
//! rustls' own streams hold the session while they wait for the socket, so a thread that reads would
//! keep all others from writing. Here each direction has a buffer with a lock of its own, and the
//! session is locked only to compute.

use std::io::{self, ErrorKind, Read as _, Write as _};
use std::ops::Range;
use std::sync::{Arc, Mutex};

use rustls::ClientConnection;

use super::explain::Names;
use crate::sync::lock;
use crate::{Session, Socket};

/// The most bytes in one read from the socket: two records.
const READ_BYTES: usize = 34 << 10;

#[derive(Debug)]
pub struct ClientSession {
    /// Taken last, and never held during a call of the socket.
    connection: Mutex<ClientConnection>,
    input: Mutex<Input>,
    /// Records that the socket has not taken yet.
    output: Mutex<Vec<u8>>,
    names: Arc<Names>,
}

#[derive(Debug)]
struct Input {
    buffer: Vec<u8>,
    /// The received bytes that the session has not taken yet.
    unread: Range<usize>,
}

impl ClientSession {
    pub fn new(connection: ClientConnection, names: &Arc<Names>) -> ClientSession {
        ClientSession {
            connection: Mutex::new(connection),
            input: Mutex::new(Input {
                buffer: vec![0; READ_BYTES],
                unread: 0..0,
            }),
            output: Mutex::default(),
            names: Arc::clone(names),
        }
    }

    /// Passes some received bytes to the session, and reads from the socket if there are none.
    /// Returns false if the server has closed the connection.
    fn receive(&self, input: &mut Input, socket: &mut dyn Socket) -> io::Result<bool> {
        if input.unread.is_empty() {
            input.unread = 0..socket.read(&mut input.buffer)?;
        }
        let mut connection = lock(&self.connection);
        let taken = connection.read_tls(&mut &input.buffer[input.unread.clone()])?;
        input.unread.start += taken;
        match connection.process_new_packets() {
            Ok(_) => Ok(taken > 0),
            Err(error) => Err(self.names.explain(&error, connection.is_handshaking())),
        }
    }

    /// Encrypts as many of the bytes as the session accepts, and returns their number.
    fn encrypt(&self, bytes: &[u8], output: &mut Vec<u8>) -> io::Result<usize> {
        let mut connection = lock(&self.connection);
        let taken = connection.writer().write(bytes)?;
        while connection.wants_write() {
            connection.write_tls(output)?;
        }
        Ok(taken)
    }

    /// Sends the records that the session has produced by itself.
    fn send_records(&self, socket: &mut dyn Socket) -> io::Result<()> {
        let output = &mut *lock(&self.output);
        self.encrypt(&[], output)?;
        send(output, socket)
    }
}

impl Session for ClientSession {
    fn handshake(&self, socket: &mut dyn Socket) -> io::Result<()> {
        let input = &mut *lock(&self.input);
        loop {
            self.send_records(socket)?;
            if !lock(&self.connection).is_handshaking() {
                return Ok(());
            }
            match self.receive(input, socket) {
                Ok(true) => {}
                Err(error) if error.kind() != ErrorKind::ConnectionReset => {
                    // The alert lets the server log the reason. If it is lost, the caller still
                    // learns it.
                    let _ = self.send_records(socket);
                    return Err(error);
                }
                _ => {
                    let why = "the server has closed the connection during the TLS handshake; \
                               check that it listens with https://";
                    return Err(io::Error::new(ErrorKind::UnexpectedEof, why));
                }
            }
        }
    }

    fn read(&self, socket: &mut dyn Socket, into: &mut [u8]) -> io::Result<usize> {
        let input = &mut *lock(&self.input);
        loop {
            match lock(&self.connection).reader().read(into) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                read => return read,
            }
            // Each protocol notices by itself if a message is cut off.
            if !self.receive(input, socket)? {
                return Ok(0);
            }
        }
    }

    fn write(&self, socket: &mut dyn Socket, bytes: &[u8]) -> io::Result<usize> {
        let output = &mut *lock(&self.output);
        send(output, socket)?;
        let taken = self.encrypt(bytes, output)?;
        match send(output, socket) {
            // The bytes cannot be encrypted twice, so they count as written.
            Err(error) if error.kind() != ErrorKind::WouldBlock => Err(error),
            _ => Ok(taken),
        }
    }

    fn flush(&self, socket: &mut dyn Socket) -> io::Result<()> {
        send(&mut lock(&self.output), socket)
    }

    fn has_unsent(&self) -> bool {
        !lock(&self.output).is_empty()
    }
}

fn send(output: &mut Vec<u8>, socket: &mut dyn Socket) -> io::Result<()> {
    while !output.is_empty() {
        match socket.write(output) {
            Ok(0) => return Err(ErrorKind::WriteZero.into()),
            Ok(count) => drop(output.drain(..count)),
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}
