//! quoin: a strongly consistent, replicated key-value store.
//!
//! The client library consists of `client`, [`api`] and [`wire`]. An application that follows their
//! documentation keeps working with the next release; docs/operating/upgrades.md has the details.

#[cfg(feature = "client")]
#[doc(inline)]
pub use quoin_client as client;
#[doc(inline)]
pub use quoin_protocol::{api, wire};

// Only the tests use this crate. It cannot be a dev-dependency, because it must be optional.
#[cfg(feature = "etcd-client")]
use etcd_client as _;
