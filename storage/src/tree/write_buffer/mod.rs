//! The write buffer of the key tree. It collects changes, so that one copy of a leaf serves many of them.
//!
//! - The *buffer* holds the changes in key order. It is a B+tree that exists only in memory, and is published
//!   with the roots. Its branches are copied on write; its leaves get stamped records appended. Every read
//!   of the key tree combines the two trees.
//! - The *journal* is a tree of the file that lists the changes as they were made. Recovery rebuilds the
//!   buffer from it.
//! - The *flush* moves the changes into the key tree. It passes over all keys in order, again and again, in
//!   slices that another thread can plan.
//!
//! Nothing depends on a flush: a change that does not fit into the buffer goes directly into the key tree.
//! See docs/internals/decisions/write-buffer.md.

pub(super) mod branch;
pub(super) mod buffer;
mod editor;
pub(super) mod finder;
pub(super) mod flush;
pub(super) mod journal;
pub(super) mod node;
pub(super) mod position;
pub(super) mod read;
pub(super) mod record;
mod scan;
pub(super) mod state;
pub(super) mod view;
