//! The pure state machines of a server, and the messages that they exchange.
//!
//! `Front` serves clients. `Replica` puts writes into one order and applies them. Both are
//! `step(input) -> outputs`: time, random numbers and I/O are passed in as values. `LogDriver`
//! makes entries durable; like the others, it is driven by its caller, turn by turn.

#![forbid(unsafe_code)]

pub mod cluster;
pub mod consensus;
pub mod fatal;
pub mod front;
pub mod jobs;
pub mod lease;
pub mod log_driver;
pub mod login;
pub mod messages;
pub mod peer;
mod read_barriers;
pub mod replica;
mod state_hash;
pub mod watch;
