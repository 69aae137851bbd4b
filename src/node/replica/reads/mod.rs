//! Linearizable reads: the barriers that confirm them, and the permission to read without one.

pub mod barriers;
pub mod local_reads;
pub mod start_barrier;
