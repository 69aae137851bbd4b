//! The pure state machines of a server, and the messages that they exchange.
//!
//! `Front` serves clients. `Replica` puts writes into one order and applies them. Both are
//! `step(input) -> outputs`: time, random numbers and I/O are passed in as values. `LogDriver`
//! makes entries durable; like the others, it is driven by its caller, turn by turn.

pub mod fatal;

pub mod messages;

pub mod front;

pub mod replica;

pub mod log_driver;

pub mod loading;

pub mod peer;

pub mod cluster;

mod state_hash;
