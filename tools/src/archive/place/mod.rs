//! Where an archive lies: in a folder, or in a bucket. No other module knows the difference.

mod bucket;
mod files;
mod lock;

pub use bucket::random;
pub use files::{Draft, LocalFile, Place};
pub use lock::Lock;
