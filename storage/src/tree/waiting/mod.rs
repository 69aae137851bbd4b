//! Changes that wait in front of the key tree, so that one copy of a leaf serves many of them.
//!
//! - The *map* holds them in key order. It is a copy-on-write B+tree of small nodes that exists only in
//!   memory, and is published with the roots. Every read of the key tree combines the two.
//! - The *journal* is a tree of the file that lists them as they were made. A start rebuilds the map
//!   from it.
//! - The *merge* moves them into the key tree. It passes over all keys in order, again and again, in
//!   slices that another thread can plan.
//!
//! Nothing depends on a merge: a change that cannot wait goes directly into the key tree. See
//! docs/internals/decisions/waiting.md.

pub(super) mod changes;
pub(super) mod finder;
pub(super) mod journal;
pub(super) mod map;
mod map_edit;
pub(super) mod merge;
pub(super) mod node;
pub(super) mod read;
pub(super) mod state;
