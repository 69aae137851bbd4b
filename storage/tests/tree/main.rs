//! Tests the tree on the simulated disk. `tests/tree_memory.rs` measures its memory on a real one.

mod changing_bytes;
mod crash;
mod damage;
mod limits;
mod meta_pages;
mod model;
mod prop;
mod revisions;
mod scrub;
mod shrinking;
mod space;
mod support;
mod write_buffer;
