//! TLS for clients, metrics and the other members: certificates, their checks, and their rotation.
//!
//! Reading order: `start` creates a [`TlsContext`] for each side. A context holds the `credentials`
//! that were read from its files, and replaces them when `rotation` finds that these have changed.
//! `trust` checks the certificate of the other end. `network::tls` and `peers::stream` run the
//! sessions; `hello` and `transcript` make them accept any name for the server.

mod automatic;
mod closer;
mod context;
mod credentials;
mod explain;
mod hello;
mod protocol;
mod rotation;
mod start;
mod transcript;
mod trust;

pub use closer::Closer;
pub use context::{Admission, TlsContext};
pub use credentials::{Alpn, Credentials};
pub use explain::explain;
pub use hello::HelloFilter;
pub use start::TlsContexts;
