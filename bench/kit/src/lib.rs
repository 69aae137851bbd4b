//! What the load tool shares with the tests: gRPC by hand, clients that misbehave, and free ports.

#![forbid(unsafe_code)]

pub mod grpc_messages;
pub mod misbehaving;
pub mod ports;
