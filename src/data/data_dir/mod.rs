//! The data directory: its lock and identity, opening and restoring a store, and the ids of members
//! and clusters.

mod compression_queue;
pub mod convert;
mod convert_state;
pub mod directory;
mod identity;
pub mod ids;
pub mod layout;
pub mod member_directory;
mod new_tree;
pub mod paths;
pub mod relocation;
pub mod restore;
pub mod steps;
pub mod stop_record;
mod unfinished;

pub use directory::{DataDir, MEMBERS, PLACEHOLDER_STORE, TREE};
pub use identity::{IDENTITY, Identity};
pub use steps::Steps;
pub use unfinished::NewDirectory;
