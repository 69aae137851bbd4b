//! The client for threaded applications: sockets and threads around the `shared` module.

mod client;
mod connection;
mod dial;
mod lease_keeper;
mod watch;

pub use client::{BlockingClient, PendingRequest};
pub use lease_keeper::BlockingLeaseKeeper;
pub use watch::BlockingWatchStream;
