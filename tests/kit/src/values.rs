//! The values that clients write: each names the operation that wrote it.

use sha2::{Digest as _, Sha256};
use std::sync::atomic::{AtomicU64, Ordering};

/// Returns the value that operation `number` writes: its number, and some bytes derived from it.
pub fn value(number: usize) -> Vec<u8> {
    let mut value = (number as u64).to_le_bytes().to_vec();
    let long = if number.is_multiple_of(37) {
        3000
    } else {
        8 + number % 60
    };
    value.resize(8 + long, number as u8);
    value
}

/// Returns the number of the operation that wrote a value.
pub fn writer_of(value: &[u8]) -> usize {
    let number = value.first_chunk::<8>().expect("eight bytes");
    usize::try_from(u64::from_le_bytes(*number)).expect("a small number")
}

/// Returns a value that takes its whole length in the log, the tree file and a backup.
pub fn incompressible(length: usize) -> Vec<u8> {
    static VALUES: AtomicU64 = AtomicU64::new(0);
    // Streams are compressed, too, so two values must not be alike.
    let value = VALUES.fetch_add(1, Ordering::Relaxed);
    let blocks =
        (0u64..).map(|block| Sha256::digest([value, block].map(u64::to_le_bytes).as_flattened()));
    blocks.flatten().take(length).collect()
}

/// Returns the positions of `needle` in `bytes`. Unlike the test programs, this crate is optimized.
pub fn find_all(bytes: &[u8], needle: &[u8]) -> Vec<usize> {
    let places = bytes.windows(needle.len()).enumerate();
    let found = places.filter(|(_, place)| place[0] == needle[0] && *place == needle);
    found.map(|(at, _)| at).collect()
}
