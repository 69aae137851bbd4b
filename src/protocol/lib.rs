//! What clients and servers both know: the requests and responses as plain types, their form in the
//! native protocol, and the blocks of the PEM files with which they prove who they are.
//!
//! Applications use [`api`] and [`wire`] through the package `quoin`. docs/internals/changes.md says how
//! these two may change.

#![forbid(unsafe_code)]

pub mod api;
pub mod pem;
pub mod wire;
