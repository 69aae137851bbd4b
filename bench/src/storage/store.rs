//! The interface through which the storage comparison uses a store, and the keys and values that it
//! writes.

use crate::keys::Rng;

/// Why a run failed.
pub type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// The length of a value in bytes.
pub const VALUE_LEN: usize = 256;

/// Returns the key with that number: 24 bytes, scattered over the key space.
pub fn key(n: u64) -> [u8; 24] {
    let mut random = Rng::new(n.wrapping_mul(0xd6e8_feb8_6659_fd93));
    let mut key = [0; 24];
    for part in key.as_chunks_mut().0 {
        *part = random.next_u64().to_be_bytes();
    }
    key
}

/// Returns the value of a key with that number, written in round `stamp`.
pub fn value(n: u64, stamp: u64) -> [u8; VALUE_LEN] {
    let mut value = [n as u8; VALUE_LEN];
    value[..8].copy_from_slice(&n.to_le_bytes());
    value[8..16].copy_from_slice(&stamp.to_le_bytes());
    value
}

/// One of the compared stores.
pub trait Store {
    /// Returns the name of the store.
    fn name(&self) -> &'static str;
    /// Puts these keys in one commit.
    fn put(&mut self, keys: &[u64], stamp: u64) -> Result<(), BoxError>;
    /// Reads these keys in one snapshot; returns the sum of one byte of each value, which the
    /// caller checks.
    fn get(&mut self, keys: &[u64]) -> Result<u64, BoxError>;
    /// Called when a measurement of puts begins.
    fn begin(&mut self) {}
    /// Called when the measurement ends; returns a remark about it.
    fn end(&mut self) -> Result<String, BoxError> {
        Ok(String::new())
    }
}
