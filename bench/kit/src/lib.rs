//! What the load tool shares with the tests: a gRPC client, clients that misbehave, and free ports.

#![forbid(unsafe_code)]

pub mod grpc;
pub mod grpc_messages;
pub mod misbehaving;
pub mod ports;

use std::time::Duration;

/// An error means that the server did not treat a client as it should.
pub type Result<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

/// The time after which a server that has not responded counts as hung.
pub const PATIENCE: Duration = Duration::from_secs(120);
