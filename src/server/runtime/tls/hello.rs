//! Lets a client call the server by any name.
//!
//! Proxies and old clients send `host:port` or `[::1]` as the server's name (SNI). Go accepts any
//! text there; rustls ends the handshake, and has no setting for that. The server ignores the name,
//! so before rustls reads a ClientHello with such a name, the name's extension gets a type that rustls
//! skips. Both ends sign the bytes that the client has sent, so `transcript` changes the type back.
//! All other handshakes pass unchanged.
//!
//! The alternatives are a fork of rustls, or a second TLS library. Changing the type twice restores any
//! input, so two hellos never have the same transcript, and an altered one still fails.

use quoin_state::limits;
use rustls::pki_types::ServerName;
use rustls::{CommonState, Connection, HandshakeKind};
use std::borrow::Cow;
use std::io::{self, Read};
use std::ops::Range;

const RECORD_HEAD_BYTES: usize = 5;
const CHANGE_CIPHER_SPEC: u8 = 20;
const HANDSHAKE: u8 = 22;
const APPLICATION_DATA: u8 = 23;

const MESSAGE_HEAD_BYTES: usize = 4;
const CLIENT_HELLO: u8 = 1;

const SERVER_NAME: [u8; 2] = [0, 0];
const PROTOCOLS: [u8; 2] = [0, 16];
/// From the range for private use.
const HIDDEN_NAME: [u8; 2] = [0xff, 0x53];

/// Returns the place of the vector at `at`, without the `width` bytes of its length.
fn vector(bytes: &[u8], at: usize, width: usize) -> Option<Range<usize>> {
    let length = bytes.get(at..at + width)?.iter();
    let end = at + width + length.fold(0, |sum, byte| sum << 8 | usize::from(*byte));
    (end <= bytes.len()).then_some(at + width..end)
}

/// Returns the extensions of the ClientHello with which `messages` begins, if it does: the offset of
/// each, its type, and its content.
fn extensions(messages: &[u8]) -> impl Iterator<Item = (usize, [u8; 2], &[u8])> {
    let find = || {
        let body = vector(messages, 1, 3).filter(|_| messages[0] == CLIENT_HELLO)?;
        let hello = &messages[..body.end];
        // After the version and the random bytes.
        let session = vector(hello, body.start + 2 + 32, 1)?;
        let suites = vector(hello, session.end, 2)?;
        let compressions = vector(hello, suites.end, 1)?;
        vector(hello, compressions.end, 2)
    };
    let Range { start: mut at, end } = find().unwrap_or_default();
    std::iter::from_fn(move || {
        let content = vector(&messages[..end], at + 2, 2)?;
        let begin = std::mem::replace(&mut at, content.end);
        let kind = [messages[begin], messages[begin + 1]];
        Some((begin, kind, &messages[content]))
    })
}

/// Whether the content of the extension is one host name or address, as rustls requires.
fn is_plain_name(content: &[u8]) -> bool {
    let is_last = |at| vector(content, at, 2).is_some_and(|it| it.end == content.len());
    is_last(0) && is_last(3) && content[2] == 0 && ServerName::try_from(&content[5..]).is_ok()
}

/// Hides an unusual name in the ClientHello with which `messages` begins, or reveals a hidden one.
/// Doing it twice restores any input, so different hellos never have the same transcript.
pub(super) fn toggle_name(messages: &[u8]) -> Cow<'_, [u8]> {
    let mut toggled = Cow::Borrowed(messages);
    for (at, kind, content) in extensions(messages) {
        let other = match kind {
            SERVER_NAME => HIDDEN_NAME,
            HIDDEN_NAME => SERVER_NAME,
            _ => continue,
        };
        if !is_plain_name(content) {
            toggled.to_mut()[at..at + 2].copy_from_slice(&other);
        }
    }
    toggled
}

/// Whether the content of the extension for application protocols lists HTTP/1.1.
fn lists_http1(content: &[u8]) -> bool {
    let first = vector(content, 2, 1);
    std::iter::successors(first, |name| vector(content, name.end, 1))
        .any(|name| &content[name] == b"http/1.1")
}

/// Stands between a client and rustls during a handshake.
#[derive(Default)]
pub struct HelloFilter {
    /// The number of hellos that have passed. The server may ask for a second one.
    hellos: u8,
    /// The records of the hello that is arriving, of which `scanned` bytes have been looked at.
    held: Vec<u8>,
    scanned: usize,
    /// The hello so far, and the places of its pieces in `held`.
    hello: Vec<u8>,
    pieces: Vec<Range<usize>>,
    /// What [`HelloFilter::read_tls`] has yet to give to rustls.
    passed: Vec<u8>,
    offers_http1: bool,
}

impl HelloFilter {
    /// Whether the client has offered HTTP/1.1, whatever was chosen.
    pub fn offers_http1(&self) -> bool {
        self.offers_http1
    }

    fn expects_hello(&self, state: &CommonState) -> bool {
        let is_retry = state.handshake_kind() == Some(HandshakeKind::FullWithHelloRetryRequest);
        self.hellos <= u8::from(is_retry)
    }

