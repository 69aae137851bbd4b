//! The parts of TLS that servers and clients share, and the sessions of clients.
//!
//! Reading order: `pem` reads files, and `authorities` checks certificates against those in a file.
//! A [`Dialler`] keeps the credentials of a client, and begins a `session` for each connection. The
//! server's side is in `runtime::tls`.

#![forbid(unsafe_code)]

pub mod authorities;
pub mod certificate;
mod dialler;
mod explain;
pub mod pem;
mod session;

pub use dialler::{DialSettings, Dialler};
