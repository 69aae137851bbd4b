//! Requests to the store: their form, their admission, and how reads, writes and lease requests are
//! served.

pub mod admission;
mod batches;
pub mod gets;
pub mod leases;
pub mod operation;
pub mod pending;
pub mod prefix_counts;
pub mod quota;
mod read_attempts;
pub mod read_call;
pub mod reads;
pub mod response_size;
pub mod sessions;
pub mod waiter;
pub mod writes;
