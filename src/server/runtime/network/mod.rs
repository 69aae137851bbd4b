//! Connections with clients.
//!
//! `listen` opens the sockets, `accept` accepts connections, and `serve` gives each a task of its
//! own, which runs one of the protocols: `native`, `http2` or `http1`. Below them, `transport` moves
//! the bytes, and `tls` encrypts them. Above them, `routes` answers the HTTP requests that are not gRPC
//! (JSON, metrics and health), and `connection` and `front_context` connect all with the worker's front.

pub mod accept;
pub mod access;
pub mod balancer;
pub mod client_log;
mod client_socket;
mod connection;
mod connection_tasks;
pub mod front_context;
pub mod history_choice;
mod http1;
mod http2;
mod http_io;
pub mod listen;
mod native;
mod routes;
pub mod serve;
pub mod timed_call;
pub mod tls;
mod token;
mod transport;
mod wake_timers;
