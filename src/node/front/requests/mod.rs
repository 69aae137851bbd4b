//! Requests to the store: their form, their admission, and how reads, writes and lease requests are
//! served.

pub mod admission;
mod batches;
mod deferred_writes;
pub mod leases;
pub mod operation;
pub mod pending;
pub mod prefix_counts;
pub mod quota;
pub mod reads;
pub mod response_size;
pub mod sessions;
pub mod waiter;
mod write_queue;
pub mod writes;
