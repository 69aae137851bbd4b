//! quoin: a strongly consistent, replicated key-value store.
//!
//! The client library consists of `client`, [`api`] and [`wire`]. A program that uses them keeps
//! working with later releases; docs/operating/upgrades.md has the details.
//!
//! The hidden modules are the server's own. They are public only for quoin's programs and tests, and
//! may change in any release. docs/internals/architecture.md is their map.

#![deny(unsafe_code)]

pub mod wire;

pub mod api;

#[cfg(feature = "client")]
pub mod client;

#[cfg(feature = "client")]
mod sync;

// The lint `missing_docs` skips hidden modules, so these are visible to clippy.

#[cfg(feature = "client")]
#[cfg_attr(not(clippy), doc(hidden))]
pub mod transport;

#[cfg(feature = "grpc-client")]
#[cfg_attr(not(clippy), doc(hidden))]
pub mod dns;

#[cfg(feature = "tls")]
mod pem;

#[cfg(feature = "tls")]
#[cfg_attr(not(clippy), doc(hidden))]
pub mod tls;

#[cfg(feature = "formats")]
#[cfg_attr(not(clippy), doc(hidden))]
pub mod etcd;

#[cfg(feature = "data")]
#[cfg_attr(not(clippy), doc(hidden))]
pub mod limits;

#[cfg(feature = "server")]
#[cfg_attr(not(clippy), doc(hidden))]
pub mod rng;

#[cfg(feature = "formats")]
#[cfg_attr(not(clippy), doc(hidden))]
pub mod propose;

#[cfg(feature = "server")]
#[cfg_attr(not(clippy), doc(hidden))]
pub mod consensus;

#[cfg(feature = "data")]
#[cfg_attr(not(clippy), doc(hidden))]
pub mod auth;

#[cfg(feature = "data")]
#[cfg_attr(not(clippy), doc(hidden))]
pub mod audit;

#[cfg(feature = "data")]
#[cfg_attr(not(clippy), doc(hidden))]
pub mod apply;

#[cfg(feature = "data")]
#[cfg_attr(not(clippy), doc(hidden))]
pub mod etcd_file;

#[cfg(feature = "server")]
#[cfg_attr(not(clippy), doc(hidden))]
pub mod lease;

#[cfg(feature = "server")]
#[cfg_attr(not(clippy), doc(hidden))]
pub mod watch;

#[cfg(feature = "server")]
#[cfg_attr(not(clippy), doc(hidden))]
pub mod node;

#[cfg(feature = "server")]
mod dashboard;

#[cfg(feature = "data")]
#[cfg_attr(not(clippy), doc(hidden))]
pub mod rotation;

#[cfg(feature = "data")]
#[cfg_attr(not(clippy), doc(hidden))]
pub mod audit_files;

#[cfg(feature = "server")]
#[cfg_attr(not(clippy), doc(hidden))]
pub mod log_file;

#[cfg(feature = "server")]
#[cfg_attr(not(clippy), doc(hidden))]
pub mod logger;

#[cfg(feature = "server")]
#[cfg_attr(not(clippy), doc(hidden))]
pub mod version;

#[cfg(feature = "data")]
#[cfg_attr(not(clippy), doc(hidden))]
pub mod troubleshooting;

#[cfg(feature = "data")]
#[cfg_attr(not(clippy), doc(hidden))]
pub mod start_error;

#[cfg(feature = "server")]
#[cfg_attr(not(clippy), doc(hidden))]
pub mod config;

#[cfg(feature = "data")]
#[cfg_attr(not(clippy), doc(hidden))]
pub mod data_dir;

#[cfg(feature = "server")]
#[cfg_attr(not(clippy), doc(hidden))]
pub mod runtime;
