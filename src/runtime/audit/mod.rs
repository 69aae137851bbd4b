//! The files of the audit log; [`crate::audit`] has their records.
//!
//! Workers add records to the `queue`, and the `writer` moves them to the `current` file. `files` finds
//! the rotated files and reads all of them backwards, which quoinctl does, too.

#![forbid(unsafe_code)]

pub mod files;

#[cfg(feature = "server")]
mod current;
#[cfg(feature = "server")]
pub(super) mod queue;
#[cfg(feature = "server")]
pub(super) mod writer;
