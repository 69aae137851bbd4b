//! A connection to Redis for a task that needs the content of the replies.

use std::io;
use std::net::SocketAddr;

use quoin_transport::{AsyncStream, Protocol};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::dialer::Dialer;
use crate::driver::redis::{command, response};
use crate::driver::tasks::connection_lost;
use crate::record::Failure;

/// The least space for one read.
const READ_BYTES: usize = 16 << 10;

/// The string or the digits of a reply; `None` for null.
pub type Reply = Option<Vec<u8>>;

/// A connection. After an error, it must not be used again.
pub struct RedisConnection {
    stream: AsyncStream,
    /// The commands that wait to be sent, and their number.
    out: Vec<u8>,
    queued: usize,
    input: Vec<u8>,
}

impl RedisConnection {
    pub async fn open(dialer: &Dialer, server: SocketAddr) -> Result<RedisConnection, Failure> {
        let stream = dialer.open_async(Protocol::Native, server).await;
        Ok(RedisConnection {
            stream: stream.map_err(|error| format!("cannot reach Redis at {server}: {error}"))?,
            out: Vec::new(),
            queued: 0,
            input: Vec::new(),
        })
    }

    /// Adds a command to the next pipeline.
    pub fn queue(&mut self, words: &[&[u8]]) {
        command(words, &mut self.out);
        self.queued += 1;
    }

    /// Sends the queued commands at once, and returns their replies.
    pub async fn send(&mut self) -> Result<Vec<Reply>, Failure> {
        self.stream
            .write_all(&self.out)
            .await
            .map_err(connection_lost)?;
        self.stream.flush().await.map_err(connection_lost)?;
        self.out.clear();
        let count = std::mem::take(&mut self.queued);
        let (mut replies, mut at) = (Vec::with_capacity(count), 0);
        while replies.len() < count {
            if let Some((length, reply)) = decode(&self.input[at..])? {
                at += length;
                replies.push(reply);
                continue;
            }
            self.input.reserve(READ_BYTES);
            let read = self.stream.read_buf(&mut self.input).await;
            if read.map_err(connection_lost)? == 0 {
                return Err(connection_lost(io::ErrorKind::UnexpectedEof.into()));
            }
        }
        self.input.drain(..at);
        Ok(replies)
    }

    /// Sends a single command, and returns its reply.
    pub async fn call(&mut self, words: &[&[u8]]) -> Result<Reply, Failure> {
        self.queue(words);
        Ok(self.send().await?.pop().flatten())
    }
}

/// Returns the reply at the beginning of `input` with its length; `None` if it is incomplete.
fn decode(input: &[u8]) -> Result<Option<(usize, Reply)>, Failure> {
    // A blocking command reports its timeout with the second form.
    for null in [b"$-1\r\n", b"*-1\r\n"] {
        if input.starts_with(null) {
            return Ok(Some((null.len(), None)));
        }
    }
    let Some((length, outcome)) = response(input)? else {
        return Ok(None);
    };
    outcome?;
    // A string follows the line with its length.
    let before = match input[0] {
        b'$' => input.iter().take_while(|byte| **byte != b'\n').count(),
        _ => 0,
    };
    Ok(Some((length, Some(input[before + 1..length - 2].to_vec()))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_is_an_array_of_strings() {
        let mut out = Vec::new();
        command(&[b"LLEN", b"q"], &mut out);
        assert_eq!(out, b"*2\r\n$4\r\nLLEN\r\n$1\r\nq\r\n");
    }

    #[test]
    fn a_reply_has_its_content_once_it_is_complete() {
        for (text, content) in [
            (":12\r\n", Some("12")),
            ("$4\r\na\r\nb\r\n", Some("a\r\nb")),
            ("$0\r\n\r\n", Some("")),
            ("$-1\r\n", None),
            ("*-1\r\n", None),
        ] {
            let (bytes, reply) = (text.as_bytes(), content.map(|it| it.as_bytes().to_vec()));
            assert_eq!(decode(bytes), Ok(Some((bytes.len(), reply))));
            for cut in 0..bytes.len() {
                assert_eq!(decode(&bytes[..cut]), Ok(None), "{text}");
            }
        }
        assert_eq!(decode(b"-OOM no memory\r\n"), Err("Redis: OOM".into()));
    }
}
