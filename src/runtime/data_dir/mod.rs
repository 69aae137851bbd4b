//! The data directory: its lock and identity, opening and restoring a store, and the ids of members
//! and clusters.

#![forbid(unsafe_code)]

#[cfg(feature = "server")]
pub mod book_file;
mod directory;
mod identity;
pub mod ids;
mod paths;
pub mod restore;
#[cfg(feature = "server")]
pub mod storage;

pub use directory::{DataDir, MEMBERS, STAND_IN, TREE};
pub use identity::{IDENTITY, Identity};
pub use paths::is_same_directory;
