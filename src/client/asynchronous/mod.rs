//! The client for tokio applications: sockets, tasks and timers around the `shared` module.

mod call_table;
mod client;
mod connection;
pub mod dial;
mod lease_keeper;
mod shared_stream;
mod shared_watches;
mod watch;

pub use client::Client;
pub use lease_keeper::{LeaseKeeper, LeaseView};
pub use shared_watches::WatchOutcome;
pub use watch::WatchStream;
