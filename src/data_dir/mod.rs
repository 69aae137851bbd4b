//! The data directory: its lock and identity, opening and restoring a store, and the ids of members
//! and clusters.

#[cfg(feature = "server")]
pub mod adoption;
#[cfg(feature = "server")]
pub mod book_file;
pub mod convert;
mod convert_state;
mod directory;
mod identity;
pub mod ids;
pub mod layout;
#[cfg(feature = "server")]
pub mod log_directory;
pub mod member_folder;
mod paths;
pub mod relocation;
pub mod restore;
mod steps;
pub mod stop_record;
#[cfg(feature = "server")]
pub mod storage;
mod unfinished;

pub use directory::{DataDir, MEMBERS, STAND_IN, TREE};
pub use identity::{IDENTITY, Identity};
pub use steps::Steps;
pub use unfinished::NewDirectory;
