//! Tests of watches on a real tree, on a simulated disk.

mod compressed;
mod hot_key;
mod memory;
mod model;
mod passes;
mod small;
mod store;
