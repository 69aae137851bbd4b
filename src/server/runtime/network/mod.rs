//! Connections with clients.
//!
//! `listen` opens the sockets, `accept` accepts connections, and `serve` gives each a task of its
//! own, which moves bytes to the front for `native` and `http2`, or runs `http1`. Below them, `transport` moves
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
pub mod hosts;
mod http1;
mod http2;
pub mod listen;
mod native;
mod routes;
pub mod serve;
pub mod timed_call;
pub mod tls;
mod transport;
mod wake_timers;
