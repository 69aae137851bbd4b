//! Connections to the other members of the cluster.
//!
//! Each member opens one connection to every other one and sends its messages on it; it receives
//! theirs on the connections that they have opened. Each connection has a thread, so that a slow or
//! dead member delays nobody. While this thread has nothing to send, the replica writes short
//! messages to the connection itself, because waking the thread would delay every write. A message
//! that cannot be sent is dropped: consensus sends it again.

mod connection;
mod directories;
mod incoming;
mod outgoing;
mod senders;
mod start;
mod strangers;
mod stream;

pub use directories::Directories;
pub use senders::PeerSenders;
pub use start::{PeerSettings, start};
