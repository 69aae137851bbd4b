//! Connections to a server, over TCP or a Unix socket, with or without TLS. The client library, the
//! tools and the discovery of members all open theirs here.
//!
//! Reading order: an [`Endpoint`] says where to connect, and a [`Connector`] how to encrypt.
//! [`BlockingStream`] and [`AsyncStream`] are the open connections. `grpc` makes calls on them,
//! `tls` checks certificates for both ends, and `dns` finds servers.
//!
//! A write must not raise SIGPIPE, which ends a C application. So every write, also to a Unix socket, is
//! `TcpStream::write`, which passes `MSG_NOSIGNAL`. `writev` cannot pass it.

#![deny(unsafe_code)]

mod asynchronous;
mod blocking;
mod connector;
#[cfg(feature = "grpc")]
pub mod dns;
mod endpoint;
#[cfg(feature = "grpc")]
pub mod grpc;
mod send_queue;
pub mod sync;
#[cfg(feature = "tls")]
pub mod tls;

pub use asynchronous::AsyncStream;
pub use blocking::{BlockingStream, connect_unix};
pub use connector::{Connector, Encryption, Protocol, Session, Socket, TlsRefusal};
pub use endpoint::{Endpoint, Location, split_endpoints, with_default_scheme};
pub use send_queue::SendQueue;
