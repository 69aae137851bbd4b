//! A client of etcd's gRPC API, with the calls that the loads need.
//!
//! `request` encodes and `response` decodes messages, with the field numbers of etcd's `rpc.proto` and
//! `kv.proto`. `client` sends them, logs in, and reconnects.

mod client;
mod error;
mod request;
pub mod response;

pub use client::{Client, Stream, runtime};
pub use error::GrpcError;
pub use request::{Condition, Request, WatchOptions};
