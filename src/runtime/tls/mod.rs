//! TLS for clients, metrics and the other members: certificates, their checks, and their rotation.
//!
//! Reading order: `start` creates a [`TlsContext`] for each side. A context holds the `credentials`
//! that were read from the `files`, and replaces them when `rotation` finds that these have changed.
//! `trust` checks the certificate of the other end. `network::tls` and `peers::stream` run the
//! sessions.

#![forbid(unsafe_code)]

mod automatic;
mod certificate;
mod closer;
mod context;
mod credentials;
mod explain;
mod files;
mod protocol;
mod rotation;
mod start;
mod trust;

pub use certificate::{is_valid_for, names};
pub use closer::Closer;
pub use context::{Admission, TlsContext};
pub use credentials::{Alpn, Credentials};
pub use explain::explain;
pub use rotation::watch_files;
pub use start::TlsContexts;
