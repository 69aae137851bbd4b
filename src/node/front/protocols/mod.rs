//! Where bytes come in. Each protocol decodes its requests, and presents them to the gate.
//!
//! The runtime holds a `connection`. Its bytes go to `native` or to `http2`. The messages of etcd's API then become
//! requests in `calls`, whether they came over gRPC or from the runtime's JSON gateway.

pub mod calls;
pub mod connection;
pub mod http2;
pub mod http_connection;
pub mod http_stop;
pub mod native;
pub mod native_stop;
