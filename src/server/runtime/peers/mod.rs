//! Connections to the other members of the cluster.
//!
//! Each member opens two connections to every other one and sends its messages on them; it receives
//! theirs on the connections that they have opened. Each connection has a thread, so that a slow or
//! dead member delays nobody. While this thread has nothing to send, the replica writes short
//! messages to the connection itself, because waking the thread would delay every write. A message
//! that cannot be sent is dropped: consensus sends it again.
//!
//! Reading order: `follow` keeps the `links` in step with the members in the store. `connection`
//! opens a connection, and `incoming` accepts one; `outgoing` and `receive` carry the messages.
//! `fetch` receives a snapshot, `transfer` sends one, and `join` is the first step of a new member.
//! `reporter` exchanges the reports for the overview.

mod addresses;
mod connection;
mod directories;
mod failure;
mod fetch;
mod follow;
mod incoming;
mod join;
mod links;
mod local;
mod outgoing;
mod own_report;
mod pages;
mod process;
mod receive;
mod reporter;
mod senders;
mod start;
mod strangers;
mod stream;
mod transfer;

pub use addresses::have_same_address;
pub use directories::Directories;
pub use fetch::MissingStore;
pub use follow::has_users;
pub use join::find_own_member;
pub use local::LocalMember;
pub use process::Process;
pub use senders::PeerSenders;
pub use start::{PeerSettings, start};
