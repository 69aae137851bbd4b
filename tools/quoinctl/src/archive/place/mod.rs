//! Where an archive lies: in a folder, or in a bucket. No other module knows the difference.

mod aws_file;
mod bucket;
mod claims;
mod connector;
mod failure;
mod files;
mod lease;
mod list_cache;
mod lock;
mod profile;
mod settings;
mod uptime;

pub use bucket::random;
pub use claims::Holder;
pub use files::{Draft, LocalFile, Place};
pub use lock::Lock;
