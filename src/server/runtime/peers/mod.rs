//! Connections to the other members of the cluster.
//!
//! Each member opens two connections to every other one and sends its messages on them; it receives
//! theirs on the connections that they have opened. Threads open the connections, because names,
//! handshakes and introductions may block. The replica's worker then carries the messages, so that a
//! message wakes no other thread. A message that cannot be sent is dropped: consensus sends it again.
//!
//! Reading order: `follow` keeps the `links` in step with the members in the store. The `dialler` of a
//! `link` opens a connection (`connector`, `introduction`), and `incoming` accepts one. Both hand it to the
//! worker's `sockets`, where `outgoing`, its `sender` and `receive` carry the messages and check that they
//! arrive. `fetch` receives a snapshot, `transfer` sends one, and `join` is the first step of a new member.
//! `reporter` exchanges the reports for the overview, in which the `link_monitor` finds lasting faults.
//! Servers that manage themselves send `questions` about each other's data; the `responder` and `own_store`
//! have what this one `answers`.

mod addresses;
mod answers;
mod bulk_write;
mod connection;
mod connector;
mod dialler;
mod directories;
mod failure;
mod fetch;
mod follow;
mod incoming;
mod introduction;
mod join;
mod link;
mod link_monitor;
mod links;
mod local;
mod message_queue;
mod names;
mod outgoing;
mod own_report;
mod own_store;
mod pages;
mod partial_frame;
mod process;
mod progress;
mod questions;
mod receive;
mod recent_peers;
mod reporter;
mod responder;
mod sender;
mod sockets;
mod start;
mod stream;
mod time_limits;
mod transfer;
mod unverified;

pub use addresses::have_same_address;
pub use directories::Directories;
pub use fetch::MissingStore;
pub use follow::has_users;
pub use join::find_own_member;
pub use links::Links;
pub use local::LocalMember;
pub use own_store::OwnStore;
pub use process::Process;
pub use progress::ProgressSignal;
pub use questions::StatusClient;
pub use recent_peers::RECENT_PEERS_VARIABLE;
pub use sockets::PeerSockets;
pub use start::{PeerParts, PeerSettings, start};
pub use time_limits::TimeLimits;
