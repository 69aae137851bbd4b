//! Requests to the store: their form, their admission, and how writes and lease requests are
//! served. Reads continue in the module `reads`.

pub mod admission;
mod batches;
pub mod leases;
pub mod operation;
pub mod pending;
pub mod prefix_counts;
pub mod quota;
pub mod response_size;
pub mod sessions;
pub mod waiter;
pub mod writes;
