//! etcd's database file: a snapshot, or the file `member/snap/db` of a data directory.
//!
//! - `layout` and `bolt` are the pages of bbolt, the B+tree in which etcd stores its buckets.
//! - `schema` is the names and records in these buckets.
//! - `file` reads the buckets, `summary` and `users` the small ones, and `status` all of them.
//! - `write` writes such a file, and `supplement` is what converts it back to quoin's format.
//!
//! The file is outside input, and bbolt has no checksums for its pages. So every length and page
//! number is checked, and only one path from a root to a leaf is in memory at a time.

mod bolt;
mod error;
mod file;
#[doc(hidden)]
pub mod fuzz;
pub mod layout;
pub mod schema;
mod status;
mod summary;
mod supplement;
mod users;
pub mod write;

pub use error::FileError;
pub use file::{EtcdFile, Position};
pub use status::Status;
pub use summary::{Member, Summary};
pub use supplement::SupplementedFile;
pub use users::Users;
