//! The data directory: its lock and identity, opening and restoring a store, and the ids of members
//! and clusters.

#![forbid(unsafe_code)]

#[cfg(feature = "server")]
pub mod adoption;
#[cfg(feature = "server")]
pub mod book_file;
pub mod convert;
mod convert_state;
mod directory;
mod identity;
pub mod ids;
pub mod member_folder;
mod paths;
pub mod restore;
#[cfg(feature = "server")]
pub mod storage;
mod unfinished;

pub use directory::{DataDir, MEMBERS, STAND_IN, TREE};
pub use identity::{IDENTITY, Identity};
pub use paths::is_same_directory;
