//! Hashes events as etcd does.
#![forbid(unsafe_code)]

use crate::etcd::hash::{Hasher, change};
use quoin_storage::mvcc::Event;

/// Adds an event to a CRC; see [`crate::apply::HashChange`].
pub fn hash_change(event: &Event<'_>, crc: u32) -> (u32, u64) {
    let mut hasher = Hasher::resume(crc);
    let bytes = hasher.add(&change(event));
    (hasher.hash(), bytes)
}
