//! A native connection on which a test chooses the tickets and the nonces.

use crate::native::{KIND_AT, hex, read_message};
use crate::server::{Server, open_tcp};
use quoin::api::{Error, Request};
use quoin::wire::{self, Features, Kind, OwnWrites, Ticket};
use std::io::Write as _;
use std::net::TcpStream;

/// A connection that has negotiated its features.
pub struct Connection(TcpStream);

impl Connection {
    pub fn open(server: &Server, features: Features) -> Connection {
        let mut connection = Connection(open_tcp(server.address));
        connection.send(|out| {
            out.extend(wire::client_preamble());
            wire::encode_negotiate(features, 1, out);
        });
        read_message(&connection.0, &mut Some(wire::SERVER_PREAMBLE_BYTES)).expect("a preamble");
        connection.receive();
        connection
    }

    fn send(&mut self, encode: impl FnOnce(&mut Vec<u8>)) {
        let mut bytes = Vec::new();
        encode(&mut bytes);
        self.0.write_all(&bytes).expect("it is read");
    }

    /// Returns the next frame.
    pub fn receive(&mut self) -> Vec<u8> {
        read_message(&self.0, &mut None).expect("a reply")
    }

    /// Sends the short form of a session request.
    pub fn request_session(&mut self, session: u64, number: u64) {
        self.send(|out| wire::encode_session(session, Ticket::new(number, number), out));
    }

    /// Sends the long form of a session request.
    pub fn request_own_session(&mut self, session: u64, own: &OwnWrites, number: u64) {
        self.send(|out| wire::encode_long_session(session, own, Ticket::new(number, number), out));
    }

    /// Sets the nonce of the following writes.
    pub fn set_nonce(&mut self, nonce: u64) {
        self.send(|out| wire::encode_nonce(nonce, out));
    }

    /// Closes the session, and does not wait for a reply.
    pub fn close_session(&mut self, number: u64) {
        self.send(|out| wire::encode_session_close(Ticket::new(number, number), out));
    }

    /// Sends a write, and returns its reply.
    pub fn write(&mut self, ticket: Ticket, request: &Request<'_>) -> Vec<u8> {
        self.send(|out| wire::encode_request(request, ticket.id(), out).expect("it is encoded"));
        self.receive()
    }

    /// Fails unless the session refuses a write as being out of order.
    pub fn assert_refuses(&mut self, ticket: Ticket, request: &Request<'_>) {
        let reply = self.write(ticket, request);
        let is_refused = reply[KIND_AT] == Kind::ErrorReply.number()
            && reply.ends_with(&Error::LeaderChanged.code().to_le_bytes());
        assert!(is_refused, "{request:?}: {}", hex(&reply));
    }
}

/// Returns the session that a session reply names.
pub fn session_of(reply: &[u8]) -> u64 {
    let (_, session) = wire::decode_session_reply(reply).expect("a session");
    session
}

/// Returns the reply to a write as text, without its checksum and its term, which a restart raises.
pub fn without_term(reply: &[u8]) -> String {
    let result_bytes = match Kind::from_u8(reply[KIND_AT]) {
        Some(Kind::PutReply) => 8,
        Some(Kind::LeaseGrantReply) => 16,
        Some(Kind::ErrorReply) => 10,
        other => panic!("{other:?} is no reply to these writes"),
    };
    let (before, result) = reply.split_at(reply.len() - result_bytes);
    format!("{} {}", hex(&before[4..before.len() - 8]), hex(result))
}
