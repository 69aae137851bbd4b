//! gRPC calls to a server of etcd's API. Messages are encoded protobuf.
//!
//! A [`Connection`] serves the tasks of a tokio runtime. A [`Channel`] adds a runtime and time limits,
//! for a thread that waits for its calls.

mod blocking;
mod connection;
mod error;

pub use blocking::{Channel, Responses};
pub use connection::{Call, Connection};
pub use error::CallError;