    /// Takes bytes of the client, and returns those that rustls may read now.
    pub fn pass(&mut self, state: &CommonState, input: &[u8]) -> Vec<u8> {
        self.held.extend_from_slice(input);
        if self.expects_hello(state) {
            if self.scan() && self.held.len() < limits::HANDSHAKE_BYTES_MAX {
                return Vec::new();
            }
            self.rewrite();
        }
        std::mem::take(&mut self.held)
    }

    /// Like [`Connection::read_tls`], for a source that blocks.
    pub fn read_tls(
        &mut self,
        connection: &mut Connection,
        source: &mut impl Read,
    ) -> io::Result<usize> {
        while self.passed.is_empty() {
            if matches!(connection, Connection::Client(_)) || !self.expects_hello(connection) {
                return connection.read_tls(source);
            }
            let mut input = [0; 4 * limits::KIB];
            match source.read(&mut input)? {
                0 => return Ok(0),
                count => self.passed = self.pass(connection, &input[..count]),
            }
        }
        let count = connection.read_tls(&mut &self.passed[..])?;
        self.passed.drain(..count);
        Ok(count)
    }

    /// Collects the pieces of the hello; returns whether more have to arrive. What cannot be a hello
    /// is left to rustls to refuse.
    fn scan(&mut self) -> bool {
        while let Some(&kind) = self.held.get(self.scanned) {
            // These may precede a second hello.
            let is_skipped =
                self.hellos > 0 && matches!(kind, CHANGE_CIPHER_SPEC | APPLICATION_DATA);
            // All versions of TLS begin with 3.
            let is_tls = self.held.get(self.scanned + 1).is_none_or(|it| *it == 3);
            if !is_tls || kind != HANDSHAKE && !is_skipped {
                return false;
            }
            let Some(piece) = vector(&self.held, self.scanned + RECORD_HEAD_BYTES - 2, 2) else {
                return true;
            };
            self.scanned = piece.end;
            if kind == HANDSHAKE {
                self.hello.extend_from_slice(&self.held[piece.clone()]);
                self.pieces.push(piece);
                let is_whole = vector(&self.hello, 1, MESSAGE_HEAD_BYTES - 1).is_some();
                if is_whole || self.hello.first() != Some(&CLIENT_HELLO) {
                    return false;
                }
            }
        }
        true
    }

    /// Writes the hello back to its records, with an unusual name hidden.
    fn rewrite(&mut self) {
        let hello = std::mem::take(&mut self.hello);
        self.offers_http1 =
            extensions(&hello).any(|(_, kind, content)| kind == PROTOCOLS && lists_http1(content));
        let mut rest = &*toggle_name(&hello);
        for place in std::mem::take(&mut self.pieces) {
            let piece;
            (piece, rest) = rest.split_at(place.len());
            self.held[place].copy_from_slice(piece);
        }
        (self.hellos, self.scanned) = (self.hellos + 1, 0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::collection::vec;
    use proptest::prelude::*;

    fn with_length(width: usize, content: &[u8]) -> Vec<u8> {
        [
            &content.len().to_be_bytes()[size_of::<usize>() - width..],
            content,
        ]
        .concat()
    }

    fn hello(kind: [u8; 2], name: &[u8]) -> Vec<u8> {
        let list = with_length(2, &[&[0][..], &with_length(2, name)].concat());
        let extensions = with_length(2, &[&kind[..], &with_length(2, &list)].concat());
        let body = [&[3; 34][..], &[0, 0, 2, 0x13, 1, 1, 0], &extensions].concat();
        [vec![CLIENT_HELLO], with_length(3, &body)].concat()
    }

    fn records(message: &[u8], size: usize) -> Vec<u8> {
        let record = |piece| [vec![HANDSHAKE, 3, 1], with_length(2, piece)].concat();
        message.chunks(size).flat_map(record).collect()
    }

    #[test]
    fn only_an_unusual_name_is_hidden_wherever_the_records_and_reads_end() {
        for (name, kind) in [("a:1", HIDDEN_NAME), ("a", SERVER_NAME)] {
            let sent = hello(SERVER_NAME, name.as_bytes());
            for size in 1..=sent.len() {
                let mut filter = HelloFilter::default();
                let bytes = records(&sent, size);
                for (at, byte) in bytes.iter().enumerate() {
                    filter.held.push(*byte);
                    assert_eq!(filter.scan(), at + 1 < bytes.len());
                }
                filter.rewrite();
                assert_eq!(filter.held, records(&hello(kind, name.as_bytes()), size));
            }
        }
    }

    proptest! {
        #[test]
        fn toggling_twice_restores_any_bytes(
            is_hidden: bool,
            damage in vec((0..60_usize, prop_oneof![0..8_u8, any::<u8>()]), 0..3),
            length in 40..80_usize,
        ) {
            let mut bytes = hello(if is_hidden { HIDDEN_NAME } else { SERVER_NAME }, b"host:2379");
            damage.into_iter().for_each(|(at, byte)| bytes[at] = byte);
            bytes.truncate(length);
            let once = toggle_name(&bytes).into_owned();
            prop_assert_eq!(toggle_name(&once).into_owned(), bytes);
        }
    }
}
