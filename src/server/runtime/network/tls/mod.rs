//! TLS on the connections of clients. A connection's task runs the `handshake`, whose computations
//! the `acceptor` leaves to other threads, and then encrypts and decrypts in its `session`.

pub mod acceptor;
pub mod handshake;
pub mod session;
