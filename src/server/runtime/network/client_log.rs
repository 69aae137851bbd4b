//! Log lines about clients.

use quoin_front::{ConnectionId, Notice};
use quoin_protocol::wire::{self, Malformed, SniffedProtocol};
use std::fmt;
use std::net::SocketAddr;

/// A client, as the log names it.
pub enum ClientAddress {
    Tcp(SocketAddr),
    Unix,
    /// Its connection has closed, and its address is no longer known.
    Gone,
}

impl ClientAddress {
    /// Returns the client of an open connection, which has no address on a Unix socket.
    pub fn of(peer: Option<SocketAddr>) -> ClientAddress {
        peer.map_or(ClientAddress::Unix, ClientAddress::Tcp)
    }

    pub fn tcp(&self) -> Option<SocketAddr> {
        match self {
            ClientAddress::Tcp(address) => Some(*address),
            ClientAddress::Unix | ClientAddress::Gone => None,
        }
    }
}

impl fmt::Display for ClientAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ClientAddress::Tcp(address) => write!(f, "the client at {address}"),
            ClientAddress::Unix => f.write_str("a client on a Unix socket"),
            ClientAddress::Gone => f.write_str("a client that has gone"),
        }
    }
}

/// Logs an event of a front; `client` returns the client of a connection.
pub fn log_notice(notice: &Notice, client: impl Fn(ConnectionId) -> ClientAddress) {
    match notice {
        Notice::UnsupportedProtocol(id, SniffedProtocol::Tls) => crate::log_warn!(
            "{} was refused: it uses TLS, and this address does not; connect to http://, or make the \
             server listen on https://",
            client(*id)
        ),
        Notice::UnsupportedProtocol(id, _) => crate::log_warn!(
            "{} was refused: it uses neither gRPC, HTTP nor quoin's own protocol; check which \
             service it is meant to reach",
            client(*id)
        ),
        Notice::Malformed(id, Malformed::UnknownVersion(version)) => crate::log_warn!(
            "{} was refused: it uses version {version} of quoin's protocol, and this server uses \
             version {}; update the older of the two",
            client(*id),
            wire::VERSION
        ),
        Notice::Malformed(id, what) => crate::log_warn!(
            "{} was disconnected: it violated quoin's protocol: {what}; check its client library",
            client(*id)
        ),
        Notice::Disconnected(id, why) => {
            crate::log_info!("{} was disconnected: {why}", client(*id));
        }
        Notice::Corrupt(what) => crate::log_error!(
            "a read found damaged data: {what}; check the data directory with 'quoinctl data \
             check' (quoin explain 'The data is damaged')"
        ),
    }
}
