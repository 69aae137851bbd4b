//! Changing the trees: what the open transaction does to pages.
//!
//! Published pages never change. The [`TreeEditor`] copies every page on the path to an entry
//! before it changes the entry, then splits or merges pages as needed.

mod append;
mod blobs;
mod commit;
mod editor;
mod insert;
mod install;
mod leaf_plan;
mod lookup;
mod pack_values;
mod remove;
mod repack;
mod spill;

pub use editor::TreeEditor;
pub(super) use leaf_plan::PACK_LEAVES;
pub(super) use pack_values::{MOVED_LEN_MAX, MOVED_REACH};
