//! Connections with clients.
//!
//! `listen` opens the sockets, `accept` accepts connections, and `serve` gives each a task of its
//! own, which runs one of the protocols: `native`, `http2` (gRPC) or `http1` (JSON, metrics and
//! health). Below them, `transport` moves the bytes, and `tls` encrypts them. Above them, `connection`
//! and `front_context` connect them with the worker's front.

#![forbid(unsafe_code)]

pub mod accept;
pub mod access;
pub mod client_log;
mod client_socket;
mod connection;
mod connection_tasks;
pub mod front_context;
mod http1;
mod http2;
mod http_io;
pub mod listen;
mod native;
pub mod serve;
pub mod tls;
mod token;
mod transport;
mod wake_timers;
