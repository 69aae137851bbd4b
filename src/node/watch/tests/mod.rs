//! Tests of watches on a real tree, on a simulated disk.

mod memory;
mod model;
mod small;
mod store;
