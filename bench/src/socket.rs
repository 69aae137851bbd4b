//! A non-blocking socket with buffers for both directions.

use std::io::{self, Read, Write};

use quoin_transport::BlockingStream;

/// A socket, with the bytes that it has not accepted yet, and those that wait to be processed.
#[derive(Debug)]
pub struct BufferedSocket {
    pub stream: BlockingStream,
    /// The bytes to send, of which the first `sent` have been sent.
    pub out: Vec<u8>,
    sent: usize,
    /// The received bytes are `input[..filled]`.
    input: Vec<u8>,
    filled: usize,
}

impl BufferedSocket {
    /// Creates the buffers of a socket. The one for received bytes begins with `input_bytes` bytes,
    /// and grows if a message does not fit.
    pub fn new(stream: BlockingStream, input_bytes: usize) -> BufferedSocket {
        BufferedSocket {
            stream,
            out: Vec::new(),
            sent: 0,
            input: vec![0; input_bytes],
            filled: 0,
        }
    }

    /// Writes the waiting bytes. Bytes that the socket does not accept wait until it is writable
    /// again.
    pub fn flush(&mut self) -> io::Result<()> {
        while self.sent < self.out.len() {
            match (&self.stream).write(&self.out[self.sent..]) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(more) => self.sent += more,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(()),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        self.out.clear();
        self.sent = 0;
        match (&self.stream).flush() {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(()),
            flushed => flushed,
        }
    }

    /// Reads once, and waits if the socket is blocking; returns the number of new bytes, which is 0
    /// if the other side has closed the connection.
    pub fn read(&mut self) -> io::Result<usize> {
        if self.filled == self.input.len() {
            self.input.resize(self.filled * 2, 0);
        }
        let more = (&self.stream).read(&mut self.input[self.filled..])?;
        self.filled += more;
        Ok(more)
    }

    /// Reads the bytes that have arrived, as far as they fit; returns whether there may be more. If
    /// the other side has closed the connection, the error is [`io::ErrorKind::UnexpectedEof`].
    pub fn read_available(&mut self) -> io::Result<bool> {
        loop {
            match self.read() {
                Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
                // With TLS, a read returns only one record.
                Ok(_) if self.stream.is_encrypted() => return Ok(true),
                // A short read means that the socket is empty; an event reports the next bytes.
                Ok(_) => return Ok(self.filled == self.input.len()),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(false),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
    }

    /// Returns the received bytes that wait to be processed.
    pub fn received(&self) -> &[u8] {
        &self.input[..self.filled]
    }

    /// Removes the first `length` received bytes, which have been processed.
    pub fn consume(&mut self, length: usize) {
        self.input.copy_within(length..self.filled, 0);
        self.filled -= length;
    }
}
