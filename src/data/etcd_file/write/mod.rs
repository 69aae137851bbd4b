//! Writes a store as a snapshot of etcd.
//!
//! The file begins with its size and the place of its root, which are known only at the end. So
//! [`EtcdWriter`] produces the pages after the head first, and the caller puts the head before them.
//! [`EtcdStream`] is for a caller that cannot go back: it reads the store twice.

mod buckets;
mod pages;
mod stream;
#[cfg(test)]
mod tests;

pub use buckets::EtcdWriter;
pub use pages::{HEAD_BYTES, Head};
pub use stream::EtcdStream;
